//! Names in ACLs, users and quotas that brokers would store, but that would not match what their author means.
//!
//! Each function returns the mistake as a sentence in lower case.

use millstream_client::internal::QuotaEntity;

/// For the name of an ACL's resource, or its prefix.
pub fn in_resource(name: &str, is_prefix: bool) -> Option<String> {
    if name.contains('*') && (is_prefix || name != "*") {
        return Some(format!(
            "the * in '{name}' is an ordinary character; to match a beginning, leave it out and make the ACL prefixed"
        ));
    }
    in_any_name(name)
}

/// For an ACL's principal.
pub fn in_principal(principal: &str) -> Option<String> {
    match principal.strip_prefix("User:") {
        None => Some(format!(
            "'{principal}' does not begin with User:, as the principals of clients do"
        )),
        Some(name) if name != "*" && name.ends_with('*') => Some(format!(
            "the * in '{principal}' is an ordinary character; only User:* matches several users"
        )),
        Some(name) => in_user(name),
    }
}

/// For the name of a SCRAM user, or of the user of a quota.
pub fn in_user(name: &str) -> Option<String> {
    match name.split_once(':') {
        Some((kind, user)) if kind.eq_ignore_ascii_case("User") => Some(format!(
            "'{name}' does not name the user '{user}'; leave out {kind}:"
        )),
        _ => in_any_name(name),
    }
}

/// For the entity of a quota.
pub fn in_entity(entity: &QuotaEntity) -> Option<String> {
    entity.iter().find_map(|(kind, name)| match kind.as_str() {
        "user" => in_user(name.as_deref()?),
        _ => in_any_name(name.as_deref()?),
    })
}

/// For a name of any kind.
pub fn in_any_name(name: &str) -> Option<String> {
    (name.trim() != name)
        .then(|| format!("'{name}' begins or ends with a space, which is part of the name"))
}
