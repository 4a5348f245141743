//! Recovery from a lost or damaged disk (R3, R8, R15): a new directory replaces the old one as an entry of the layout
//! log ([`replace_disk`]), and is then rebuilt from the other primaries ([`rebuild`]). Copies of all directories of a
//! cluster continue as a new cluster ([`restore_copies`]).

pub mod rebuild;
pub mod replace_disk;
pub mod restore_copies;

pub use replace_disk::{DiskReplacement, RestartAs, member_named};
