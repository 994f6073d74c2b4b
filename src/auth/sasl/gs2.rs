//! The GS2 header that starts SCRAM and OAUTHBEARER exchanges, and its escaping of names (RFC 5801, section 4).

/// A client's first message, split after its header.
pub(super) struct Message<'a> {
    /// The header as it was sent, including both commas.
    pub(super) header: &'a str,
    pub(super) authorization_id: Option<String>,
    pub(super) body: &'a str,
}

/// Returns `None` for a malformed header and for one that requires channel binding.
pub(super) fn parse(message: &[u8]) -> Option<Message<'_>> {
    let message = str::from_utf8(message).ok()?;
    let ("n" | "y", rest) = message.split_once(',')? else {
        return None;
    };
    let (authorization, body) = rest.split_once(',')?;
    let authorization_id = match authorization {
        "" => None,
        attribute => Some(unescape(attribute.strip_prefix("a=")?)?),
    };
    Some(Message {
        header: &message[..message.len() - body.len()],
        authorization_id,
        body,
    })
}

pub(super) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

pub(super) fn unescape(escaped: &str) -> Option<String> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    (!name.is_empty() && !name.contains('\0') && escape(&name) == escaped).then_some(name)
}
