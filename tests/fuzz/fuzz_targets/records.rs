//! Fuzzes the readers of stored records. Each must either decode or refuse arbitrarily damaged bytes, and never panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use starling_storage::inspect;

fuzz_target!(|bytes: (&[u8], &[u8])| {
    let (key, value) = bytes;
    let _ = inspect::record(key, value);
    let _ = inspect::hint(key, value);
    let _ = inspect::log_entry(key, value);
    let _ = inspect::tree_partition(key);
    if let Ok(place) = inspect::record_place(key) {
        assert_eq!(inspect::key_of(&place), key, "one key, one place");
    }
});
