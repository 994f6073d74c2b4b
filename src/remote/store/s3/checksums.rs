//! The checksums of an upload, and their comparison with what the store holds.
//!
//! Each request carries `Content-MD5`. Unlike the `x-amz-checksum-*` headers, every compatible server accepts it, and it
//! satisfies Object Lock. A server may ignore it, so the upload counts only once the store has shown the same checksum.

use super::Attempt;
use super::errors::Failure;
use crate::Error;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use object_store::{HeaderMap, HeaderValue};
use openssl::error::ErrorStack;
use openssl::hash::{DigestBytes, Hasher, MessageDigest, hash};
use std::io::{self, Write};

/// OpenSSL has no MD5 in FIPS mode. Then requests carry a signed SHA-256 instead, and uploads are read back.
pub(super) fn has_md5() -> bool {
    hash(MessageDigest::md5(), &[]).is_ok()
}

/// The digests of an object's parts, in order.
pub(super) struct Checksums {
    algorithm: MessageDigest,
    part_size: u64,
    parts: Vec<DigestBytes>,
}

impl Checksums {
    pub(super) fn new(part_size: u64) -> Checksums {
        Checksums {
            algorithm: match has_md5() {
                true => MessageDigest::md5(),
                false => MessageDigest::sha256(),
            },
            part_size,
            parts: Vec::new(),
        }
    }

    /// Adds the next part, and returns the headers of its request.
    pub(super) fn add(&mut self, part: &[u8]) -> Attempt<HeaderMap> {
        let digest = hash(self.algorithm, part).map_err(failure)?;
        self.parts.push(digest);
        let mut headers = HeaderMap::new();
        if self.algorithm == MessageDigest::md5() {
            let value = HeaderValue::try_from(STANDARD.encode(digest)).expect("base64 is ASCII");
            headers.insert("content-md5", value);
        }
        Ok(headers)
    }

    /// Whether this is the ETag that S3 gives the last part, or an object of that part alone.
    pub(super) fn matches_last_part(&self, e_tag: &str) -> bool {
        let last = self.parts.last();
        last.is_some_and(|digest| is_same_e_tag(e_tag, &hex(digest)))
    }

    /// Whether this is the ETag that S3 gives a multipart upload: the digest of the parts' digests, and their number.
    pub(super) fn matches_all_parts(&self, e_tag: &str) -> bool {
        let digests: Vec<u8> = self.parts.iter().flat_map(|it| it.to_vec()).collect();
        hash(self.algorithm, &digests)
            .is_ok_and(|all| is_same_e_tag(e_tag, &format!("{}-{}", hex(&all), self.parts.len())))
    }

    /// Whether `download` writes the bytes of these parts. It returns their number.
    pub(super) fn matches_download(
        &self,
        download: impl FnOnce(&mut dyn Write) -> Attempt<u64>,
    ) -> Attempt<bool> {
        let mut stored = PartHasher {
            hasher: Hasher::new(self.algorithm).map_err(failure)?,
            part_size: self.part_size,
            hashed: 0,
            parts: Vec::new(),
        };
        let size = download(&mut stored)?;
        if stored.hashed > 0 || size == 0 {
            stored.end_part().map_err(failure)?;
        }
        let sent = self.parts.iter().map(|it| &it[..]);
        Ok(sent.eq(stored.parts.iter().map(|it| &it[..])))
    }
}

/// Servers differ in quotes and case.
pub(super) fn is_same_e_tag(one: &str, other: &str) -> bool {
    let (one, other) = (one.trim_matches('"'), other.trim_matches('"'));
    one.eq_ignore_ascii_case(other)
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn failure(error: ErrorStack) -> Failure {
    Failure::Caller(Error::local(error.into()))
}

/// Splits a stream into parts, and keeps their digests.
struct PartHasher {
    hasher: Hasher,
    part_size: u64,
    /// The bytes of the current part so far.
    hashed: u64,
    parts: Vec<DigestBytes>,
}

impl PartHasher {
    fn end_part(&mut self) -> Result<(), ErrorStack> {
        self.parts.push(self.hasher.finish()?);
        self.hashed = 0;
        Ok(())
    }
}

impl Write for PartHasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = (self.part_size - self.hashed).min(bytes.len() as u64);
        self.hasher.update(&bytes[..count as usize])?;
        self.hashed += count;
        if self.hashed == self.part_size {
            self.end_part()?;
        }
        Ok(count as usize)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
