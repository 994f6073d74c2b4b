//! Every broker registers and is checked in the same way, also the one in the controller's process.

use crate::broker::{Broker, Directory, Topic, command, free_port};
use crate::command_line::run_at;
use crate::lifecycle::failure;
use crate::members::until;
use crate::metadata_log::format;
use crate::records::batch;
use crate::three::{Three, partition, topic_on};
use millstream::metadata::State;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const REGISTRATION_TIMEOUT: &str = "initial.broker.registration.timeout.ms";

/// The port of node 1, the controller.
pub struct Quorum(pub u16);

impl Quorum {
    fn settings(&self, id: i32) -> Vec<String> {
        let port = self.0;
        let role = if id == 1 {
            format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}")
        } else {
            "process.roles=broker".into()
        };
        vec![
            role,
            format!("node.id={id}"),
            format!("controller.quorum.voters=1@127.0.0.1:{port}"),
            "controller.listener.names=CONTROLLER".into(),
            "num.shards=1".into(),
        ]
    }

    pub fn start(&self, id: i32, directory: &Directory, more: &[&str]) -> Broker {
        let mut node = self.spawn(id, directory, more);
        node.wait_until_ready();
        node
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&self, id: i32, directory: &Directory, more: &[&str]) -> Broker {
        let settings = self.settings(id);
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        Broker::spawn(
            directory,
            command(&directory.data(), &[&settings, more].concat()),
        )
    }
}

fn wait_for_leader(broker: &Broker, topic: &Topic, leader: i32) {
    until(
        || partition(&mut broker.client(), topic).map(|state| state.leader_id),
        |found| *found == Some(leader),
    );
}

fn consume(broker: &Broker, topic: &str) -> String {
    run_at(broker, &["consume", topic, "--exit"], b"").ok()
}

#[test]
fn a_controller_without_the_broker_role_serves_brokers_across_a_restart() {
    let (quorum, homes) = (Quorum(free_port()), [(); 2].map(|()| Directory::new()));
    let listeners = format!("listeners=CONTROLLER://127.0.0.1:{}", quorum.0);
    let start = || quorum.start(1, &homes[0], &["process.roles=controller", &listeners]);
    let controller = start();
    let broker = quorum.start(2, &homes[1], &[]);
    run_at(&broker, &["produce", "t"], b"kept\n").ok();
    let refused = run_at(&broker, &["topics", "create", "two", "-r", "2"], b"").failed(1);
    assert!(refused.contains("only 1 broker"), "{refused}");
    broker.stop();
    controller.stop();
    let _controller = start();
    assert_eq!(consume(&quorum.start(2, &homes[1], &[]), "t"), "kept\n");
    assert!(!homes[0].data().join("t-0").exists());
}

#[test]
fn controller_without_the_broker_role_grows_internal_topics_to_the_brokers_factor() {
    let (quorum, homes) = (Quorum(free_port()), [(); 3].map(|()| Directory::new()));
    let listeners = format!("listeners=CONTROLLER://127.0.0.1:{}", quorum.0);
    let _controller = quorum.start(1, &homes[0], &["process.roles=controller", &listeners]);
    let factor = ["offsets.topic.replication.factor=2"];
    let first = quorum.start(2, &homes[1], &factor);
    let log = crate::three::topic_on(&mut first.client(), "__consumer_offsets", &[2]);
    let _second = quorum.start(3, &homes[2], &factor);
    until(
        || partition(&mut first.client(), &log).map(|state| state.isr_nodes.len()),
        |in_sync| *in_sync == Some(2),
    );
}

#[test]
fn the_controllers_node_hands_its_leaders_over_at_sigterm() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[1, 2, 3]);
    three.take(1).stop();
    three.wait_for_leader(&topic, 2);
    let state = partition(&mut three.client(2), &topic).unwrap();
    assert_eq!(state.isr_nodes, [2, 3]);
}

#[test]
fn the_controllers_node_does_not_lead_with_logs_that_it_lost_while_stopped() {
    let mistakes: [fn(&Path); 2] = [
        |data| fs::remove_dir_all(data).unwrap(),
        |data| fs::remove_dir_all(data.join("t-0")).unwrap(),
    ];
    for mistake in mistakes {
        let (quorum, homes) = (Quorum(free_port()), [(); 2].map(|()| Directory::new()));
        let metadata = format!("metadata.log.dir={}/metadata", homes[0].path().display());
        let start = || quorum.start(1, &homes[0], &[&metadata, "min.insync.replicas=2"]);
        let (one, two) = (start(), quorum.start(2, &homes[1], &[]));
        let topic = topic_on(&mut one.client(), "t", &[1, 2]);
        run_at(&one, &["produce", "t"], b"kept\n").ok();
        two.stop();
        one.stop();
        mistake(&homes[0].data());
        let one = start();
        assert_eq!(partition(&mut one.client(), &topic).unwrap().leader_id, -1);
        let two = quorum.start(2, &homes[1], &[]);
        until(|| consume(&two, "t"), |records| records == "kept\n");
    }
}

#[test]
fn a_replaced_broker_stops_when_it_wakes_up() {
    let (quorum, homes) = (Quorum(free_port()), [(); 3].map(|()| Directory::new()));
    let one = quorum.start(1, &homes[0], &["broker.session.timeout.ms=3000"]);
    let old = quorum.start(2, &homes[1], &["broker.heartbeat.interval.ms=100"]);
    let topic = topic_on(&mut one.client(), "t", &[2, 1]);
    old.pause();
    wait_for_leader(&one, &topic, 1);
    let _new = quorum.start(2, &homes[2], &[]);
    old.resume();
    until(
        || old.said(),
        |log| log.contains("another process has registered as broker 2"),
    );
    assert_eq!(old.ended().code(), Some(1));
}

#[test]
fn replicas_beyond_another_brokers_limit_of_open_files_are_refused() {
    let (quorum, homes) = (Quorum(free_port()), [(); 2].map(|()| Directory::new()));
    let one = quorum.start(1, &homes[0], &[]);
    let settings = quorum.settings(2);
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let _two = Broker::start_with_files(&homes[1], 200, &settings);
    let refused = run_at(
        &one,
        &["topics", "create", "t", "-p", "150", "-r", "2"],
        b"",
    )
    .failed(1);
    assert!(
        refused.contains("broker 2 has 0 and may have 200 files"),
        "{refused}"
    );
    run_at(&one, &["topics", "create", "t", "-p", "5", "-r", "2"], b"").ok();
}

#[test]
fn log_directory_in_which_no_partition_can_be_created_goes_offline() {
    let home = Directory::new();
    let second = home.path().join("second");
    let log_dirs = format!("log.dirs={},{}", home.data().display(), second.display());
    // A checkpoint would notice it too.
    let no_checkpoints = "replica.high.watermark.checkpoint.interval.ms=3600000";
    let broker = Broker::start(&home, &[&log_dirs, no_checkpoints]);
    fs::rename(&second, home.path().join("unmounted")).unwrap();
    run_at(&broker, &["topics", "create", "early", "-p", "4"], b"");
    let failure = "second is offline until the next start";
    until(|| broker.said(), |log| log.contains(failure));

    let (topic, mut client) = (broker.topic("late", 4), broker.client());
    for index in 0..4 {
        assert_eq!(client.append(&topic, index, batch(&["kept"])), 0);
    }
}

#[test]
fn an_unwritable_log_directory_stays_offline_and_its_logs_are_not_created_elsewhere() {
    let home = Directory::new();
    let second = home.path().join("second");
    let log_dirs = format!("log.dirs={},{}", home.data().display(), second.display());
    let start = || Broker::start(&home, &[&log_dirs, "num.shards=1"]);
    let broker = start();
    let [_, offline] = ["a", "b"].map(|name| {
        let topic = broker.topic(name, 1);
        run_at(&broker, &["produce", name], b"kept\n").ok();
        topic
    });
    assert!(second.join("b-0").exists());
    broker.stop();
    // Not even root can open a directory for writing.
    fs::create_dir(second.join(".lock")).unwrap();
    let broker = start();
    assert_eq!(consume(&broker, "a"), "kept\n");
    assert_eq!(
        partition(&mut broker.client(), &offline).unwrap().leader_id,
        -1
    );
    assert!(!home.data().join("b-0").exists());
    broker.stop();
    fs::remove_dir(second.join(".lock")).unwrap();
    let broker = start();
    assert_eq!(consume(&broker, "b"), "kept\n");
    broker.stop();

    // The metadata does not know of a move that the broker has not reported yet.
    fs::rename(home.data().join("a-0"), second.join("a-0")).unwrap();
    let _ = fs::remove_file(second.join(".lock"));
    fs::create_dir(second.join(".lock")).unwrap();
    start().stop();
    assert!(!home.data().join("a-0").exists());
    fs::remove_dir(second.join(".lock")).unwrap();
    assert_eq!(consume(&start(), "a"), "kept\n");
}

#[test]
fn a_directory_formatted_without_initial_controllers_keeps_a_static_quorum() {
    let home = Directory::new();
    format(&home.data(), 33);
    Quorum(free_port()).start(1, &home, &[]).stop();
    let log = home
        .data()
        .join("__cluster_metadata-0/00000000000000000000.log");
    let mut state = State::new();
    state.replay_log(&fs::read(log).unwrap()).unwrap();
    assert_eq!(state.image.metadata_version(), 33);
    assert_eq!((state.quorum.kraft_version, state.quorum.voters), (0, None));
}

#[test]
fn a_broker_waits_for_a_late_controller_as_long_as_the_manual_says() {
    let (quorum, homes) = (Quorum(free_port()), [(); 2].map(|()| Directory::new()));
    let mut broker = quorum.spawn(2, &homes[1], &[]);
    let announced_seconds = || {
        let log = broker.said();
        let (_, rest) = log.split_once("giving up after ")?;
        rest.split_once(" s")?.0.parse::<u32>().ok()
    };
    let seconds = until(announced_seconds, Option::is_some).unwrap();
    let limit = format!("`{REGISTRATION_TIMEOUT}` ({seconds} s)");
    for page in ["docs/clusters.md", "docs/operations.md"] {
        let text = fs::read_to_string(page).expect("tests run at the root");
        let words: Vec<&str> = text.split_whitespace().collect();
        assert!(words.join(" ").contains(&limit), "{page} lacks {limit}");
    }
    let _controller = quorum.start(1, &homes[0], &[]);
    broker.wait_until_ready();
}

#[test]
fn a_broker_without_a_controller_exits_after_the_registration_timeout() {
    let home = Directory::new();
    let mut settings = Quorum(free_port()).settings(2);
    settings.push(format!("{REGISTRATION_TIMEOUT}=1000"));
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let began = Instant::now();
    let error = failure(&home.data(), &settings);
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert!(
        error.contains("no controller answers") && error.contains(REGISTRATION_TIMEOUT),
        "{error}"
    );
}

#[test]
fn a_new_voter_applies_an_explicit_registration_timeout() {
    let (home, [own, absent]) = (Directory::new(), [(); 2].map(|()| free_port()));
    let mut settings = Quorum(own).settings(1);
    settings.push(format!(
        "controller.quorum.voters=1@127.0.0.1:{own},2@127.0.0.1:{absent}"
    ));
    settings.push(format!("{REGISTRATION_TIMEOUT}=200"));
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let error = failure(&home.data(), &settings);
    assert!(
        error.contains("timed out waiting for the other controllers")
            && error.contains(REGISTRATION_TIMEOUT),
        "{error}"
    );
}
