//! Carries log lines to standard error. A write to a full pipe waits for its reader, so a separate thread writes, and no
//! request waits for the log.
//!
//! The queue is bounded. Once it is full, new lines are dropped until the queue has drained, and then one line says how
//! many are missing. So gaps are rare, and each gap is marked where it occurred.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::runtime::lock;

/// The capacity of the queue. Further lines are dropped.
const MAX_BYTES: usize = 1 << 20;
/// Room for panics and for the error that ends the process, even when the queue is full.
const MAX_URGENT_BYTES: usize = MAX_BYTES + (64 << 10);

#[derive(Debug)]
pub struct LineQueue {
    pending: Mutex<Pending>,
    /// Wakes the writer.
    filled: Condvar,
    /// Wakes the callers of [`LineQueue::flush`].
    written: Condvar,
}

#[derive(Debug)]
struct Pending {
    items: VecDeque<Item>,
    /// Size of the queued lines.
    bytes: usize,
    /// The number of lines dropped since the last queued item.
    left_out: u64,
    is_writing: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Item {
    Line(Vec<u8>),
    /// The number of lines dropped at this position.
    Gap(u64),
}

impl LineQueue {
    pub const fn new() -> LineQueue {
        let pending = Pending { items: VecDeque::new(), bytes: 0, left_out: 0, is_writing: false };
        LineQueue { pending: Mutex::new(pending), filled: Condvar::new(), written: Condvar::new() }
    }

    /// Queues a line, or drops it if the queue is full. Never waits for the output.
    pub fn push(&self, line: Vec<u8>) {
        lock(&self.pending).push(line);
        self.filled.notify_one();
    }

    /// Queues a line even while ordinary lines are being dropped.
    pub fn push_urgent(&self, line: Vec<u8>) {
        lock(&self.pending).push_urgent(line);
        self.filled.notify_one();
    }

    /// Waits until everything is written, but not longer than `limit`.
    pub fn flush(&self, limit: Duration) {
        let waited = self.written.wait_timeout_while(lock(&self.pending), limit, |pending| !pending.is_written());
        drop(waited);
    }

    /// Writes all lines, forever. `gap` makes the line that says how many were dropped.
    pub fn write_to(&self, mut output: impl Write, gap: impl Fn(u64) -> String) {
        loop {
            let line = match self.next() {
                Item::Line(line) => line,
                Item::Gap(left_out) => gap(left_out).into_bytes(),
            };
            // Ignore a failed write: the reader may have exited, or the disk may be full. The node keeps running
            // without this line.
            drop(output.write_all(&line));
        }
    }

    /// Waits for the next item.
    fn next(&self) -> Item {
        let mut pending = lock(&self.pending);
        loop {
            let next = pending.take();
            pending.is_writing = next.is_some();
            if let Some(item) = next {
                return item;
            }
            self.written.notify_all();
            pending = self.filled.wait(pending).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Pending {
    fn push(&mut self, line: Vec<u8>) {
        if self.left_out > 0 || self.bytes + line.len() > MAX_BYTES {
            self.left_out += 1;
        } else {
            self.add(line);
        }
    }

    fn push_urgent(&mut self, line: Vec<u8>) {
        if self.bytes + line.len() > MAX_URGENT_BYTES {
            self.left_out += 1;
            return;
        }
        if self.left_out > 0 {
            self.items.push_back(Item::Gap(std::mem::take(&mut self.left_out)));
        }
        self.add(line);
    }

    fn add(&mut self, line: Vec<u8>) {
        self.bytes += line.len();
        self.items.push_back(Item::Line(line));
    }

    fn take(&mut self) -> Option<Item> {
        let next = self.items.pop_front();
        if let Some(Item::Line(line)) = &next {
            self.bytes -= line.len();
        }
        next.or_else(|| match std::mem::take(&mut self.left_out) {
            0 => None,
            left_out => Some(Item::Gap(left_out)),
        })
    }

    fn is_written(&self) -> bool {
        self.items.is_empty() && self.left_out == 0 && !self.is_writing
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// An output on which each write waits for the reader.
    struct Pipe(SyncSender<String>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let text = String::from_utf8_lossy(bytes).into_owned();
            self.0.send(text).map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A queue with its writer, and the other end of the pipe.
    fn queue() -> (Arc<LineQueue>, Receiver<String>) {
        let (queue, (pipe, reader)) = (Arc::new(LineQueue::new()), sync_channel(0));
        let writer = Arc::clone(&queue);
        std::thread::spawn(move || writer.write_to(Pipe(pipe), |left_out| format!("{left_out} left out")));
        (queue, reader)
    }

    fn pending() -> Pending {
        LineQueue::new().pending.into_inner().unwrap()
    }

    fn line(text: &str) -> Option<Item> {
        Some(Item::Line(text.into()))
    }

    #[test]
    fn a_full_queue_leaves_lines_out_until_it_is_empty() {
        let mut pending = pending();
        let half = vec![b'-'; MAX_BYTES / 2];
        for next in [half.clone(), half.clone(), b"a".to_vec()] {
            pending.push(next);
        }
        assert_eq!(pending.take(), Some(Item::Line(half.clone())));
        pending.push(b"b".to_vec());
        assert_eq!(pending.take(), Some(Item::Line(half)));
        assert_eq!(pending.take(), Some(Item::Gap(2)), "one gap, although there was room for b");
        pending.push(b"c".to_vec());
        assert_eq!([pending.take(), pending.take()], [line("c"), None]);
        assert_eq!(pending.bytes, 0);
    }

    #[test]
    fn an_urgent_line_has_its_place_in_a_full_queue() {
        let mut pending = pending();
        pending.push(vec![b'-'; MAX_BYTES]);
        pending.push(b"a".to_vec());
        pending.push_urgent(b"panic".to_vec());
        pending.push(b"b".to_vec());
        pending.push_urgent(vec![b'-'; MAX_URGENT_BYTES]);
        assert!(pending.take().is_some());
        assert_eq!([pending.take(), pending.take()], [Some(Item::Gap(1)), line("panic")]);
        assert_eq!([pending.take(), pending.take()], [Some(Item::Gap(2)), None]);
    }

    #[test]
    fn nobody_waits_for_a_reader_that_stands_still() {
        let (queue, reader) = queue();
        let pushed = 3 * MAX_BYTES / 1024;
        for number in 0..pushed {
            queue.push(format!("{number:1024}").into_bytes());
        }
        queue.flush(Duration::ZERO);

        let gap = |text: &str| text.strip_suffix(" left out").map(|left_out| left_out.parse::<usize>().unwrap());
        let (mut read, mut left_out) = (0, None);
        while left_out.is_none() {
            let text = reader.recv().unwrap();
            left_out = gap(&text);
            if left_out.is_none() {
                assert_eq!(text.trim().parse::<usize>(), Ok(read), "the lines keep their order");
                read += 1;
            }
        }
        assert_eq!(left_out, Some(pushed - read));
        queue.push(b"later".to_vec());
        assert_eq!(reader.recv().unwrap(), "later");
    }

    #[test]
    fn a_flush_waits_for_a_reader_that_goes_on() {
        let (queue, reader) = queue();
        let reader = std::thread::spawn(move || reader.iter().take(100).collect::<Vec<String>>());
        for number in 0..100 {
            queue.push(number.to_string().into_bytes());
        }
        queue.flush(Duration::from_secs(60));
        assert!(lock(&queue.pending).is_written());
        assert_eq!(reader.join().unwrap().len(), 100);
    }
}
