//! Records from lines: plain ones with a key and headers in front, or JSON objects.

use super::json;
use crate::failure::Failure;
use millstream::text::Decoder;
use std::io::{ErrorKind, Read};

/// Bytes asked for at once.
const READ_BYTES: usize = 1024 * 1024;
/// The longest line: far beyond what a broker takes.
const LINE_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// What ends a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Ends {
    /// `\n` or `\r\n`.
    Lines,
    /// This.
    At(Vec<u8>),
    /// The whole input is one, byte for byte.
    Never,
}

/// A source of lines that says when it would have to wait for more.
pub(super) struct Lines {
    source: Box<dyn Read>,
    /// What ends a line; none if the whole input is one.
    delimiter: Option<Vec<u8>>,
    /// Whether a `\r` before the delimiter belongs to it.
    drops_return: bool,
    /// Reads what editors of Windows write; none once nothing is to be changed.
    decoder: Option<Decoder>,
    buffer: Vec<u8>,
    /// Where the next line starts in the buffer.
    start: usize,
    /// Up to where there is no delimiter.
    searched: usize,
    ended: bool,
}

/// What there is to be had without waiting.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A line, without what ended it.
    Line(Vec<u8>),
    /// [`Lines::fill`] may block.
    Wait,
    /// That was all.
    End,
}

impl Lines {
    /// Lines of text that `ends` ends, or of JSON.
    pub(super) fn new(source: Box<dyn Read>, ends: Ends, json: bool) -> Lines {
        // Records between explicit delimiters may be binary, and begin like a byte order mark.
        let is_text = json || ends == Ends::Lines;
        Lines {
            source,
            drops_return: ends == Ends::Lines,
            decoder: is_text.then(|| Decoder::new(json)),
            delimiter: match ends {
                Ends::Lines => Some(b"\n".to_vec()),
                Ends::At(delimiter) => Some(delimiter),
                Ends::Never => None,
            },
            buffer: Vec::new(),
            start: 0,
            searched: 0,
            ended: false,
        }
    }

    /// The next line, if it is here.
    pub(super) fn next(&mut self) -> Next {
        if let Some(delimiter) = &self.delimiter {
            let from = self.searched.max(self.start);
            if let Some(at) = find(&self.buffer[from..], delimiter) {
                let line = self
                    .without_return(&self.buffer[self.start..from + at])
                    .to_vec();
                self.start = from + at + delimiter.len();
                self.searched = self.start;
                return Next::Line(line);
            }
            // A delimiter may lie across two reads.
            self.searched = self.buffer.len().saturating_sub(delimiter.len() - 1);
        }
        if !self.ended {
            return Next::Wait;
        }
        if self.start == self.buffer.len() {
            return Next::End;
        }
        let line = self.without_return(&self.buffer[self.start..]).to_vec();
        self.buffer.clear();
        self.start = 0;
        self.searched = 0;
        Next::Line(line)
    }

    fn without_return<'a>(&self, line: &'a [u8]) -> &'a [u8] {
        match line {
            [line @ .., b'\r'] if self.drops_return => line,
            line => line,
        }
    }

    /// Waits for more.
    pub(super) fn fill(&mut self) -> Result<(), Failure> {
        self.buffer.drain(..self.start);
        self.searched = self.searched.saturating_sub(self.start);
        self.start = 0;
        let length = self.buffer.len();
        if length > LINE_BYTES_MAX {
            return Err(Failure::new("a line of more than 1 GiB").advise("see --delimiter"));
        }
        self.buffer.resize(length + READ_BYTES, 0);
        let read = loop {
            match self.source.read(&mut self.buffer[length..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        let count = read.map_err(|error| Failure::new(format!("the input: {error}")))?;
        self.buffer.truncate(length + count);
        self.ended = count == 0;
        if let Some(decoder) = &mut self.decoder {
            let bytes = self.buffer.split_off(length);
            decoder
                .take(&bytes, self.ended, &mut self.buffer)
                .map_err(|why| {
                    Failure::new(why.to_string()).advise("--delimiter and --whole take bytes")
                })?;
            if decoder.is_done() {
                self.decoder = None;
            }
        }
        Ok(())
    }
}

/// Names and values, in the order of the line.
type Headers = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A record to be.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct NewRecord {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Headers,
    /// ms; now if none.
    pub(super) timestamp: Option<i64>,
    pub(super) partition: Option<i32>,
}

/// How a line becomes a record.
pub(super) struct Syntax {
    /// Ends the key; without it there are none.
    pub(super) key_separator: Option<Vec<u8>>,
    /// Whether a line begins with headers, `name:value,name:value` and a tab.
    pub(super) headers: bool,
    /// A key, value or header value that is this is null.
    pub(super) null: Option<Vec<u8>>,
    /// Whether a line is a JSON object instead.
    pub(super) json: bool,
}

impl Syntax {
    /// Whether a line is blank and cannot be a record. In plain text, a blank line is a value.
    pub(super) fn skips(&self, line: &[u8]) -> bool {
        (self.json || self.headers && !line.contains(&b'\t')) && line.trim_ascii().is_empty()
    }

    /// The record that a line is.
    pub(super) fn record(&self, line: &[u8]) -> Result<NewRecord, String> {
        match self.json {
            true => json::record(line),
            false => self.plain(line),
        }
    }

    fn plain(&self, mut line: &[u8]) -> Result<NewRecord, String> {
        let mut record = NewRecord::default();
        if self.headers {
            let at = find(line, b"\t").ok_or("no tab behind the headers")?;
            record.headers = self.header_list(&line[..at])?;
            line = &line[at + 1..];
        }
        if let Some(separator) = &self.key_separator
            && let Some(at) = find(line, separator)
        {
            record.key = self.nullable(&line[..at]);
            line = &line[at + separator.len()..];
        }
        record.value = self.nullable(line);
        Ok(record)
    }

    fn header_list(&self, list: &[u8]) -> Result<Headers, String> {
        if list.is_empty() {
            return Ok(Vec::new());
        }
        list.split(|byte| *byte == b',')
            .map(|header| {
                let at = find(header, b":").ok_or_else(|| {
                    format!(
                        "header \"{}\" has no colon",
                        String::from_utf8_lossy(header)
                    )
                })?;
                Ok((header[..at].to_vec(), self.nullable(&header[at + 1..])))
            })
            .collect()
    }

    fn nullable(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        (self.null.as_deref() != Some(bytes)).then(|| bytes.to_vec())
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    match what {
        [byte] => bytes.iter().position(|it| it == byte),
        _ => bytes.windows(what.len()).position(|window| window == what),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn syntax() -> Syntax {
        Syntax {
            key_separator: Some(b":".to_vec()),
            headers: false,
            null: Some(b"NULL".to_vec()),
            json: false,
        }
    }

    fn bytes(text: &str) -> Option<Vec<u8>> {
        Some(text.as_bytes().to_vec())
    }

    /// Gives its parts one read at a time.
    struct Parts(Vec<&'static [u8]>);

    impl Read for Parts {
        fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
            if self.0.is_empty() {
                return Ok(0);
            }
            let part = self.0.remove(0);
            into[..part.len()].copy_from_slice(part);
            Ok(part.len())
        }
    }

    #[test]
    fn lines_come_as_they_are_complete_and_a_last_one_needs_no_end() {
        let parts = Parts(vec![b"a\r\nb\r", b"\n\r\nlas", b"t"]);
        let mut lines = Lines::new(Box::new(parts), Ends::At(b"\r\n".to_vec()), false);
        let mut seen = Vec::new();
        let mut waits = 0;
        loop {
            match lines.next() {
                Next::Line(line) => seen.push(String::from_utf8(line).unwrap()),
                Next::Wait => {
                    waits += 1;
                    lines.fill().unwrap();
                }
                Next::End => break,
            }
        }
        assert_eq!(seen, ["a", "b", "", "last"]);
        assert_eq!(waits, 4, "one per read, and the one that finds the end");
    }

    fn all(parts: Vec<&'static [u8]>, json: bool) -> Vec<String> {
        let mut lines = Lines::new(Box::new(Parts(parts)), Ends::Lines, json);
        let mut seen = Vec::new();
        loop {
            match lines.next() {
                Next::Line(line) => seen.push(String::from_utf8(line).unwrap()),
                Next::Wait => lines.fill().unwrap(),
                Next::End => return seen,
            }
        }
    }

    #[test]
    fn lines_are_read_as_windows_writes_them() {
        assert_eq!(all(vec![b"a:1\r\nb\r", b"\nc\r"], false), ["a:1", "b", "c"]);
        assert_eq!(all(vec![b"\xef\xbb", b"\xbfa\nb"], false), ["a", "b"]);
        assert_eq!(all(vec![b"\xff\xfea\0\n\0b\0"], false), ["a", "b"]);
        // No character of JSON is 0.
        assert_eq!(all(vec![b"1\0\n\0", b"2\0"], true), ["1", "2"]);
        assert_eq!(all(vec![b"1\0\n"], false), ["1\0"]);
    }

    #[test]
    fn without_a_delimiter_everything_is_one_line() {
        let mut lines = Lines::new(Box::new(Parts(vec![b"a\n", b"b"])), Ends::Never, false);
        for _ in 0..3 {
            assert_eq!(lines.next(), Next::Wait);
            lines.fill().unwrap();
        }
        assert_eq!(lines.next(), Next::Line(b"a\nb".to_vec()));
        assert_eq!(lines.next(), Next::End);
    }

    #[test]
    fn the_key_ends_at_the_first_separator() {
        let record = syntax().record(b"k:v:w").unwrap();
        assert_eq!((record.key, record.value), (bytes("k"), bytes("v:w")));
        let record = syntax().record(b"only").unwrap();
        assert_eq!((record.key, record.value), (None, bytes("only")));
        let record = syntax().record(b"k:NULL").unwrap();
        assert_eq!((record.key, record.value), (bytes("k"), None));
    }

    #[test]
    fn headers_stand_before_a_tab() {
        let syntax = Syntax {
            headers: true,
            ..syntax()
        };
        let record = syntax.record(b"a:1,b:NULL,a:2\tk:v").unwrap();
        let headers = [("a", bytes("1")), ("b", None), ("a", bytes("2"))];
        let headers = headers.map(|(name, value)| (name.as_bytes().to_vec(), value));
        assert_eq!(record.headers, headers);
        assert_eq!((record.key, record.value), (bytes("k"), bytes("v")));
        assert!(syntax.record(b"\tv").unwrap().headers.is_empty());
        assert!(syntax.record(b"no tab").is_err());
        assert!(syntax.record(b"nocolon\tv").is_err());
    }

    #[test]
    fn an_explicit_delimiter_keeps_binary_input() {
        for first in [
            &b"\xff\xfea\0"[..],
            b"\xfe\xff\x01",
            b"\xef\xbb\xbfa",
            b"\xff\xfe\0\0",
        ] {
            let lines = crate::produce::lines_of(vec![[first, b"|b"].concat()], Some(b"|"));
            assert_eq!(lines.unwrap(), [first, b"b"]);
        }
    }
}
