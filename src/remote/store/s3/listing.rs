//! Prepares a page of a listing for `object_store`.
//!
//! S3 allows any key. The crate rejects a whole page for one key that is not a path, and strips a key's outer slashes,
//! so that a foreign object could pass for a segment's. It also reads any XML document as an empty listing.

use crate::keys::is_valid_key;

/// The page without the objects whose keys this store cannot have written.
///
/// # Errors
/// Why the page is no evidence of what the bucket holds.
pub(super) fn usable_part(page: &str) -> Result<String, &'static str> {
    // Compatible servers differ in the name of the root element.
    let is_truncated = element(page, "IsTruncated");
    if is_truncated.is_none() && !page.contains("<ListBucketResult") {
        return Err("the response is not a listing");
    }
    if is_truncated == Some("true")
        && element(page, "NextContinuationToken").is_none_or(str::is_empty)
    {
        return Err("the listing is incomplete and has no continuation token");
    }
    let mut usable = String::with_capacity(page.len());
    for piece in page.split_inclusive("</Contents>") {
        usable.push_str(match piece.split_once("<Contents>") {
            Some((before, object)) if element(object, "Key").is_some_and(is_foreign) => before,
            _ => piece,
        });
    }
    Ok(usable)
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}

/// The parser may trim a key, which would make it another.
fn is_foreign(escaped_key: &str) -> bool {
    resolve_character_references(escaped_key)
        .is_none_or(|key| !is_valid_key(&key) || key.trim() != key)
}

/// Named entities stay, since none of them stands for a character that makes a key invalid.
fn resolve_character_references(text: &str) -> Option<String> {
    let mut pieces = text.split("&#");
    let mut resolved = pieces.next()?.to_owned();
    for piece in pieces {
        let (number, rest) = piece.split_once(';')?;
        let code = match number.strip_prefix('x') {
            Some(hex) => u32::from_str_radix(hex, 16),
            None => number.parse(),
        };
        resolved.push(char::from_u32(code.ok()?)?);
        resolved.push_str(rest);
    }
    Some(resolved)
}
