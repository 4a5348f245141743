//! Catches the signals that `lock run` forwards, and notes who has sent them.

use std::ffi::{c_int, c_void};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io, mem, ptr};

use futures::{Stream, StreamExt as _, stream};
use rustix::process::{Signal, getpid};
use tokio::signal::unix::{SignalKind, signal};

pub const FORWARDED: [Signal; 6] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];
const KEYBOARD: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// Whether the most recent `KEYBOARD` signal came from the terminal, and not from `kill`.
static IS_TYPED: AtomicBool = AtomicBool::new(false);

/// Whether another process has sent SIGTERM since the last call of [`take_foreign_term`].
static HAS_FOREIGN_TERM: AtomicBool = AtomicBool::new(false);

/// Catches signals until the process exits. An ignored signal, such as SIGHUP under `nohup`, gets no handler, so that
/// the job ignores it too.
pub fn catch(kinds: &[Signal]) -> io::Result<impl Stream<Item = Signal> + Unpin + use<>> {
    let status = fs::read_to_string("/proc/self/status")?;
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let mut all = stream::SelectAll::new();
    for &kind in kinds.iter().filter(|kind| ignored.unwrap_or(0) & (1 << (kind.as_raw() - 1)) == 0) {
        if KEYBOARD.contains(&kind) || kind == Signal::TERM {
            note_senders(kind);
        }
        let mut received = signal(SignalKind::from_raw(kind.as_raw()))?;
        all.push(stream::poll_fn(move |cx| received.poll_recv(cx)).map(move |()| kind));
    }
    Ok(all)
}

/// Whether the terminal has sent this signal. The whole foreground process group then has the signal already.
pub fn is_from_terminal(caught: Signal) -> bool {
    KEYBOARD.contains(&caught) && IS_TYPED.load(Ordering::SeqCst)
}

pub fn take_foreign_term() -> bool {
    HAS_FOREIGN_TERM.swap(false, Ordering::SeqCst)
}

/// Installs a handler that sets the flags, because Tokio does not report the sender of a signal. Tokio's handler is
/// installed later, and calls this handler first.
fn note_senders(kind: Signal) {
    unsafe extern "C" fn note(number: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
        // SAFETY: a handler with `SA_SIGINFO` gets a valid `info`, in which these signals have a sender.
        let (code, sender) = unsafe { ((*info).si_code, (*info).si_pid()) };
        if number != libc::SIGTERM {
            IS_TYPED.store(code == libc::SI_KERNEL, Ordering::SeqCst);
        } else if sender != getpid().as_raw_pid() {
            HAS_FOREIGN_TERM.store(true, Ordering::SeqCst);
        }
    }
    // SAFETY: zeros are a valid `sigaction`. The handler has the signature for `SA_SIGINFO`, and only calls `getpid` and
    // sets an atomic.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(kind.as_raw(), ptr::null(), &mut action);
        // Tokio installs its handler only once, so that handler must not be replaced.
        if action.sa_sigaction == libc::SIG_DFL {
            action.sa_sigaction = note as *const () as libc::sighandler_t;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
            libc::sigaction(kind.as_raw(), &action, ptr::null_mut());
        }
    }
}
