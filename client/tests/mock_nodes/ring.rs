//! The ring of a mock node. It uses the real rules of the layout log, without consensus and data.

use std::collections::BTreeMap;
use std::sync::Mutex;

use starling_core::change::Change;
use starling_core::layout::{Layout, LayoutChecksum};
use starling_core::ring::{Epoch, LogDecree, LogEntry, Phase, Ring};
use starling_proto::control::{Committed, ControlError, Plan, Transition};

pub struct MockRing(Mutex<State>);

struct State {
    log: Vec<LogEntry>,
    staged: Vec<Change>,
    /// A competing change, which is chosen before the next plan.
    competing: Option<Change>,
}

impl MockRing {
    pub fn new(layout: Layout) -> MockRing {
        let log = vec![Ring::first_entry(layout)];
        MockRing(Mutex::new(State { log, staged: Vec::new(), competing: None }))
    }

    /// Makes this change win against the next plan.
    pub fn compete_with(&self, change: Change) {
        self.0.lock().unwrap().competing = Some(change);
    }

    pub fn log(&self, after: Epoch) -> Vec<LogEntry> {
        self.0.lock().unwrap().log.iter().filter(|entry| entry.epoch > after).cloned().collect()
    }

    pub fn stage(&self, changes: Vec<Change>) -> Result<Plan, ControlError> {
        let mut state = self.0.lock().unwrap();
        let staged = [state.staged.clone(), changes].concat();
        let plan = state.plan(&staged)?;
        state.staged = staged;
        Ok(plan)
    }

    pub fn unstage(&self) -> Vec<Change> {
        std::mem::take(&mut self.0.lock().unwrap().staged)
    }

    pub fn commit(&self, plan: LayoutChecksum) -> Result<Committed, ControlError> {
        let mut state = self.0.lock().unwrap();
        let staged = state.plan(&state.staged.clone())?;
        assert_eq!(staged.after.checksum(), plan);
        if let Some(change) = state.competing.take() {
            let other = state.plan(&[change])?;
            state.choose(LogDecree::Begin { layout: other.after, dead: other.dead });
            return Ok(Committed::Other { epoch: state.ring().epoch() });
        }
        let version = staged.after.version();
        state.choose(LogDecree::Begin { layout: staged.after, dead: staged.dead });
        state.staged.clear();
        Ok(Committed::Chosen(version))
    }

    /// Reports the current phase, and then begins the next one.
    pub fn transition(&self) -> Transition {
        let mut state = self.0.lock().unwrap();
        let ring = state.ring();
        let (read, newest) = (ring.read().version(), ring.newest().version());
        match ring.phase() {
            Phase::Dual => state.choose(LogDecree::Switch(newest)),
            Phase::Switch => state.choose(LogDecree::End(read)),
            Phase::Settled => {}
        }
        let (epoch, phase, waiting) = (ring.epoch(), ring.phase(), BTreeMap::new());
        Transition { epoch, phase, read, newest, waiting, pulled: (0, 0), held: 0 }
    }
}

impl State {
    fn ring(&self) -> Ring {
        Ring::of_log(&self.log).unwrap()
    }

    fn plan(&self, changes: &[Change]) -> Result<Plan, ControlError> {
        let ring = self.ring();
        match ring.decree_of(changes, &BTreeMap::new()) {
            Ok(LogDecree::Begin { layout, dead }) => {
                Ok(Plan { changes: changes.to_vec(), before: Layout::clone(ring.newest()), after: layout, dead })
            }
            Ok(other) => unreachable!("changes lead to a layout: {other:?}"),
            Err(error) => Err(ControlError::Invalid(error.to_string())),
        }
    }

    fn choose(&mut self, decree: LogDecree) {
        let entry = self.ring().entry(decree);
        self.log.push(entry);
    }
}
