//! One node of the model. It calls the core in the order in which the store does.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::object::Object;
use starling_core::rebuild::Rebuild;
use starling_core::replica::{BatchContext, Ownership, Record, Replica};
use starling_core::report::{Failure, Refusal, Role};
use starling_core::strict::{Ballot, Declined, Held, Losses, Prepare, Promises, Vote};
use starling_core::token::Token;
use starling_core::tombstone_gc::{GcFence, GcFences};

use super::View;
use crate::support::replica::{apply, batch};

#[derive(Clone)]
pub struct Acceptor {
    id: NodeId,
    view: Rc<View>,
    pub record: Record,
    pub promises: Promises,
    pub fences: GcFences,
    pub rebuild: Rebuild,
    pub losses: Losses,
}

impl Acceptor {
    pub(super) fn new(id: NodeId, view: &Rc<View>) -> Acceptor {
        Acceptor {
            id,
            view: Rc::clone(view),
            record: Record::default(),
            promises: Promises::after_start(Ballot::default()),
            fences: GcFences::default(),
            rebuild: Rebuild::default(),
            losses: Losses::default(),
        }
    }

    pub fn ballot(&self) -> Ballot {
        Ballot::of(&self.record.object)
    }

    pub(super) fn gc_fence(&self, view: &View) -> GcFence {
        self.fences.over(view.ring.epoch(), view.partition)
    }

    /// A node learns of a ring as late as possible: from the first message of its epoch.
    pub(super) fn adopt(&mut self, view: &Rc<View>) -> Result<(), Declined> {
        if view.ring.cluster() != self.view.ring.cluster() || view.ring.epoch() < self.view.ring.epoch() {
            return Err(Failure::Refused(Refusal::OtherLayout).into());
        }
        self.view = Rc::clone(view);
        Ok(())
    }

    pub(super) fn held(&self, view: &View) -> Result<Held, Declined> {
        self.losses.check_vote(&self.rebuild, view.partition)?;
        // Another key can take the slot of the last prepare at any time, so safety must not depend on that prepare.
        Ok(Held::of(self.record.clone(), Ballot::default(), Ballot::default()))
    }

    pub(super) fn read(&mut self, view: &Rc<View>, prepare: Option<Prepare>) -> Result<Held, Declined> {
        self.adopt(view)?;
        let held = self.held(view)?;
        if let Some(prepare) = prepare {
            self.promises.promise(Token::of(&view.key), prepare.ballot)?;
            prepare.check(&held, self.gc_fence(view))?;
        }
        Ok(held)
    }

    pub(super) fn accept(&mut self, view: &Rc<View>, proposal: &Object) -> Result<(), Declined> {
        self.adopt(view)?;
        self.losses.check_vote(&self.rebuild, view.partition)?;
        let (promised, vote) = (self.promises.promised(Token::of(&view.key)), Vote::new(proposal, &view.primaries));
        self.change(view, |replica, batch| replica.accept(batch, promised, proposal, vote)).unwrap()
    }

    pub(super) fn copy_from(&mut self, view: &Rc<View>, source: &Acceptor) {
        let fence = source.gc_fence(view);
        // The GC fence may refuse the copy.
        drop(self.change(view, |replica, batch| replica.merge(batch, fence, &source.record.object, Role::Primary)));
    }

    pub(super) fn change<T>(
        &mut self,
        view: &Rc<View>,
        change: impl FnOnce(&mut Replica, &mut BatchContext) -> T,
    ) -> T {
        self.adopt(view).unwrap();
        let minter = DotGenerator { directory: DirectoryId(self.id.0), run: 1, trusted: TrustedCounters::OfThisRun };
        // Hints only cause further copies, and the model makes every possible copy anyway.
        let owners = Ownership { confirmers: [].into(), ..Ownership::of(&view.ring, &view.key, self.id) };
        apply(&mut self.record, owners, None, batch(minter, &self.fences), change)
    }
}

/// The fences and the rebuild follow from the position in the script.
impl Hash for Acceptor {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let (ballot, Record { options, marked_by, .. }) = (self.ballot(), &self.record);
        let promised = self.promises.promised(Token::of(&self.view.key));
        (self.view.ring.epoch(), ballot, options.vote, marked_by, promised, &self.losses).hash(hasher);
    }
}
