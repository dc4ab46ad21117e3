//! See `synod_member::fuzzing::peer_message`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_member::fuzzing::peer_message(bytes));
