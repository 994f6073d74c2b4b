//! `key_stores` under libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| millstream_fuzz::run("key_stores", input));
