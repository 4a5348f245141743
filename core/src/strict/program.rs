//! Writes that a higher layer defines. The proposer runs such a *program* on the key's value inside its round, so that
//! concurrent programs never conflict.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Attempt, Outcome};
use crate::object::Value;

/// A key does not keep a larger output for retries.
pub const MAX_KEPT_OUTPUT: usize = 1 << 10;
/// The total size of a key's outputs. The oldest outputs are dropped first.
const MAX_KEPT_BYTES: usize = 16 << 10;

/// Runs the code of a program on a value, or on none. It must have no side effects, because a round may be repeated.
pub type Interpreter = fn(code: &[u8], value: Option<&Bytes>) -> Evaluation;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    pub code: Bytes,
    /// Equal for all attempts of a request, even if their code differs.
    pub digest: u64,
    /// False for a delete or a check, which a full disk accepts.
    pub adds_value: bool,
    /// Whether the sender needs the output. A second proposer can only return an output that the key has kept.
    pub needs_output: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluation {
    /// The new value or tombstone, or none if the value stays. The error is the reason to refuse the write.
    pub result: Result<Option<Value>, Outcome>,
    /// For the sender of the program.
    pub output: Bytes,
}

/// The small outputs of a key's recent programs, by the hash of their request ids. Oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Outputs(VecDeque<(u64, Bytes)>);

impl Outputs {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Empty if the output is gone.
    pub fn of(&self, request_hash: u64) -> Bytes {
        self.0.iter().find(|(of, _)| *of == request_hash).map(|(_, output)| output.clone()).unwrap_or_default()
    }

    pub fn add(&mut self, request_hash: u64, output: &Bytes) {
        if (1..=MAX_KEPT_OUTPUT).contains(&output.len()) {
            self.0.push_back((request_hash, output.clone()));
        }
    }

    pub fn trim(&mut self, has_receipt: impl Fn(u64) -> bool) {
        let size = |(hash, output): &(u64, Bytes)| size_of_val(hash) + output.len();
        let mut bytes: usize = self.0.iter().map(size).sum();
        while let Some(oldest) = self.0.pop_front_if(|(hash, _)| bytes > MAX_KEPT_BYTES || !has_receipt(*hash)) {
            bytes -= size(&oldest);
        }
    }
}

/// What a proposer remembers of a write's failed rounds. Another proposer may adopt the state of such a round, and the write
/// then meets its own receipt.
#[derive(Debug)]
pub struct ProposedOutput(Option<Bytes>);

impl ProposedOutput {
    /// The receipt of a retry may come from another proposer. That is also true of a first attempt that was sent again, but
    /// its sender no longer waits for this proposer.
    pub fn new(attempt: Attempt) -> ProposedOutput {
        ProposedOutput((attempt != Attempt::First).then(Bytes::new))
    }

    /// If two rounds have different outputs, nobody knows which round has left the receipt.
    pub fn note(&mut self, output: Bytes) {
        self.0 = Some(if self.0.as_ref().is_none_or(|earlier| *earlier == output) { output } else { Bytes::new() });
    }

    /// The size of the remembered output, in bytes.
    pub fn size(&self) -> usize {
        self.0.as_ref().map_or(0, Bytes::len)
    }

    /// The output that belongs to the write's receipt, if it is known.
    pub fn of_receipt(self) -> Option<Bytes> {
        self.0.filter(|output| !output.is_empty())
    }
}

/// The interpreter of a register that was given none.
pub(super) fn refuse_all(_: &[u8], _: Option<&Bytes>) -> Evaluation {
    Evaluation { result: Err(Outcome::Inapplicable), output: Bytes::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposer_vouches_only_for_the_one_output_of_a_first_attempt() {
        let after = |attempt, rounds: &[&'static str]| {
            let mut proposed = ProposedOutput::new(attempt);
            rounds.iter().for_each(|output| proposed.note(Bytes::from(*output)));
            proposed.of_receipt()
        };
        assert_eq!(after(Attempt::First, &["a", "a"]), Some("a".into()));
        assert_eq!(after(Attempt::First, &[]), None);
        assert_eq!(after(Attempt::First, &["a", "b", "b"]), None);
        assert_eq!(after(Attempt::First, &["", "a"]), None);
        assert_eq!(after(Attempt::Retry, &["a"]), None);
    }
}
