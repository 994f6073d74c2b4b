//! The link between two sites. Each site is a world of its own, in which a gateway serves the other site's external
//! addresses. It passes the bytes of each connection to the other gateway, which connects to the real broker.

use crate::network::{Ending, Link, Told};
use crate::several::cluster::{EXTERNAL_PORT, external_address, host};
use crate::world::{Actor, Stage};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

/// The worlds take turns for so long, and the gateways look for messages as often.
pub const SLICE_US: u64 = 10_000;

/// What is wrong with the link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// Nothing arrives until it ends.
    Stall,
    /// The same for the connections to one machine of the source.
    StallOf(usize),
    /// Open connections are reset, and so are new ones.
    Reset,
}

/// A connection between the sites.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tunnel {
    /// The site that has opened it, and the connection there.
    caller: (usize, Link),
    /// The called machine of the other site.
    machine: usize,
}

enum Message {
    Open,
    Data(Vec<u8>),
    Close { is_abrupt: bool },
}

/// See the module.
#[derive(Default)]
pub struct Wan {
    pub latency_us: u64,
    /// The current fault, and when it ends.
    pub fault: Option<(LinkFault, u64)>,
    /// For each site, in order, with the time of arrival.
    inboxes: [VecDeque<(u64, Tunnel, Message)>; 2],
}

impl Wan {
    /// The fault at that time.
    pub fn fault_at(&self, now_us: u64) -> Option<LinkFault> {
        let (fault, until_us) = self.fault?;
        (now_us < until_us).then_some(fault)
    }
}

/// One site's end of the link.
pub struct Gateway {
    site: usize,
    /// The other site's machines, until their addresses are served.
    unserved: usize,
    wan: Rc<RefCell<Wan>>,
    links: BTreeMap<Tunnel, Link>,
    /// Connections to this site's brokers that are not established yet. Their messages wait.
    connecting: BTreeSet<Link>,
}

impl Gateway {
    /// The gateway to a site of so many machines.
    pub fn new(site: usize, remote_machines: usize, wan: Rc<RefCell<Wan>>) -> Gateway {
        Gateway {
            site,
            unserved: remote_machines,
            wan,
            links: BTreeMap::new(),
            connecting: BTreeSet::new(),
        }
    }

    fn forward(&self, tunnel: Tunnel, message: Message, now_us: u64) {
        let wan = &mut *self.wan.borrow_mut();
        wan.inboxes[1 - self.site].push_back((now_us + wan.latency_us, tunnel, message));
    }

    fn tunnel_of(&self, link: Link) -> Option<Tunnel> {
        let found = self.links.iter().find(|(_, it)| **it == link);
        found.map(|(tunnel, _)| *tunnel)
    }

    fn on_ended(&mut self, link: Link, is_abrupt: bool, now_us: u64) {
        self.connecting.remove(&link);
        if let Some(tunnel) = self.tunnel_of(link) {
            self.links.remove(&tunnel);
            self.forward(tunnel, Message::Close { is_abrupt }, now_us);
        }
    }

    fn deliver(&mut self, tunnel: Tunnel, message: Message, stage: &mut Stage<'_>) {
        match (message, self.links.get(&tunnel).copied()) {
            (Message::Open, _) => {
                let link = stage.connect(SocketAddr::new(host(tunnel.machine), EXTERNAL_PORT));
                self.links.insert(tunnel, link);
                self.connecting.insert(link);
            }
            (Message::Data(bytes), Some(link)) => stage.send(link, &bytes),
            (Message::Close { is_abrupt }, Some(link)) => {
                self.links.remove(&tunnel);
                stage.network.client_close(link, is_abrupt, stage.now_us);
            }
            (_, None) => {}
        }
    }
}

impl Actor for Gateway {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        match told {
            Told::Called(link) => {
                let address = stage.network.called_address(link);
                let machine = (0..).find(|machine| external_address(*machine) == address);
                let tunnel = Tunnel {
                    caller: (self.site, link),
                    machine: machine.expect("the address is served"),
                };
                self.links.insert(tunnel, link);
                self.forward(tunnel, Message::Open, stage.now_us);
            }
            Told::Connected(link) => drop(self.connecting.remove(&link)),
            Told::Received(link, bytes) => {
                if let Some(tunnel) = self.tunnel_of(link) {
                    self.forward(tunnel, Message::Data(bytes), stage.now_us);
                }
            }
            Told::Refused(link) => self.on_ended(link, true, stage.now_us),
            Told::Ended(link, how) => self.on_ended(link, how != Ending::Closed, stage.now_us),
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        for machine in 0..std::mem::take(&mut self.unserved) {
            stage.serve(external_address(machine));
        }
        let fault = self.wan.borrow().fault_at(stage.now_us);
        let inbox = std::mem::take(&mut self.wan.borrow_mut().inboxes[self.site]);
        let mut waiting = VecDeque::new();
        for (at_us, tunnel, message) in inbox {
            let link = self.links.get(&tunnel);
            let is_held = at_us > stage.now_us
                || fault == Some(LinkFault::Stall)
                || fault == Some(LinkFault::StallOf(tunnel.machine))
                || link.is_some_and(|link| self.connecting.contains(link));
            if is_held {
                waiting.push_back((at_us, tunnel, message));
            } else {
                self.deliver(tunnel, message, stage);
            }
        }
        self.wan.borrow_mut().inboxes[self.site] = waiting;
        if fault == Some(LinkFault::Reset) {
            for link in Vec::from_iter(self.links.values().copied()) {
                stage.network.client_close(link, true, stage.now_us);
                self.on_ended(link, true, stage.now_us);
            }
        }
        stage.after(SLICE_US, 0);
    }
}
