//! See `synod_api::fuzzing::stored_record`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_api::fuzzing::stored_record(bytes));
