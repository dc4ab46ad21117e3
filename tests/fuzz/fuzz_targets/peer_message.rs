//! See `synod_api::fuzzing::peer_message`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_api::fuzzing::peer_message(bytes));
