//! Damaged, deep, large and exponential schemas, on a stack half as large as a thread's default.

use super::{assert_invalid, avro, conflicts, json_schema, parse, protobuf};
use crate::compatibility::SchemaType::{Avro, Json, Protobuf};
use crate::compatibility::limits::{JSON_DEPTH_MAX, PATH_BYTES_MAX, PROTO_DEPTH_MAX, REASONS_MAX};
use crate::compatibility::{ParsedSchema, SchemaType};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

fn on_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    thread.unwrap().join().unwrap();
}

fn joined(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

fn nested(levels: usize, open: &str, innermost: &str, close: &str) -> String {
    open.repeat(levels) + innermost + &close.repeat(levels)
}

/// What a registry stores, it must be able to load again, with the same meaning.
fn assert_reloads(kind: SchemaType, schema: &ParsedSchema) {
    let reload = |text: &str| {
        ParsedSchema::parse_stored(kind, text, &[])
            .unwrap_or_else(|error| panic!("{error}\n{text}"))
    };
    let (stored, normalized) = (reload(schema.canonical()), reload(&schema.normalized()));
    assert_eq!(stored.canonical(), schema.canonical());
    assert_eq!(normalized.normalized(), schema.normalized());
    for other in [&stored, &normalized] {
        let found = other.cannot_read(schema);
        // Java refuses a field that is its own alias, also against itself.
        assert!(
            found.iter().all(|it| it.code == "AMBIGUOUS_ALIAS"),
            "{found:?}\n{}",
            schema.canonical()
        );
    }
    assert_eq!(
        stored.meaning().map(|it| it.content),
        schema.meaning().map(|it| it.content)
    );
    schema.meanings_in_karapace(crate::Omissions::Harmless);
    schema.meanings_in_karapace(crate::Omissions::All);
    schema.serialized();
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005))
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    /// Changes a byte, or deletes or copies a run of tokens.
    fn damage(&mut self, bytes: &mut Vec<u8>) {
        const SPECIAL: &[u8] = b"\0\x01\x7f\xff\"\\/*.-019e#~$[]{}<>(),:;= \n";
        let is_start = |at: &usize| {
            !(bytes[at - 1].is_ascii_alphanumeric() && bytes[*at].is_ascii_alphanumeric())
        };
        let starts: Vec<usize> = (1..bytes.len()).filter(is_start).collect();
        let length = [1, 1, 1, 2, 4, 8][self.below(6)];
        let [target, source] = [(); 2].map(|()| {
            let first = self.below(starts.len() - length);
            starts[first]..starts[first + length]
        });
        let copied = bytes[source].to_vec();
        match self.below(5) {
            0 => bytes[target.start] = SPECIAL[self.below(SPECIAL.len())],
            1 => drop(bytes.drain(target)),
            2 => drop(bytes.splice(target.start..target.start, copied)),
            _ => drop(bytes.splice(target, copied)),
        }
    }
}

/// `SCHEMA_MUTATIONS` sets the number for each sample.
#[test]
fn mutated_schemas_are_refused_or_work() {
    on_small_stack(|| {
        let count = std::env::var("SCHEMA_MUTATIONS").map_or(600, |it| it.parse().unwrap());
        let descriptors =
            [protobuf::ORDER, protobuf::LEGACY].map(|it| parse(Protobuf, it).serialized().unwrap());
        let samples = [
            (Avro, avro::ORDER),
            (Json, json_schema::TREE),
            (Protobuf, protobuf::ORDER),
            (Protobuf, protobuf::LEGACY),
            (Protobuf, &descriptors[0]),
            (Protobuf, &descriptors[1]),
        ];
        for (kind, sample) in samples {
            let (original, binary) = (parse(kind, sample), STANDARD.decode(sample).ok());
            let (mut random, mut accepted) = (Random(72), 0);
            for _ in 0..count {
                let mut bytes = binary.clone().unwrap_or_else(|| sample.into());
                (0..=random.below(3) / 2).for_each(|_| random.damage(&mut bytes));
                let text = match binary {
                    Some(_) => STANDARD.encode(bytes),
                    None => String::from_utf8_lossy(&bytes).into_owned(),
                };
                if let Ok(stored) = ParsedSchema::parse_stored(kind, &text, &[]) {
                    let _ = (stored.normalized(), stored.serialized());
                    let _ = (stored.cannot_read(&original), original.cannot_read(&stored));
                }
                if let Ok(schema) = ParsedSchema::parse(kind, &text, &[]) {
                    accepted += 1;
                    assert_reloads(kind, &schema);
                }
            }
            assert!(
                (count / 200..count).contains(&accepted),
                "{accepted} of {sample}"
            );
        }
    });
}

#[test]
fn nesting_works_up_to_its_limit_and_is_refused_beyond() {
    on_small_stack(|| {
        type Make = fn(usize) -> String;
        let cases: [(SchemaType, usize, Make); 6] = [
            (Avro, JSON_DEPTH_MAX, |it| {
                nested(it, r#"{"type":"array","items":"#, r#""int""#, "}")
            }),
            (Json, JSON_DEPTH_MAX, |it| {
                nested(it, r#"{"not":"#, "true", "}")
            }),
            (Json, JSON_DEPTH_MAX - 1, |it| {
                format!(r#"{{"const":{}}}"#, nested(it, "[", "", "]"))
            }),
            (Protobuf, PROTO_DEPTH_MAX, |it| {
                nested(it, "message A {", "", "}")
            }),
            (Protobuf, PROTO_DEPTH_MAX - 1, |it| {
                format!("option a = {};", nested(it, "{a:1 a:", "1", "}"))
            }),
            (Protobuf, PROTO_DEPTH_MAX - 1, |it| {
                format!("option (confluent.file_meta){} = 1;", ".a".repeat(it))
            }),
        ];
        for (kind, limit, make) in cases {
            assert_reloads(kind, &parse(kind, &make(limit)));
            assert_invalid(kind, &make(limit + 1), "nested deeper");
            assert!(ParsedSchema::parse_stored(kind, &make(20_000), &[]).is_err());
        }
        let deepest = nested(
            2 * PROTO_DEPTH_MAX - 1,
            "message A { optional group G = 1 {}",
            "",
            "}",
        );
        assert_reloads(
            Protobuf,
            &ParsedSchema::parse_stored(Protobuf, &deepest, &[]).unwrap(),
        );
    });
}

#[test]
fn a_long_chain_of_types_needs_no_stack() {
    on_small_stack(|| {
        let [writer, reader] = ["number", "integer"].map(|kind| {
            let links = joined(2000, |it| {
                format!(r##""{it}":{{"items":{{"$ref":"#/{}"}}}}"##, it + 1)
            });
            parse(
                Json,
                &format!(r##"{{"$ref":"#/0",{links},"2000":{{"type":"{kind}"}}}}"##),
            )
        });
        assert_eq!(conflicts(&writer, &reader), "");
        let [found] = &reader.cannot_read(&writer)[..] else {
            panic!("not one reason")
        };
        assert!(found.path.starts_with("...") && found.path.len() < 2 * PATH_BYTES_MAX);
        // Its canonical text would define each record within the previous one.
        let links = joined(2000, |it| {
            format!(
                r#"{{"type":"record","name":"R{it}","fields":[{{"name":"a","type":"R{}"}}]}}"#,
                (it + 1) % 2000
            )
        });
        assert_invalid(Avro, &format!("[{links}]"), "nested deeper");
    });
}

#[test]
fn cycles_without_content_end() {
    let cycle = parse(
        Json,
        r##"{"$ref":"#/a","a":{"$ref":"#/b"},"b":{"$ref":"#/a"}}"##,
    );
    let string = parse(Json, r#"{"type":"string"}"#);
    assert_eq!(conflicts(&cycle, &string), "");
    assert_eq!(conflicts(&string, &cycle), "TYPE_CHANGED #");
    assert_reloads(
        Json,
        &parse(Json, r##"{"anyOf":[{"$ref":"#"},{"not":{"$ref":"#"}}]}"##),
    );
    let entry = "message E { option map_entry = true; optional E key = 1; optional E value = 2; }";
    let schema = parse(
        Protobuf,
        &format!("{entry} message M {{ repeated E e = 1; }}"),
    );
    assert_reloads(Protobuf, &schema);
}

#[test]
fn exponentially_many_paths_take_little_work() {
    let [writer, reader] = ["number", "integer"].map(|kind| {
        let levels = joined(100, |it| {
            let next = format!(r##"{{"$ref":"#/{}"}}"##, it + 1);
            format!(r#""{it}":{{"oneOf":[{{"items":{next}}},{{"items":{next},"title":"b"}}]}}"#)
        });
        parse(
            Json,
            &format!(r##"{{"$ref":"#/0",{levels},"100":{{"type":"{kind}"}}}}"##),
        )
    });
    assert_eq!(conflicts(&writer, &reader), "");
    assert_eq!(
        reader.cannot_read(&writer)[0].code,
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED"
    );
}

#[test]
fn work_beyond_the_limits_is_refused() {
    let constants = |first: usize| {
        let all = joined(1000, |it| format!(r#"{{"const":{}}}"#, first + it));
        parse(Json, &format!(r#"{{"oneOf":[{all}]}}"#))
    };
    let writer = constants(0);
    assert_eq!(conflicts(&writer, &writer), "");
    assert_eq!(conflicts(&constants(1000), &writer), "TOO_COMPLEX");
    // Each level of the default fits both records, and only the innermost value fits neither.
    let inner = r#"{"type":"record","name":"B","fields":[{"name":"a","type":["A","B"]}]}"#;
    let default = nested(40, r#"{"a":"#, "1", "}");
    let text = format!(
        r#"{{"type":"record","name":"A","fields":[{{"name":"a","type":["A",{inner}],"default":{default}}}]}}"#
    );
    assert_invalid(Avro, &text, "steps to check its defaults");
}

#[test]
fn sizes_and_reasons_are_bounded() {
    assert_invalid(Json, &" ".repeat(2 << 20), "limit of 1048576 bytes");
    let symbols = joined(20_001, |it| format!("\"S{it}\""));
    assert_invalid(
        Avro,
        &format!(r#"{{"type":"enum","name":"E","symbols":[{symbols}]}}"#),
        "limit of 20000",
    );
    // Each pair of bytes is an empty message.
    assert_invalid(
        Protobuf,
        &STANDARD.encode(b"\x22\x00".repeat(50_000)),
        "limit of 40000 parts",
    );
    let fields = joined(100, |it| format!(r#"{{"name":"f{it}","type":"int"}}"#));
    let [writer, reader] = ["", &fields].map(|it| {
        parse(
            Avro,
            &format!(r#"{{"type":"record","name":"R","fields":[{it}]}}"#),
        )
    });
    assert_eq!(reader.cannot_read(&writer).len(), REASONS_MAX);
}
