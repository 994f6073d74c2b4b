//! Arbitrary bytes in the value of a flag.

/// The bytes that a text with escapes stands for: `\t \n \r \0 \\ \xNN`.
pub fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut symbols = text.chars();
    while let Some(symbol) = symbols.next() {
        if symbol != '\\' {
            bytes.extend_from_slice(symbol.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        bytes.push(match symbols.next() {
            Some('t') => b'\t',
            Some('n') => b'\n',
            Some('r') => b'\r',
            Some('0') => 0,
            Some('\\') => b'\\',
            Some('x') => {
                let digits: String = symbols.by_ref().take(2).collect();
                let plain = digits.len() == 2 && digits.bytes().all(|it| it.is_ascii_hexdigit());
                let byte = plain
                    .then(|| u8::from_str_radix(&digits, 16).ok())
                    .flatten();
                byte.ok_or_else(|| format!("\\x{digits} is not a byte; write two digits"))?
            }
            Some(other) => return Err(format!("\\{other} is none of \\t \\n \\r \\0 \\\\ \\xNN")),
            None => return Err("a \\ at the end; write \\\\".into()),
        });
    }
    Ok(bytes)
}

/// A separator: at least one byte.
pub fn separator(text: &str) -> Result<Vec<u8>, String> {
    let bytes = unescape(text)?;
    match bytes.is_empty() {
        true => Err("at least one character".into()),
        false => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_become_bytes() {
        assert_eq!(
            unescape("a\\t\\n\\r\\0\\\\\\xffé").unwrap(),
            b"a\t\n\r\0\\\xff\xc3\xa9"
        );
        for bad in ["\\", "\\q", "\\x1", "\\xgg", "\\x+1"] {
            assert!(unescape(bad).is_err(), "{bad}");
        }
        assert!(separator("").is_err());
    }
}
