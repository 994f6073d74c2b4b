//! The log macros of this crate: those of `tracing`, with another default target.
//!
//! Filters such as `--log millstream::net=debug` name a module by its path in the package `millstream`, whereas this
//! crate's module paths begin with `millstream_broker`.

/// What follows `millstream` in this crate's name.
pub(crate) const SUFFIX: &str = "_broker";

/// A module path of this crate without [`SUFFIX`].
pub(crate) const fn without_suffix<const N: usize>(path: &str) -> [u8; N] {
    let mut target = [0; N];
    let (name, modules) = target.split_at_mut("millstream".len());
    name.copy_from_slice(b"millstream");
    modules.copy_from_slice(path.as_bytes().split_at(name.len() + SUFFIX.len()).1);
    target
}

/// The target of the calling module.
macro_rules! log_target {
    () => {{
        use $crate::logging::{SUFFIX, without_suffix};
        const PATH: &str = module_path!();
        const BYTES: [u8; PATH.len() - SUFFIX.len()] = without_suffix(PATH);
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => PATH,
        };
        TARGET
    }};
}

macro_rules! log_at {
    ($level:ident, target: $($arguments:tt)+) => { tracing::$level!(target: $($arguments)+) };
    ($level:ident, $($arguments:tt)+) => { tracing::$level!(target: log_target!(), $($arguments)+) };
}

macro_rules! debug {
    ($($arguments:tt)+) => { log_at!(debug, $($arguments)+) };
}

macro_rules! info {
    ($($arguments:tt)+) => { log_at!(info, $($arguments)+) };
}

macro_rules! warn {
    ($($arguments:tt)+) => { log_at!(warn, $($arguments)+) };
}

macro_rules! error {
    ($($arguments:tt)+) => { log_at!(error, $($arguments)+) };
}

#[cfg(test)]
mod tests {
    #[test]
    fn target_is_the_module_path_below_millstream() {
        assert_eq!(log_target!(), "millstream::logging::tests");
    }
}
