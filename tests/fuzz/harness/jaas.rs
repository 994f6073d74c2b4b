//! JAAS lines and files. Whatever parses must parse to the same module when it is written out again.

use super::allocation::within;
use millstream_auth::sasl::jaas::{parse_file, parse_property};

pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (line, file) = within(65_536 + 256 * input.len(), || {
        (parse_property(&text), parse_file(&text))
    });
    for module in file.unwrap_or_default().into_values().flatten().chain(line) {
        let options = module
            .options
            .iter()
            .map(|(name, value)| format!("{}={}", quote(name), quote(value)));
        let written = format!(
            "{} required {};",
            quote(&module.class),
            options.collect::<Vec<_>>().join(" ")
        );
        assert_eq!(parse_property(&written), Ok(module));
    }
}

fn quote(text: &str) -> String {
    let escaped = text
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
        .replace('\r', "\\r");
    format!("\"{escaped}\"")
}

pub fn seeds() -> Vec<Vec<u8>> {
    let line = r#"a.PlainLoginModule required username=admin password='p"w' "user_zoë"="\101\377\t\\\"${x}";"#;
    let file = format!(
        "/* comment */ internal.KafkaServer {{\r\n{line} // comment\n b.Other optional; }};\nKafkaClient {{}};"
    );
    vec![line.into(), file.into()]
}
