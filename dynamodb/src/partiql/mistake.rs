//! Errors that point to a place in a statement.

use std::fmt;

use crate::Error;

/// Both numbers begin at 1. Columns count characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub line: usize,
    pub column: usize,
}

/// The text of a statement can contain values, so the message never quotes the statement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem} (line {}, column {})", place.line, place.column)]
pub struct Mistake {
    pub place: Place,
    pub problem: String,
}

impl Place {
    pub(super) const START: Place = Place { line: 1, column: 1 };

    pub(super) fn after(self, text: &str) -> Place {
        text.chars().fold(self, |Place { line, column }, character| match character {
            '\n' => Place { line: line + 1, column: 1 },
            _ => Place { line, column: column + 1 },
        })
    }

    pub(super) fn mistake(self, problem: impl fmt::Display) -> Mistake {
        Mistake { place: self, problem: problem.to_string() }
    }

    /// Programs recognise syntax errors by the beginning of this message.
    pub(super) fn malformed(self, problem: impl fmt::Display) -> Mistake {
        self.mistake(format_args!("Statement wasn't well formed, can't be processed: {problem}"))
    }
}

impl From<Mistake> for Error {
    fn from(mistake: Mistake) -> Error {
        Error::validation(mistake)
    }
}
