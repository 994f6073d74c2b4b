//! Record values, generated before the run, and the stamp that a record carries in its value or in a header.

use crate::random::Random;
use crate::settings::{KeyDistribution, Mode, RECORD_BYTES_MAX, Settings, StampPlace, usage};
use crate::workload::read_file;
use crate::{Environment, Result};
use millstream_client::internal::record_header_bytes;
use millstream_formats::batch::{Codec, Record};

const POOL_BYTES_MIN: usize = 1 << 20;
const POOL_BYTES_MAX: usize = 1 << 30;

/// Identifies a record to its consumers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stamp {
    pub(crate) run: u32,
    pub(crate) producer: u32,
    /// Counts the records of one producer in one partition.
    pub(crate) sequence: u64,
    pub(crate) due_ns: u64,
}

impl Stamp {
    pub(crate) const BYTES: usize = 24;
    /// The name of the record header.
    pub(crate) const HEADER: &[u8] = b"bench";

    pub(crate) fn encode(self) -> [[u8; 8]; 3] {
        [
            u64::from(self.run) << 32 | u64::from(self.producer),
            self.sequence,
            self.due_ns,
        ]
        .map(u64::to_be_bytes)
    }

    /// The stamp of this run, wherever the record has it.
    pub(crate) fn find(record: &Record<'_>, run: u32) -> Option<Stamp> {
        let of_run = |bytes: Option<&[u8]>| Stamp::decode(bytes?).filter(|stamp| stamp.run == run);
        let mut headers = record.headers;
        headers
            .find(|(name, _)| *name == Stamp::HEADER)
            .and_then(|(_, bytes)| of_run(bytes))
            .or_else(|| of_run(record.value))
    }

    fn decode(value: &[u8]) -> Option<Stamp> {
        let [origin, sequence, due_ns] = value.as_chunks().0.first_chunk()?.map(u64::from_be_bytes);
        Some(Stamp {
            run: (origin >> 32) as u32,
            producer: origin as u32,
            sequence,
            due_ns,
        })
    }
}

/// The values that producers cycle through. There is at least one.
pub(crate) struct Payloads {
    pub(crate) values: Vec<Vec<u8>>,
    pub(crate) mean_bytes: f64,
    pub(crate) max_bytes: usize,
    /// `None` if no consumer reads the records.
    pub(crate) stamp: Option<StampPlace>,
}

impl Payloads {
    pub(crate) fn new(settings: &Settings, environment: &Environment) -> Result<Payloads> {
        let Some(path) = &settings.payload_file else {
            return Payloads::generated(settings);
        };
        let values = read_file(path, RECORD_BYTES_MAX as u64)
            .and_then(|bytes| split(bytes, settings, environment))
            .map_err(|error| format!("{}: {error}", path.display()))?;
        Payloads::of(values, settings)
    }

    pub(crate) fn generated(settings: &Settings) -> Result<Payloads> {
        Payloads::of(generate(settings)?, settings)
    }

    /// What the stamp adds to a record when a producer judges whether it fits a batch.
    pub(crate) fn stamp_header_bytes(&self) -> usize {
        match self.stamp {
            Some(StampPlace::Header) => {
                record_header_bytes(&[(Stamp::HEADER, None)]) + Stamp::BYTES
            }
            _ => 0,
        }
    }

    pub(crate) fn of(values: Vec<Vec<u8>>, settings: &Settings) -> Result<Payloads> {
        if values.is_empty() {
            return Err("there are no values to send".into());
        }
        let sizes = || values.iter().map(Vec::len);
        let has_short_value = sizes().any(|size| size < Stamp::BYTES);
        let stamp = match settings.stamp {
            _ if settings.mode == Mode::Produce || settings.prebuilt => None,
            Some(StampPlace::Value) if has_short_value => {
                let bytes = Stamp::BYTES;
                return Err(usage(format!(
                    "--stamp value requires values of at least {bytes} bytes"
                )));
            }
            Some(place) => Some(place),
            None if has_short_value || settings.payload_file.is_some() => Some(StampPlace::Header),
            None => Some(StampPlace::Value),
        };
        Ok(Payloads {
            stamp,
            mean_bytes: sizes().sum::<usize>() as f64 / values.len() as f64,
            max_bytes: sizes().max().unwrap_or(0),
            values,
        })
    }
}

/// The key of a producer's record with this number.
pub(crate) fn key(settings: &Settings, number: u64, random: &mut Random) -> Option<[u8; 8]> {
    match settings.key_distribution {
        KeyDistribution::None => None,
        KeyDistribution::RoundRobin => Some((number % settings.keys).to_be_bytes()),
        KeyDistribution::Random => Some(random.below(settings.keys).to_be_bytes()),
    }
}

fn split(bytes: Vec<u8>, settings: &Settings, environment: &Environment) -> Result<Vec<Vec<u8>>> {
    let mut values = if let Some(delimiter) = &settings.payload_delimiter {
        split_at(&bytes, delimiter)
    } else if settings.payload_lines {
        (environment.decode_text)(bytes)?
            .split(['\r', '\n'])
            .map(Vec::from)
            .collect()
    } else {
        vec![bytes]
    };
    values.retain(|value| !value.is_empty());
    if values.is_empty() {
        Err("the file is empty".into())
    } else {
        Ok(values)
    }
}

/// The delimiter must not be empty.
fn split_at(mut bytes: &[u8], delimiter: &[u8]) -> Vec<Vec<u8>> {
    let mut values = Vec::new();
    while let Some(end) = (bytes.windows(delimiter.len())).position(|it| it == delimiter) {
        values.push(bytes[..end].to_vec());
        bytes = &bytes[end + delimiter.len()..];
    }
    values.push(bytes.to_vec());
    values
}

fn generate(settings: &Settings) -> Result<Vec<Vec<u8>>> {
    let (min, max) = settings.record_size.clone().into_inner();
    // A codec would find values that repeat within a batch.
    let open_bytes = if settings.compression == Codec::None {
        0
    } else if settings.prebuilt {
        settings.batch_size
    } else {
        settings.batch_size * settings.partitions
    };
    let pool_bytes = (2 * open_bytes).clamp(POOL_BYTES_MIN, RECORD_BYTES_MAX);
    let sizes = (max - min + 1).min(1000).min(RECORD_BYTES_MAX / max.max(1));
    let count = settings
        .payloads
        .unwrap_or((pool_bytes / min.midpoint(max).max(64)).max(sizes));
    if count * max > POOL_BYTES_MAX {
        return Err("--payloads times --record-size exceeds 1 GiB".into());
    }
    let mut random = Random::new(1);
    let values = (0..count).map(|_| {
        let mut value = vec![0; min + random.below((max - min + 1) as u64) as usize];
        let random_bytes = (value.len() as f64 * (1.0 - settings.compressibility)) as usize;
        for chunk in value[..random_bytes].chunks_mut(8) {
            chunk.copy_from_slice(&random.next_u64().to_le_bytes()[..chunk.len()]);
        }
        value
    });
    Ok(values.collect())
}
