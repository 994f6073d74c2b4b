//! Compressed batches of one connection, which the broker decompresses and validates.

use crate::{TOPIC, bench, machine, requests};
use millstream::batch::{Builder, Codec};
use millstream::types::{LeaderEpoch, Offset, Timestamp};

/// The requests of one turn.
const REQUESTS: usize = 28;

/// A hundred JSON records, 16 KB before compression.
fn batch(codec: Codec) -> Vec<u8> {
    let mut builder = Builder::new(Offset(0), LeaderEpoch::UNKNOWN).codec(codec);
    for number in 0..100_u64 {
        let id = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let value = format!(
            r#"{{"order":"{id:016x}","customer":{},"amount":{},"currency":"EUR","status":"confirmed","channel":"web","warehouse":"north","express":false}}"#,
            id % 1_000_003,
            id % 9973
        );
        builder.push(
            Timestamp(1_700_000_001_000),
            None,
            Some(value.as_bytes()),
            &[],
        );
    }
    builder.finish()
}

pub fn produce(codec: Codec) {
    let (mut machine, sockets, partition) = machine(1, 1, &[]);
    let request = requests::produce(TOPIC, partition, &batch(codec));
    requests::assert_produced(&machine.ask(sockets[0], &request));
    bench(|| {
        for _ in 0..REQUESTS {
            machine.send(sockets[0], &request);
            machine.run();
        }
    });
}
