//! What one metadata record costs the shard that replays it and hands the image on.

use crate::script::{Encoder, Line, Variables, lines};
use crate::work::work_of;
use crate::{assert_bounded, read_script};
use millstream::metadata::Image;
use millstream::wire::*;

fn record<R>(line: &Line<'_>, repetition: usize) -> MetadataRecord<'static>
where
    R: Message<'static> + Into<MetadataRecord<'static>>,
{
    let version = R::VERSIONS.last;
    let encoder = Encoder {
        line,
        form: Form {
            version,
            flexible: true,
        },
        variables: &Variables::new(),
        size: 1,
    };
    let mut writer = Writer::new();
    encoder.encode(&R::KIND, repetition, &mut writer);
    let bytes: &'static [u8] = writer.finish().0.to_vec().leak();
    R::decode(&mut Reader::new([bytes]), version)
        .unwrap()
        .into()
}

macro_rules! records {
    ($($record:ident)*) => {
        fn record_of(line: &Line<'_>, repetition: usize) -> MetadataRecord<'static> {
            match line.message {
                $(stringify!($record) => record::<$record>(line, repetition),)*
                other => panic!("add {other} to records!"),
            }
        }
    };
}

records! {
    AbortTransactionRecord AccessControlEntryRecord BeginTransactionRecord BrokerRegistrationChangeRecord ClearElrRecord
    ClientQuotaRecord ConfigRecord DelegationTokenRecord EndTransactionRecord FeatureLevelRecord FenceBrokerRecord NoOpRecord
    PartitionChangeRecord PartitionRecord ProducerIdsRecord RegisterBrokerRecord RegisterControllerRecord
    RemoveAccessControlEntryRecord RemoveDelegationTokenRecord RemoveTopicRecord RemoveUserScramCredentialRecord TopicRecord
    UnfenceBrokerRecord UnregisterBrokerRecord UnregisterControllerRecord UserScramCredentialRecord ZkMigrationStateRecord
}

#[test]
fn every_kind_of_record_has_a_case() {
    let script = read_script("records.txt");
    let cases = lines(&script).into_iter().filter(|line| line.is_measured);
    let covered: Vec<u32> = cases.map(|it| record_of(&it, 0).record_type()).collect();
    for kind in 0..128 {
        let frame = [1, kind, 0];
        let decoded = MetadataRecord::decode(&mut Reader::new([&frame[..]]));
        let exists = !decoded.is_err_and(|it| matches!(it.problem, Problem::RecordType(_)));
        assert_eq!(covered.contains(&kind.into()), exists, "record type {kind}");
    }
}

#[test]
fn no_record_costs_more_with_ten_times_the_state() {
    let script = read_script("records.txt");
    let lines = lines(&script);
    assert_bounded(&lines, |size| {
        let mut image = Image::new();
        let mut play = |line: &Line<'_>| {
            let mut work = 0;
            for repetition in 0..line.number("@times", size) {
                let record = record_of(line, repetition);
                work = work_of(|| {
                    let before = line.is_measured.then(|| image.clone());
                    image.replay(&record).expect(line.title);
                    if let Some(before) = before {
                        image.topics_changed_since(&before);
                    }
                });
            }
            Ok(work)
        };
        lines.iter().map(&mut play).collect()
    });
}
