//! `starling-node`: one node of a Starling cluster.

use std::ffi::{c_long, c_ulong};

use mimalloc::sys::{mi_option_purge_delay, mi_option_set_default};

/// RocksDB uses mimalloc too. It is faster than glibc's allocator, and returns the memory of large values to the
/// system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Long enough for a new memtable on a busy node to reuse the memory of the previous memtable. With mimalloc's default
/// of one second, each page of a memtable costs a page fault, and huge pages are split.
const PURGE_DELAY_MILLIS: c_long = 20_000;

fn main() -> std::process::ExitCode {
    starling_proto::set_commit(option_env!("STARLING_COMMIT"));
    set_purge_delay(PURGE_DELAY_MILLIS);
    starling_node::process::program::main(save_memory)
}

/// Sets how long free memory is kept before it returns to the system.
fn set_purge_delay(millis: c_long) {
    // SAFETY: this is called before other threads exist.
    unsafe { mi_option_set_default(mi_option_purge_delay, millis) };
}

/// Makes the allocator return free memory at once. Also turns off huge pages, because a few used bytes keep a whole 2
/// MiB page resident.
fn save_memory() {
    set_purge_delay(0);
    let (on, unused): (c_ulong, c_ulong) = (1, 0);
    // SAFETY: this option takes integers only. If the call fails, huge pages stay on.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, on, unused, unused, unused) };
}
