//! Decides how many requests of a [`Many`](crate::Many) are in flight.
//!
//! Thousands of requests keep a fast cluster busy. On a slow link or a busy cluster, the same number would miss their
//! deadlines. So the window works like TCP's congestion window: it starts small, grows while answers are prompt, and is
//! halved by a late answer or an overloaded node.

use std::time::Duration;

use crate::many::{DEFAULT_CONCURRENCY, MAX_BYTES_IN_FLIGHT};

/// The first window, and the largest one for nodes without bulk calls.
const START: usize = 2 * DEFAULT_CONCURRENCY;
/// Large values do not reduce the reads in flight below this number.
const FEWEST_READS: usize = 8;

#[derive(Debug)]
pub(crate) struct Window {
    requests: usize,
    most: usize,
    /// Whether the window has shrunk before. It then grows slowly.
    has_shrunk: bool,
    /// The recent size of the values in the answer to one request.
    reply_bytes: usize,
    /// Set if the window last shrank because of an overloaded node: the pause that this node asked for.
    overloaded: Option<Duration>,
}

/// What the end of a call says about the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    Prompt {
        answered: usize,
    },
    /// The answer was late, did not come, or reports a missed quorum.
    Late,
    Overloaded {
        retry_after: Duration,
    },
}

impl Window {
    pub(super) fn new(most: usize) -> Window {
        Window { requests: START.min(most), most, has_shrunk: false, reply_bytes: 0, overloaded: None }
    }

    /// The most requests in flight. At least 1.
    pub fn limit(&self) -> usize {
        self.requests.min((MAX_BYTES_IN_FLIGHT / self.reply_bytes.max(1)).max(FEWEST_READS))
    }

    /// The most requests that are sent to one node at once. Requests that began before the window shrank must not
    /// overload the next node too.
    pub(super) fn per_node(&self) -> usize {
        self.overloaded.map_or(usize::MAX, |_| self.requests)
    }

    pub(super) fn overloaded(&self) -> Option<Duration> {
        self.overloaded
    }

    /// `load` is the number of requests that were in flight when the call began. So concurrent calls halve the window
    /// only once.
    pub(super) fn note(&mut self, signal: Signal, load: usize) {
        match signal {
            Signal::Prompt { answered } => {
                let step = if self.has_shrunk { answered.div_ceil(16) } else { 3 * answered };
                self.requests = self.most.min(self.requests + step);
            }
            // A few requests do not make a cluster late, so a smaller window would not help.
            Signal::Late => self.shrink((load / 2).max(DEFAULT_CONCURRENCY), None),
            Signal::Overloaded { retry_after } => self.shrink((load / 2).max(1), Some(retry_after)),
        }
    }

    pub(super) fn note_reply_bytes(&mut self, per_request: usize) {
        self.reply_bytes = per_request.max(self.reply_bytes / 2);
    }

    /// Keeps the window small from now on, because a node needs a call for each request.
    pub(super) fn limit_to_single_calls(&mut self) {
        self.most = self.most.min(START);
        self.requests = self.requests.min(START);
    }

    fn shrink(&mut self, to: usize, overloaded: Option<Duration>) {
        (self.requests, self.has_shrunk, self.overloaded) = (self.requests.min(to), true, overloaded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers all requests in flight promptly, and returns the new limit.
    fn round(window: &mut Window) -> usize {
        window.note(Signal::Prompt { answered: window.limit() }, window.limit());
        window.limit()
    }

    fn open() -> Window {
        let mut window = Window::new(4000);
        assert_eq!([(); 4].map(|()| round(&mut window)), [256, 1024, 4000, 4000]);
        window
    }

    #[test]
    fn concurrent_late_calls_halve_the_window_once_and_it_then_grows_slowly() {
        let mut window = open();
        (0..3).for_each(|_| window.note(Signal::Late, 4000));
        assert_eq!((window.limit(), window.per_node()), (2000, usize::MAX));
        assert_eq!(round(&mut window), 2125);
    }

    #[test]
    fn only_overload_shrinks_the_window_to_one_request() {
        let overloaded = Signal::Overloaded { retry_after: Duration::from_millis(50) };
        for (signal, least) in [(Signal::Late, (DEFAULT_CONCURRENCY, usize::MAX)), (overloaded, (1, 1))] {
            let mut window = open();
            (0..20).for_each(|_| window.note(signal, window.limit()));
            assert_eq!((window.limit(), window.per_node()), least);
            assert!(round(&mut window) > least.0);
        }
    }

    #[test]
    fn large_answers_and_old_nodes_keep_the_window_small() {
        let mut window = open();
        window.note_reply_bytes(MAX_BYTES_IN_FLIGHT / 100);
        assert_eq!(round(&mut window), 100);
        window.limit_to_single_calls();
        assert_eq!(round(&mut window), START);
    }
}
