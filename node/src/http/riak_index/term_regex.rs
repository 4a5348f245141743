//! The parameter `term_regex`. A DFA of a limited size takes linear time for a term, whatever the pattern is.

use regex_automata::Input;
use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

use crate::http::error::HttpError;

/// A client chooses the pattern, so these limits bound the cost of compiling it. A pattern beyond them is refused.
const MAX_PATTERN_BYTES: usize = 512;
const MAX_NESTING: u32 = 32;
const MAX_NFA_BYTES: usize = 64 << 10;
/// Applies to the DFA, and separately to the memory that its construction takes.
const MAX_DFA_BYTES: usize = 256 << 10;

pub struct TermRegex(dense::DFA<Vec<u32>>);

impl TermRegex {
    /// The error leaves out the parser's message, which quotes the pattern.
    pub async fn compile(pattern: String) -> Result<TermRegex, HttpError> {
        let built = tokio::task::spawn_blocking(move || TermRegex::build(&pattern)).await;
        built.map_err(|_| HttpError::internal())?.ok_or_else(|| {
            HttpError::invalid(format!(
                "term_regex is malformed or too complex: use at most {MAX_PATTERN_BYTES} bytes, small repetition counts, \
                 and no backreferences or look-around"
            ))
        })
    }

    /// Whether the pattern matches anywhere in the term.
    pub fn is_match(&self, term: &[u8]) -> bool {
        let found = self.0.try_search_fwd(&Input::new(term).earliest(true));
        found.expect("the DFA is unanchored and has no quit bytes").is_some()
    }

    fn build(pattern: &str) -> Option<TermRegex> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return None;
        }
        let limits =
            dense::Config::new().dfa_size_limit(Some(MAX_DFA_BYTES)).determinize_size_limit(Some(MAX_DFA_BYTES));
        dense::Builder::new()
            .configure(limits.start_kind(StartKind::Unanchored))
            .syntax(syntax::Config::new().unicode(false).utf8(false).nest_limit(MAX_NESTING))
            .thompson(thompson::Config::new().utf8(false).nfa_size_limit(Some(MAX_NFA_BYTES)))
            .build(pattern)
            .ok()
            .map(TermRegex)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_anywhere_unless_it_is_anchored() {
        let matches = |pattern| TermRegex::build(pattern).unwrap().is_match("Zürich 8001".as_bytes());
        assert_eq!(["ür", r"\b\d{4}$", "(?i)^z", "^rich"].map(matches), [true, true, true, false]);
    }

    #[test]
    fn malformed_and_large_patterns_are_refused() {
        let long = "a".repeat(MAX_PATTERN_BYTES + 1);
        for pattern in ["(", r"(a)\1", "[01]*1[01]{30}", "(a{1000}){1000}", long.as_str()] {
            assert!(TermRegex::build(pattern).is_none(), "{pattern}");
        }
    }
}
