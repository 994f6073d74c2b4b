//! What a node checks in its log directories before it joins a cluster, and `serve --check`.

use crate::broker::{Broker, Directory, command, free_port};
use crate::changed_disks::wait_for_isr;
use crate::command_line::{Ran, run_at};
use crate::lifecycle::failure;
use crate::members::until;
use crate::metadata_log::tree;
use crate::records::{batch, values};
use crate::registration::Quorum;
use crate::settings::{BROKER, described};
use crate::three::Three;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

const IDENTITY: &str = "meta.properties";
const METADATA_LOG: &str = "__cluster_metadata-0";

/// A controller without the broker role, and the directory of its only broker.
struct Cluster {
    quorum: Quorum,
    _controller: Broker,
    _controller_home: Directory,
    home: Directory,
}

impl Cluster {
    /// The broker has stored the record "kept" in the topic, and has stopped.
    fn with_topic(topic: &str) -> Cluster {
        let (quorum, controller_home) = (Quorum(free_port()), Directory::new());
        let listeners = format!("listeners=CONTROLLER://127.0.0.1:{}", quorum.0);
        let settings = ["process.roles=controller", &listeners];
        let cluster = Cluster {
            _controller: quorum.start(1, &controller_home, &settings),
            _controller_home: controller_home,
            quorum,
            home: Directory::new(),
        };
        let broker = cluster.start_broker(&[]);
        run_at(&broker, &["produce", topic], b"kept\n").ok();
        broker.stop();
        cluster
    }

    fn start_broker(&self, settings: &[&str]) -> Broker {
        self.quorum.start(2, &self.home, settings)
    }

    fn assert_refused(&self, home: &Directory, settings: &[&str], reason: &str) {
        let broker = self.quorum.spawn(2, home, settings);
        until(|| broker.said(), |log| log.contains(reason));
        assert_eq!(broker.ended().code(), Some(1));
    }
}

fn log_dirs(first: &Path, second: &Path) -> String {
    format!("log.dirs={},{}", first.display(), second.display())
}

fn wait_for_record(broker: &Broker, topic: &str) {
    until(
        || run_at(broker, &["consume", topic, "--exit"], b"").ok(),
        |records| records == "kept\n",
    );
}

#[test]
fn a_broker_without_its_identity_does_not_join_another_cluster() {
    let (ours, theirs) = (Cluster::with_topic("t"), Cluster::with_topic("theirs"));
    let data = theirs.home.data();
    fs::write(data.join(IDENTITY), "").unwrap();
    ours.assert_refused(&theirs.home, &[], "there is no version; restore that file");
    fs::remove_file(data.join(IDENTITY)).unwrap();
    ours.assert_refused(&theirs.home, &[], "no meta.properties says of which");
    fs::remove_dir_all(data.join(METADATA_LOG)).unwrap();
    ours.assert_refused(&theirs.home, &[], "theirs-0 may belong to another cluster");
    assert!(!data.join(IDENTITY).exists());
    wait_for_record(&ours.start_broker(&[]), "t");
}

#[test]
fn a_new_disk_may_hold_only_partitions_that_the_broker_knows() {
    let (ours, theirs) = (Cluster::with_topic("t"), Cluster::with_topic("theirs"));
    let (data, added) = (ours.home.data(), ours.home.path().join("added"));
    fs::create_dir(&added).unwrap();
    fs::rename(data.join("t-0"), added.join("t-0")).unwrap();
    fs::rename(theirs.home.data().join("theirs-0"), added.join("theirs-0")).unwrap();
    let both = log_dirs(&data, &added);
    ours.assert_refused(
        &ours.home,
        &[&both],
        "theirs-0 may belong to another cluster",
    );
    assert!(!added.join(IDENTITY).exists());
    fs::remove_dir_all(added.join("theirs-0")).unwrap();
    wait_for_record(&ours.start_broker(&[&both]), "t");
}

#[test]
fn a_leader_with_an_older_copy_of_its_log_does_not_truncate_others() {
    const WARNING: &str = "t-0 ends below its recovery point 2";
    let mut three = Three::start(&["min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["old"]));
    let backup = three.log(2, &topic);
    three.client(2).append(&topic, 0, batch(&["new"]));
    let directory = three.broker(2).partition(&topic, 0);
    three.take(3).stop();
    three.take(2).stop();
    // The producer snapshot at the former log end stays.
    fs::write(directory.join("00000000000000000000.log"), backup).unwrap();
    three.start_broker(2);
    three.start_broker(3);
    wait_for_isr(&three, &topic, 2);
    assert_eq!(values(&three.log(3, &topic)), ["old", "new"]);
    assert!(three.broker(2).said().contains(WARNING));
    assert!(!three.broker(3).said().contains(WARNING));
}

#[test]
fn reordering_log_dirs_does_not_abandon_a_brokers_metadata() {
    let cluster = Cluster::with_topic("t");
    let (data, added) = (cluster.home.data(), cluster.home.path().join("added"));
    cluster.start_broker(&[&log_dirs(&data, &added)]).stop();
    let reordered = log_dirs(&added, &data);
    let remedy = format!("metadata.log.dir={}", data.display());
    cluster.assert_refused(&cluster.home, &[&reordered], &format!("set {remedy}"));
    wait_for_record(&cluster.start_broker(&[&reordered, &remedy]), "t");
}

#[test]
fn reordering_log_dirs_does_not_abandon_a_single_controllers_metadata() {
    let home = Directory::new();
    Broker::start(&home, &[]).stop();
    let (data, added) = (home.data(), home.path().join("added"));
    let refusal = failure(&data, &[&log_dirs(&added, &data)]);
    let remedy = format!("set metadata.log.dir={}", data.display());
    assert!(refusal.contains(&remedy), "{refusal}");
    assert!(!added.exists());
}

#[test]
fn formatting_a_directory_beside_formatted_ones_logs_a_warning() {
    let home = Directory::new();
    let second = home.path().join("second");
    let both = log_dirs(&home.data(), &second);
    let count_warnings = || {
        let broker = Broker::start(&home, &[&both]);
        let log = broker.said();
        broker.stop();
        log.matches("if its disk is not mounted").count()
    };
    assert_eq!(count_warnings(), 0);
    fs::remove_dir_all(&second).unwrap();
    assert_eq!(count_warnings(), 1);
    assert_eq!(count_warnings(), 0);
}

/// Runs `serve --check`, which must leave the directory as it is.
fn check(home: &Directory, settings: &[&str]) -> Ran {
    let before = tree(home.path());
    let ran = check_beside_broker(home, settings);
    assert!(tree(home.path()) == before, "{ran:?}");
    ran
}

fn check_beside_broker(home: &Directory, settings: &[&str]) -> Ran {
    let mut serve = command(&home.data(), settings);
    Ran::of(serve.arg("--check").output().expect("the binary runs"))
}

#[test]
fn check_predicts_the_start_and_changes_nothing() {
    let home = Directory::new();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{}", free_port());
    let settings = ["num.shards=1", &listeners];
    check(&home, &settings).ok();
    let broker = Broker::start(&home, &settings);
    run_at(&broker, &["produce", "t"], b"kept\n").ok();
    check_beside_broker(&home, &settings).ok();
    let error = check_beside_broker(&home, &[&listeners, "node.id=7"]).failed(1);
    assert!(error.contains("node.id"), "{error}");
    let error = check(&Directory::new(), &settings).failed(1);
    assert!(error.contains("is in use"), "{error}");
    // What a crash leaves is not recovered either.
    broker.kill();
    check(&home, &[]).ok();

    fs::create_dir(home.data().join("backup")).unwrap();
    let error = check(&home, &[]).failed(1);
    assert!(error.ends_with(&failure(&home.data(), &[])), "{error}");
    fs::remove_dir(home.data().join("backup")).unwrap();
    let reordered = log_dirs(&home.path().join("new/disk"), &home.data());
    let metrics = listeners.replace("listeners=PLAINTEXT://", "millstream.metrics.listener=");
    let error = check(&home, &[&listeners, &metrics]).failed(1);
    assert!(error.contains("is in use"), "{error}");
    let below_file = format!("metadata.log.dir={}/stderr/a", home.path().display());
    for (setting, reason) in [
        ("num.partitions=x", "is not a number"),
        ("shard.cpus=1000", "lists CPU 1000"),
        ("millstream.console.password=", "console.password"),
        ("listeners=SASL_PLAINTEXT://127.0.0.1:0", "SASL_PLAINTEXT"),
        (&reordered, "the metadata log is in"),
        (&below_file, "Not a directory"),
    ] {
        let error = check(&home, &[setting]).failed(1);
        assert!(error.contains(reason), "{error}");
    }
    wait_for_record(&Broker::start(&home, &["num.shards=1"]), "t");
}

#[test]
fn check_of_a_broker_needs_no_controller() {
    let Cluster { quorum, home, .. } = Cluster::with_topic("t");
    let voters = format!("controller.quorum.voters=1@127.0.0.1:{}", quorum.0);
    let member = [
        "process.roles=broker",
        "controller.listener.names=CONTROLLER",
        "node.id=2",
        &voters,
    ];
    check(&home, &member).ok();
    fs::remove_file(home.data().join(IDENTITY)).unwrap();
    let error = check(&home, &member).failed(1);
    assert!(
        error.contains("no meta.properties says of which"),
        "{error}"
    );
}

#[test]
fn broker_describes_the_heartbeat_interval_that_applies() {
    const NAME: &str = "broker.heartbeat.interval.ms";
    let cluster = Cluster::with_topic("t");
    for (settings, applied) in [
        (&[][..], "250"),
        (&["broker.heartbeat.interval.ms=300"][..], "300"),
    ] {
        let broker = cluster.start_broker(settings);
        let (value, _) = described(&mut broker.client(), BROKER, "2", NAME).expect("described");
        assert_eq!(value.as_deref(), Some(applied));
        broker.stop();
    }
}

#[test]
fn ignored_settings_prevent_only_a_first_start() {
    for (setting, way_on) in [
        ("zookeeper.connect=127.0.0.1:1", "controller.quorum.voters"),
        ("create.topic.policy.class.name=a.Policy", "policies"),
        ("client.quota.callback.class=a.Callback", "quota-callback"),
    ] {
        let home = Directory::new();
        let refusal = failure(&home.data(), &[setting]);
        assert!(refusal.contains(way_on), "{refusal}");
        assert!(!home.data().exists());
        Broker::start(&home, &[]).kill();
        let broker = Broker::start(&home, &[setting]);
        crate::findings::await_finding(&broker, "ignored_setting", way_on);
    }
}

#[test]
fn policy_class_prevents_the_takeover_of_kafkas_directory_unless_it_is_accepted() {
    let (home, policy) = (Directory::new(), "alter.config.policy.class.name=a.Policy");
    crate::metadata_log::format(&home.data(), 33);
    assert!(failure(&home.data(), &[policy]).contains("no JVM"));
    Broker::start(&home, &[policy, "millstream.ignore.unsupported=policies"]).stop();
}

#[test]
fn misspelled_quorum_setting_founds_no_cluster() {
    let (home, setting) = (
        Directory::new(),
        "controler.quorum.voters=1@a:1,2@b:1,3@c:1",
    );
    let refusal = failure(&home.data(), &[setting]);
    assert!(
        refusal.contains("controller.quorum.voters is not set"),
        "{refusal}"
    );
    Broker::start(&home, &[]).stop();
    Broker::start(&home, &[setting]).stop();
}

#[test]
fn node_that_is_meant_for_a_cluster_founds_none_without_quorum_settings() {
    let (home, setting) = (Directory::new(), "default.replication.factor=3");
    let refusal = failure(&home.data(), &[setting]);
    assert!(refusal.contains("no quorum is configured"), "{refusal}");
    assert!(!home.data().exists());
    Broker::start(&home, &[]).stop();
    Broker::start(&home, &[setting]).stop();
}

/// Serves `data`, with `disk` mounted at `point` if `is_mounted`.
fn serve_on_disk(home: &Directory, data: &str, is_mounted: bool) -> Command {
    let serve = command(&home.path().join(data), &[]);
    let script = match is_mounted {
        true => "mount --bind disk point && exec \"$@\"",
        false => "exec \"$@\"",
    };
    let mut confined = Command::new("unshare");
    confined.args(["-rm", "sh", "-c", script, "sh"]);
    confined.arg(serve.get_program()).args(serve.get_args());
    confined.current_dir(home.path());
    confined.env("XDG_STATE_HOME", home.path().join("state"));
    confined
}

#[machine::needs(mount_namespace)]
#[test]
fn node_does_not_start_while_the_disk_of_its_data_is_not_mounted() {
    let home = Directory::new();
    let [disk, point] = ["disk", "point"].map(|it| home.path().join(it));
    for path in [&disk, &point] {
        fs::create_dir(path).unwrap();
    }
    std::os::unix::fs::symlink(&point, home.path().join("link")).unwrap();
    let data = "point/data";
    let start = |is_mounted| Broker::run(&home, serve_on_disk(&home, data, is_mounted)).stop();
    let refusal = |data| {
        let broker = Broker::spawn(&home, serve_on_disk(&home, data, false));
        let said = until(|| broker.said(), |it| it.contains("is not mounted"));
        assert_eq!(broker.ended().code(), Some(1));
        said
    };
    // The cluster of this first start stays beneath the mount point.
    start(false);
    start(true);
    refusal(data);
    fs::remove_dir_all(point.join("data")).unwrap();
    for spelling in [data, "link/data", "disk/../point/data"] {
        refusal(spelling);
    }
    assert!(!point.join("data").exists());

    fs::remove_dir_all(disk.join("data")).unwrap();
    start(true);
    let said = refusal(data);
    let (_, note) = said.trim_end().rsplit_once("remove ").unwrap();
    fs::remove_file(note).unwrap();
    start(false);
}

/// The files below `path` that other users can read.
fn public_files(path: &Path) -> Vec<String> {
    let mode = fs::metadata(path).unwrap().permissions().mode();
    match (path.is_dir(), mode & 0o007) {
        (_, 0) => Vec::new(),
        (false, _) => vec![path.display().to_string()],
        (true, _) => (fs::read_dir(path).unwrap())
            .flat_map(|entry| public_files(&entry.unwrap().path()))
            .collect(),
    }
}

#[test]
fn other_users_can_read_no_records_even_if_an_earlier_release_has_written_them() {
    let home = Directory::new();
    let serve = command(&home.data(), &[]);
    let mut permissive = Command::new("sh");
    permissive.args(["-c", "umask 0 && exec \"$@\"", "sh"]);
    permissive.arg(serve.get_program()).args(serve.get_args());
    let broker = Broker::run(&home, permissive);
    let topic = broker.topic_with("t", 1, &[("flush.messages", "1")]);
    crate::journal::append_until_journaled(&broker, &broker, &topic);
    broker.kill();
    let open_to_others = |arguments: &[&str]| {
        let chmod = Command::new("chmod")
            .args(arguments)
            .arg(home.data())
            .status();
        assert!(chmod.unwrap().success());
    };
    open_to_others(&["o+rx"]);
    assert_eq!(public_files(&home.data()), [""; 0]);

    open_to_others(&["-R", "o+rX"]);
    Broker::start(&home, &[]).stop();
    let mut public = public_files(&home.data());
    public.retain(|it| it.contains("/t-0/") || it.contains(METADATA_LOG));
    assert_eq!(public, [""; 0]);
}

#[test]
fn without_automatic_formatting_an_empty_directory_prevents_the_start() {
    let (home, setting) = (Directory::new(), "millstream.auto.format.enable=false");
    let refusal = failure(&home.data(), &[setting]);
    assert!(refusal.contains("mount its disk"), "{refusal}");
    Broker::start(&home, &[]).stop();
    Broker::start(&home, &[setting]).stop();
}

#[test]
fn start_counts_the_partitions_that_only_millstream_syncs_by_time() {
    let home = Directory::new();
    let broker = Broker::start(&home, &[]);
    broker.topic("plain", 1);
    broker.topic_with("timed", 2, &[("flush.ms", "1000")]);
    broker.stop();
    let broker = Broker::start(&home, &[]);
    until(
        || broker.said(),
        |log| log.contains("syncs 2 of this broker's partitions"),
    );
}

#[test]
fn check_says_that_a_clean_stop_lifts_the_fence() {
    let home = Directory::new();
    let broker = Broker::start(&home, &[]);
    let identity = home.data().join(IDENTITY);
    let fenced = fs::read_to_string(&identity).unwrap() + "\nversion=fenced\n";
    fs::write(identity, fenced).unwrap();
    let ran = check_beside_broker(&home, &[]);
    assert!(
        ran.code == 0 && ran.err.contains("a clean stop is all that is needed"),
        "{ran:?}"
    );
    broker.kill();
    let ran = check(&home, &[]);
    assert!(
        ran.code == 0 && ran.err.contains("after an unclean stop"),
        "{ran:?}"
    );
}

#[test]
fn segments_roll_within_a_limit_on_file_sizes() {
    const LIMIT_BYTES: u64 = 2 << 20;
    let home = Directory::new();
    let limited = |settings: &[&str]| {
        let serve = command(&home.data(), settings);
        let mut shell = Command::new("prlimit");
        shell.arg(format!("--fsize={LIMIT_BYTES}"));
        shell.arg(serve.get_program()).args(serve.get_args());
        shell.env_remove("RUST_LOG");
        shell
    };
    let warning = format!("files are limited to {LIMIT_BYTES} bytes: segments roll at that size");
    let ran = Ran::of(limited(&[]).arg("--check").output().unwrap());
    assert!(ran.code == 0 && ran.err.contains(&warning), "{ran:?}");
    assert!(ran.err.contains("millstream.journal.bytes"), "{ran:?}");

    let broker = Broker::run(
        &home,
        limited(&["millstream.staging.min.writes.per.second=0"]),
    );
    assert!(broker.said().contains(&warning));
    let lines = format!("{}\n", "x".repeat(9_999)).repeat(600);
    broker.topic("plain", 1);
    broker.topic_with("flushed", 1, &[("flush.messages", "1")]);
    for topic in ["plain", "flushed"] {
        run_at(&broker, &["produce", topic], lines.as_bytes()).ok();
        assert!(run_at(&broker, &["consume", topic, "--exit"], b"").ok() == lines);
    }
    broker.stop();
}
