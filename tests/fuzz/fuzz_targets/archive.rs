//! See `synod_archive::check_decoders`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_api::fuzzing::archive(bytes));
