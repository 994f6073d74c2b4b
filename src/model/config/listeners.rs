//! `listeners`, `advertised.listeners` and the protocols behind their names.

use super::load::{ConfigError, Machine, Note, Settings};
use super::property::{list_elements, without_last_comma};
use super::quorum::{has_role, own_address};
use crate::sorted::SortedMap;
use crate::types::NodeId;
use millstream_auth::SecurityProtocol;
use std::fmt;
use std::net::IpAddr;

const MAP: &str = "listener.security.protocol.map";

/// Where a broker listens, or tells clients to connect to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listener {
    /// Its name, in upper case.
    pub name: String,
    /// A name or an address, without the brackets of IPv6. Empty: every address of the machine; never
    /// empty in an advertised listener.
    pub host: String,
    /// The port; 0 lets the kernel choose one, which is then the advertised one too.
    pub port: u16,
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Listener { name, host, port } = self;
        match host.contains(':') {
            true => write!(f, "{name}://[{host}]:{port}"),
            false => write!(f, "{name}://{host}:{port}"),
        }
    }
}

/// The listeners of a broker, resolved.
pub(super) struct Listeners {
    /// Those that are opened.
    pub opened: Vec<Listener>,
    /// What clients are told, in the order of `opened` and with the same names.
    pub advertised: Vec<Listener>,
    /// The listeners by which other brokers reach this node as their controller.
    pub controller: Vec<Listener>,
    /// What those are told, in the same order.
    pub advertised_controller: Vec<Listener>,
    /// The listener between brokers.
    pub inter_broker: String,
    /// `controller.listener.names`. A broker connects by the first.
    pub controller_names: Vec<String>,
    /// `listener.security.protocol.map`.
    pub protocols: SortedMap<String, SecurityProtocol>,
}

/// Resolves the listeners as Kafka does.
pub(super) fn resolve(
    settings: &Settings,
    node: NodeId,
    machine: &Machine,
    notes: &mut Vec<Note>,
) -> Result<Listeners, ConfigError> {
    let controller_names: Vec<String> =
        list_elements(settings.get("controller.listener.names").unwrap_or(""))
            .into_iter()
            .map(str::to_ascii_uppercase)
            .collect();
    let is_controller = |listener: &Listener| controller_names.contains(&listener.name);

    let all = match is_derived(settings) {
        true => where_advertised(settings, notes)?,
        false => parse(settings, "listeners")?,
    };
    distinct_ports(settings, &all)?;
    let (controller, opened): (Vec<_>, Vec<_>) = all.into_iter().partition(is_controller);
    let is_controller_only = has_role(settings, "controller") && !has_role(settings, "broker");
    if is_controller_only && let Some(listener) = opened.first() {
        let reason = format!(
            "{listener} is not in controller.listener.names, and a controller serves no clients: remove it, or \
             set process.roles=broker,controller"
        );
        return Err(settings.refuse("listeners", reason));
    }
    if !is_controller_only && opened.is_empty() {
        return Err(settings.refuse("listeners", "names no listener for clients"));
    }
    let protocols = protocols(settings, &opened)?;
    let advertised_controller =
        advertised_controller(settings, node, machine, &controller_names, &controller)?;
    if is_controller_only {
        return Ok(Listeners {
            opened,
            advertised: Vec::new(),
            controller,
            controller_names,
            protocols,
            advertised_controller,
            inter_broker: String::new(),
        });
    }

    let mut advertised = match settings.get("advertised.listeners") {
        Some(_) => advertised(settings, &opened, &controller)?,
        None => opened.clone(),
    };
    for listener in advertised
        .iter_mut()
        .filter(|listener| listener.host.is_empty())
    {
        listener.host = (machine.host_name)();
    }
    for listener in &advertised {
        if is_wildcard(&listener.host) {
            let set = settings.explicit("advertised.listeners").is_some();
            let name = if set {
                "advertised.listeners"
            } else {
                "listeners"
            };
            let reason = "clients cannot connect to it: set advertised.listeners to an address that they can reach";
            return Err(settings.refuse(name, format!("{listener}: {reason}")));
        }
    }
    for (open, told) in opened.iter().zip(&advertised) {
        if let Some(why) = cannot_meet(open, told) {
            let told =
                format!("clients are sent to {told}, but the broker listens at {open}: {why}");
            let name = match settings.explicit("advertised.listeners") {
                Some(_) => "advertised.listeners",
                None => "listeners",
            };
            notes.push(Note::Warn(settings.refuse(name, told).to_string()));
        }
    }

    let inter_broker = match settings.explicit("inter.broker.listener.name") {
        Some(name) => {
            if settings
                .explicit("security.inter.broker.protocol")
                .is_some()
            {
                return Err(settings.refuse(
                    "inter.broker.listener.name",
                    "cannot be set together with security.inter.broker.protocol",
                ));
            }
            let name = name.trim().to_ascii_uppercase();
            if !advertised.iter().any(|listener| listener.name == name) {
                return Err(settings.refuse(
                    "inter.broker.listener.name",
                    format!("{name} is none of the advertised listeners"),
                ));
            }
            name
        }
        None => match settings.get("security.inter.broker.protocol") {
            Some(name) if advertised.iter().any(|listener| listener.name == name) => name.into(),
            // Alone, the broker talks to no other.
            _ => advertised[0].name.clone(),
        },
    };
    Ok(Listeners {
        opened,
        advertised,
        controller,
        controller_names,
        protocols,
        advertised_controller,
        inter_broker,
    })
}

/// Where brokers are sent for each controller listener. As in Kafka, a wildcard address gives way to this node's address
/// in the quorum settings, else to the machine's name.
fn advertised_controller(
    settings: &Settings,
    node: NodeId,
    machine: &Machine,
    names: &[String],
    controller: &[Listener],
) -> Result<Vec<Listener>, ConfigError> {
    let named = match settings.explicit("advertised.listeners") {
        Some(_) => parse(settings, "advertised.listeners")?,
        None => Vec::new(),
    };
    let in_quorum = own_address(settings, node)?.filter(|address| !is_wildcard(&address.host));
    let advertise = |listener: &Listener| {
        let explicit = named.iter().find(|other| other.name == listener.name);
        let mut advertised = explicit.unwrap_or(listener).clone();
        if !is_wildcard(&advertised.host) {
            return advertised;
        }
        let is_first = names.first() == Some(&listener.name);
        // An empty host stands for the machine's name, which reaches further than a loopback address.
        let is_narrower = |host| advertised.host.is_empty() && is_loopback(host);
        match in_quorum
            .as_ref()
            .filter(|address| is_first && !is_narrower(&address.host))
        {
            Some(address) if explicit.is_some() => advertised.host = address.host.clone(),
            Some(address) => {
                (advertised.host, advertised.port) = (address.host.clone(), address.port)
            }
            None => advertised.host = (machine.host_name)(),
        }
        advertised
    };
    Ok(controller.iter().map(advertise).collect())
}

/// Whether the host stands for every address of the machine.
fn is_wildcard(host: &str) -> bool {
    host.is_empty()
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_unspecified())
}

/// Whether the broker listens where it is advertised, because no setting says where else.
fn is_derived(settings: &Settings) -> bool {
    settings.explicit("listeners").is_none() && settings.explicit("advertised.listeners").is_some()
}

/// The setting that says what is opened.
fn opening(settings: &Settings) -> &'static str {
    match is_derived(settings) {
        true => "advertised.listeners",
        false => "listeners",
    }
}

/// Listeners for what is advertised: on every address, as the advertised one may be another machine's
/// that passes connections on; but what is advertised to this machine alone is open to it alone.
fn where_advertised(
    settings: &Settings,
    notes: &mut Vec<Note>,
) -> Result<Vec<Listener>, ConfigError> {
    let mut listeners = parse(settings, "advertised.listeners")?;
    for listener in &mut listeners {
        listener.host = match listener.host.as_str() {
            "localhost" => "127.0.0.1".into(),
            host if is_loopback(host) => host.into(),
            _ => String::new(),
        };
    }
    let shown: Vec<String> = listeners.iter().map(Listener::to_string).collect();
    notes.push(Note::Info(format!(
        "listeners is not set: the broker listens where it is advertised, at {}",
        shown.join(",")
    )));
    Ok(listeners)
}

pub(super) fn is_loopback(host: &str) -> bool {
    let address = host.parse::<IpAddr>().map(|it| it.to_canonical());
    host == "localhost" || address.is_ok_and(|it| it.is_loopback())
}

/// Why no connection to the advertised address can arrive; nothing if one may. A port or an address of
/// another machine may be passed on to this one.
fn cannot_meet(open: &Listener, told: &Listener) -> Option<&'static str> {
    let address = |listener: &Listener| listener.host.parse::<IpAddr>().ok();
    if open.host.is_empty() || open.host == told.host {
        return None;
    }
    match (is_loopback(&open.host), is_loopback(&told.host)) {
        (true, false) => return Some("no other machine can connect"),
        (false, true) if !address(open).is_some_and(|it| it.is_unspecified()) => {
            return Some("nothing listens there");
        }
        _ => {}
    }
    match (address(open)?, address(told)?) {
        (IpAddr::V4(_), IpAddr::V6(_)) => Some("it does not listen on IPv6"),
        (IpAddr::V6(open), IpAddr::V4(_)) if !open.is_unspecified() => {
            Some("it does not listen on IPv4")
        }
        _ => None,
    }
}

fn advertised(
    settings: &Settings,
    opened: &[Listener],
    controller: &[Listener],
) -> Result<Vec<Listener>, ConfigError> {
    let named = parse(settings, "advertised.listeners")?;
    for listener in &named {
        let same = |other: &Listener| other.name == listener.name;
        if !opened.iter().any(same) && !controller.iter().any(same) {
            let reason = format!("{} is not among the listeners", listener.name);
            return Err(settings.refuse("advertised.listeners", reason));
        }
    }
    opened
        .iter()
        .map(|open| {
            named
                .iter()
                .find(|listener| listener.name == open.name)
                .cloned()
                .ok_or_else(|| {
                    settings.refuse("advertised.listeners", format!("{} is missing", open.name))
                })
        })
        .collect()
}

fn parse(settings: &Settings, property: &str) -> Result<Vec<Listener>, ConfigError> {
    let mut listeners: Vec<Listener> = Vec::new();
    for text in list_elements(settings.get(property).unwrap_or("")) {
        let listener = parse_one(text).ok_or_else(|| {
            let reason = format!("'{text}' is not NAME://host:port");
            settings.refuse(property, reason)
        })?;
        if listeners.iter().any(|other| other.name == listener.name) {
            return Err(settings.refuse(property, format!("{} stands twice", listener.name)));
        }
        listeners.push(listener);
    }
    if listeners.is_empty() {
        return Err(settings.refuse(property, "names no listener"));
    }
    Ok(listeners)
}

fn parse_one(text: &str) -> Option<Listener> {
    let (name, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(host) => host.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let word = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    let address = |byte: u8| word(byte) || matches!(byte, b':' | b'%');
    let valid = !name.is_empty() && name.bytes().all(word) && host.bytes().all(address);
    valid.then_some(())?;
    Some(Listener {
        name: name.to_ascii_uppercase(),
        host: host.to_owned(),
        port: port.parse().ok()?,
    })
}

/// Two listeners share a port only as the IPv4 and the IPv6 side of one (KIP-797).
fn distinct_ports(settings: &Settings, listeners: &[Listener]) -> Result<(), ConfigError> {
    let is_v4 = |listener: &Listener| listener.host.parse::<std::net::Ipv4Addr>().is_ok();
    let is_v6 = |listener: &Listener| listener.host.parse::<std::net::Ipv6Addr>().is_ok();
    for (at, one) in listeners.iter().enumerate() {
        for other in &listeners[..at] {
            let two_sides = is_v4(one) && is_v6(other) || is_v6(one) && is_v4(other);
            if one.port != 0 && one.port == other.port && !two_sides {
                let reason = format!("port {} stands twice", one.port);
                return Err(settings.refuse(opening(settings), reason));
            }
        }
    }
    Ok(())
}

/// The protocol of each listener name. Every opened listener must be mapped.
fn protocols(
    settings: &Settings,
    opened: &[Listener],
) -> Result<SortedMap<String, SecurityProtocol>, ConfigError> {
    let mut map = SortedMap::new();
    for text in list_elements(without_last_comma(settings.get(MAP).unwrap_or(""))) {
        let Some((name, protocol)) = text.split_once(':') else {
            return Err(settings.refuse(MAP, format!("'{text}' is not NAME:PROTOCOL")));
        };
        let protocol = protocol.trim().to_ascii_uppercase();
        let Some(protocol) = SecurityProtocol::parse(&protocol) else {
            let reason = format!("{protocol} is none of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL");
            return Err(settings.refuse(MAP, reason));
        };
        map.insert(name.trim().to_ascii_uppercase(), protocol);
    }
    for listener in opened {
        let name = &listener.name;
        if !map.contains_key(name) {
            return Err(settings.refuse(opening(settings), format!("{name} is not in {MAP}")));
        }
    }
    Ok(map)
}
