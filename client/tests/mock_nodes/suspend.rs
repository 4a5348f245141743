//! A suspend of the machine counts against the lease of a lock.

use std::cell::Cell;
use std::time::{Duration, Instant};

use starling_client::LockGuard;

use crate::bulk::{Cluster, cluster};

const MINUTE: Duration = Duration::from_secs(60);

thread_local! {
    /// Each test runs all its tasks on one thread, so its suspend affects no other test.
    static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Replaces the function of libc. As in Linux, a suspend advances the boot time and not the monotonic clock.
///
/// # Safety
/// `into` points to a `timespec` that may be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, into: *mut libc::timespec) -> libc::c_int {
    // SAFETY: the system call that libc's function makes, with the same arguments.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, into) } as libc::c_int;
    if result == 0 && clock == libc::CLOCK_BOOTTIME {
        // SAFETY: the system call has just written this `timespec`.
        unsafe { (*into).tv_sec += SUSPENDED.get().as_secs() as libc::time_t };
    }
    result
}

async fn lock_for_an_hour() -> (Cluster, LockGuard) {
    let cluster = cluster(1, MINUTE, |_, _| Some(Ok(vec![Ok(())]))).await;
    let guard = cluster.client.locks("b").unwrap().lock("k").duration(60 * MINUTE).await.unwrap();
    (cluster, guard)
}

#[tokio::test]
async fn a_long_suspend_ends_the_lease_and_wakes_a_task_that_waits_for_the_loss() {
    let (cluster, guard) = lock_for_an_hour().await;
    assert_eq!(guard.valid_until(), guard.valid_until());
    let suspend = async {
        tokio::task::yield_now().await;
        SUSPENDED.set(61 * MINUTE);
        assert!(guard.valid_until() <= Instant::now());
    };
    tokio::join!(tokio::time::timeout(MINUTE, guard.lost()), suspend).0.unwrap();
    assert_eq!(cluster.calls().len(), 1, "an ended lease is not renewed");
}

#[tokio::test]
async fn a_short_suspend_shortens_the_lease_and_brings_the_renewal_forward() {
    let (_cluster, guard) = lock_for_an_hour().await;
    let first_end = guard.valid_until();
    tokio::task::yield_now().await;
    SUSPENDED.set(50 * MINUTE);
    assert!(guard.valid_until() < first_end - 49 * MINUTE);
    let renewed = async {
        while guard.valid_until() < first_end {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(MINUTE, renewed).await.unwrap();
}
