//! Fuzzes the decoder of contexts, which are untrusted bytes from clients. A context that decodes must survive a round
//! trip through the encoder.
#![no_main]

use libfuzzer_sys::fuzz_target;
use starling_core::context::Context;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(context) = Context::decode(bytes) {
        assert_eq!(Context::decode(&context.encode()).expect("what was encoded is read"), context);
    }
});
