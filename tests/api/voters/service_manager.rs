//! When `systemctl start` returns, which is at the first `READY=1`.

use super::Voters;
use crate::broker::{Broker, Directory, command, wait_until_closed};
use crate::members::until;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// What systemd knows of a unit with `Type=notify`.
struct Unit {
    socket: UnixDatagram,
    is_active: bool,
    status: String,
}

impl Unit {
    fn start(directory: &Directory, settings: &[String]) -> (Unit, Broker) {
        let path = directory.path().join("notify");
        let _ = fs::remove_file(&path);
        let socket = UnixDatagram::bind(&path).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(30)))
            .unwrap();
        let settings = Vec::from_iter(settings.iter().map(String::as_str));
        let mut serve = command(&directory.data(), &settings);
        serve.env("NOTIFY_SOCKET", path);
        let node = Broker::spawn(directory, serve);
        let unit = Unit {
            socket,
            is_active: false,
            status: String::new(),
        };
        (unit, node)
    }

    fn wait(&mut self, is_reached: impl Fn(&Unit) -> bool) {
        while !is_reached(self) {
            let mut message = [0; 256];
            let length = self.socket.recv(&mut message).expect("the node notifies");
            for line in str::from_utf8(&message[..length]).unwrap().lines() {
                self.is_active |= line == "READY=1";
                if let Some(status) = line.strip_prefix("STATUS=") {
                    status.clone_into(&mut self.status);
                }
            }
        }
    }

    /// Waits as `systemctl start` does, and returns whether the status says that the node waits for others.
    fn returns_waiting(&mut self) -> bool {
        self.wait(|unit| unit.is_active);
        self.status.contains("waiting for other controllers")
    }
}

fn start_voter(voters: &mut Voters, id: usize) -> Unit {
    let (port, controller_port) = voters.ports[id - 1];
    wait_until_closed(port);
    wait_until_closed(controller_port);
    let (unit, node) = Unit::start(&voters.directories[id - 1], &voters.settings_of(id));
    voters.nodes[id - 1] = Some(node);
    unit
}

fn start_broker(voters: &Voters, directory: &Directory) -> (Unit, Broker) {
    let settings = [
        "node.id=4",
        "process.roles=broker",
        "controller.listener.names=CONTROLLER",
        &voters.quorum,
    ];
    Unit::start(directory, &settings.map(str::to_owned))
}

fn is_serving(node: &Broker) -> bool {
    node.said().contains("the broker is ready")
}

#[test]
fn starts_in_turn_return_in_a_new_cluster_and_after_a_stop_of_all() {
    let (mut voters, directory) = (Voters::new(3), Directory::new());
    // A new quorum needs all of its voters, and an existing one a majority.
    for needed in [3, 2] {
        let mut units = vec![start_voter(&mut voters, 1)];
        assert!(units[0].returns_waiting());
        let (mut broker_unit, broker) = start_broker(&voters, &directory);
        for id in 2..=3 {
            let mut unit = start_voter(&mut voters, id);
            assert_eq!(unit.returns_waiting(), id < needed, "voter {id}");
            assert_eq!(is_serving(voters.node(id)), id >= needed);
            units.push(unit);
        }
        assert!(!broker_unit.returns_waiting());
        for unit in &mut units {
            unit.wait(|unit| unit.status.is_empty());
        }
        assert!(is_serving(&broker) && (1..=3).all(|id| is_serving(voters.node(id))));
        broker.stop();
        (1..=3).for_each(|id| voters.take(id).stop());
    }
}

#[test]
fn start_of_a_broker_that_reaches_no_controller_fails_without_returning_early() {
    let (voters, directory) = (Voters::new(3), Directory::new());
    let settings = [
        "node.id=4",
        "process.roles=broker",
        "controller.listener.names=CONTROLLER",
        "initial.broker.registration.timeout.ms=5000",
        &voters.quorum,
    ];
    let (unit, broker) = Unit::start(&directory, &settings.map(str::to_owned));
    assert!(!broker.ended().success());
    unit.socket.set_nonblocking(true).unwrap();
    assert!(unit.socket.recv(&mut [0; 256]).is_err());
}

#[test]
fn restart_returns_only_when_the_node_serves_however_slow_the_quorum_is() {
    let mut voters = Voters::three();
    voters.take(3).stop();
    voters.take(1).stop();
    voters.node(2).pause();
    let mut unit = start_voter(&mut voters, 1);
    until(|| voters.node(1).said(), |log| log.contains("listening on"));
    std::thread::sleep(Duration::from_secs(6));
    voters.node(2).resume();
    assert!(!unit.returns_waiting());
    assert!(is_serving(voters.node(1)));
}
