//! The enums that are parts of messages.

use std::time::Duration;

use starling_core::condition::Condition;
use starling_core::get::ReplicaState;
use starling_core::layout::LayoutVersion;
use starling_core::object::{SiblingMode, Value};
use starling_core::quorum::Level;
use starling_core::report::{Failure, Outcome, Repair, Role};
use starling_core::ring::{Epoch, Phase};
use starling_core::transition::WaitReason;
use starling_core::wall::WallTime;
use starling_proto::control::{Committed, NodeStanding};
use starling_proto::data::{Expiry, ReplicaContent, Ttl};

use crate::examples::{bytes, clock, fallback, metadata, text};
use crate::table::{Table, every};

pub fn add_rows(table: &mut Table) {
    table.heading("Outcome");
    every!(table, Outcome {
        Pending => Outcome::Pending,
        Stored => Outcome::Stored,
        Found => Outcome::Found { siblings: 2 },
        NotFound => Outcome::NotFound,
        Failed => Outcome::Failed(Failure::NoAnswer),
    });
    table.heading("Role");
    every!(table, Role { Primary => Role::Primary, Fallback => fallback() });
    table.heading("Repair");
    every!(table, Repair {
        NotNeeded => Repair::NotNeeded,
        Sent => Repair::Sent,
        Done => Repair::Done,
        Failed => Repair::Failed(Failure::Disconnected),
    });
    table.heading("Level");
    every!(table, Level {
        Count => Level::Count(2),
        One => Level::One,
        Quorum => Level::Quorum,
        All => Level::All,
        Default => Level::Default,
    });
    table.heading("Value");
    table.row("Live", &Value::live(bytes("v")));
    table.row("Tombstone", &Value::Tombstone);
    table.row("Expiring", &Value::live(bytes("v")).expiring_at(WallTime(1_780_000_000_000)));
    table.row("Annotated", &Value::new(bytes("v"), Some(WallTime(1_780_000_000_000)), metadata()));
    table.heading("Condition");
    every!(table, Condition { Absent => Condition::Absent, Unchanged => Condition::Unchanged });
    table.heading("Lasts");
    every!(table, Ttl {
        BucketDefault => Ttl::BucketDefault,
        Never => Ttl::Never,
        For => Ttl::For(Duration::from_millis(1_500)),
        Keep => Ttl::Keep,
    });
    table.heading("Expiry");
    every!(table, Expiry {
        Never => Expiry::Never,
        At => Expiry::At(WallTime(1_800_000_000_000)),
        Unknown => Expiry::Unknown,
    });
    table.heading("SiblingMode");
    every!(table, SiblingMode { Keep => SiblingMode::Keep, LastWriteWins => SiblingMode::LastWriteWins });
    table.heading("ReplicaState");
    every!(table, ReplicaState { Complete => ReplicaState::Complete, Rebuilding => ReplicaState::Rebuilding });
    table.heading("Holding");
    every!(table, ReplicaContent {
        Nothing => ReplicaContent::Nothing,
        Copy => ReplicaContent::Copy { clock: clock(), siblings: 1 },
        Unknown => ReplicaContent::Unknown(text()),
    });
    table.heading("NodeStanding");
    every!(table, NodeStanding {
        Uninitialised => NodeStanding::Uninitialised,
        Serving => NodeStanding::Serving,
        Excluded => NodeStanding::Excluded(text()),
        Failed => NodeStanding::Failed(text()),
        Stopping => NodeStanding::Stopping,
        Left => NodeStanding::Left,
    });
    table.heading("Committed");
    every!(table, Committed {
        Chosen => Committed::Chosen(LayoutVersion(2)),
        Other => Committed::Other { epoch: Epoch(3) },
    });
    table.heading("Phase");
    every!(table, Phase { Settled => Phase::Settled, Dual => Phase::Dual, Switch => Phase::Switch });
    table.heading("WaitReason");
    every!(table, WaitReason {
        NoAnswer => WaitReason::NoAnswer,
        OtherDirectory => WaitReason::OtherDirectory,
        NotAdopted => WaitReason::NotAdopted,
        NotCopied => WaitReason::NotCopied,
    });
}
