//! A broker serves nothing that needs a feature which it lacks, unless `millstream.ignore.unsupported` names that.

use crate::broker::{Broker, Directory, Topic, command, free_port, wait_until_closed};
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::members::until;
use crate::metadata_history::written_topic;
use crate::records::values;
use crate::registration::Quorum;
use crate::three::Three;
use crate::tiers_command::run;
use millstream::metadata::{self, Acl, Resource, State};
use millstream::security::Operation;
use millstream::wire::{ConfigRecord, ErrorCode, MetadataRecord};
use std::fs;

const IGNORE_ACLS: &str = "millstream.ignore.unsupported=acls";
const IGNORE_TIERED_STORAGE: &str = "millstream.ignore.unsupported=tiered-storage";
const FIRST_SEGMENT: &str = "00000000000000000000.log";

/// Controller 1, which has an authorizer, and broker 2.
///
/// Each run of the broker gets a new controller process, so that it need not wait for the session of a refused run to
/// expire.
struct Cluster {
    quorum: Quorum,
    controller_disk: Directory,
    broker_disk: Directory,
}

impl Cluster {
    fn new() -> Cluster {
        Cluster {
            quorum: Quorum(free_port()),
            controller_disk: Directory::new(),
            broker_disk: Directory::new(),
        }
    }

    fn start_controller(&self) -> Broker {
        wait_until_closed(self.quorum.0);
        let listeners = format!("listeners=CONTROLLER://127.0.0.1:{}", self.quorum.0);
        let own = ["process.roles=controller", listeners.as_str()];
        let settings = [&AUTHORIZER[..2], &own[..]].concat();
        self.quorum.start(1, &self.controller_disk, &settings)
    }

    /// Runs both nodes for the duration of `action`.
    fn with_broker<T>(&self, settings: &[&str], action: impl FnOnce(&Broker) -> T) -> T {
        let controller = self.start_controller();
        let broker = self.quorum.start(2, &self.broker_disk, settings);
        let result = action(&broker);
        broker.stop();
        controller.stop();
        result
    }

    /// The log of a broker that must exit without serving, and leave the topic's records as they are.
    fn refusal(&self, settings: &[&str], topic: &Topic) -> String {
        let controller = self.start_controller();
        let partition = self.broker_disk.data().join(format!("{}-0", topic.name));
        let segment = || fs::read(partition.join(FIRST_SEGMENT)).expect("the segment exists");
        let before = segment();
        let status = self.quorum.spawn(2, &self.broker_disk, settings).ended();
        let log = fs::read_to_string(self.broker_disk.path().join("stderr")).expect("its log");
        assert_eq!(status.code(), Some(1), "{log}");
        assert!(!log.contains("the broker is ready"), "{log}");
        assert_eq!(segment(), before);
        controller.stop();
        log
    }

    /// Checks that the broker starts with the override, warns of `cause` and still has the topic's record.
    fn assert_serves_with(&self, setting: &str, topic: &Topic, cause: &str) {
        self.with_broker(&[setting], |broker| {
            let mut client = broker.client();
            let fetched = until(
                || client.fetch(topic, 0, 0),
                |fetched| !fetched.records.is_empty(),
            );
            assert_eq!(values(fetched.records), ["first"]);
            until(|| broker.said(), |log| log.contains(cause));
        });
    }

    /// Appends the record that only a controller of Apache Kafka would write to the stopped controller's log.
    fn enable_tiered_storage(&self, topic: &Topic) {
        let directory = self.controller_disk.data().join(metadata::DIRECTORY);
        let segment = directory.join(FIRST_SEGMENT);
        let mut bytes = fs::read(&segment).expect("the metadata log");
        let mut state = State::new();
        assert_eq!(state.replay_log(&bytes), Ok(bytes.len()));
        let record = MetadataRecord::Config(ConfigRecord {
            resource_type: Resource::TOPIC,
            resource_name: topic.name.clone().into(),
            name: "remote.storage.enable".into(),
            value: Some("true".into()),
        });
        bytes.extend(state.batch_of(&[record], state.position.epoch, state.timestamp));
        fs::write(segment, bytes).expect("writable");
    }
}

#[test]
fn replica_of_a_tiered_topic_is_offline_until_the_override_is_set_or_tiering_ends() {
    let cluster = Cluster::new();
    let topic = cluster.with_broker(&[], |broker| written_topic(broker, "archive"));
    cluster.enable_tiered_storage(&topic);
    let cause = "topic archive has remote.storage.enable=true";
    cluster.assert_serves_with(IGNORE_TIERED_STORAGE, &topic, cause);
    cluster.with_broker(&[], |broker| {
        assert!(broker.said().contains(cause));
        written_topic(broker, "other");
        let mut client = broker.client();
        assert!(client.fetch(&topic, 0, 0).records.is_empty());
        let off = "configs alter topic archive -s remote.storage.enable=false -s remote.log.delete.on.disable=true";
        run(broker, off).ok();
        let fetched = until(|| client.fetch(&topic, 0, 0), |it| !it.records.is_empty());
        assert_eq!(values(fetched.records), ["first"]);
    });
}

#[test]
fn open_replica_goes_offline_when_a_controller_makes_its_topic_tiered() {
    let cluster = Cluster::new();
    let controller = cluster.start_controller();
    let broker = cluster.quorum.start(2, &cluster.broker_disk, &[]);
    let topic = written_topic(&broker, "archive");
    controller.stop();
    cluster.enable_tiered_storage(&topic);
    let controller = cluster.start_controller();
    until(
        || run(&broker, "cluster health").out,
        |health| health.contains("broker 2 has no tiered storage for 'archive'"),
    );
    assert!(broker.client().fetch(&topic, 0, 0).records.is_empty());
    written_topic(&broker, "other");
    broker.stop();
    controller.stop();
    cluster.assert_serves_with(IGNORE_TIERED_STORAGE, &topic, "topic archive");
}

#[test]
fn controller_creates_no_acl_while_a_broker_has_no_authorizer() {
    let mut three = Three::start(&AUTHORIZER);
    three.take(3).stop();
    three.start_broker_with(3, &["authorizer.class.name="]);
    let acls = [topic_acl("closed", Operation::All, Acl::DENY)];
    let refused = create(&mut three.client(1), 3, &acls);
    assert_eq!(refused, [ErrorCode::SECURITY_DISABLED]);
}

#[test]
fn acls_without_an_authorizer_are_refused_until_the_override_is_set() {
    let cluster = Cluster::new();
    let topic = cluster.with_broker(&AUTHORIZER, |broker| {
        let topic = written_topic(broker, "closed");
        let acls = [topic_acl("closed", Operation::All, Acl::DENY)];
        assert_eq!(create(&mut broker.client(), 3, &acls), [ErrorCode::NONE]);
        topic
    });
    let cause = "the cluster has ACLs";
    // The override of another feature does not help.
    let log = cluster.refusal(&[IGNORE_TIERED_STORAGE], &topic);
    for expected in [cause, AUTHORIZER[0], IGNORE_ACLS] {
        assert!(log.contains(expected), "{expected} is missing:\n{log}");
    }
    cluster.assert_serves_with(IGNORE_ACLS, &topic, cause);
}

#[test]
fn single_node_with_acls_serves_nobody_without_an_authorizer_unless_it_is_told_to() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    let acls = [topic_acl("closed", Operation::All, Acl::DENY)];
    assert_eq!(create(&mut broker.client(), 3, &acls), [ErrorCode::NONE]);
    broker.stop();
    let status = Broker::spawn(&directory, command(&directory.data(), &[])).ended();
    let log = fs::read_to_string(directory.path().join("stderr")).expect("its log");
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(
        log.contains(IGNORE_ACLS) && !log.contains("the broker is ready"),
        "{log}"
    );
    Broker::start(&directory, &[IGNORE_ACLS]).topic("closed", 1);
}
