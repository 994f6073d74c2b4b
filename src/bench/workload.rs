//! Merges the sources of settings into a [`Plan`]. In rising precedence: defaults, the OpenMessaging Benchmark
//! (OMB) workload and driver files, `--command-config`, flags.

use crate::payload::{Payloads, Stamp};
use crate::settings::{Flags, Mode, Settings, share, usage};
use crate::{Environment, Options, Properties, ReportApplied, Result};
use clap::{ArgMatches, FromArgMatches};
use millstream_client::{ClientSecurity, Config, clock};
use std::cell::RefCell;
use std::error::Error as _;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

const YAML_BYTES_MAX: u64 = 1 << 20;

/// A field or property, its flag, and the unit of its value.
type Mapping = (&'static str, &'static str, &'static str);

const WORKLOAD_FIELDS: &[Mapping] = &[
    ("name", "name", ""),
    ("topics", "topics", ""),
    ("partitionsPerTopic", "partitions", ""),
    ("producersPerTopic", "producers", ""),
    ("subscriptionsPerTopic", "groups", ""),
    ("consumerPerSubscription", "consumers", ""),
    ("messageSize", "record-size", ""),
    ("randomizedPayloadPoolSize", "payloads", ""),
    ("producerRate", "rate", ""),
    ("consumerBacklogSizeGB", "backlog", "GiB"),
    ("backlogDrainRatio", "drain-ratio", ""),
    ("testDurationMinutes", "duration", "m"),
    ("warmupDurationMinutes", "warmup", "m"),
];

const CLIENT_PROPERTIES: &[Mapping] = &[
    ("acks", "acks", ""),
    ("enable.idempotence", "idempotence", ""),
    ("compression.type", "compression", ""),
    ("linger.ms", "linger", "ms"),
    ("batch.size", "batch-size", ""),
    ("max.request.size", "max-request-size", ""),
    ("buffer.memory", "buffer-memory", ""),
    ("max.in.flight.requests.per.connection", "max-in-flight", ""),
    ("auto.commit.interval.ms", "commit-interval", "ms"),
    ("isolation.level", "isolation-level", ""),
    ("fetch.max.wait.ms", "fetch-max-wait", "ms"),
    ("fetch.min.bytes", "fetch-min-bytes", ""),
    ("fetch.max.bytes", "fetch-max-bytes", ""),
    ("max.partition.fetch.bytes", "partition-fetch-bytes", ""),
];

/// Prefixes of the properties that configure connections.
const CONNECTION_PROPERTIES: &[&str] = &[
    "bootstrap.servers",
    "client.id",
    "security.protocol",
    "ssl.",
    "sasl.",
    "config.providers",
    "millstream.",
];

/// Everything that a run needs, validated.
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) settings: Settings,
    /// The flags from which `settings` were parsed.
    pub(crate) arguments: Vec<OsString>,
    /// The settings that apply, by flag name, for reports. They include no secrets.
    pub(crate) shown: Properties,
    pub(crate) payloads: Arc<Payloads>,
    /// When the coordinator's monotonic clock began, in nanoseconds since 1970.
    pub(crate) epoch_ns: u64,
    /// Empty if the run needs a temporary broker.
    pub(crate) bootstrap: Vec<String>,
    pub(crate) client: Config,
    pub(crate) properties: Properties,
    /// The fields and properties that have no effect.
    pub(crate) notes: Vec<String>,
    /// Whether it is one of the runs of a sweep.
    pub(crate) is_repeated: bool,
    /// Whether the sweep varies something that an existing topic would override.
    pub(crate) needs_new_topics: bool,
}

impl Plan {
    pub(crate) fn new(
        options: &Options,
        flags: &Flags,
        environment: &Environment,
        report_applied: Option<ReportApplied<'_>>,
    ) -> Result<Plan> {
        let mut merged = Merged {
            flags,
            environment,
            arguments: Vec::new(),
            properties: Properties::new(),
            notes: Vec::new(),
        };
        if let Some(path) = &options.workload {
            merged
                .add_workload(path)
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
        if let Some(path) = &options.driver {
            merged
                .add_driver(path)
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
        let unused = merged
            .add_properties(environment.properties.clone())
            .map_err(|error| format!("--command-config: {error}"))?;
        if report_applied.is_none() {
            merged.note(
                "--command-config: these client properties have no effect",
                &unused,
            );
        }
        let applied = CLIENT_PROPERTIES
            .iter()
            .filter(|(_, flag, _)| !merged.has_flag(&[flag]));
        let applied = RefCell::new(Vec::from_iter(applied.map(|(name, ..)| name.to_string())));
        let Merged {
            mut arguments,
            properties,
            notes,
            ..
        } = merged;
        arguments.extend(flags.0.iter().map(|(_, argument)| argument.clone()));
        let (settings, matches) = parse_settings(arguments.clone())?;
        if let Some(pid) = settings
            .broker_pid
            .iter()
            .find(|pid| clock::process_time(**pid).is_none())
        {
            return Err(format!("--broker-pid: there is no process {pid} on this machine").into());
        }
        let client_id = environment
            .client_id
            .as_ref()
            .or(properties.get("client.id"));
        let client = Config {
            client_id: client_id
                .map_or("millstream-bench", String::as_str)
                .to_owned(),
            timeout: environment.timeout,
            security: ClientSecurity::with_kerberos(&|name| {
                applied.borrow_mut().push(name.to_owned());
                properties.get(name).cloned()
            })?,
        };
        if let Some(report_applied) = report_applied {
            report_applied(&applied.borrow());
        }
        let bootstrap = bootstrap(environment, &properties, &settings, &client.security)?;
        if bootstrap.is_empty() && !options.workers.is_empty() {
            return Err(usage(
                "--workers requires --bootstrap-server: only this machine can reach the temporary broker",
            ));
        }
        let output_name = options.output.as_deref().and_then(|path| {
            Some(
                crate::report::stem(path)
                    .file_name()?
                    .to_string_lossy()
                    .into_owned(),
            )
        });
        Ok(Plan {
            name: settings.name.clone().or(output_name).unwrap_or_default(),
            shown: shown(&matches, &settings, &properties),
            payloads: Arc::new(Payloads::new(&settings, environment)?),
            epoch_ns: (clock::wall_ms() as u64 * clock::MILLISECOND_NS)
                .saturating_sub(clock::now_ns()),
            settings,
            arguments,
            bootstrap,
            client,
            properties,
            notes,
            is_repeated: false,
            needs_new_topics: false,
        })
    }
}

pub(crate) fn parse_settings(arguments: Vec<OsString>) -> Result<(Settings, ArgMatches)> {
    let matches = parse_flags(arguments).map_err(usage)?;
    let mut settings = Settings::from_arg_matches(&matches)?;
    settings.validate()?;
    // A full batch does not linger.
    if settings.prebuilt {
        settings.linger = Duration::ZERO;
    }
    Ok((settings, matches))
}

/// The servers of the flag, else those of the properties.
pub(crate) fn named_servers(environment: &Environment, properties: &Properties) -> Vec<String> {
    let mut servers = environment.bootstrap.clone();
    if servers.is_empty() {
        let listed = properties
            .get("bootstrap.servers")
            .into_iter()
            .flat_map(|list| list.split(','));
        // Kafka's clients accept and ignore a listener name in front.
        let addresses = listed.filter_map(|server| server.trim().rsplit("://").next());
        servers.extend(
            addresses
                .filter(|address| !address.is_empty())
                .map(str::to_owned),
        );
    }
    servers
}

fn bootstrap(
    environment: &Environment,
    properties: &Properties,
    settings: &Settings,
    security: &ClientSecurity,
) -> Result<Vec<String>> {
    let servers = named_servers(environment, properties);
    if !servers.is_empty() && !settings.broker_config.is_empty() {
        return Err(usage(
            "--broker-config applies only to the temporary broker, but a broker is named",
        ));
    }
    if servers.is_empty() && (security.tls.is_some() || security.sasl.is_some()) {
        return Err(usage(
            "the temporary broker has no TLS or SASL; name a broker with --bootstrap-server",
        ));
    }
    if servers.is_empty() && settings.keep_topics {
        return Err(usage(
            "--keep-topics requires --bootstrap-server: the temporary broker is removed with its topics",
        ));
    }
    Ok(servers)
}

/// The flags and properties that the files add up to.
struct Merged<'a> {
    flags: &'a Flags,
    environment: &'a Environment,
    arguments: Vec<OsString>,
    properties: Properties,
    notes: Vec<String>,
}

impl Merged<'_> {
    fn add_workload(&mut self, path: &Path) -> Result<()> {
        let mut fields = self.read_yaml(path)?;
        if !WORKLOAD_FIELDS
            .iter()
            .any(|(field, ..)| *field != "name" && fields.contains_key(*field))
        {
            return Err(
                "not a workload file: it has no field such as topics or producerRate".into(),
            );
        }
        self.set("warmupDurationMinutes", "warmup", "1m")?;
        let mut take_zero = |field| {
            fields
                .get(field)
                .is_some_and(|value| value.parse() == Ok(0.0))
                && fields.remove(field).is_some()
        };
        if take_zero("producerRate") && !self.has_flag(&["rate"]) {
            self.arguments.push("--max-rate".into());
        }
        take_zero("consumerBacklogSizeGB");
        if [
            take_zero("subscriptionsPerTopic"),
            take_zero("consumerPerSubscription"),
        ]
        .contains(&true)
        {
            self.set("subscriptionsPerTopic", "mode", "produce")?;
        } else if fields.contains_key("consumerBacklogSizeGB") {
            self.set("consumerBacklogSizeGB", "mode", "backlog")?;
        }
        let distribution = match fields.remove("keyDistributor").as_deref() {
            None | Some("NO_KEY") => "none",
            Some("KEY_ROUND_ROBIN") => "round-robin",
            Some("RANDOM_NANO") => "random",
            Some(other) => {
                return Err(format!(
                    "keyDistributor: '{other}' is none of NO_KEY, KEY_ROUND_ROBIN, RANDOM_NANO"
                )
                .into());
            }
        };
        self.set("keyDistributor", "key-distribution", distribution)?;
        self.add_payload(path, &mut fields)?;
        self.translate(&mut fields, WORKLOAD_FIELDS)?;
        self.note(
            &format!("{}: unknown fields are ignored", path.display()),
            &fields,
        );
        Ok(())
    }

    fn add_payload(&mut self, workload: &Path, fields: &mut Properties) -> Result<()> {
        let is_randomized = match fields
            .remove("useRandomizedPayloads")
            .map(|text| text.to_lowercase())
            .as_deref()
        {
            None | Some("false" | "no") => false,
            Some("true" | "yes") => true,
            Some(_) => return Err("useRandomizedPayloads: expected true or false".into()),
        };
        let (file, ratio) = (
            fields.remove("payloadFile"),
            fields.remove("randomBytesRatio"),
        );
        if !is_randomized || self.has_flag(&["payload-file"]) {
            fields.remove("randomizedPayloadPoolSize");
        }
        if self.has_flag(&["payload-file"]) {
            fields.remove("messageSize");
        } else if is_randomized {
            let ratio = share(ratio.as_deref().unwrap_or("0"))
                .map_err(|error| format!("randomBytesRatio: {error}"))?;
            self.set(
                "randomBytesRatio",
                "compressibility",
                &((1.0 - ratio) as f32).to_string(),
            )?;
        } else if let Some(file) =
            file.filter(|_| !self.has_flag(&["record-size", "compressibility", "payloads"]))
        {
            // OMB resolves it from the root of its repository, which is a parent directory of the workload.
            let workload = std::path::absolute(workload)?;
            let mut candidates = [Path::new("")]
                .into_iter()
                .chain(workload.ancestors())
                .map(|directory| directory.join(&file));
            let found = candidates.find(|path| path.is_file()).ok_or_else(|| {
                format!("payloadFile: {file} is not in the working directory or above the workload; --record-size sends random values instead")
            })?;
            let length = found.metadata()?.len();
            if let Some(size) = fields
                .remove("messageSize")
                .filter(|size| size.parse() != Ok(length))
            {
                return Err(format!("messageSize is {size}, but {file} has {length} bytes").into());
            }
            self.set("payloadFile", "payload-file", &found.to_string_lossy())?;
            // OMB's payloads are opaque, and a header would make the records larger than OMB's.
            if length >= Stamp::BYTES as u64
                && !self.has_flag(&["payload-lines", "payload-delimiter"])
            {
                self.set("payloadFile", "stamp", "value")?;
            }
        }
        Ok(())
    }

    fn add_driver(&mut self, path: &Path) -> Result<()> {
        let mut fields = self.read_yaml(path)?;
        fields.remove("name");
        let class = fields
            .remove("driverClass")
            .ok_or("not a driver file: it has no driverClass")?;
        if !["kafka", "redpanda"]
            .iter()
            .any(|name| class.to_lowercase().contains(name))
        {
            return Err(
                format!("driverClass: {class} is not a driver for Kafka's protocol").into(),
            );
        }
        // OMB runs Kafka's Java client, whose defaults differ from ours in these two.
        self.set("linger.ms", "linger", "5ms")?;
        self.set("batch.size", "batch-size", "16KiB")?;
        self.translate(
            &mut fields,
            &[("replicationFactor", "replication-factor", "")],
        )?;
        let parse = self.environment.parse_properties;
        let mut section = |name| {
            parse(&fields.remove(name).unwrap_or_default())
                .map_err(|error| format!("{name}: {error}"))
        };
        for (key, value) in section("topicConfig")? {
            self.set("topicConfig", "topic-config", &format!("{key}={value}"))?;
        }
        let sections = [
            section("commonConfig")?,
            section("producerConfig")?,
            section("consumerConfig")?,
        ];
        let unused = self.add_properties(sections.into_iter().flatten().collect())?;
        self.note(
            &format!("{}: these client properties have no effect", path.display()),
            &unused,
        );
        self.note(
            &format!("{}: unknown fields are ignored", path.display()),
            &fields,
        );
        Ok(())
    }

    /// Returns those that configure neither a connection nor the load.
    fn add_properties(&mut self, mut properties: Properties) -> Result<Properties> {
        self.properties.extend(properties.clone());
        properties.retain(|name, _| {
            !CONNECTION_PROPERTIES
                .iter()
                .any(|prefix| name.starts_with(prefix))
        });
        properties
            .values_mut()
            .for_each(|value| value.make_ascii_lowercase());
        self.translate(&mut properties, CLIENT_PROPERTIES)?;
        Ok(properties)
    }

    fn translate(&mut self, fields: &mut Properties, mappings: &[Mapping]) -> Result<()> {
        for (field, flag, unit) in mappings {
            if let Some(value) = fields.remove(*field) {
                if !unit.is_empty() && value.parse::<f64>().is_err() {
                    return Err(format!("{field}: '{value}' is not a number").into());
                }
                self.set(field, flag, &format!("{value}{unit}"))?;
            }
        }
        Ok(())
    }

    fn set(&mut self, field: &str, flag: &str, value: &str) -> Result<()> {
        let argument = OsString::from(format!("--{flag}={value}"));
        parse_flags(vec![argument.clone()])
            .map_err(|reason| format!("{field}: invalid value '{value}': {reason}"))?;
        self.arguments.push(argument);
        Ok(())
    }

    fn has_flag(&self, names: &[&str]) -> bool {
        self.flags
            .0
            .iter()
            .any(|(name, _)| names.contains(&name.as_str()))
    }

    fn note(&mut self, text: &str, unused: &Properties) {
        if !unused.is_empty() {
            self.notes.push(format!(
                "{text}: {}",
                unused.keys().cloned().collect::<Vec<_>>().join(", ")
            ));
        }
    }

    fn read_yaml(&self, path: &Path) -> Result<Properties> {
        top_level_fields(&(self.environment.decode_text)(read_file(
            path,
            YAML_BYTES_MAX,
        )?)?)
    }
}

pub(crate) fn read_file(path: &Path, limit: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(format!("larger than {} MiB", limit >> 20).into());
    }
    Ok(bytes)
}

/// The non-null fields of a YAML mapping. OMB's are all scalars, so nested values are not built; that also keeps
/// aliases from expanding without bound.
fn top_level_fields(text: &str) -> Result<Properties> {
    let mut parser = Parser::new_from_str(text);
    let mut anchors = std::collections::BTreeMap::new();
    let (mut depth, mut nodes) = (0, Vec::new());
    loop {
        let nested = || Some("(a list or mapping)".to_owned());
        match (
            parser
                .next_token()
                .map_err(|error| format!("invalid YAML: {error}"))?
                .0,
            depth,
        ) {
            (Event::StreamEnd, _) => break,
            (Event::Scalar(..) | Event::SequenceStart(..), 0) => {
                return Err("expected lines of the form `field: value`".into());
            }
            (Event::MappingStart(..) | Event::SequenceStart(..), _) => {
                nodes.extend((depth == 1).then(nested));
                depth += 1;
            }
            (Event::MappingEnd | Event::SequenceEnd, _) => depth -= 1,
            (Event::Scalar(value, style, anchor, _), 1) => {
                let is_null =
                    style == TScalarStyle::Plain && matches!(value.as_str(), "" | "~" | "null");
                anchors.insert(anchor, nodes.len());
                nodes.push((!is_null).then_some(value));
            }
            (Event::Alias(anchor), 1) => nodes.push(
                anchors
                    .get(&anchor)
                    .map_or_else(nested, |index| nodes[*index].clone()),
            ),
            _ => {}
        }
        if nodes.len() > 400 {
            return Err("more than 200 fields".into());
        }
    }
    Ok(nodes
        .as_chunks()
        .0
        .iter()
        .filter_map(|[key, value]| key.clone().zip(value.clone()))
        .collect())
}

fn parse_flags(arguments: Vec<OsString>) -> Result<ArgMatches, String> {
    Settings::command()
        .try_get_matches_from(arguments)
        .map_err(|error| {
            match (
                error.source(),
                error.get(clap::error::ContextKind::ValidValue),
            ) {
                (Some(reason), _) => reason.to_string(),
                (None, Some(values)) => format!("expected one of {values}"),
                (None, None) => error.kind().to_string(),
            }
        })
}

fn shown(matches: &ArgMatches, settings: &Settings, properties: &Properties) -> Properties {
    let mut shown = Properties::new();
    for flag in Settings::command().get_arguments() {
        let name = flag.get_long().unwrap_or_default();
        let applies = match name {
            "name" | "broker-pid" | "keep-topics" => false,
            "max-rate" | "trial" => settings.max_rate,
            "rate" | "arrivals" | "warmup" => settings.mode != Mode::Consume,
            "backlog" => matches!(settings.mode, Mode::Backlog | Mode::Consume),
            "drain-ratio" => settings.mode == Mode::Backlog,
            "record-size" | "compressibility" => settings.payload_file.is_none(),
            "payload-lines" => settings.payload_lines,
            "prebuilt" => settings.prebuilt,
            "linger" | "stamp" => !settings.prebuilt,
            "commit-interval" | "fetch-sessions" | "partition-fetch-bytes"
                if settings.share_records.is_some() =>
            {
                false
            }
            "commit-interval" => settings.groups > 0,
            _ => settings.mode != Mode::Produce || flag.get_help_heading() != Some("Consumers"),
        };
        if let Some(values) = matches.get_raw(flag.get_id().as_str()).filter(|_| applies) {
            let values: Vec<_> = values
                .map(|value| redact(&value.to_string_lossy()))
                .collect();
            shown.insert(name.to_owned(), values.join(", "));
        }
    }
    shown.insert("idempotence".into(), settings.is_idempotent().to_string());
    if settings.reads_committed() {
        shown.insert("isolation-level".into(), "read_committed".into());
    }
    for name in ["security.protocol", "sasl.mechanism"] {
        shown.extend(
            properties
                .get(name)
                .map(|value| (name.to_owned(), value.clone())),
        );
    }
    shown
}

/// Hides the value of a broker property that may be a secret.
pub(crate) fn redact(value: &str) -> String {
    match value.split_once('=') {
        Some((key, _)) if may_be_secret(key) => format!("{key}=[hidden]"),
        _ => value.to_owned(),
    }
}

pub(crate) fn may_be_secret(property: &str) -> bool {
    ["password", "secret", "jaas", ".key"]
        .iter()
        .any(|word| property.contains(word))
}
