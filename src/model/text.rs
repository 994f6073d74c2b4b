//! Text as people's editors save it, made UTF-8: the one place that knows byte order marks.
//!
//! Editors of Windows begin UTF-8 with a mark, and PowerShell's `>` writes UTF-16. What bears a mark is
//! read as the mark says and loses it. What bears none is left to its reader: the bytes are UTF-8,
//! ISO-8859-1 or a record's value.

use std::fmt;

/// Why bytes are no text, for a person.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BadText {
    /// UTF-32, which hardly anything writes.
    Utf32,
    /// A mark of UTF-16, and something else behind it; the characters before the fault.
    Utf16(usize),
    /// Not UTF-8 from this byte on.
    Utf8(usize),
}

impl fmt::Display for BadText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadText::Utf32 => write!(f, "the text is UTF-32: save it as UTF-8"),
            BadText::Utf16(at) => write!(
                f,
                "the text begins with the byte order mark of UTF-16, but is no UTF-16 behind character \
                 {at}: save it as UTF-8"
            ),
            BadText::Utf8(at) => write!(
                f,
                "the text is not UTF-8 from byte {at} on: save it as UTF-8"
            ),
        }
    }
}

/// The text of a file that says how it is written: by a byte order mark, or by the zeros between the
/// characters of UTF-16. Nothing for other bytes.
///
/// # Errors
/// What follows is not written so.
pub fn marked(bytes: &[u8]) -> Result<Option<String>, BadText> {
    let Some((encoding, mark_bytes)) = encoding(bytes, true, true)? else {
        return Ok(None);
    };
    if encoding == Encoding::Bytes && mark_bytes == 0 {
        return Ok(None);
    }
    let mut decoder = Decoder::new(true);
    let mut text = Vec::with_capacity(bytes.len());
    decoder.take(bytes, true, &mut text)?;
    utf8(text).map(Some)
}

/// The text of a file that is UTF-8 unless it says otherwise.
///
/// # Errors
/// It is something else.
pub fn decode(bytes: Vec<u8>) -> Result<String, BadText> {
    match marked(&bytes)? {
        Some(text) => Ok(text),
        None => utf8(bytes),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, BadText> {
    String::from_utf8(bytes).map_err(|error| BadText::Utf8(error.utf8_error().valid_up_to()))
}

/// How the bytes behind a mark are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    /// As they come.
    Bytes,
    /// UTF-16, the low byte first or the high one.
    Little,
    Big,
}

/// Makes UTF-8 of bytes that come in pieces.
pub struct Decoder {
    /// Whether zeros between the characters mean UTF-16 where there is no mark.
    is_text: bool,
    /// None until the first bytes have told.
    encoding: Option<Encoding>,
    /// The beginning of something that has not come whole.
    held: Vec<u8>,
    /// Characters of UTF-16 that were read.
    read: usize,
}

impl Decoder {
    /// A decoder of text, which holds no character of value 0, or of anything.
    pub fn new(is_text: bool) -> Decoder {
        Decoder {
            is_text,
            encoding: None,
            held: Vec::new(),
            read: 0,
        }
    }

    /// Whether all that comes is as it should be.
    pub fn is_done(&self) -> bool {
        self.encoding == Some(Encoding::Bytes)
    }

    /// Adds what these bytes say to `text`; the last ones with `is_last`.
    ///
    /// # Errors
    /// They are not written as their mark says.
    pub fn take(&mut self, bytes: &[u8], is_last: bool, text: &mut Vec<u8>) -> Result<(), BadText> {
        self.held.extend_from_slice(bytes);
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => match encoding(&self.held, is_last, self.is_text)? {
                None => return Ok(()),
                Some((encoding, mark_bytes)) => {
                    self.held.drain(..mark_bytes);
                    *self.encoding.insert(encoding)
                }
            },
        };
        let unit = match encoding {
            Encoding::Bytes => {
                text.append(&mut self.held);
                return Ok(());
            }
            Encoding::Little => u16::from_le_bytes,
            Encoding::Big => u16::from_be_bytes,
        };
        let mut units: Vec<u16> = self.held.as_chunks().0.iter().map(|it| unit(*it)).collect();
        // The second half of a pair may be on its way.
        if !is_last && units.last().is_some_and(|it| (0xd800..0xdc00).contains(it)) {
            units.pop();
        }
        self.held.drain(..units.len() * 2);
        for symbol in char::decode_utf16(units) {
            let symbol = symbol.map_err(|_| BadText::Utf16(self.read))?;
            text.extend_from_slice(symbol.encode_utf8(&mut [0; 4]).as_bytes());
            self.read += 1;
        }
        match is_last && !self.held.is_empty() {
            true => Err(BadText::Utf16(self.read)),
            false => Ok(()),
        }
    }
}

/// How text that begins so is written, and the length of its mark; nothing while more bytes may tell.
fn encoding(
    begin: &[u8],
    is_all: bool,
    is_text: bool,
) -> Result<Option<(Encoding, usize)>, BadText> {
    const MARKS: [&[u8]; 5] = [
        b"\xef\xbb\xbf",
        b"\xff\xfe\0\0",
        b"\0\0\xfe\xff",
        b"\xff\xfe",
        b"\xfe\xff",
    ];
    let may_become_one = MARKS
        .iter()
        .any(|mark| begin.len() < mark.len() && mark.starts_with(begin));
    if !is_all && may_become_one {
        return Ok(None);
    }
    let found = MARKS.iter().position(|mark| begin.starts_with(mark));
    Ok(Some(match (found, begin) {
        (Some(0), _) => (Encoding::Bytes, 3),
        (Some(1 | 2), _) => return Err(BadText::Utf32),
        (Some(3), _) => (Encoding::Little, 2),
        (Some(_), _) => (Encoding::Big, 2),
        (None, [1..=255, 0, ..]) if is_text => (Encoding::Little, 0),
        (None, [0, 1..=255, ..]) if is_text => (Encoding::Big, 0),
        (None, [_]) if is_text && !is_all => return Ok(None),
        (None, _) => (Encoding::Bytes, 0),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a=ü€😀\r\n";

    fn utf16(unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        TEXT.encode_utf16().flat_map(unit).collect()
    }

    /// The text in each way that people save it.
    fn saved() -> Vec<Vec<u8>> {
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        vec![
            [b"\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            [b"\xff\xfe", &*little].concat(),
            [b"\xfe\xff", &*big].concat(),
            little,
            big,
        ]
    }

    #[test]
    fn text_is_read_as_it_was_saved() {
        for bytes in saved() {
            assert_eq!(marked(&bytes).unwrap().as_deref(), Some(TEXT), "{bytes:?}");
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT));
        }
        assert_eq!(decode(TEXT.into()).as_deref(), Ok(TEXT));
        for plain in [&b""[..], b"x", b"caf\xe9", TEXT.as_bytes()] {
            assert_eq!(marked(plain), Ok(None));
        }
    }

    #[test]
    fn text_that_comes_byte_by_byte_is_the_same() {
        for bytes in saved() {
            let mut decoder = Decoder::new(true);
            let mut text = Vec::new();
            for byte in &bytes {
                decoder.take(&[*byte], false, &mut text).unwrap();
            }
            decoder.take(&[], true, &mut text).unwrap();
            assert_eq!(text, TEXT.as_bytes());
        }
    }

    #[test]
    fn bytes_without_a_mark_pass_as_soon_as_they_cannot_be_one() {
        let mut decoder = Decoder::new(false);
        let mut text = Vec::new();
        decoder.take(b"a\0", false, &mut text).unwrap();
        assert!(decoder.is_done());
        assert_eq!(text, b"a\0");
    }

    #[test]
    fn what_no_mark_covers_is_named() {
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0".into()), Err(BadText::Utf32));
        assert_eq!(decode(b"\xff\xfea\0b".into()), Err(BadText::Utf16(1)));
        assert_eq!(decode(b"\xff\xfea\0\0\xdc".into()), Err(BadText::Utf16(1)));
        assert_eq!(decode(b"ab\xe9".into()), Err(BadText::Utf8(2)));
    }
}
