//! See `synod_member::fuzzing::stored_row`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_member::fuzzing::stored_row(bytes));
