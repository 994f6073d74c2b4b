//! `--command-config`: every key applies or is named in a warning, for every command.

use crate::broker::{BINARY, Broker, Directory, free_port};
use crate::command_line::{Ran, run_at};
use crate::http_listener::write_key_store;
use crate::operator_commands;
use std::fs;

fn write(directory: &Directory, text: &str) -> String {
    let path = directory.path().join("client.properties");
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn run(broker: &Broker, command: &str, file: &str) -> Ran {
    let mut arguments: Vec<&str> = command.split(' ').collect();
    arguments.extend(["--command-config", file]);
    run_at(broker, &arguments, b"value\n")
}

/// The keys that the one warning names.
fn ignored(ran: &Ran) -> &str {
    let mut warnings = ran
        .err
        .lines()
        .filter_map(|line| line.split_once("no effect on this command: "));
    let keys = warnings.next().map_or("", |(_, keys)| keys);
    assert_eq!(warnings.next(), None);
    keys
}

#[test]
fn the_variable_wins_over_the_file_and_each_command_names_what_it_ignores() {
    let directory = Directory::new();
    let metrics = format!("millstream.metrics.listener=127.0.0.1:{}", free_port());
    let broker = Broker::start(&directory, &["num.shards=1", &metrics]);
    let text = format!(
        "\u{feff}metadata.broker.list=127.0.0.1:{}\r\nclient.id=c\r\ncompression.codec=zstd\r\n\
         isolation.level=read_committed\r\ngroup.id=billing\r\nssl.key.password=top-secret\r\n",
        free_port()
    );
    let file = write(&directory, &text);
    let neither = "compression.codec, isolation.level, ";
    for (command, own) in [
        ("produce t", "isolation.level, "),
        ("consume t -e", "compression.codec, "),
        ("topics list", neither),
        ("doctor -i 1", neither),
        ("stats -n 1 -i 0.1", neither),
        ("bench --dry-run", ""),
        ("bench --dry-run -z lz4", "compression.codec, "),
    ] {
        let ran = run(&broker, command, &file);
        let expected = format!("metadata.broker.list, {own}group.id, ssl.key.password");
        assert_eq!(ignored(&ran), expected, "{command}: {ran:?}");
        assert!(
            matches!(ran.code, 0 | 3) && !ran.err.contains("top-secret"),
            "{command}: {ran:?}"
        );
    }
    let log = directory.data().join("t-0").display().to_string();
    let dump = run_at(&broker, &["log", "dump", &log], b"").ok();
    assert!(dump.contains("codec zstd"), "{dump}");
    broker.stop();
}

#[test]
fn trust_store_for_https_metrics_is_not_named() {
    let directory = Directory::new();
    let settings = [
        "num.shards=1",
        &format!("millstream.metrics.listener=127.0.0.1:{}", free_port()),
        "millstream.metrics.ssl.enable=true",
        &write_key_store(&directory),
    ];
    let broker = Broker::start(&directory, &settings);
    let file = write(&directory, &settings[3].replace("keystore", "truststore"));
    let stats = run(&broker, "stats -n 1 -i 0.1", &file);
    assert_eq!((stats.code, ignored(&stats)), (0, ""), "{stats:?}");
    let topics = run(&broker, "topics list", &file);
    assert_eq!(ignored(&topics), "ssl.truststore.location");
    broker.stop();
}

#[test]
fn bench_measures_the_cluster_that_the_file_names() {
    let directory = Directory::new();
    let file = write(
        &directory,
        &format!("metadata.broker.list=127.0.0.1:{}", free_port()),
    );
    // `--keep-topics` is refused without a named broker, and a dry run connects to none.
    let output = std::process::Command::new(BINARY)
        .args([
            "bench",
            "--dry-run",
            "--keep-topics",
            "--command-config",
            &file,
        ])
        .env_remove("MILLSTREAM_BOOTSTRAP_SERVER")
        .output();
    let ran = Ran::of(output.unwrap());
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
}

#[test]
fn importing_a_file_as_a_profile_warns_of_utf_8() {
    let home = Directory::new();
    let text = "bootstrap.servers=a:1\nsasl.username=j\u{fc}rgen\n";
    std::fs::write(home.path().join("file"), text).unwrap();
    let ran = operator_commands::run(&home, "profiles add imported --from file", &[]);
    assert!(
        ran.err.contains("file:2: this setting is in UTF-8"),
        "{}",
        ran.err
    );
}

#[test]
fn the_login_of_the_profile_variable_reaches_only_the_profiles_own_cluster() {
    let home = Directory::new();
    let broker = operator_commands::secured(&home, &[]);
    let stranger = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    stranger.set_nonblocking(true).unwrap();
    let run = |command: String| {
        operator_commands::run(&home, &command, &[("MILLSTREAM_PROFILE", "saved")])
    };
    // The profile's address is not the one that the broker advertises.
    let (port, login) = (broker.port(), operator_commands::ADMIN);
    run(format!("profiles add saved -b 127.1:{port} {login}")).ok();
    run(format!("topics list -b 127.0.0.1:{port}")).ok();
    let other = stranger.local_addr().unwrap();
    let error = run(format!("topics list -b 127.0.0.1:{port},{other}")).failed(2);
    assert!(
        error.contains(&format!("{other} is not a broker of the profile's cluster")),
        "{error}"
    );
    broker.stop();
    let error = run(format!("topics list -b {other} --timeout 1")).failed(2);
    assert!(error.contains("cannot be asked"), "{error}");
    assert!(stranger.accept().is_err());
}
