//! `jaas` under libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| millstream_fuzz::run("jaas", input));
