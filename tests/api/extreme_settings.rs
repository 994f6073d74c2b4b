//! The largest and the smallest value of a setting or a quota do not end the broker.

use crate::alter_client_quotas;
use crate::broker::{Broker, Directory};
use crate::client::{Client, fetch_request};
use crate::consumers::Consumer;
use crate::members::until;
use crate::records::{batch, builder, now_ms, values};
use crate::settings::{self, BROKER, GROUP, SET};
use crate::share_members;
use crate::share_sessions::{self, RELEASE, ShareMember};
use crate::streams_members::{self, Thread, counter};
use crate::three::topic_request;
use crate::tiers_command::run;
use millstream::config::{Check, Kind, PROPERTIES, Property, Scope, Update};
use millstream::types::Timestamp;
use millstream::wire::{CreateTopicsResponse, ErrorCode};

/// The smallest and the largest value that a numeric property may have by itself.
fn extremes(property: &Property) -> Option<[String; 2]> {
    let (min, max) = match (property.kind, property.check) {
        (Kind::Double, Check::Any) => {
            return Some([f64::MIN, f64::MAX].map(|it| format!("{it:e}")));
        }
        (Kind::Double | Kind::Long, _) => (i64::MIN, i64::MAX),
        (Kind::Int, _) => (i32::MIN.into(), i32::MAX.into()),
        (Kind::Short, _) => (i16::MIN.into(), i16::MAX.into()),
        _ => return None,
    };
    let bounds = match property.check {
        Check::AtLeast(low) => [low, max],
        Check::Between(low, high) | Check::BetweenOrMinusOne(low, high) => [low, high],
        _ => [min, max],
    };
    Some(bounds.map(|bound| bound.to_string()))
}

/// The broker property that is the lower (0) or the upper (1) bound of a group's setting.
fn bound_of(property: &Property, end: usize) -> Option<&'static Property> {
    let Scope::Group(_) = property.scope else {
        return None;
    };
    let (kind, setting) = property.name.split_once('.')?;
    let name = format!("group.{kind}.{}.{setting}", ["min", "max"][end]);
    PROPERTIES.iter().find(|it| it.name == name)
}

/// Sets each numeric property to its smallest (0) or largest (1) value. Returns the names of those that are accepted.
fn set_extremes(
    client: &mut Client,
    (kind, resource): (i8, &str),
    properties: impl Iterator<Item = &'static Property>,
    end: usize,
) -> Vec<&'static str> {
    let accepted = properties.filter(|property| {
        extremes(bound_of(property, end).unwrap_or(property)).is_some_and(|values| {
            let change = (property.name, SET, Some(values[end].as_str()));
            settings::alter(client, 1, kind, resource, &[change]).0 == ErrorCode::NONE
        })
    });
    accepted.map(|property| property.name).collect()
}

#[test]
fn topic_with_the_longest_times_rolls_and_deletes_segments() {
    let directory = Directory::new();
    let often = [
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=50",
    ];
    let broker = Broker::start(&directory, &often);
    let longest = [
        "delete.retention.ms",
        "file.delete.delay.ms",
        "flush.ms",
        "message.timestamp.after.max.ms",
        "min.compaction.lag.ms",
        "retention.ms",
        "segment.ms",
    ];
    let mut settings = longest.map(|name| (name, "9223372036854775807")).to_vec();
    settings.push(("internal.segment.bytes", "120"));
    let (topic, mut client) = (broker.topic_with("t", 1, &settings), broker.client());
    for value in ["0", "1", "2"] {
        client.append(&topic, 0, batch(&[value]));
    }
    run(&broker, "topics delete-records t --before 2").ok();
    let first = broker.partition(&topic, 0).join("00000000000000000000.log");
    until(|| first.exists(), |exists| !exists);
    assert_eq!(values(client.fetch(&topic, 0, 2).records), ["2"]);
    broker.stop();
}

#[test]
fn broker_with_extreme_dynamic_settings_serves_and_restarts() {
    let often = [
        "num.shards=2",
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=20",
        "producer.id.expiration.check.interval.ms=20",
    ];
    for end in [0, 1] {
        let directory = Directory::new();
        let broker = Broker::start(&directory, &often);
        let mut client = broker.client();
        // Without this limit of its own, the topic would refuse every record.
        let own = [
            ("internal.segment.bytes", "120"),
            ("max.message.bytes", "1000"),
            ("message.timestamp.before.max.ms", "3600000"),
            ("message.timestamp.after.max.ms", "3600000"),
            ("cleanup.policy", "compact,delete"),
        ];
        let topic = broker.topic_with("t", 1, &own);
        // The lowest limits of connections lock the test out.
        let dynamic = PROPERTIES.iter().filter(|it| {
            (it.scope, it.update) == (Scope::Broker, Update::ClusterWide)
                && (end == 1 || !it.name.starts_with("max.connection"))
        });
        let accepted = set_extremes(&mut client, (BROKER, ""), dynamic, end);
        assert!(accepted.len() > 30, "{accepted:?}");
        let exercise = |broker: &Broker| {
            let mut client = broker.client();
            for offset in 0..4 {
                let mut records = builder();
                records.push(Timestamp(now_ms()), Some(&b"k"[..]), Some(&b"v"[..]), &[]);
                client.produce(&topic, 0, records.finish());
                client.fetch(&topic, 0, offset);
            }
        };
        exercise(&broker);
        broker.stop();
        let broker = Broker::start(&directory, &often);
        exercise(&broker);
        broker.stop();
    }
}

#[test]
fn groups_with_extreme_settings_are_served() {
    let is_of_group = |property: &&Property| matches!(property.scope, Scope::Group(_));
    let mut widest = vec!["share.coordinator.state.topic.num.partitions=1".to_owned()];
    for property in PROPERTIES.iter().filter(is_of_group) {
        for end in [0, 1] {
            if let Some(bound) = bound_of(property, end) {
                widest.push(format!("{}={}", bound.name, extremes(bound).unwrap()[end]));
            }
        }
    }
    let directory = Directory::new();
    let widest = Vec::from_iter(widest.iter().map(String::as_str));
    let broker = streams_members::start(&directory, &widest);
    broker.topic("input", 1);
    for (end, size) in ["smallest", "largest"].into_iter().enumerate() {
        let [consumers, queue, streams] = ["c", "q", "s"].map(|kind| format!("{kind}-{size}"));
        let mut client = broker.client();
        for group in [&consumers, &queue, &streams] {
            let properties = PROPERTIES.iter().filter(is_of_group);
            let accepted = set_extremes(&mut client, (GROUP, group), properties, end);
            assert!(accepted.len() > 10, "{accepted:?}");
        }
        let mut consumer = Consumer::of(&broker, &consumers, "m", &["input"]);
        let join = consumer.request();
        assert_eq!(consumer.ask(&join).error_code, ErrorCode::NONE);
        let mut thread = Thread::new(&broker, "m", counter());
        thread.request.group_id = streams.as_str().into();
        thread.beat();

        let topic = share_sessions::queue(&broker, &queue, 1, &[]);
        client.append(&topic, 0, batch(&["a"]));
        let mut member = ShareMember::new(&broker, &topic, 1, "m");
        assert_eq!(member.take(1), [(0, 0, 1)]);
        // The shortest lock may have expired.
        member.try_acknowledge(&[(0, 0, &[RELEASE])]);
        member.poll();
        let mut member = share_members::ShareMember::of(&broker, &queue, "m", &["input"]);
        assert_eq!(member.send(0).error_code, ErrorCode::NONE);
    }
    broker.stop();
}

#[test]
fn clients_with_extreme_quotas_are_answered() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let (topic, mut admin) = (broker.topic("t", 1), broker.client());
    let tiny = f64::from_bits(1);
    for (name, whole, fractional) in [
        ("tiny", tiny, tiny),
        ("huge", i64::MAX as f64, f64::MAX),
        ("infinite", i64::MAX as f64, f64::INFINITY),
    ] {
        let quotas = [
            ("producer_byte_rate", whole),
            ("consumer_byte_rate", whole),
            ("request_percentage", fractional),
            ("controller_mutation_rate", fractional),
        ];
        let quotas = quotas.map(|(key, value)| alter_client_quotas::set(key, value));
        alter_client_quotas::alter(&mut admin, 1, &[("client-id", Some(name))], &quotas);
        // A throttled connection is not read again, so each request has its own.
        let client = || broker.client_named(name);
        client().append(&topic, 0, batch(&["a"]));
        client().fetch_all(12, &fetch_request(&topic, &[(0, 0)]));
        for suffix in ["first", "second"] {
            let request = topic_request(&format!("{name}-{suffix}"), &[1]);
            let _: CreateTopicsResponse<'_> = client().call(7, &request);
        }
    }
    for rate in [f64::from(i32::MAX), tiny] {
        let quota = [alter_client_quotas::set("connection_creation_rate", rate)];
        alter_client_quotas::alter(&mut admin, 1, &[("ip", None)], &quota);
        drop(broker.client());
    }
    assert_eq!(values(admin.fetch(&topic, 0, 0).records), ["a"; 3]);
    broker.stop();
}
