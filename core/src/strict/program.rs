//! Writes that a higher layer defines. The proposer runs such a *program* on the key's value inside its round, so that
//! concurrent programs never conflict.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Outcome;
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

/// The interpreter of a register that was given none.
pub(super) fn refuse_all(_: &[u8], _: Option<&Bytes>) -> Evaluation {
    Evaluation { result: Err(Outcome::Inapplicable), output: Bytes::new() }
}
