//! The state of a node, in its colour.

use starling_admin::state::State;

use crate::output::{Cell, Tone};

pub fn state_cell(state: State) -> Cell {
    let tone = match state {
        State::Serving => Tone::Good,
        State::Uninitialised | State::Stopping | State::Rebuilding | State::Drained => Tone::Warn,
        State::Left => Tone::Faint,
        State::Full | State::Excluded | State::Failed | State::Silent | State::Denied => Tone::Bad,
    };
    tone.cell(state)
}
