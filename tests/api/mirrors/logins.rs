//! A mirror logs in only with the credentials that it was given.

use super::Site;
use crate::broker::{Broker, Directory, command, free_port};
use crate::command_line::run_at;
use crate::members::until;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

#[test]
fn jaas_file_of_the_broker_is_not_used_for_the_source() {
    let (plain, sasl) = (free_port(), free_port());
    let source = Site::start(&[
        &format!("listeners=PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{sasl}"),
        "sasl.enabled.mechanisms=PLAIN",
        &format!(
            r#"listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN} user_mirror="given";"#
        ),
    ]);
    source.broker().topic("t", 1);
    source.append("t", &["a"]);

    let directory = Directory::new();
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let own = format!(
        r#"KafkaClient {{ {PLAIN} username="own" password="own"; {OAUTH} clientId="own" clientSecret="own"; }};"#
    );
    let mut serve = command(&directory.data(), &[]);
    serve.env(
        "KAFKA_OPTS",
        format!(
            "-Djava.security.auth.login.config={}",
            write("jaas.conf", own)
        ),
    );
    let copy = Broker::run(&directory, serve);
    let run = |line: &str| run_at(&copy, &Vec::from_iter(line.split(' ')), b"");
    let create = |login: &str| {
        let file = write(
            "source",
            format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism={login}\n"),
        );
        run(&format!(
            "mirror create m --source 127.0.0.1:{sasl} --topics t --source-config {file}"
        ))
    };

    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let refused = create(mechanism).failed(1);
        assert!(refused.contains("JAAS file is not used"), "{refused}");
    }
    let oauth =
        format!("OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=http://127.0.0.1:{plain}");
    let refused = create(&oauth).failed(1);
    assert!(refused.contains("the JAAS option clientId"), "{refused}");

    create("PLAIN\nsasl.username=mirror\nsasl.password=given").ok();
    until(|| run("consume t --exit").out, |values| values == "a\n");
}
