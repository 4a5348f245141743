//! The assertions. Each check walks the history of one key.

mod clock_regressions;
mod completions;
mod conditions;
mod convergence;
mod data_types;
mod deletes;
mod last_write_wins;
mod lost_writes;
mod stale_reads;
mod superseded;
mod visible_values;

use starling_core::object::SiblingMode;

use crate::ancestry::Ancestry;
use crate::final_state::FinalState;
use crate::history::{History, InvalidHistory};
use crate::key_index::KeyIndex;
use crate::report::Report;
use crate::verdict::Verdict;

/// What a check can look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    ReadsAndFinalState,
    ReadsOnly,
}

impl History {
    /// Checks the recorded operations. Without a final state, only what reads showed is checked.
    ///
    /// # Errors
    /// [`InvalidHistory`] if the recorder made a mistake. This says nothing about the database.
    pub fn check(&self, end: Option<&FinalState>) -> Result<Verdict, InvalidHistory> {
        let unknown = FinalState::default();
        let scope = if end.is_some() { Scope::ReadsAndFinalState } else { Scope::ReadsOnly };
        let end = end.unwrap_or(&unknown);
        if scope == Scope::ReadsAndFinalState {
            end.check_complete(self)?;
        }
        let mut report = Report::new(self);
        for (key, entries) in self.keys() {
            let index = KeyIndex::new(key, entries, self, end)?;
            if key.bucket().properties().has_entries() {
                check_typed_key(&index, &mut report);
                continue;
            }
            clock_regressions::check(&index, &mut report);
            check_key(&index, self.mode(key.bucket()), scope, &mut report);
        }
        self.strict_keys().try_for_each(|key| key.check(&mut report))?;
        for key in end.replicas.keys().filter(|key| !self.holds(key)) {
            let index = KeyIndex::new(key, &[], self, end)?;
            if key.bucket().properties().uses_paxos() {
                convergence::check(&index, &mut report);
                continue;
            }
            check_key(&index, self.mode(key.bucket()), scope, &mut report);
        }
        if scope == Scope::ReadsAndFinalState {
            convergence::check_hints(self, end, &mut report);
        }
        Ok(report.into_verdict())
    }
}

fn check_typed_key(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    convergence::check(index, report);
    visible_values::check(index, report);
    data_types::check(index, report);
}

fn check_key(index: &KeyIndex<'_>, mode: Option<SiblingMode>, scope: Scope, report: &mut Report<'_>) {
    let have_converged = convergence::check(index, report);
    visible_values::check(index, report);
    match mode {
        None => last_write_wins::check_some_value(index, scope, report),
        Some(SiblingMode::LastWriteWins) => {
            last_write_wins::check(index, scope, report);
            conditions::check_last_write_wins(index, report);
        }
        Some(SiblingMode::Keep) => {
            let mut ancestry = Ancestry::default();
            let reported = superseded::check_shown_together(index, &mut ancestry, report);
            deletes::check_reads(index, report);
            stale_reads::check(index, &mut ancestry, report);
            conditions::check(index, &mut ancestry, report);
            if have_converged {
                superseded::check_final_state(index, &reported, report);
            }
            if scope == Scope::ReadsAndFinalState {
                lost_writes::check(index, report);
            }
        }
    }
}
