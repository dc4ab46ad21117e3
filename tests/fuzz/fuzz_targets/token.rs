//! See `synod_api::fuzzing::token`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_api::fuzzing::token(bytes));
