//! What `doctor` and `cluster health` say of a bad state. The tests that bring such a state about use it.

mod agreement;

use crate::broker::Broker;
use crate::members::until;
use crate::tiers_command::run;
use serde_json::Value;

fn document(broker: &Broker, arguments: &str) -> Value {
    serde_json::from_str(&run(broker, arguments).out).unwrap_or_default()
}

fn of_kind(list: &Value, kind: &str) -> Option<Value> {
    let mut entries = list.as_array()?.iter();
    entries.find(|entry| entry["kind"] == kind).cloned()
}

/// The message of that kind among the reasons or notes of `cluster health`.
fn health_message(health: &Value, kind: &str) -> Option<String> {
    let entry = of_kind(&health["reasons"], kind).or_else(|| of_kind(&health["notes"], kind))?;
    Some(entry["message"].as_str()?.to_owned())
}

/// Waits until `cluster health` has a message of that kind with this text, and returns it.
pub fn await_health(broker: &Broker, kind: &str, text: &str) -> String {
    let health = until(
        || document(broker, "cluster health --json --timeout 2"),
        |health| health_message(health, kind).is_some_and(|message| message.contains(text)),
    );
    health_message(&health, kind).unwrap()
}

/// Waits until both commands report that kind of finding with this text and the same remedy, and returns the remedy.
pub fn await_finding(broker: &Broker, kind: &str, text: &str) -> String {
    let message = await_health(broker, kind, text);
    let report = until(
        || document(broker, "doctor -i 1 --json --timeout 2"),
        |report| of_kind(&report["findings"], kind).is_some_and(|it| it.to_string().contains(text)),
    );
    let finding = of_kind(&report["findings"], kind).unwrap();
    let remedy = finding["fix"].as_str().unwrap();
    assert!(message.ends_with(remedy), "{message}");
    remedy.to_owned()
}

/// Runs the command of a remedy that begins with these words.
pub fn apply(broker: &Broker, remedy: &str, words: &str) {
    let quoted = remedy.split('`');
    let mut commands = quoted.filter_map(|part| part.strip_prefix("millstream "));
    let command = commands.find(|command| command.starts_with(words));
    run(broker, command.expect(remedy)).ok();
}

/// Waits until `cluster health` answers without that kind of message.
pub fn await_cleared(broker: &Broker, kind: &str) {
    until(
        || document(broker, "cluster health --json --timeout 2"),
        |health| health.is_object() && health_message(health, kind).is_none(),
    );
}
