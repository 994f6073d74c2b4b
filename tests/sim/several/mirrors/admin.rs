//! The requests of the coordinator and of the checks. Each is sent once, and both clusters run until it is answered.
//! `None` means that it may be tried again, and may still take effect.

use super::run::Run;
use super::settings::Change;
use super::wan::SLICE_US;
use crate::network::Told;
use crate::several::brokers::{Brokers, Heard};
use crate::several::cluster::registered_machine;
use crate::several::ledger::Ledger;
use crate::several::plan::Plan;
use crate::several::transactions::client::Response;
use crate::several::{HEALED_US_MAX, TOPIC};
use crate::world::{Actor, Stage};
use millstream::metadata::Resource;
use millstream::types::PartitionIndex;
use millstream::wire::*;
use std::cell::RefCell;
use std::rc::Rc;

/// How long a request waits for a connection.
const CONNECT_US: u64 = 300_000;
/// How long a broker may take for a request.
pub const TIMEOUT_MS: i32 = 1_000;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// A topic and a partition.
pub type Part<'a> = (&'a str, i32);

type Transmit = Box<dyn FnOnce(&mut Brokers<()>, &mut Stage<'_>)>;

/// The state of a site's request.
#[derive(Default)]
pub enum Call {
    #[default]
    Idle,
    /// With the number of its broker's host.
    Unsent(i32, Transmit),
    InFlight(i32),
    Answered(Response),
}

/// The client that sends it.
pub struct Admin {
    call: Rc<RefCell<Call>>,
    brokers: Brokers<()>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Admin {
    /// A client without connections.
    pub fn new(plan: &Plan, call: Rc<RefCell<Call>>, ledger: Rc<RefCell<Ledger>>) -> Admin {
        Admin {
            call,
            brokers: Brokers::new("mirror", plan, TOPIC),
            ledger,
        }
    }

    fn on_disconnect(&self, host: i32) {
        let call = &mut *self.call.borrow_mut();
        if matches!(call, Call::InFlight(asked) if *asked == host) {
            *call = Call::Idle;
        }
    }
}

impl Actor for Admin {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let ledger = self.ledger.clone();
        let heard = self.brokers.told(told, stage, &mut ledger.borrow_mut());
        for event in heard {
            match event {
                Heard::Answer(response) => *self.call.borrow_mut() = Call::Answered(response),
                Heard::Lost(host) => self.on_disconnect(host),
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        for host in self.brokers.give_late_ones_up(stage) {
            self.on_disconnect(host);
        }
        let call = match self.call.take() {
            Call::Unsent(host, transmit) if self.brokers.asked(host, stage).is_some() => {
                transmit(&mut self.brokers, stage);
                Call::InFlight(host)
            }
            call => call,
        };
        *self.call.borrow_mut() = call;
        stage.after(SLICE_US, 0);
    }
}

impl Run<'_> {
    /// Sends a request to a machine's broker.
    pub fn call(
        &mut self,
        (site, machine): (usize, usize),
        version: i16,
        body: impl Body<'static> + 'static,
    ) -> Option<Response> {
        let (call, host) = (self.sites[site].call.clone(), machine as i32 + 1);
        let transmit: Transmit = Box::new(move |brokers, stage| {
            brokers.ask(host, stage, version, &body, (0, ()));
        });
        *call.borrow_mut() = Call::Unsent(host, transmit);
        let until_us = self.now_us() + CONNECT_US;
        while matches!(*call.borrow(), Call::Unsent(..)) && self.now_us() < until_us
            || matches!(*call.borrow(), Call::InFlight(_))
        {
            self.step();
        }
        match call.take() {
            Call::Answered(response) => Some(response),
            _ => None,
        }
    }

    /// Sends a request to any unfenced broker.
    pub fn call_any(
        &mut self,
        site: usize,
        version: i16,
        body: impl Body<'static> + 'static,
    ) -> Option<Response> {
        let image = self.image(site);
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        let machines = Vec::from_iter(unfenced.filter_map(|it| registered_machine(&image, it.id)));
        let machine = (!machines.is_empty()).then(|| *self.random.pick(&machines))?;
        self.call((site, machine), version, body)
    }

    /// Sends a request to a partition's leader.
    pub fn call_leader(
        &mut self,
        site: usize,
        (topic, index): Part<'_>,
        version: i16,
        body: impl Body<'static> + 'static,
    ) -> Option<Response> {
        let image = self.image(site);
        let partition = image.topic(topic)?.partitions.get(&PartitionIndex(index))?;
        let machine = registered_machine(&image, partition.leader)?;
        self.call((site, machine), version, body)
    }

    /// A partition's leader epoch according to the controller.
    pub fn leader_epoch(&self, site: usize, (topic, index): Part<'_>) -> Option<i32> {
        let image = self.image(site);
        let partition = image.topic(topic)?.partitions.get(&PartitionIndex(index))?;
        Some(partition.leader_epoch.0)
    }

    /// Changes settings of the copy. Panics if the controller refuses them.
    pub fn try_configure(&mut self, resource: &Resource, changes: &[Change]) -> Option<()> {
        self.note(format_args!("configures {resource:?}: {changes:?}"));
        let configs = changes
            .iter()
            .map(|(name, value)| IncrementalAlterConfigsProperty {
                name: name.clone().into(),
                config_operation: value.is_none().into(),
                value: value.clone().map(Into::into),
            });
        let request = IncrementalAlterConfigsRequest {
            resources: vec![IncrementalAlterConfigsResource {
                resource_type: resource.kind,
                resource_name: resource.name.clone().into(),
                configs: configs.collect(),
            }],
            validate_only: false,
        };
        let response = self.call_any(self.copy(), 1, request)?;
        let body: IncrementalAlterConfigsResponse<'_> = response.body();
        let result = &body.responses[0];
        assert_ne!(result.error_code, ErrorCode::INVALID_CONFIG, "{result:?}");
        result.error_code.is_none().then_some(())
    }

    /// Repeats such a change until it is confirmed.
    pub fn configure(&mut self, resource: &Resource, changes: &[Change]) {
        self.insist("a change of settings", |run| {
            run.try_configure(resource, changes)
        });
    }

    /// Repeats an attempt until it succeeds, which it must soon after the faults.
    pub fn insist<T>(&mut self, what: &str, mut attempt: impl FnMut(&mut Self) -> Option<T>) -> T {
        let until_us = self.now_us().max(self.faults_end_us()) + HEALED_US_MAX;
        loop {
            if let Some(result) = attempt(self) {
                return result;
            }
            assert!(self.now_us() < until_us, "{what} keeps failing");
            self.run_for(10 * SLICE_US);
        }
    }

    /// A partition's log start offset and high watermark.
    pub fn bounds(&mut self, site: usize, part: Part<'_>) -> Option<(i64, i64)> {
        let start = self.list_offset(site, part, EARLIEST)?;
        Some((start, self.list_offset(site, part, LATEST)?))
    }

    fn list_offset(&mut self, site: usize, part: Part<'_>, timestamp: i64) -> Option<i64> {
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: part.0.to_owned().into(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: part.1,
                    current_leader_epoch: self.leader_epoch(site, part)?,
                    timestamp,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        let response = self.call_leader(site, part, 7, request)?;
        let body: ListOffsetsResponse<'_> = response.body();
        let result = &body.topics[0].partitions[0];
        result.error_code.is_none().then_some(result.offset)
    }

    /// The newest epoch of a log up to that one, and its end, if the leader knows them.
    pub fn epoch_end(&mut self, site: usize, part: Part<'_>, epoch: i32) -> Option<EpochEnd> {
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: part.0.to_owned().into(),
                partitions: vec![OffsetForLeaderPartition {
                    partition: part.1,
                    leader_epoch: epoch,
                    ..Default::default()
                }],
            }],
        };
        let response = self.call_leader(site, part, 4, request)?;
        let body: OffsetForLeaderEpochResponse<'_> = response.body();
        let result = &body.topics[0].partitions[0];
        let is_known = result.leader_epoch >= 0 && result.end_offset >= 0;
        let end = is_known.then_some((result.leader_epoch, result.end_offset));
        result.error_code.is_none().then_some(end)
    }
}

/// A leader epoch and its end offset, unless they are unknown.
pub type EpochEnd = Option<(i32, i64)>;
