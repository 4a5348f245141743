//! The send window, on a link with one queue.

use std::collections::VecDeque;
use std::time::Duration;

use starling_core::region::{Priority, SendWindow};

const SECOND: Duration = Duration::from_secs(1);

/// Each node sends a backlog for a minute. Returns the used share of the link, and the last delay.
fn send_backlog(windows: &mut [SendWindow], rate: f64, round_trip: Duration) -> (f64, Duration) {
    let [mut now, mut idle_at, mut busy, mut delay] = [Duration::ZERO; 4];
    let mut flights = VecDeque::new();
    loop {
        for (node, window) in windows.iter_mut().enumerate().filter(|_| now < 60 * SECOND) {
            let bytes = (window.size() / 2).min(4 << 20);
            while window.has_room(Priority::Background, bytes) {
                let time = Duration::from_secs_f64(bytes as f64 / rate);
                (idle_at, busy) = (idle_at.max(now) + time, busy + time);
                flights.push_back((node, window.begin(Priority::Background, bytes), now, idle_at + round_trip));
            }
        }
        let Some((node, flight, sent, answered)) = flights.pop_front() else {
            return (busy.div_duration_f64(now), delay);
        };
        (now, delay) = (answered, answered - sent);
        windows[node].end(flight, Some(delay));
    }
}

#[test]
fn a_link_of_any_speed_stays_busy_and_keeps_a_short_queue() {
    for (nodes, round_trip) in [(1, 1), (1, 80), (3, 300), (10, 80)] {
        let mut windows = vec![SendWindow::default(); nodes];
        for rate in [50e3, 1e6, 100e6, 10e6, 1e6, 50e3] {
            let (used, delay) = send_backlog(&mut windows, rate, Duration::from_millis(round_trip));
            assert!(used > 0.8 && delay < 3 * SECOND, "{nodes} nodes, {round_trip} ms, {rate}: {used}, {delay:?}");
        }
    }
}

#[test]
fn an_awaited_call_has_room_beside_a_backlog_and_its_slow_answer_does_not_shrink_the_window() {
    let (mut window, size) = (SendWindow::default(), SendWindow::default().size());
    window.begin(Priority::Background, size);
    assert!(!window.has_room(Priority::Background, 1) && window.has_room(Priority::Awaited, size));
    let flight = window.begin(Priority::Awaited, 100);
    window.end(flight, Some(10 * SECOND));
    assert_eq!(window.size(), size);
}
