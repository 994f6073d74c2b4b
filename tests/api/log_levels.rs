//! Log levels at run time: the BROKER_LOGGER resource, and `millstream log-level`.

use crate::broker::{Broker, Directory, command, free_port};
use crate::client::Client;
use crate::command_line::run_at;
use crate::members::until;
use crate::operator_commands::{ADMIN, run, secured};
use crate::settings::{APPEND, DELETE, LOGGER, SET, SUBTRACT, alter, request, set, value};
use crate::voters::Voters;
use millstream::wire::{ErrorCode, IncrementalAlterConfigsResponse};
use std::io::{Read, Write};
use std::net::TcpListener;

const SERVER: &str = "millstream.server";
const AUDIT: &str = "millstream.audit";

fn level(client: &mut Client, node: &str, logger: &str) -> String {
    value(client, LOGGER, node, logger).expect("the logger exists")
}

#[test]
fn change_alters_what_is_logged_until_the_restart() {
    let directory = Directory::new();
    let settings = [
        "num.shards=2",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ];
    let broker = Broker::start(&directory, &settings);
    let mut client = broker.client();
    // Allowed operations are logged at DEBUG, before the response is sent.
    let is_logged = |topic: &str| {
        broker.topic(topic, 1);
        run_at(&broker, &["topics", "describe", topic], b"").ok();
        broker
            .said()
            .contains(&format!("was allowed Describe on Topic {topic:?}"))
    };
    assert!(!is_logged("at-start"));
    set(&mut client, LOGGER, "1", SERVER, "DEBUG");
    assert!(!is_logged("other-module"));
    set(&mut client, LOGGER, "1", AUDIT, "DEBUG");
    assert!(is_logged("own-level"));
    let unset = alter(&mut client, 1, LOGGER, "1", &[(AUDIT, DELETE, None)]);
    assert_eq!(unset, (ErrorCode::NONE, None));
    assert!(!is_logged("unset"));
    set(&mut client, LOGGER, "1", "root", "TRACE");
    assert!(is_logged("inherited"));
    assert_eq!(level(&mut client, "1", AUDIT), "TRACE");
    assert_eq!(level(&mut client, "1", SERVER), "DEBUG");

    set(&mut client, LOGGER, "1", "root", "FATAL");
    let audited = "\"User:ANONYMOUS\" from 127.0.0.1 set the log level of root to OFF";
    assert!(broker.said().contains(audited));
    broker.stop();
    let broker = Broker::start(&directory, &settings);
    assert_eq!(level(&mut broker.client(), "1", "root"), "INFO");
    assert_eq!(level(&mut broker.client(), "1", SERVER), "INFO");
}

#[test]
fn refused_or_validated_request_changes_no_logger() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let mut client = broker.client();
    let valid = (SERVER, SET, Some("DEBUG"));
    let (config, invalid) = (ErrorCode::INVALID_CONFIG, ErrorCode::INVALID_REQUEST);
    for (node, change, code, words) in [
        ("1", ("kafka", SET, Some("INFO")), config, "does not exist"),
        ("1", ("kafka", DELETE, None), config, "does not exist"),
        ("1", (AUDIT, SET, Some("debug")), config, "Valid log levels"),
        ("1", ("root", DELETE, None), invalid, "root logger"),
        ("1", (AUDIT, APPEND, Some("INFO")), invalid, "APPEND"),
        ("1", (AUDIT, SUBTRACT, Some("INFO")), invalid, "SUBTRACT"),
        ("1", valid, invalid, "duplicate"),
        ("01", (AUDIT, SET, Some("INFO")), invalid, "node id"),
    ] {
        let (error, message) = alter(&mut client, 1, LOGGER, node, &[valid, change]);
        assert_eq!(error, code, "{change:?}");
        assert!(message.unwrap().contains(words), "{change:?}");
    }
    let mut validation = request(LOGGER, "1", &[valid]);
    validation.validate_only = true;
    let response: IncrementalAlterConfigsResponse = client.call(1, &validation);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    assert_eq!(level(&mut client, "1", SERVER), "INFO");
}

#[test]
fn command_changes_one_node_or_all_and_names_those_that_fail() {
    let mut voters = Voters::three();
    let cli = |voters: &Voters, arguments: &str| {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        run_at(voters.node(1), &arguments, b"")
    };
    until(
        || cli(&voters, "log-level").ok(),
        |it| it.contains(" 3 ") && it.contains(" 2 "),
    );
    cli(&voters, "log-level set warn").ok();
    cli(&voters, "log-level set DEBUG -m quorum --broker 2").ok();
    let property = voters.bootstrap_servers(&[3]);
    let (_, listener) = property.split_once('=').unwrap();
    let direct = format!("log-level set trace -m console -b {listener} --controller");
    cli(&voters, &format!("{direct} 3")).ok();
    assert!(
        cli(&voters, &format!("{direct} 1"))
            .failed(1)
            .contains("expected 3")
    );
    assert_eq!(
        cli(&voters, "log-level").ok(),
        "NODE  MODULE              LEVEL\n   \
            1  root                WARN\n   \
            2  root                WARN\n   \
            2  millstream.quorum   DEBUG\n   \
            3  root                WARN\n   \
            3  millstream_console  TRACE\n"
    );
    let unknown = cli(&voters, "log-level set info -m nothing").failed(1);
    assert!(unknown.contains("has no module 'nothing'"), "{unknown}");

    voters.take(2).kill();
    // Unless it is named, it is only skipped once it has been fenced.
    let partly = cli(&voters, "log-level unset -m console --broker 1,2,3");
    assert!(
        partly.code == 1 && partly.err.contains("broker 2"),
        "{partly:?}"
    );
    assert_eq!(
        level(&mut voters.client(3), "3", "millstream_console"),
        "WARN"
    );
}

#[test]
fn command_names_a_fenced_broker() {
    let mut voters = Voters::three();
    until(
        || run_at(voters.node(1), &["log-level"], b"").out,
        |it| it.contains(" 3 ") && it.contains(" 2 "),
    );
    voters.take(3).stop();
    let cli = |arguments: &[&str]| run_at(voters.node(1), arguments, b"");
    until(
        || cli(&["log-level", "set", "info"]).err,
        |it| it == "millstream: broker 3 is skipped: it is down or fenced\n",
    );
    let refused = cli(&["log-level", "show", "--broker", "3"]).failed(1);
    assert!(refused.contains("broker 3 is down or fenced"), "{refused}");
}

#[test]
fn change_needs_alter_configs_on_the_cluster() {
    let directory = Directory::new();
    let broker = secured(&directory, &[]);
    let server = format!("-b 127.0.0.1:{}", broker.port());
    let cli =
        |command: &str, login: &str| run(&directory, &format!("{command} {server} {login}"), &[]);
    cli(
        "acls add --allow bob --operation describe-configs --cluster",
        ADMIN,
    )
    .ok();
    let bob = "--user bob --password bob-planted --sasl-mechanism plain";
    let refused = cli("log-level set off", bob).failed(1);
    assert!(
        refused.contains("CLUSTER_AUTHORIZATION_FAILED"),
        "{refused}"
    );
    assert!(cli("log-level", bob).ok().ends_with("root    INFO\n"));
}

/// The broker fetches OAuth keys over HTTP, and the HTTP library traces every byte that it sends and receives.
#[test]
fn trace_level_logs_no_password_and_no_http_traffic() {
    let provider = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", provider.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (mut stream, _) = provider.accept().unwrap();
        assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
        let key = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}]}"#;
        let length = key.len();
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{key}"
        )
        .unwrap();
    });
    let directory = Directory::new();
    let mut serve = command(
        &directory.data(),
        &[
            "num.shards=1",
            &format!("listeners=SASL_PLAINTEXT://127.0.0.1:{}", free_port()),
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
            crate::operator_commands::ACCOUNTS
                .replace("sasl_ssl", "sasl_plaintext")
                .as_str(),
            &format!("sasl.oauthbearer.jwks.endpoint.url={url}"),
            "sasl.oauthbearer.expected.audience=a",
            "sasl.oauthbearer.expected.issuer=i",
        ],
    );
    serve.args(["--log", "trace"]);
    let broker = Broker::run(&directory, serve);
    server.join().unwrap();
    let cli = |command: &str| {
        run(
            &directory,
            &format!("{command} -b 127.0.0.1:{}", broker.port()),
            &[],
        )
    };
    cli(&format!(
        "topics list {}",
        ADMIN.replace("admin-planted", "wrong-planted")
    ))
    .failed(1);
    let secret = "millstream.unknown.secret=set-planted";
    cli(&format!("configs alter broker 1 --set {secret} {ADMIN}")).ok();
    let said = broker.said();
    assert!(said.contains("authenticated with PLAIN"), "{said}");
    assert!(!said.contains("planted") && !said.contains("GET"), "{said}");
}
