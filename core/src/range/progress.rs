//! How far the steps of one page have come.

use bytes::Bytes;

use super::Span;
use crate::fault::{self, Fault};

#[derive(Debug, Clone)]
pub struct Progress {
    span: Span,
    /// How many more live keys the page takes.
    room: usize,
    last: Option<Bytes>,
    has_ended: bool,
}

impl Progress {
    pub fn new(span: Span, limit: usize) -> Progress {
        Progress { has_ended: span.is_empty(), span, room: limit.max(1), last: None }
    }

    /// The rest of the span, and how many live keys to ask for. None if the page is full or the range has ended.
    pub fn next_step(&self) -> Option<(Span, usize)> {
        (!self.has_ended && !self.is_full()).then(|| (self.last.iter().fold(self.span.clone(), Span::after), self.room))
    }

    pub fn is_full(&self) -> bool {
        self.room == 0
    }

    /// Moves past the next key of a step, once its state is known. The page must not be full.
    pub fn pass(&mut self, key: Bytes, is_live: bool) {
        self.room -= usize::from(is_live);
        self.last = Some(key);
    }

    /// Call this after all keys of a step are passed. A step can yield fewer live keys than it asked for, because
    /// tombstones of one replica cancel values of another. So only `has_more` tells whether the range has ended (R39).
    pub fn end_step(&mut self, has_more: bool) {
        self.has_ended = !has_more || (fault::is_on(Fault::ShortRead) && !self.is_full());
    }

    /// Whether the page may end here, because the next page would not repeat its work.
    pub fn has_advanced(&self) -> bool {
        self.last.is_some()
    }

    /// The key after which the next page begins. None if the range has ended.
    pub fn into_cursor(self) -> Option<Bytes> {
        self.last.filter(|_| !self.has_ended)
    }
}
