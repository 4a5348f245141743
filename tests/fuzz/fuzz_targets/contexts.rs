//! Contexts are bytes that clients hand back. What is taken for one says what it says, and says it the same way again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use starling_core::context::Context;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(context) = Context::decode(bytes) {
        assert_eq!(Context::decode(&context.encode()).expect("what was encoded is read"), context);
    }
});
