//! See `synod_api::fuzzing::genesis`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_api::fuzzing::genesis(bytes));
