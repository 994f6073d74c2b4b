//! The log macros of this crate, `millstream-control` and `millstream-broker`: those of `tracing`, with another default
//! target.
//!
//! Filters such as `--log millstream::net=debug` name a module by its path in the package `millstream`, whereas the
//! module paths of these crates begin with their own names.

/// What replaces the crate's name in a target.
pub const ROOT: &str = "millstream";

/// What follows the crate's name in a module path.
pub const fn below_crate(path: &str) -> &[u8] {
    let mut rest = path.as_bytes();
    while let [first, tail @ ..] = rest
        && *first != b':'
    {
        rest = tail;
    }
    rest
}

/// [`ROOT`] followed by `modules`.
pub const fn below_root<const N: usize>(modules: &[u8]) -> [u8; N] {
    let mut target = [0; N];
    let (root, rest) = target.split_at_mut(ROOT.len());
    root.copy_from_slice(ROOT.as_bytes());
    rest.copy_from_slice(modules);
    target
}

/// The target of the calling module.
#[macro_export]
macro_rules! log_target {
    () => {{
        use $crate::logging::{ROOT, below_crate, below_root};
        const MODULES: &[u8] = below_crate(module_path!());
        const BYTES: [u8; ROOT.len() + MODULES.len()] = below_root(MODULES);
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => module_path!(),
        };
        TARGET
    }};
}

#[macro_export]
macro_rules! log_at {
    ($level:ident, target: $($arguments:tt)+) => { tracing::$level!(target: $($arguments)+) };
    ($level:ident, $($arguments:tt)+) => { tracing::$level!(target: log_target!(), $($arguments)+) };
}

#[macro_export]
macro_rules! debug {
    ($($arguments:tt)+) => { log_at!(debug, $($arguments)+) };
}

#[macro_export]
macro_rules! info {
    ($($arguments:tt)+) => { log_at!(info, $($arguments)+) };
}

#[macro_export]
macro_rules! warn {
    ($($arguments:tt)+) => { log_at!(warn, $($arguments)+) };
}

#[macro_export]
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
