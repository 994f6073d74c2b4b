//! Safe wrappers of MIT Kerberos, which is loaded at first use. Any call but those of [`Context`]'s messages may block on
//! files, and those that say so on the KDC.

#![allow(unsafe_code)]

mod bindings;
mod gss;
mod keytab;
mod krb5;

pub(super) use gss::{Accepted, Context};
pub(super) use keytab::digest_of_keys;
pub(super) use krb5::{TicketCache, clock_skew, default_realm};

use super::error::Error;
use crate::sasl::settings::system_property;
use std::ffi::CString;
use std::time::{Duration, SystemTime};

const CONFIG_OPTION: &str = "java.security.krb5.conf";
const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

/// The Unix time. Tickets expire by this clock, which also runs while the machine is suspended.
pub(super) fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Points the library at the `krb5.conf` that `KAFKA_OPTS` names. Does nothing once the process has a second thread.
pub fn adopt_java_config() {
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    if let Some(path) = system_property(&options, CONFIG_OPTION)
        && std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1)
    {
        // SAFETY: there is no other thread that could read the environment.
        unsafe { std::env::set_var(CONFIG_VARIABLE, path) };
    }
}

/// Loads the library, and checks that it will use the configuration that Kafka would.
pub(super) fn check() -> Result<(), String> {
    bindings::library()?;
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    for name in ["java.security.krb5.realm", "java.security.krb5.kdc"] {
        if system_property(&options, name).is_some() {
            return Err(format!(
                "-D{name} in KAFKA_OPTS is not supported: name the realm and its KDC in krb5.conf"
            ));
        }
    }
    let Some(path) = system_property(&options, CONFIG_OPTION) else {
        return Ok(());
    };
    if std::env::var(CONFIG_VARIABLE).as_deref() != Ok(path) {
        return Err(format!(
            "-D{CONFIG_OPTION} in KAFKA_OPTS cannot be applied: set {CONFIG_VARIABLE}={path}"
        ));
    }
    let opened = std::fs::File::open(path).map(drop);
    opened.map_err(|error| format!("{path} (-D{CONFIG_OPTION} in KAFKA_OPTS): {error}"))
}

fn c_string(text: &str) -> Result<CString, Error> {
    CString::new(text).map_err(|_| Error::other(format!("{text:?} contains a null character")))
}
