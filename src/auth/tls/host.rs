//! Matches a server's name or address against its certificate. It accepts what either Java or OpenSSL accepts.
//!
//! OpenSSL wants two labels after a wildcard, so `*.service` matches no pod of a headless service. Java considers only
//! the last of several common names.

use openssl::nid::Nid;
use openssl::x509::X509Ref;
use std::net::IpAddr;

/// The server that a client expects.
#[derive(Clone)]
pub(super) enum Host {
    Address(IpAddr),
    Name(String),
}

impl Host {
    pub(super) fn parse(host: &str) -> Host {
        host.parse()
            .map_or_else(|_| Host::Name(host.to_owned()), Host::Address)
    }

    /// With `is_public`, the issuer may be a public authority, and no wildcard may cover a top-level domain.
    pub(super) fn check(&self, certificate: &X509Ref, is_public: bool) -> Result<(), &'static str> {
        let alternatives = certificate.subject_alt_names();
        let mut alternatives = alternatives.iter().flatten();
        match self {
            Host::Address(address) => {
                let octets = match address {
                    IpAddr::V4(address) => address.octets().to_vec(),
                    IpAddr::V6(address) => address.octets().to_vec(),
                };
                let is_named = alternatives.any(|name| name.ipaddress() == Some(&octets));
                is_named.then_some(()).ok_or("IP address mismatch")
            }
            Host::Name(host) => {
                let mut patterns: Vec<String> = alternatives
                    .filter_map(|name| name.dnsname().map(str::to_owned))
                    .collect();
                if patterns.is_empty() {
                    let common_names = certificate.subject_name().entries_by_nid(Nid::COMMONNAME);
                    patterns.extend(common_names.filter_map(|name| name.data().to_string().ok()));
                }
                let is_named = patterns
                    .iter()
                    .any(|pattern| matches(pattern, host, is_public));
                is_named.then_some(()).ok_or("hostname mismatch")
            }
        }
    }
}

/// Wildcards count only in the first label, and another label must follow it.
fn matches(pattern: &str, host: &str, is_public: bool) -> bool {
    let (pattern, host) = (pattern.to_ascii_lowercase(), host.to_ascii_lowercase());
    if !pattern.contains('*') {
        return pattern == host;
    }
    let (Some((label_pattern, pattern_domain)), Some((label, domain))) =
        (pattern.split_once('.'), host.split_once('.'))
    else {
        return false;
    };
    // Java compares international names in Unicode, so a part of their ASCII form matches nothing.
    let splits_encoded_label = label.starts_with("xn--") && label_pattern != "*";
    pattern_domain == domain
        && host.split('.').all(is_label)
        && (!is_public || domain.contains('.'))
        && !splits_encoded_label
        && matches_label(label_pattern, label)
}

fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !label.is_empty() && label.bytes().all(is_allowed)
}

fn matches_label(pattern: &str, label: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(prefix), Some(suffix)) = (parts.next(), parts.next_back()) else {
        return false;
    };
    let between = label
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    between
        .and_then(|between| parts.try_fold(between, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn wildcards_cover_one_label_of_a_valid_name() {
        for (pattern, host, expected) in [
            ("*.nodes", "node-0.nodes", true),
            ("*.Nodes", "NODE-0.nodes", true),
            ("node-*.nodes", "node-0.nodes", true),
            ("n*-*0.nodes", "node-10.nodes", true),
            ("*.nodes", "xn--bcher-kva.nodes", true),
            ("*.nodes.test", "a-.nodes.test", true),
            ("*.nodes", "nodes", false),
            ("*.nodes", "a.b.nodes", false),
            ("*.nodes", "a.nodes.test", false),
            ("*.nodes", "a.other-nodes", false),
            ("*.nodes", "a_b.nodes", false),
            ("*.nodes", "*.nodes", false),
            ("*.nodes.", "a.nodes", false),
            ("*.nodes\0.test", "a.nodes", false),
            ("ab*ba.nodes", "aba.nodes", false),
            ("x*.nodes", "xn--bcher-kva.nodes", false),
            ("*", "node", false),
            ("node*", "node1", false),
            ("*.*", "a.nodes", false),
            ("a.*.test", "a.b.test", false),
        ] {
            assert_eq!(matches(pattern, host, false), expected, "{pattern} {host}");
        }
    }

    #[test]
    fn public_authority_cannot_cover_a_top_level_domain() {
        assert!(!matches("*.com", "example.com", true));
        assert!(matches("*.example.com", "a.example.com", true));
    }
}
