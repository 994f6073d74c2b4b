//! Segments in a store in memory: their layout, ranges, damage and borrowing.

use super::*;
use crate::{MemoryStore, SegmentState};
use base64::Engine;
use millstream_formats::types::{LeaderEpoch, NodeId, PartitionIndex, Timestamp};
use serde_json::{Value, json};

const SIZE: usize = 700_000;
const CHUNK_SIZE: usize = 300_000;

fn storage(store: &Arc<MemoryStore>, settings: &[(&str, &str)]) -> RemoteStorage {
    let required = [
        (
            "rsm.config.storage.backend.class",
            "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        ),
        ("rsm.config.storage.root", "unused"),
        ("rsm.config.chunk.size", "300000"),
    ];
    let config = RemoteConfig::from_properties(required.iter().chain(settings).copied()).unwrap();
    RemoteStorage::new(&config, store.clone())
}

fn segment(start: i64) -> SegmentMetadata {
    SegmentMetadata {
        topic: "events".into(),
        partition: PartitionId {
            topic: Uuid([1; 16]),
            index: PartitionIndex(3),
        },
        id: Uuid([2; 16]),
        start_offset: Offset(start),
        end_offset: Offset(start + 99),
        max_timestamp: Timestamp(5),
        broker: NodeId(1),
        event_timestamp: Timestamp(6),
        leader_epochs: vec![
            (LeaderEpoch(9), Offset(start)),
            (LeaderEpoch(10), Offset(start + 50)),
        ],
        size: SIZE as u32,
        custom_metadata: None,
        state: SegmentState::CopyFinished,
        txn_index_empty: true,
    }
}

fn log() -> Vec<u8> {
    (0..SIZE)
        .map(|n| (n / 7 % 253 + n / 100_000 % 3) as u8)
        .collect()
}

fn indexes() -> SegmentIndexes {
    SegmentIndexes {
        offset: Vec::new(),
        timestamp: b"time".to_vec(),
        producer_snapshot: b"producers".to_vec(),
        leader_epoch: b"epochs".to_vec(),
        transaction: None,
    }
}

fn copied() -> (RemoteStorage, SegmentMetadata) {
    let (storage, segment) = (storage(&Arc::default(), &[]), segment(100));
    assert_eq!(
        storage.copy_segment(&segment, &mut &log()[..], &indexes()),
        Ok(None)
    );
    (storage, segment)
}

fn object(storage: &RemoteStorage, segment: &SegmentMetadata, suffix: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    storage
        .store
        .get(&storage.key(&segment.name(), suffix), None, &mut bytes)
        .unwrap();
    bytes
}

fn replace(storage: &RemoteStorage, segment: &SegmentMetadata, suffix: &str, mut bytes: &[u8]) {
    storage
        .store
        .put(
            &storage.key(&segment.name(), suffix),
            bytes.len() as u64,
            &mut bytes,
        )
        .unwrap();
}

fn edit_manifest(
    storage: &RemoteStorage,
    segment: &SegmentMetadata,
    edit: impl FnOnce(&mut Value),
) {
    let mut json = serde_json::from_slice(&object(storage, segment, MANIFEST)).unwrap();
    edit(&mut json);
    replace(storage, segment, MANIFEST, json.to_string().as_bytes());
}

fn read(storage: &RemoteStorage, segment: &SegmentMetadata, range: Range<u64>) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    storage.fetch_range(
        segment,
        &storage.fetch_manifest(segment)?,
        range,
        &mut bytes,
    )?;
    Ok(bytes)
}

/// Stores three chunks as the plugin does with `compression.enabled`.
fn compress<'a>(
    storage: &RemoteStorage,
    segment: &SegmentMetadata,
    chunks: impl Iterator<Item = &'a [u8]>,
) {
    let frames: Vec<_> = chunks
        .map(|chunk| zstd::bulk::compress(chunk, 3).unwrap())
        .collect();
    let [first, second, last] = [0, 1, 2].map(|n| frames[n].len() as u32);
    let smallest = first.min(second);
    let difference = |size: u32| ((size - smallest) as u16).to_be_bytes();
    let sizes = [
        &[0, 0, 0, 3],
        &smallest.to_be_bytes()[..],
        &[2],
        &difference(first),
        &difference(second),
        &last.to_be_bytes(),
    ]
    .concat();
    let sizes =
        base64::engine::general_purpose::STANDARD.encode(zstd::bulk::compress(&sizes, 3).unwrap());
    replace(storage, segment, LOG, &frames.concat());
    edit_manifest(storage, segment, |json| {
        json["compression"] = true.into();
        json["chunkIndex"] = json!({"type": "variable", "originalChunkSize": CHUNK_SIZE, "originalFileSize": SIZE, "transformedChunks": sizes});
    });
}

#[test]
fn copy_has_the_plugins_layout() {
    let (storage, segment) = copied();
    assert_eq!(
        segment.name(),
        "events-AQEBAQEBAQEBAQEBAQEBAQ/3/00000000000000000100-AgICAgICAgICAgICAgICAg"
    );
    assert_eq!(object(&storage, &segment, "log"), log());
    assert_eq!(
        object(&storage, &segment, "indexes"),
        b"timeproducersepochs"
    );
    let manifest: Value =
        serde_json::from_slice(&object(&storage, &segment, "rsm-manifest")).unwrap();
    assert_eq!(manifest["chunkIndex"]["finalTransformedChunkSize"], 100_000);
    assert_eq!(
        manifest["segmentIndexes"]["leaderEpoch"],
        json!({"position": 13, "size": 6})
    );
    assert_eq!(
        manifest["segmentIndexes"].get("transaction"),
        Some(&Value::Null)
    );

    let (described, manifest) = storage
        .describe(&storage.list("").unwrap().segments[0])
        .unwrap();
    assert_eq!(described, segment);
    assert_eq!(storage.fetch_indexes(&segment, &manifest), Ok(indexes()));
    assert_eq!(
        storage
            .fetch_index(&segment, &manifest, IndexKind::ProducerSnapshot)
            .unwrap(),
        b"producers"
    );
    assert_eq!(
        storage.fetch_index(&segment, &manifest, IndexKind::Transaction),
        Ok(Vec::new())
    );
}

#[test]
fn ranges_are_the_same_with_and_without_compression() {
    let ((storage, segment), log) = (copied(), log());
    for _ in 0..2 {
        for (start, end) in [
            (0, SIZE),
            (1, 2),
            (299_999, 300_001),
            (300_000, 600_000),
            (650_000, 2 * SIZE),
            (SIZE, SIZE + 1),
        ] {
            assert!(
                read(&storage, &segment, start as u64..end as u64).unwrap()
                    == log[start..end.min(SIZE)],
                "{start}..{end}"
            );
        }
        compress(&storage, &segment, log.chunks(CHUNK_SIZE));
    }
}

#[test]
fn compressed_chunks_may_arrive_byte_by_byte() {
    let ((storage, segment), log) = (copied(), log());
    compress(&storage, &segment, log.chunks(CHUNK_SIZE));
    let manifest = storage.fetch_manifest(&segment).unwrap();
    let mut bytes = Vec::new();
    let mut sink = Decompressor::new(
        &manifest,
        manifest.chunk_ends.as_ref().unwrap(),
        0..SIZE as u64,
        &mut bytes,
    )
    .unwrap();
    for byte in object(&storage, &segment, LOG) {
        sink.write_all(&[byte]).unwrap();
    }
    assert!(bytes == log);
}

#[test]
fn compressed_chunk_of_the_wrong_length_is_damaged() {
    let ((storage, segment), log) = (copied(), log());
    for chunk_size in [CHUNK_SIZE - 1, CHUNK_SIZE + 1] {
        compress(&storage, &segment, log.chunks(chunk_size));
        assert_eq!(
            read(&storage, &segment, 300_000..300_010)
                .unwrap_err()
                .kind(),
            ErrorKind::Damaged
        );
    }
}

#[test]
fn reads_skip_a_large_producer_snapshot() {
    let (storage, segment) = (storage(&Arc::default(), &[]), segment(100));
    let large = SegmentIndexes {
        producer_snapshot: vec![7; SMALL_INDEXES_BYTES as usize + 1],
        transaction: Some(b"aborts".to_vec()),
        ..indexes()
    };
    storage
        .copy_segment(&segment, &mut &log()[..], &large)
        .unwrap();
    let manifest = storage.fetch_manifest(&segment).unwrap();
    assert!(storage.fetch_indexes(&segment, &manifest).unwrap() == large);
    let expected = SegmentIndexes {
        producer_snapshot: Vec::new(),
        ..large
    };
    assert!(storage.fetch_read_indexes(&segment, &manifest).unwrap() == expected);
}

#[test]
fn truncated_objects_are_damaged() {
    let (storage, segment) = copied();
    let manifest = storage.fetch_manifest(&segment).unwrap();
    replace(&storage, &segment, LOG, &log()[..1000]);
    replace(&storage, &segment, INDEXES, b"time");
    for error in [
        read(&storage, &segment, 0..1001).unwrap_err(),
        storage.fetch_indexes(&segment, &manifest).unwrap_err(),
    ] {
        assert!(
            error.kind() == ErrorKind::Damaged && error.to_string().contains("is truncated"),
            "{error}"
        );
    }
}

#[test]
fn flipped_bit_in_any_index_is_damage_also_after_a_restore() {
    let (storage, source) = (storage(&Arc::default(), &[]), segment(100));
    let all = SegmentIndexes {
        offset: b"offsets".to_vec(),
        transaction: Some(b"aborts".to_vec()),
        ..indexes()
    };
    storage
        .copy_segment(&source, &mut &log()[..], &all)
        .unwrap();
    let borrowed = storage
        .borrow_segment(&source, &"restored".into(), Uuid([7; 16]))
        .unwrap();
    let intact = object(&storage, &source, INDEXES);
    for segment in [&source, &borrowed] {
        let manifest = storage.fetch_manifest(segment).unwrap();
        for kind in [
            IndexKind::Offset,
            IndexKind::Timestamp,
            IndexKind::ProducerSnapshot,
            IndexKind::LeaderEpoch,
            IndexKind::Transaction,
        ] {
            let mut bytes = intact.clone();
            bytes[manifest.indexes[kind as usize].clone().unwrap().start as usize] ^= 1;
            replace(&storage, &source, INDEXES, &bytes);
            for error in [
                storage.fetch_index(segment, &manifest, kind).unwrap_err(),
                storage.fetch_read_indexes(segment, &manifest).unwrap_err(),
            ] {
                assert_eq!(error.kind(), ErrorKind::Damaged, "{kind:?}");
            }
        }
    }
}

#[test]
fn damaged_and_encrypted_manifests_are_refused() {
    for (pointer, value) in [
        ("/version", json!(null)),
        ("/compression", json!(true)),
        ("/chunkIndex", json!([])),
        ("/chunkIndex/originalChunkSize", json!(0)),
        ("/chunkIndex/originalFileSize", json!(SIZE - 1)),
        ("/segmentIndexes/offset", json!(null)),
        ("/segmentIndexes/timestamp/size", json!(i32::MAX)),
        ("/segmentIndexes/producerSnapshot/position", json!(0)),
        (
            "/segmentIndexes/transaction",
            json!({"position": 19, "size": 11 << 20}),
        ),
        ("/remoteLogSegmentMetadata/endOffset", json!(7)),
        ("/remoteLogSegmentMetadata/indexCrc32c/offset", json!(-1)),
    ] {
        let (storage, segment) = copied();
        edit_manifest(&storage, &segment, |json| {
            *json.pointer_mut(pointer).unwrap() = value
        });
        assert_eq!(
            storage.fetch_manifest(&segment).unwrap_err().kind(),
            ErrorKind::Damaged,
            "{pointer}"
        );
    }
    let (storage, segment) = copied();
    edit_manifest(&storage, &segment, |json| {
        json["encryption"] = json!({"dataKey": "k"})
    });
    assert_eq!(
        storage.fetch_manifest(&segment).unwrap_err().kind(),
        ErrorKind::Unsupported
    );
    replace(&storage, &segment, MANIFEST, b"{\"version\"");
    assert_eq!(
        storage.fetch_manifest(&segment).unwrap_err().kind(),
        ErrorKind::Damaged
    );
}

#[test]
fn custom_metadata_finds_a_segment_after_the_prefix_has_changed() {
    let store = Arc::default();
    let fields = (
        "rsm.config.custom.metadata.fields.include",
        "REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY",
    );
    let old = storage(&store, &[("rsm.config.key.prefix", "old/"), fields]);
    let new = storage(&store, &[("rsm.config.key.prefix", "new/")]);
    let mut segment = segment(0);
    segment.custom_metadata = old
        .copy_segment(&segment, &mut &log()[..], &indexes())
        .unwrap();
    assert!(!segment.is_borrowed());
    assert_eq!(read(&new, &segment, 0..10).unwrap(), log()[..10]);
    new.delete_segment(&segment).unwrap();
    assert_eq!(old.list(""), Ok(Listing::default()));
}

#[test]
fn deleting_a_borrowed_segment_leaves_the_archive() {
    let (storage, source) = copied();
    let before = storage.list("").unwrap();
    let borrowed = storage
        .borrow_segment(&source, &"restored".into(), Uuid([7; 16]))
        .unwrap();
    assert!(borrowed.is_borrowed());
    assert_eq!(read(&storage, &borrowed, 5..10).unwrap(), log()[5..10]);
    assert_eq!(
        storage
            .describe(&storage.list("restored-").unwrap().segments[0])
            .unwrap()
            .0,
        borrowed
    );
    storage.delete_segment(&borrowed).unwrap();
    assert_eq!(storage.list(""), Ok(before));
}

#[test]
fn listing_joins_objects_across_pages() {
    let (storage, first) = copied();
    for start in [200, 300, 400] {
        storage
            .copy_segment(&segment(start), &mut &log()[..], &indexes())
            .unwrap();
    }
    replace(&storage, &segment(500), LOG, b"orphan");
    replace(&storage, &first, "lock", b"");
    let segments = storage.list_partition("events", first.partition).unwrap();
    let found: Vec<_> = segments
        .iter()
        .map(|stored| {
            (
                stored.start_offset.0,
                stored
                    .log_size
                    .and(stored.indexes_size)
                    .and(stored.manifest_size)
                    .is_some(),
            )
        })
        .collect();
    assert_eq!(
        found,
        [
            (100, true),
            (200, true),
            (300, true),
            (400, true),
            (500, false)
        ]
    );
    assert_eq!(storage.list("").unwrap().other_objects, 1);
}

#[test]
fn marks_are_listed_by_partition_and_are_no_segments() {
    let store = Arc::new(MemoryStore::default());
    let storage = storage(&store, &[("rsm.config.key.prefix", "p/")]);
    let own = segment(0).partition;
    let other = PartitionId {
        index: PartitionIndex(30),
        ..own
    };
    let marks = Vec::from_iter((0..10).map(|end| match end % 2 {
        0 => DeletionMark::Deleted {
            end: Offset(end),
            epoch: LeaderEpoch(7),
        },
        _ => DeletionMark::Condemned {
            end: Offset(end),
            at: Timestamp(-1),
        },
    }));
    for mark in &marks {
        storage.put_mark("events", own, *mark).unwrap();
    }
    storage.put_mark("events", other, marks[0]).unwrap();
    storage.delete_mark("events", own, marks[0]).unwrap();
    assert_eq!(storage.list_marks("events", own).unwrap(), marks[1..]);
    assert_eq!(storage.list("").unwrap(), Listing::default());
    let deleted_end = |start| {
        let epochs = [(LeaderEpoch(7), Offset(0)), (LeaderEpoch(8), Offset(start))];
        DeletionMark::deleted_end(&marks, epochs.into_iter()).0
    };
    assert_eq!([5, 20].map(deleted_end), [5, 8]);
}
