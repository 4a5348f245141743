//! The sibling mode: whether a bucket of the default type keeps siblings or uses last-write-wins.

use serde::{Deserialize, Serialize};

use super::ValueKind;

/// What readers see of an object with several siblings, and what a write without a context supersedes (R6).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum SiblingMode {
    /// Readers see all siblings, and the application resolves them.
    #[default]
    Keep,
    /// Readers see only the sibling with the greatest (timestamp, dot). A retried write counts with its earliest
    /// timestamp.
    LastWriteWins,
}

impl SiblingMode {
    /// The mode as a value of `starling bucket set --siblings`.
    pub fn flag(self) -> &'static str {
        match self {
            SiblingMode::Keep => "keep",
            SiblingMode::LastWriteWins => "last-write-wins",
        }
    }

    /// The text that describes the mode at the end of a sentence such as "bucket carts has 3 replicas".
    pub(crate) fn clause(self) -> &'static str {
        match self {
            SiblingMode::Keep => " and keeps siblings",
            SiblingMode::LastWriteWins => ", and the last write wins",
        }
    }
}

impl From<SiblingMode> for ValueKind {
    fn from(mode: SiblingMode) -> ValueKind {
        match mode {
            SiblingMode::Keep => ValueKind::Siblings,
            SiblingMode::LastWriteWins => ValueKind::LastWriteWins,
        }
    }
}
