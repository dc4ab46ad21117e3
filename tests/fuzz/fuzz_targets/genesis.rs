//! See `synod_member::fuzzing::genesis`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_member::fuzzing::genesis(bytes));
