//! Fetches batches without a session or a group, and decodes their records.

use super::scan::SCAN_BYTES_MAX;
use super::topics::Place;
use super::{Client, View};
use crate::limits::{BROKER_TIMEOUT, DECODED_BYTES_MAX, DECODING_TIME};
use bytes::Bytes;
use millstream::batch::{self, Header};
use millstream::types::TopicId;
use millstream_client::internal::{
    Aborted, AdminClient, Deadline, FetchLimits, Fetched, RestRequest, RestResponse, To, Wanted,
    group_by,
};
use millstream_client::{Error, Result};
use millstream_formats::internal::inflate;
use millstream_schemas::{
    Catalog, Cluster, Decoded, Decoder, Format, Framing, LookupError, Outcome, Payload, Registry,
};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

const SCHEMAS_FETCH_BYTES_MAX: usize = 256 << 10;

/// Fetches from the leader of these partitions. The result is empty if the viewer's quota is exceeded.
pub fn fetch(
    admin: &mut AdminClient,
    topic: &str,
    wanted: &[Wanted],
    is_committed_only: bool,
) -> Result<Vec<Fetched>> {
    let limits = FetchLimits {
        wait_ms: 0,
        bytes_max: i32::MAX,
        read_committed: is_committed_only,
    };
    let sent = admin.send_fetch(To::Any, (topic, TopicId::default()), wanted, limits)?;
    let (fetched, throttle) = admin.receive_fetch(sent)?;
    let fetched = fetched.check("fetch records")?;
    std::thread::sleep(throttle.min(BROKER_TIMEOUT));
    Ok(fetched)
}

/// Decompressed records. A search may wait for the schema registry, so it holds no lease of the budget for decompression.
pub struct Contents {
    pub header: Header,
    pub records: Bytes,
}

/// A batch of a Fetch response.
pub struct Batch {
    pub header: Header,
    /// Its size as fetched.
    pub size: usize,
    /// `None` for markers and aborted transactions.
    pub contents: Option<Contents>,
}

impl Batch {
    pub fn inflated_size(&self) -> usize {
        let contents = self.contents.as_ref();
        self.size
            .max(contents.map_or(0, |contents| contents.records.len()))
    }
}

/// The whole batches, each decompressed when it is reached.
pub fn batches(fetched: &Fetched) -> impl Iterator<Item = Result<Batch>> {
    let mut aborted = Aborted::new(&fetched.aborted);
    batch::scan(&fetched.bytes).map(move |(start, header)| {
        let bytes = &fetched.bytes[start..start + header.size()];
        if !header.crc_holds(bytes) {
            return Err(corrupt(fetched, &header, "CRC mismatch"));
        }
        let decoded = inflate(&header, bytes).map_err(|fault| corrupt(fetched, &header, fault))?;
        let (decoded_header, records) = decoded.into_shared();
        let decoded = Contents {
            header: decoded_header,
            records,
        };
        Ok(Batch {
            header,
            size: bytes.len(),
            contents: (!aborted.covers(&header, bytes)).then_some(decoded),
        })
    })
}

pub fn corrupt(fetched: &Fetched, header: &Header, cause: impl std::fmt::Display) -> Error {
    Error::Protocol(format!(
        "the batch at offset {} of partition {} is corrupt: {cause}",
        header.base_offset.0, fetched.partition
    ))
}

impl View<'_> {
    /// Those of these batches, by partition and offset, whose transaction was aborted. Only a `read_committed` fetch says
    /// so. It omits what exceeds its budget.
    pub fn aborted(&self, topic: &str, places: &BTreeSet<(i32, i64)>) -> BTreeSet<(i32, i64)> {
        let led = places
            .iter()
            .filter_map(|it| Some((self.leader(topic, it.0)?, *it)));
        let found = self.query_each(&group_by(led), |admin, _, places| {
            let (mut found, mut spent) = (Vec::new(), 0);
            for &(partition, offset) in places {
                let wanted = Wanted {
                    partition,
                    offset,
                    bytes_max: 1,
                };
                let Some(fetched) = fetch(admin, topic, &[wanted], true)?.pop() else {
                    break;
                };
                if let Some((_, header)) = batch::scan(&fetched.bytes).next()
                    && Aborted::new(&fetched.aborted).covers(&header, &fetched.bytes)
                {
                    found.push((partition, offset));
                }
                spent += fetched.bytes.len();
                if spent > SCAN_BYTES_MAX {
                    break;
                }
            }
            Ok(found)
        });
        found.into_values().flatten().collect()
    }
}

/// Decodes keys and values during one call, within its time and memory.
pub struct Decoding<'a> {
    decoder: Decoder<'a>,
    deadline: Deadline,
    kept_bytes: usize,
    /// Whether a payload was left undecoded for lack of time or memory.
    pub is_exhausted: bool,
    /// What keeps all records from being decoded, or why some may be wrong.
    pub warning: Option<String>,
}

impl<'a> Decoding<'a> {
    pub fn new(
        client: &'a Client,
        registry: Arc<Registry>,
        key: Format,
        value: Format,
        framings: [Option<Framing>; 2],
    ) -> Decoding<'a> {
        let catalog = catalog(client, registry);
        Decoding {
            decoder: Decoder {
                catalog,
                key,
                value,
                framings,
            },
            deadline: Deadline::after(DECODING_TIME),
            kept_bytes: 0,
            is_exhausted: false,
            warning: None,
        }
    }

    pub fn applies_to(&self, payload: &Payload<'_>) -> bool {
        self.decoder.applies_to(payload)
    }

    pub fn decode(&mut self, payload: &Payload<'_>) -> Outcome {
        if !self.applies_to(payload) {
            return Outcome::Raw;
        }
        self.is_exhausted |= self.deadline.left().is_none() || self.kept_bytes > DECODED_BYTES_MAX;
        let outcome = match self.is_exhausted {
            true => Outcome::Failed(LookupError::Unavailable(
                "decoding takes too much time or memory".into(),
            )),
            false => self.decoder.decode(payload),
        };
        if let Outcome::Failed(LookupError::Unavailable(reason)) = &outcome {
            self.warning
                .get_or_insert_with(|| format!("Some records are not decoded: {reason}."));
        }
        if let Outcome::Decoded(Decoded {
            doubt: Some(doubt), ..
        }) = &outcome
        {
            let side = payload.side.name();
            self.warning
                .get_or_insert_with(|| format!("A {side} may be shown wrongly: {doubt}."));
        }
        outcome
    }

    /// Accounts for text that stays in memory until the call ends.
    pub fn keep(&mut self, bytes: usize) {
        self.kept_bytes += bytes;
    }
}

/// The broker's registry is asked and a registry's topic is read by `client`, and so under its user's ACLs.
pub fn catalog(client: &Client, registry: Arc<Registry>) -> Catalog<'_> {
    Catalog::new(registry, SchemasReader { client, view: None })
}

struct SchemasReader<'a> {
    client: &'a Client,
    /// Of the last `locate`.
    view: Option<View<'a>>,
}

impl Cluster for SchemasReader<'_> {
    fn call_registry(&mut self, request: RestRequest<'_>) -> Result<Option<RestResponse>> {
        self.client.query_own(|admin| {
            // This node has a registry, so it has closed an idle connection.
            let closed = || Error::Network("the broker has closed the connection".into());
            let response = admin.call_schema_registry(To::Any, request)?;
            response.map(Some).ok_or_else(closed)
        })
    }

    fn locate(&mut self, topic: &str) -> Result<(TopicId, Range<i64>)> {
        let view = self.view.insert(View::new(self.client, Some(&[topic]))?);
        let id = view.topic(topic)?.id;
        let offset = |place| {
            view.offsets(&[(topic, 0)], place)
                .get(topic, 0)
                .ok_or_else(no_leader)
        };
        Ok((id, offset(Place::Start)?..offset(Place::HighWatermark)?))
    }

    fn fetch(&mut self, topic: &str, offset: i64) -> Result<Vec<Fetched>> {
        let view = self.view.as_ref().ok_or_else(no_leader)?;
        let wanted = Wanted {
            partition: 0,
            offset,
            bytes_max: SCHEMAS_FETCH_BYTES_MAX,
        };
        let leader = view.leader(topic, 0).ok_or_else(no_leader)?;
        view.query(leader, |admin| fetch(admin, topic, &[wanted], false))
    }
}

fn no_leader() -> Error {
    Error::Network("its leader is unreachable".into())
}
