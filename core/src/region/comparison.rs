//! The comparison of hash trees over a link. The other region only returns sums. Each region looks for what the other
//! region may lack, and offers those keys.

use crate::tree::{Branch, Sum};

/// Offering this many keys costs about as much as asking for the sums of the children.
const FEW_KEYS: u64 = 24;
/// The most keys of one branch that are offered together.
const MANY_KEYS: u64 = 4096;

/// What to do with a branch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descent {
    Done,
    OfferKeys,
    CompareChildren,
}

impl Descent {
    pub fn at(branch: Branch, own: Sum, theirs: Sum) -> Descent {
        let lacks_most = theirs.keys <= own.keys / 2;
        if own == theirs || own.keys == 0 {
            Descent::Done
        } else if own.keys <= FEW_KEYS || (lacks_most && own.keys <= MANY_KEYS) || branch.level() >= Branch::DEEPEST {
            Descent::OfferKeys
        } else {
            Descent::CompareChildren
        }
    }
}
