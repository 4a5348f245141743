//! The invariants, with the numbers that `docs/internals/simulator.md` gives them.

/// What must hold at every moment of a run. [`Invariant::claim`] says it in words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    OneValuePerDot,
    NoSiblingLost,
    AcknowledgedWritesKept,
    ClocksWithinHistory,
    HintsDroppedWhenConfirmed,
    HintsConsistent,
    HashTreesConsistent,
    QuorumMet,
    OneLayoutLog,
    NewPrimariesComplete,
    RebuiltDisksComplete,
    NoResurrection,
    /// The witness cannot check this from disks and messages. It is checked by the deadlines of operations and at the
    /// end of the run.
    Liveness,
    FeedComplete,
    TypedWritesAllowed,
    OneStatePerBallot,
    PromisesKept,
    ChosenStatesKept,
    OnlyChosenStatesUsed,
    RegionsMet,
    DeletedInAllRegions,
    ShipmentsAllowed,
    DrainsComplete,
    IndexEntriesKept,
    OnlyMatchesReturned,
    AllMatchesReturned,
    CommittedValuesShown,
    TransactionsFinished,
    Serializable,
    CallsAppliedOnce,
    TablesCurrent,
    DeletionsFinal,
    PointsWhole,
    RetriesAppliedOnce,
}

impl Invariant {
    /// The invariants that the witness checks on disks and in messages.
    pub const CHECKED_BY_WITNESS: [Invariant; 19] = [
        Invariant::OneValuePerDot,
        Invariant::NoSiblingLost,
        Invariant::AcknowledgedWritesKept,
        Invariant::ClocksWithinHistory,
        Invariant::HintsDroppedWhenConfirmed,
        Invariant::HintsConsistent,
        Invariant::HashTreesConsistent,
        Invariant::QuorumMet,
        Invariant::OneLayoutLog,
        Invariant::NewPrimariesComplete,
        Invariant::RebuiltDisksComplete,
        Invariant::NoResurrection,
        Invariant::FeedComplete,
        Invariant::TypedWritesAllowed,
        Invariant::OneStatePerBallot,
        Invariant::PromisesKept,
        Invariant::ChosenStatesKept,
        Invariant::OnlyChosenStatesUsed,
        Invariant::RetriesAppliedOnce,
    ];

    /// The invariants that only runs with regions check.
    pub const OF_REGIONS: [Invariant; 4] =
        [Invariant::RegionsMet, Invariant::DeletedInAllRegions, Invariant::ShipmentsAllowed, Invariant::DrainsComplete];

    /// The invariants that only runs with indexes check.
    pub const OF_INDEXES: [Invariant; 3] =
        [Invariant::IndexEntriesKept, Invariant::OnlyMatchesReturned, Invariant::AllMatchesReturned];

    /// The invariants that only runs with transactions check.
    pub const OF_TRANSACTIONS: [Invariant; 3] =
        [Invariant::CommittedValuesShown, Invariant::TransactionsFinished, Invariant::Serializable];

    /// The invariants that only runs with tables check.
    pub const OF_TABLES: [Invariant; 3] =
        [Invariant::CallsAppliedOnce, Invariant::TablesCurrent, Invariant::DeletionsFinal];

    pub fn number(self) -> u8 {
        match self {
            Invariant::OneValuePerDot => 1,
            Invariant::NoSiblingLost => 2,
            Invariant::AcknowledgedWritesKept => 3,
            Invariant::ClocksWithinHistory => 4,
            Invariant::HintsDroppedWhenConfirmed => 6,
            Invariant::HintsConsistent | Invariant::HashTreesConsistent => 7,
            Invariant::QuorumMet
            | Invariant::OneLayoutLog
            | Invariant::NewPrimariesComplete
            | Invariant::RebuiltDisksComplete => 8,
            Invariant::NoResurrection => 9,
            Invariant::Liveness => 10,
            Invariant::FeedComplete => 11,
            Invariant::TypedWritesAllowed => 12,
            Invariant::OneStatePerBallot => 13,
            Invariant::PromisesKept => 14,
            Invariant::ChosenStatesKept => 15,
            Invariant::OnlyChosenStatesUsed => 16,
            Invariant::RegionsMet => 17,
            Invariant::DeletedInAllRegions => 18,
            Invariant::ShipmentsAllowed => 19,
            Invariant::DrainsComplete => 20,
            Invariant::IndexEntriesKept => 21,
            Invariant::OnlyMatchesReturned => 22,
            Invariant::AllMatchesReturned => 23,
            Invariant::CommittedValuesShown => 24,
            Invariant::TransactionsFinished => 25,
            Invariant::Serializable => 26,
            Invariant::CallsAppliedOnce => 27,
            Invariant::TablesCurrent => 28,
            Invariant::DeletionsFinal => 29,
            Invariant::PointsWhole => 30,
            Invariant::RetriesAppliedOnce => 31,
        }
    }

    pub fn claim(self) -> &'static str {
        match self {
            Invariant::OneValuePerDot => "a dot stands for one value",
            Invariant::NoSiblingLost => "a sibling disappears only if a write that had seen it supersedes it",
            Invariant::AcknowledgedWritesKept => "an acknowledged write stays on as many disks as acknowledged it",
            Invariant::ClocksWithinHistory => "no clock counts a history further than its owner has synced or sent",
            Invariant::HintsDroppedWhenConfirmed => "a held copy is dropped only when every primary has it",
            Invariant::HintsConsistent => "hint markers, the hint index and the held copies match",
            Invariant::HashTreesConsistent => "hash trees match the records",
            Invariant::QuorumMet => "a request succeeds only if its quorum was met",
            Invariant::OneLayoutLog => "all nodes have the same decree for each epoch",
            Invariant::NewPrimariesComplete => "reads use a layout only after its new primaries have copied their data",
            Invariant::RebuiltDisksComplete => "a replaced disk counts only after it has what the other primaries held",
            Invariant::NoResurrection => "a deleted or expired value does not return after its tombstone is gone",
            Invariant::FeedComplete => "a consumer's copy of a bucket equals the cluster in the end",
            Invariant::TypedWritesAllowed => "no node applies a confirmation, or a removal that is ahead of its copy",
            Invariant::OneStatePerBallot => "a ballot of a strict key has one state and one epoch",
            Invariant::PromisesKept => "an acceptor of a strict key keeps its promises and its votes",
            Invariant::ChosenStatesKept => "later rounds and reads of a strict key see each chosen state",
            Invariant::OnlyChosenStatesUsed => "only a chosen state of a strict key is returned or removed",
            Invariant::RegionsMet => "an acknowledged write is durable in as many regions as it has waited for",
            Invariant::DeletedInAllRegions => "a value stays deleted in all regions once one has removed its tombstone",
            Invariant::ShipmentsAllowed => "a region ships only what its primaries held",
            Invariant::DrainsComplete => "after a drain, both regions have the writes that were acknowledged before it",
            Invariant::IndexEntriesKept => "a node keeps and sends the index entries that a query needs",
            Invariant::OnlyMatchesReturned => "a query returns only keys that match, in order",
            Invariant::AllMatchesReturned => "a query or a complete range returns every key that it must find",
            Invariant::CommittedValuesShown => "pages show committed values, and backups all acknowledged transactions",
            Invariant::TransactionsFinished => "an abandoned transaction is finished, and GC leaves its keys alone",
            Invariant::Serializable => "transactions and single strict requests are strictly serializable",
            Invariant::CallsAppliedOnce => "a write to a table applies at most once, and exactly once if acknowledged",
            Invariant::TablesCurrent => "every node knows a created table, and no node answers for a deleted table",
            Invariant::DeletionsFinal => {
                "no transaction commits on a deleted table, and no old write reaches its successor"
            }
            Invariant::PointsWhole => "a whole restore point has each transaction completely or not at all",
            Invariant::RetriesAppliedOnce => "a retry is not applied once a majority has had an earlier attempt",
            Invariant::Liveness => "every operation ends in time, and succeeds or is refused as it should",
        }
    }
}
