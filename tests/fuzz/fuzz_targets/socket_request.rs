//! See `synod_api::fuzzing::socket_request`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| synod_api::fuzzing::socket_request(bytes));
