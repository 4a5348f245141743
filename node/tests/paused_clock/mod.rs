//! Makes `std::time::Instant` follow the paused clock of tokio, because the deadlines of tarpc are of that type.

use std::cell::Cell;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
enum Source {
    System,
    /// The clock reads zero. This is used once, to learn which `Instant` corresponds to that reading.
    Zero,
    Tokio {
        zero: Instant,
    },
}

thread_local! {
    static SOURCE: Cell<Source> = const { Cell::new(Source::System) };
}

/// While this guard exists, `std::time::Instant` on this thread follows the tokio runtime's clock.
pub struct PausedClock;

impl PausedClock {
    pub fn install() -> PausedClock {
        SOURCE.set(Source::Zero);
        SOURCE.set(Source::Tokio { zero: Instant::now() });
        PausedClock
    }
}

impl Drop for PausedClock {
    fn drop(&mut self) {
        SOURCE.set(Source::System);
    }
}

/// clock_gettime(2). The linker prefers this definition to that of libc.
///
/// # Safety
/// `into` points to a `timespec` that may be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, into: *mut libc::timespec) -> libc::c_int {
    let now = match (clock, SOURCE.get()) {
        (libc::CLOCK_MONOTONIC, Source::Zero) => Duration::ZERO,
        (libc::CLOCK_MONOTONIC, Source::Tokio { zero }) => tokio::time::Instant::now().into_std() - zero,
        // SAFETY: the system call that libc's function makes, with the same arguments.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, into) } as libc::c_int,
    };
    // SAFETY: guaranteed by the caller.
    unsafe { into.write(libc::timespec { tv_sec: now.as_secs() as libc::time_t, tv_nsec: now.subsec_nanos().into() }) };
    0
}
