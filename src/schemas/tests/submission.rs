//! Schema files as people save them, read for registration.

use crate::{SchemaType, Submission};
use std::fs;

/// Reads the first of these files.
fn read(files: &[(&str, &[u8])]) -> Result<Submission, String> {
    let (process, thread) = (std::process::id(), std::thread::current().id());
    let folder = std::env::temp_dir().join(format!("millstream-submission-{process}-{thread:?}"));
    for (name, bytes) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let submission = Submission::read(&folder.join(files[0].0), None, true);
    fs::remove_dir_all(folder).unwrap();
    submission
}

#[test]
fn built_in_files_on_disk_are_not_references() {
    let names = [
        "google/type/date.proto",
        "google/protobuf/any.proto",
        "confluent/meta.proto",
        "confluent/type/decimal.proto",
        "google/rpc/status.proto",
    ];
    let text = names.map(|it| format!("import '{it}';")).concat();
    let mut files = vec![("order.proto", text.as_bytes())];
    files.extend(names.map(|it| (it, &b"package p;"[..])));
    let Submission { imports, root, .. } = read(&files).unwrap();
    assert_eq!(imports.len(), 1);
    assert_eq!(
        Vec::from_iter(root.references.into_keys()),
        ["google/rpc/status.proto"]
    );
}

#[test]
fn encoding_and_line_ends_do_not_change_a_schema() {
    let text = "message A {} // Größe\nmessage B {}\n";
    let marked = format!("\u{feff}{text}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
    for bytes in [
        text.replace('\n', "\r").into_bytes(),
        marked.clone().into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(read(&[("a.proto", &bytes)]).unwrap().root.text, text);
    }
}

#[test]
fn file_that_would_be_stored_empty_or_damaged_is_refused() {
    for (bytes, reason) in [
        (&b""[..], "is empty"),
        (b"// To do.\n/* Later. */", "only comments"),
        (b"option go_package = 'gr\xf6\xdfe';", "not UTF-8"),
        (b"\xff\xfea", "UTF-16"),
    ] {
        let error = read(&[("a.proto", bytes)]).err().unwrap();
        assert!(error.contains(reason), "{error}");
    }
    read(&[("a.proto", b"message A {} // Gr\xf6\xdfe")]).unwrap();
}

#[test]
fn malformed_json_keeps_its_schema_type() {
    for (text, expected) in [
        (
            r#"{"type": "object", "properties": {"fields": {}},}"#,
            SchemaType::Json,
        ),
        ("{'type': 'string', 'minLength': 1}", SchemaType::Json),
        (
            r#"{"type": "record", "fields": [{"name": "number"},]}"#,
            SchemaType::Avro,
        ),
        (r#"{"type": "enum", "symbols": ["A",]}"#, SchemaType::Avro),
    ] {
        let submission = read(&[("a.json", text.as_bytes())]).unwrap();
        assert_eq!(submission.schema_type, expected, "{text}");
    }
}
