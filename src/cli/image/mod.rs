//! What compose files for Kafka's images run in Millstream's: health checks, and commands that start the broker.
//!
//! The image links the names of those scripts to this program; `src/package/Containerfile` lists them.

mod health_checks;

use crate::failure::Failure;
use std::ffi::OsString;

pub(super) use health_checks::Script;

/// The image's entry point, to which the container's command is appended.
const ENTRY_POINT: [&str; 4] = [
    "millstream",
    "serve",
    "--kafka-env",
    "/etc/millstream/server.properties",
];

/// The commands of the apache/kafka, Confluent and Bitnami images, which start the broker.
const START_SCRIPTS: [&str; 4] = [
    "/etc/kafka/docker/run",
    "/etc/confluent/docker/run",
    "/opt/bitnami/scripts/kafka/run.sh",
    "/run.sh",
];

/// The command line that these arguments stand for in the image. Others are returned as they are.
///
/// # Errors
/// The container's command is a program that the entry point does not run.
pub(super) fn resolve(mut arguments: Vec<OsString>) -> Result<Vec<OsString>, Failure> {
    let is_start_script = |word: &OsString| START_SCRIPTS.iter().any(|script| word == script);
    if arguments.first().is_some_and(is_start_script) {
        arguments.splice(..1, ENTRY_POINT.map(OsString::from));
    }
    let Some((entry_point, [program, ..])) = arguments.split_at_checked(ENTRY_POINT.len()) else {
        return Ok(arguments);
    };
    if entry_point[1..] != ENTRY_POINT[1..] || program.as_encoded_bytes().starts_with(b"-") {
        return Ok(arguments);
    }
    if is_start_script(program) {
        arguments.remove(ENTRY_POINT.len());
        return Ok(arguments);
    }
    if Script::named(program).is_some() {
        return Ok(arguments.split_off(ENTRY_POINT.len()));
    }
    Err(Failure::new(format!(
        "the container's command begins with '{}', but this image takes only options of `millstream serve` there",
        program.display()
    ))
    .advise(
        "remove `command`, because storage is formatted and KAFKA_* variables apply without a script, or run the \
         program as `entrypoint` (docs/containers.md)",
    ))
}
