//! Records from JSON objects: as `consume --json` prints them, and as other tools do (kcat, kaf, rpk,
//! kafkactl, Kafka's REST proxy in JSON). A record whose value is null deletes its key from a compacted topic:
//! so an object without a value is refused if it has an unknown member, which may be the misspelled value.

use super::input::NewRecord;
use super::raw_json::{Object, bytes, is_null, is_string, parse};
use crate::text::from_base64;
use crate::time;
use millstream::types::Timestamp;
use millstream_schemas::SchemaId;
use serde_json::value::RawValue;

/// Names for the value of a record.
const VALUE: [&str; 3] = ["value", "payload", "content"];
/// Names for its timestamp.
const TIMESTAMP: [&str; 2] = ["timestamp", "ts"];
/// What others tell of a record that is not for the new one.
const IGNORED: [&str; 19] = [
    "topic",
    "offset",
    "timestamptype",
    "tstype",
    "broker",
    "leaderepoch",
    "size",
    "keysize",
    "headerssize",
    "keyformat",
    "valueformat",
    "keyserde",
    "valueserde",
    "keyschema",
    "valueschema",
    "keyschemaid",
    "valueschemaid",
    "keydeserializeproperties",
    "valuedeserializeproperties",
];

/// The record that a line is.
///
/// # Errors
/// What of it is not understood.
pub(super) fn record(line: &[u8]) -> Result<NewRecord, String> {
    // Files that were put together have marks within.
    let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    let members = object(line)?;
    let has = |name| members.get(name).is_some();
    // The names that `consume --json` prints take precedence over those of other tools.
    let is_native = has("value") || has("value_base64");
    let mut record = NewRecord::default();
    let mut value_from: Option<&str> = None;
    let (mut has_value, mut size, mut unknown) = (false, None, None);
    for (name, member) in &members.0 {
        let plain = name.to_ascii_lowercase().replace('_', "");
        if plain != *name && members.get(&plain).is_some() {
            continue;
        }
        match plain.as_str() {
            "key" if !has_base64(&members, "key_base64") => record.key = bytes(member)?,
            "keybase64" => record.key = base64(name, member)?.or(record.key),
            "valuebase64" => {
                has_value = true;
                record.value = base64(name, member)?.or(record.value);
            }
            "partition" => record.partition = partition(member)?,
            "headers" => record.headers = headers(member)?,
            "key" => {}
            "payload" | "content" if has("value") => {}
            "ts" if has("timestamp") || is_native && timestamp(name, member).is_err() => {}
            it if TIMESTAMP.contains(&it) => record.timestamp = timestamp(name, member)?,
            it if VALUE.contains(&it) => {
                if let Some(other) = value_from.replace(name) {
                    return Err(format!("\"{other}\" and \"{name}\" both say the value"));
                }
                has_value = true;
                if !has_base64(&members, "value_base64") {
                    record.value = bytes(member)?;
                }
            }
            "valuesize" => size = Some(name),
            "truncated" if parse(member) == Some(true) => {
                return Err(format!(
                    "\"{name}\" says that a part of the value is missing"
                ));
            }
            "truncated" => {}
            it if IGNORED.contains(&it) => {}
            _ => unknown = unknown.or(Some(name)),
        }
    }
    // A decoded null is a value of its schema. A tombstone has no mark.
    for (name, mark, part) in [
        ("key", "key_decoded", &mut record.key),
        ("value", "value_decoded", &mut record.value),
    ] {
        if part.is_none() && has(name) && members.get(mark).is_some_and(is_string) {
            *part = Some(b"null".to_vec());
        }
    }
    match (has_value, size, unknown) {
        (false, Some(size), _) => Err(format!("\"{size}\" stands there without the value")),
        (false, _, Some(name)) => Err(format!(
            "\"{name}\" is not known and there is no \"value\": write \"value\":null for a tombstone"
        )),
        _ => Ok(record),
    }
}

/// What a line says about its key or its value, for encoding by a schema.
#[derive(Default)]
pub(super) struct Typed<'a> {
    /// The member as written, under the name that `consume --json` prints.
    pub(super) json: Option<&'a str>,
    /// Whether it is given as base64, and so is encoded already.
    pub(super) is_binary: bool,
    pub(super) schema_id: Option<SchemaId>,
    pub(super) message: Option<String>,
}

/// `name` is `key` or `value`.
pub(super) fn typed<'a>(line: &'a [u8], name: &str) -> Result<Typed<'a>, String> {
    let members = object(line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line))?;
    let id = members
        .get(&format!("{name}_schema_id"))
        .filter(|id| !is_null(id));
    let schema_id = id.map(|id| {
        let parsed = SchemaId::parse(id.get().trim_matches('"'));
        parsed
            .ok_or_else(|| format!("\"{name}_schema_id\" is neither a positive number nor a GUID"))
    });
    Ok(Typed {
        json: members.get(name).map(RawValue::get),
        is_binary: has_base64(&members, &format!("{name}_base64")),
        schema_id: schema_id.transpose()?,
        message: members.get(&format!("{name}_message")).and_then(parse),
    })
}

/// The format from which `consume` or the console decoded the `key` or the `value`, if the line says so.
pub(super) fn decoded_from(line: &[u8], name: &str) -> Option<String> {
    // Most lines have no mark, and are not parsed again.
    let text = str::from_utf8(line)
        .ok()
        .filter(|it| it.contains("_decoded"))?;
    let members = object(text.trim_start_matches('\u{feff}').as_bytes()).ok()?;
    let mark = members.get(&format!("{name}_decoded"))?;
    parse(mark).filter(|_| !has_base64(&members, &format!("{name}_base64")))
}

fn object(line: &[u8]) -> Result<Object<'_>, String> {
    match line.trim_ascii_start().first() {
        Some(b'{') => serde_json::from_slice(line).map_err(|error| {
            if error.is_eof() {
                format!(
                    "{error}: JSON lines have one whole object per line, as jq -c . prints them"
                )
            } else {
                error.to_string()
            }
        }),
        Some(b'[') => Err("a JSON array, not JSON lines: convert it with jq -c '.[]'".into()),
        _ => Err("not a JSON object".into()),
    }
}

/// Whether bytes are given as base64, which goes before text.
fn has_base64(members: &Object<'_>, name: &str) -> bool {
    members.get(name).is_some_and(is_string)
}

fn base64(name: &str, member: &RawValue) -> Result<Option<Vec<u8>>, String> {
    if is_null(member) {
        return Ok(None);
    }
    let decoded = parse::<String>(member).and_then(|text| from_base64(&text));
    decoded
        .map(Some)
        .ok_or_else(|| format!("\"{name}\" is not base64"))
}

fn partition(member: &RawValue) -> Result<Option<i32>, String> {
    let Some(number) = integer("partition", member)? else {
        return Ok(None);
    };
    let partition = i32::try_from(number).map_err(|_| "no such partition")?;
    Ok(Some(partition))
}

fn integer(name: &str, member: &RawValue) -> Result<Option<i64>, String> {
    parse(member).ok_or_else(|| format!("\"{name}\" is not a whole number"))
}

/// Milliseconds since 1970, or a time as kaf and kafkactl print it.
fn timestamp(name: &str, member: &RawValue) -> Result<Option<i64>, String> {
    let Some(text) = parse::<String>(member) else {
        return integer(name, member);
    };
    let is_date = text.as_bytes().first().is_some_and(u8::is_ascii_digit);
    let time = is_date.then(|| time::parse(&text, Timestamp(0))).flatten();
    match time {
        Some(time) => Ok(Some(time.0)),
        None => Err(format!(
            "\"{name}\" is neither ms since 1970 nor a time such as 2026-11-22T10:00:00Z"
        )),
    }
}

type Headers = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// An array of objects; one of names and values in turn (kcat); or an object.
fn headers(member: &RawValue) -> Result<Headers, String> {
    let mut headers = Vec::new();
    if let Some(items) = parse::<Vec<&RawValue>>(member) {
        if !items.iter().copied().any(is_string) {
            return items.into_iter().map(one_header).collect();
        }
        let (pairs, []) = items.as_chunks() else {
            return Err("\"headers\" has a name without a value".into());
        };
        for [name, value] in pairs {
            let name = bytes(name)?.ok_or("a header without a name")?;
            headers.push((name, bytes(value)?));
        }
    } else if let Some(Object(members)) = parse(member) {
        for (name, value) in members {
            let name = name.into_bytes();
            // A list of strings is a repeated header, as kcat prints one.
            if let Some(values) = parse::<Vec<Option<String>>>(value) {
                for value in values {
                    headers.push((name.clone(), value.map(String::into_bytes)));
                }
            } else {
                headers.push((name, bytes(value)?));
            }
        }
    } else if !is_null(member) {
        return Err("\"headers\" is neither an array nor an object".into());
    }
    Ok(headers)
}

fn one_header(header: &RawValue) -> Result<(Vec<u8>, Option<Vec<u8>>), String> {
    let header: Object<'_> = parse(header).ok_or("a header is not an object")?;
    let has_value = header.get("value").is_some() || has_base64(&header, "value_base64");
    let (mut name, mut value) = (None, None);
    for (member, given) in &header.0 {
        match member.as_str() {
            "key" if !has_base64(&header, "key_base64") => name = bytes(given)?,
            "value" if !has_base64(&header, "value_base64") => value = bytes(given)?,
            "key" | "value" => {}
            // Go's own JSON of a sarama header is base64 in capitals (kaf).
            "key_base64" | "Key" => name = base64(member, given)?.or(name),
            "value_base64" | "Value" => value = base64(member, given)?.or(value),
            _ if has_value => {}
            _ => {
                return Err(format!(
                    "\"{member}\" of a header is not known: key and value are"
                ));
            }
        }
    }
    Ok((name.ok_or("a header without a key")?, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Option<Vec<u8>> {
        Some(text.as_bytes().to_vec())
    }

    fn read(line: &str) -> NewRecord {
        record(line.as_bytes()).unwrap_or_else(|why| panic!("{line}: {why}"))
    }

    #[test]
    fn json_is_what_consume_prints() {
        let line = r#"{"key":"k","value_base64":"/w==","partition":3,"timestamp":5,
            "timestamp_type":"create","headers":[{"key":"h","value":null}],"offset":9}"#;
        let record = read(line);
        assert_eq!(record.key, text("k"));
        assert_eq!(record.value, Some(vec![0xff]));
        assert_eq!((record.partition, record.timestamp), (Some(3), Some(5)));
        assert_eq!(record.headers, [(b"h".to_vec(), None)]);

        let record = read(r#"{"value":{"a":1},"headers":{"h":"x"}}"#);
        assert_eq!(record.key, None);
        assert_eq!(record.value, text(r#"{"a":1}"#));
        assert_eq!(record.headers, [(b"h".to_vec(), text("x"))]);
        assert_eq!(read(r#"{"key":"k","value":null}"#).value, None);
        assert_eq!(read(r#"{"key":"k","value_base64":null}"#).value, None);
        let of_rpk = r#"{"topic":"t","key":"k","timestamp":1,"partition":0,"offset":0}"#;
        assert_eq!(read(of_rpk).value, None);
    }

    #[test]
    fn json_of_other_tools_is_the_same_record() {
        let record = NewRecord {
            key: text("k"),
            value: text("v"),
            headers: vec![(b"h".to_vec(), text("x")), (b"n".to_vec(), None)],
            timestamp: Some(1_700_000_000_000),
            partition: Some(1),
        };
        for line in [
            // kcat -J
            r#"{"topic":"t","partition":1,"offset":0,"tstype":"create","ts":1700000000000,"broker":1,"headers":["h","x","n",null],"key":"k","payload":"v"}"#,
            // kcat -J with headers as a map
            r#"{"topic":"t","partition":1,"offset":0,"tstype":"create","ts":1700000000000,"broker":1,"headers":{"h":["x"],"n":[null]},"key":"k","payload":"v"}"#,
            // kaf consume --output json
            r#"{"headers":[{"Key":"aA==","Value":"eA=="},{"Key":"bg==","Value":null}],"key":"k","offset":0,"partition":1,"payload":"v","timestamp":"2023-11-14T23:13:20+01:00"}"#,
            // rpk topic consume
            r#"{"topic":"t","key":"k","value":"v","headers":[{"key":"h","value":"x"},{"key":"n","value":null}],"timestamp":1700000000000,"partition":1,"offset":0}"#,
            // kafkactl consume -o json
            r#"{"Partition":1,"Offset":0,"Headers":{"h":"x","n":null},"Key":"k","Value":"v","Timestamp":"2023-11-14T22:13:20Z"}"#,
        ] {
            assert_eq!(read(line), record, "{line}");
        }
    }

    #[test]
    fn what_is_not_understood_is_refused_by_its_name() {
        for (line, why) in [
            ("1", "not a JSON object"),
            (r#"[{"key":"k","value":"v"}]"#, "array, not JSON lines"),
            (" [", "array, not JSON lines"),
            (r#"{"records":[{"value":"v"}]}"#, "\"records\" is not known"),
            // rpk topic consume --meta-only
            (
                r#"{"topic":"t","key":"k","value_size":1,"timestamp":1,"partition":0,"offset":0}"#,
                "\"value_size\" stands there without the value",
            ),
            (
                r#"{"key":"k","value":"v","truncated":true}"#,
                "a part of the value is missing",
            ),
            ("{", "EOF"),
            (r#"{"key":"k","vaule":"v"}"#, "\"vaule\" is not known"),
            (r#"{"content":"a","payload":"b"}"#, "both say the value"),
            (r#"{"timestamp":"x"}"#, "\"timestamp\" is neither"),
            (r#"{"key_base64":"?"}"#, "\"key_base64\" is not base64"),
            (r#"{"headers":1}"#, "neither an array nor an object"),
            (r#"{"headers":["a"]}"#, "a name without a value"),
            (r#"{"headers":[{"name":"a"}]}"#, "\"name\" of a header"),
            (r#"{"partition":4294967296}"#, "no such partition"),
        ] {
            let said = record(line.as_bytes()).unwrap_err();
            assert!(said.contains(why), "{line}: {said}");
        }
    }

    #[test]
    fn numbers_keep_their_text() {
        for json in [
            "123456789012345678901",
            "19.90",
            "-0",
            "1E400",
            r#"{"z":[0.9856906946328695,1e3],"a":"x \" y"}"#,
        ] {
            for headers in [
                format!(r#"{{"h":{json}}}"#),
                format!(r#"["h",{json}]"#),
                format!(r#"[{{"key":"h","value":{json}}}]"#),
            ] {
                let record = read(&format!(
                    r#"{{"key":{json},"value": {json} ,"headers":{headers}}}"#
                ));
                assert_eq!((record.key, record.value), (text(json), text(json)));
                assert_eq!(record.headers, [(b"h".to_vec(), text(json))]);
            }
        }
    }

    #[test]
    fn formatting_does_not_change_a_key() {
        let record = read(r#"{"key": { "\u00e9 a" : [1, 2.0] }}"#);
        assert_eq!(record.key, text(r#"{"é a":[1,2.0]}"#));
    }

    #[test]
    fn a_key_without_a_value_is_a_tombstone() {
        for line in [r#"{"key":"k"}"#, r#"{"key_base64":"aw==","partition":0}"#] {
            let record = read(line);
            assert_eq!((record.key, record.value), (text("k"), None));
        }
    }

    #[test]
    fn other_members_beside_the_value_are_ignored() {
        for extra in [
            r#""source":{}"#,
            r#""payload":1"#,
            r#""Value":1"#,
            r#""_key":1"#,
            r#""ts":"noon""#,
        ] {
            let record = read(&format!(r#"{{"key":"k","value":"v",{extra}}}"#));
            assert_eq!(record, read(r#"{"key":"k","value":"v"}"#), "{extra}");
        }
        let record = read(r#"{"value":"v","headers":[{"key":"h","value":"x","type":1}]}"#);
        assert_eq!(record.headers, [(b"h".to_vec(), text("x"))]);
    }

    #[test]
    fn a_list_of_strings_is_a_repeated_header() {
        for value in ["value", "payload", "content"] {
            let headers = r#"{"z":["a",null],"none":[],"n":[1,"a"]}"#;
            let record = read(&format!(r#"{{"{value}":"v","headers":{headers}}}"#));
            assert_eq!(
                record.headers,
                [
                    (b"z".to_vec(), text("a")),
                    (b"z".to_vec(), None),
                    (b"n".to_vec(), text(r#"[1,"a"]"#))
                ]
            );
        }
    }
}
