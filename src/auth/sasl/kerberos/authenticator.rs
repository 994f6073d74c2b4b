//! Finds the encrypted authenticator in a client's first token (RFC 4121, 4.1; RFC 4120, 5.5.1).

const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const INITIAL_CONTEXT_TOKEN: u8 = 0x60;
const AP_REQ: u8 = 0x6e;
const AP_REQ_TOKEN_ID: [u8; 2] = [1, 0];
/// The tag of a sequence's field 0.
const FIELD: u8 = 0xa0;

/// The ciphertext identifies a login. Anyone can change the unprotected bytes around it, and the token stays valid.
///
/// Like the library, it takes the fields in their order, and ignores what follows the last.
pub(super) fn ciphertext(token: &[u8]) -> Option<&[u8]> {
    let framed = contents(token, INITIAL_CONTEXT_TOKEN)?;
    let (_, inner) = split(framed, OBJECT_IDENTIFIER)?;
    let request = contents(inner.strip_prefix(&AP_REQ_TOKEN_ID)?, AP_REQ)?;
    let encrypted = field(request, 4)?;
    contents(field(encrypted, 2)?, OCTET_STRING)
}

/// Earlier fields may be absent.
fn field(sequence: &[u8], number: u8) -> Option<&[u8]> {
    let mut fields = contents(sequence, SEQUENCE)?;
    for tag in FIELD..FIELD + number {
        fields = split(fields, tag).map_or(fields, |(_, rest)| rest);
    }
    contents(fields, FIELD + number)
}

fn contents(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    split(bytes, tag).map(|(contents, _)| contents)
}

/// The contents of the first element, which must have that tag and a definite length, and the bytes after it.
fn split(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    match first {
        ..0x80 => rest.split_at_checked(first.into()),
        0x80 => None,
        0x81.. => {
            let (digits, rest) = rest.split_at_checked((first & 0x7f).into())?;
            let length = digits.iter().try_fold(0_usize, |length, &digit| {
                Some(length.checked_mul(256)? | usize::from(digit))
            });
            rest.split_at_checked(length?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_of_a_token_has_the_same_ciphertext() {
        let encodings: [fn(u8) -> Vec<u8>; 2] = [|it| vec![it], |it| vec![0x83, 0, 0, it]];
        for length in encodings {
            let element = |tag: u8, parts: &[&[u8]]| {
                let contents = parts.concat();
                [vec![tag], length(contents.len() as u8), contents].concat()
            };
            for (version, extension) in [(&b""[..], &b""[..]), (b"\xa1\x01v", b"\xa5\x01x")] {
                let cipher = element(FIELD + 2, &[&element(OCTET_STRING, &[b"secret"])]);
                let encrypted = element(SEQUENCE, &[b"\xa0\x01e", version, &cipher, extension]);
                let before = b"\xa0\x01p\xa1\x01m\xa2\x01o\xa3\x01t";
                let authenticator = element(FIELD + 4, &[&encrypted]);
                let fields = element(SEQUENCE, &[before, &authenticator, extension]);
                let request = element(AP_REQ, &[&fields]);
                let token = element(INITIAL_CONTEXT_TOKEN, &[b"\x06\x01k\x01\0", &request]);
                assert_eq!(ciphertext(&token), Some(&b"secret"[..]));
                assert!((0..token.len()).all(|end| ciphertext(&token[..end]).is_none()));
            }
        }
    }
}
