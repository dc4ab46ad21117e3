//! See `synod_member::fuzzing::token`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_member::fuzzing::token(bytes));
