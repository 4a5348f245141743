//! Deliberate faults: ways to break the product on purpose, to prove that its tests notice.
//!
//! Each fault is a mistake that a build could contain, at the place in the code where it would be made. Faults exist
//! only in builds with debug assertions. In a release build [`is_on`] is always false, and the compiler removes the
//! faulty code.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU8, Ordering};

macro_rules! faults {
    ($(#[doc = $mistake:literal] $variant:ident = $name:literal),* $(,)?) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $(#[doc = $mistake] $variant,)*
        }

        impl Fault {
            pub const ALL: [Fault; [$($name),*].len()] = [$(Fault::$variant),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Fault::$variant => $name,)*
                }
            }

            /// One sentence that describes the mistake.
            pub fn mistake(self) -> &'static str {
                match self {
                    $(Fault::$variant => $mistake.trim_ascii(),)*
                }
            }
        }
    };
}

faults! {
    /// A write is acknowledged before its batch is synced.
    AcknowledgeBeforeSync = "acknowledge-before-sync",
    /// A read sees a batch before it is synced.
    ReadBeforeSync = "read-before-sync",
    /// R2: a replica without a counter of its own for a key continues the old history, and does not start a new one.
    NoOwnCounter = "no-own-counter",
    /// R3: a directory that was restored from an old copy continues as if nothing had happened.
    MintAfterRestore = "mint-after-restore",
    /// R3: a replica continues its own counters of an earlier run after a crash.
    TrustCountersAfterCrash = "trust-counters-after-crash",
    /// R4: two writes of a batch are both applied to the record as it was before the batch.
    BatchFromOneBase = "batch-from-one-base",
    /// R9: any confirmation removes a hint, even if it confirms an older clock.
    DropMarkerUnseen = "drop-marker-unseen",
    /// R10: a held copy is deleted because its target seems to have left.
    DropCopyForDeparted = "drop-copy-for-departed",
    /// A write does not remove the siblings that its context covers.
    IgnoreContext = "ignore-context",
    /// A merge keeps only the object that arrived last.
    LastArrivalWins = "last-arrival-wins",
    /// A fallback's acknowledgement counts towards `pw`.
    FallbackCountsAsPrimary = "fallback-counts-as-primary",
    /// R7: a retry is a new write.
    ForgetRequests = "forget-requests",
    /// An object is sent with its full clock, but without one of its siblings.
    ClockAheadOfSiblings = "clock-ahead-of-siblings",
    /// A write is acknowledged by one replica, whatever its quorum.
    AcknowledgeByOne = "acknowledge-by-one",
    /// A majority is half of the replicas, rounded down.
    SmallMajority = "small-majority",
    /// A write returns a context that covers siblings which its writer has not seen.
    ContextOfTheUnseen = "context-of-the-unseen",
    /// A write that was forwarded to a primary counts as not done if the primary falls silent.
    ForgetSilentForward = "forget-silent-forward",
    /// R5: a context is accepted for any key.
    AcceptForeignContext = "accept-foreign-context",
    /// R7: a request id that is reused for another value is answered like a retry.
    AcceptReusedRequest = "accept-reused-request",
    /// A listing leaves out one of a node's partitions.
    ListTooLittle = "list-too-little",
    /// A client never retries.
    NeverRetry = "never-retry",
    /// R6: the timestamp of a last-write-wins write comes from the wall clock alone.
    WallStampOnly = "wall-stamp-only",
    /// A hint is never delivered.
    NeverDeliver = "never-deliver",
    /// A read that should wait for its repair does not.
    NeverWaitForRepair = "never-wait-for-repair",
    /// A fallback without a copy of the key counts towards `r`.
    CountFallbackNotFound = "count-fallback-notfound",
    /// R8: a replica that is rebuilding counts towards `r`.
    CountRebuilding = "count-rebuilding",
    /// R8: a rebuilding replica considers itself complete after a comparison with only one other primary.
    RebuildFromOne = "rebuild-from-one",
    /// R15: an acceptor forgets its promises.
    ForgetfulAcceptor = "forgetful-acceptor",
    /// R16: reads use a new layout before its primaries have copied their data.
    SwitchBeforeCopied = "switch-before-copied",
    /// R16: a write needs a quorum in the newest layout only.
    WriteToOneLayout = "write-to-one-layout",
    /// R16: a copy counts although its source still accepted writes for the old layout alone.
    PullTooEarly = "pull-too-early",
    /// R16: a page of a copy is recorded as durable and is not.
    LosePage = "lose-page",
    /// Replicas are never compared.
    NeverCompare = "never-compare",
    /// A record sometimes changes without its hash tree.
    StaleTree = "stale-tree",
    /// R10: confirmations by the primaries of an old ring still count in a new one.
    ConfirmByOldRing = "confirm-by-old-ring",
    /// R11: tombstones are deleted by age, and other members are not asked.
    GcByAge = "gc-by-age",
    /// R11: a primary agrees to the deletion of a tombstone that it does not have.
    GcWhilePrimaryLacks = "gc-while-primary-lacks",
    /// R11: a member that is no primary agrees without checking that it has no copy.
    AgreeWithoutSeek = "agree-without-seek",
    /// R11: a member forgets that it has agreed to a round.
    ForgetBindingAnswer = "forget-binding-answer",
    /// R11: an object that was read before the end of a round is merged after it.
    ForgetRoundsOver = "forget-rounds-over",
    /// R11: tombstones are deleted while a node that has left may still hold copies.
    ReviveDeparted = "revive-departed",
    /// R12: a write deletes what has expired by its coordinator's clock.
    ExpireByWriting = "expire-by-writing",
    /// R12: a node hides what has expired by its own clock, whatever the clocks of its peers show.
    HideByOwnClock = "hide-by-own-clock",
    /// R12: a primary agrees that a value has expired, and does not check its own clock.
    ExpireByOneClock = "expire-by-one-clock",
    /// R11: a primary deletes an object that skips the mark, although the object was written during the round.
    DeleteChangedObject = "delete-changed-object",
    /// R12: a member that has agreed to delete an expired object merges an older version with it, although it does not have the values.
    MergeWithoutValues = "merge-without-values",
    /// A connection that does not answer is never replaced.
    KeepSilentConnection = "keep-silent-connection",
    /// A name that does not resolve is never looked up again.
    LookUpOnce = "look-up-once",
    /// After a restart, a node finds the other members by their names only.
    ForgetAddresses = "forget-addresses",
    /// R16: a node carries out a write that was requested before the ring changed.
    WriteOfOldEpoch = "write-of-old-epoch",
    /// Of two versions of a setting, a node adopts the one that arrives, not the later one.
    SettingsByArrival = "settings-by-arrival",
    /// R3: a node takes its directory for a copy when it meets a write that it had sent and then lost in a crash.
    LostDotMeansCopy = "lost-dot-means-copy",
    /// R2: a replica continues a history after its disk has refused a write that was already sent.
    ContinueAfterRefusal = "continue-after-refusal",
    /// R3: a restarted node assumes that a peer has recorded the restart, although the peer's disk was full.
    CountUnrecordedRun = "count-unrecorded-run",
    /// A replica's answer to a bulk write counts for all its keys, even for those that the replica has refused.
    AcknowledgeWholeBulk = "acknowledge-whole-bulk",
    /// A bulk read returns the coordinator's own copies, although the clocks of other replicas differ.
    BulkReadOwnCopy = "bulk-read-own-copy",
    /// A scan returns the coordinator's own copies, although the hash trees of other replicas differ.
    ScanOwnCopy = "scan-own-copy",
    /// R39: a range ends after a step in which newer tombstones have cancelled a replica's values.
    ShortRead = "short-read",
    /// R39: a range returns one replica's copy, although the other replicas differ.
    RangeFromOneCopy = "range-from-one-copy",
    /// R40: a query counts a node that has not built the index yet.
    CountUnbuiltIndex = "count-unbuilt-index",
    /// R41: a query returns a candidate without checking its term against the merged object.
    UncheckedCandidate = "unchecked-candidate",
    /// R42: an undecided strict write removes the index entries of the value that it replaces.
    DropReplacedEntries = "drop-replaced-entries",
    /// R55: a query or a range reads a key only from a quorum, although another node has named the key.
    DropNamedKey = "drop-named-key",
    /// R56: a range delete asks only a quorum, and never says that it may be incomplete.
    DeleteRangeFromQuorum = "delete-range-from-quorum",
    /// R57: a range does not compare the strict tombstones that the primaries have left out.
    TrustOmittedTombstones = "trust-omitted-tombstones",
    /// R17: the feed reads only the change log of the node that serves it.
    FeedFromOneLog = "feed-from-one-log",
    /// R17: a cursor continues although a log was trimmed past its position.
    FeedSkipsTrimmed = "feed-skips-trimmed",
    /// R18: a cursor passes a change although the key could not be read.
    FeedSkipsUnread = "feed-skips-unread",
    /// R18: a key that tombstone GC has removed gets no event.
    FeedSkipsReaped = "feed-skips-reaped",
    /// R19: a cursor drops the unread log of a departed node, although other nodes have copied from that node.
    FeedForgetsDeparted = "feed-forgets-departed",
    /// R20: the retry of an increment is applied, although an earlier attempt may have been applied too.
    RepeatIncrement = "repeat-increment",
    /// R20: a retry adds an element, a flag or a register, although an earlier attempt may have added it too.
    RepeatAddition = "repeat-addition",
    /// R21: a removal also drops entries that its context does not cover.
    RemoveUnseen = "remove-unseen",
    /// R21: a coordinator applies a removal although it lacks entries that the context covers.
    RemoveOnlyHeld = "remove-only-held",
    /// A removal from a typed key does not read first if it has no context, and so removes nothing.
    RemoveWithoutRead = "remove-without-read",
    /// R22: the removal of a counter does not record the totals that it has seen.
    ForgetReset = "forget-reset",
    /// R37: a coordinator whose copy has no value applies an update without reading the key.
    UpdateWithoutRead = "update-without-read",
    /// R37: an update drops entries that have just expired, although their TTL may have been extended elsewhere.
    DropExpiredAtOnce = "drop-expired-at-once",
    /// R37: an update drops expired entries without a read of a majority, which may have extended their TTL.
    DropExpiredUnread = "drop-expired-unread",
    /// R3: an update that mints several dots is sent before it is synced.
    SendSeveralDotsEarly = "send-several-dots-early",
    /// R23: a round needs a majority in the newest layout only.
    MajorityInOneLayout = "majority-in-one-layout",
    /// R23: a ballot of a new epoch can be lower than a ballot of an earlier epoch.
    BallotWithoutEpoch = "ballot-without-epoch",
    /// R23: a cluster that is restored from copies counts its epochs from 1 again.
    RestartEpochs = "restart-epochs",
    /// R24: an acceptor of strict keys forgets its promises when it restarts.
    ForgetPromisesAtRestart = "forget-promises-at-restart",
    /// R25: a strict read returns any state that a majority holds, even as copies.
    CountCopyAsVote = "count-copy-as-vote",
    /// R26: a retry of a strict write is applied again.
    ForgetReceipts = "forget-receipts",
    /// R27: tombstone GC removes a strict tombstone that may not be chosen.
    CollectUnchosen = "collect-unchosen",
    /// R27: after the removal of a tombstone, an acceptor takes a ballot below that tombstone.
    ForgetCollectedBallot = "forget-collected-ballot",
    /// R27: a proposer combines promises from before and after the removal of a tombstone.
    PrepareAcrossGc = "prepare-across-gc",
    /// R28: a node votes on strict keys while it rebuilds its disk.
    VoteWhileRebuilding = "vote-while-rebuilding",
    /// R28: an acceptor reports a damaged record as absent.
    DamagedIsAbsent = "damaged-is-absent",
    /// R28: a partition stays open although a majority of its primaries has lost its data.
    NeverClose = "never-close",
    /// R29: a rival gets a lock after half of the lease.
    TakeLockEarly = "take-lock-early",
    /// R30: a fallback, a former primary or a rebuilding primary sends its own copy to another region.
    ShipAnyCopy = "ship-any-copy",
    /// R30: a node uses a new ticket without asking whether its own region has removed it.
    ShipAfterRemoval = "ship-after-removal",
    /// R31: an object from another region is stored although its ticket has an old fence.
    IgnoreTicket = "ignore-ticket",
    /// R32: a region removes tombstones without asking the other regions.
    GcWithoutSurvey = "gc-without-survey",
    /// R32: a region agrees to a removal if only a majority of its primaries has the tombstone.
    SurveyOfQuorum = "survey-of-quorum",
    /// R32: each region is asked only once.
    SurveyOnce = "survey-once",
    /// R32: a region that holds nothing does not raise its fence.
    SurveyWithoutFence = "survey-without-fence",
    /// R33: each offer copies a tombstone that is due for GC to a region that holds nothing.
    CopyDueTombstone = "copy-due-tombstone",
    /// A write that should wait for other regions does not.
    NeverWaitForRegions = "never-wait-for-regions",
    /// R3: a peer confirms a run although it knows the previous run only from its disk.
    ConfirmRunFromDisk = "confirm-run-from-disk",
    /// R3: a confirmed run continues the histories from before an unconfirmed run.
    TrustEndedHistories = "trust-ended-histories",
    /// R34: a watermark counts as kept if its run is known, however many commits of that run are missing.
    IgnoreCommitCount = "ignore-commit-count",
    /// R35: a cursor continues in a log although the directory has lost what the cursor has seen.
    IgnoreRunOfPosition = "ignore-run-of-position",
    /// R36: a region that was rolled back keeps shipping.
    ShipAfterRollback = "ship-after-rollback",
    /// R34: an old copy starts empty although other members have lost data too.
    EmptySeveralOldCopies = "empty-several-old-copies",
    /// A cursor continues after its bucket has got another sibling mode.
    FeedIgnoresMode = "feed-ignores-mode",
    /// A link counts as drained although a member has not shipped its change log.
    DrainBeforeShipped = "drain-before-shipped",
    /// R33: a first offer withholds a due tombstone from a region that holds nothing.
    WithholdDueTombstone = "withhold-due-tombstone",
    /// R38: a key forgets a retried write as quickly as an ordinary write.
    ForgetRetries = "forget-retries",
    /// R38: a replica ignores its log of dropped receipts, so a late attempt returns after many newer retries.
    ForgetDroppedReceipts = "forget-dropped-receipts",
    /// R67: a node uses its own bucket settings although it may have missed a change.
    UseStaleSettings = "use-stale-settings",
    /// A fast read assumes that every fingerprint matches the coordinator's copy.
    TrustAnyFingerprint = "trust-any-fingerprint",
    /// R38: a late receipt marks its write as superseded, without proof.
    ReceiptWithoutProof = "receipt-without-proof",
    /// R43: a key that a transaction only checks gets no intent.
    CheckWithoutIntent = "check-without-intent",
    /// R43: a coordinator discards its intents while a delayed copy of its commit can still arrive.
    ReleaseWithoutAbort = "release-without-abort",
    /// R44: a commit also applies the intent that a delayed copy of a prepare has stored.
    ApplyLatePrepare = "apply-late-prepare",
    /// R45: an attempt commits although it is so old that its abort may have been removed.
    CommitOldAttempt = "commit-old-attempt",
    /// R45: tombstone GC removes the abort of an attempt that is young enough to commit.
    CollectRecentAbort = "collect-recent-abort",
    /// R46: a coordinator reports a failed condition without asking the home.
    FailWithoutVerdict = "fail-without-verdict",
    /// R47: a commit is closed although one of its intents may be unresolved.
    CloseUnresolvedCommit = "close-unresolved-commit",
    /// R47: tombstone GC removes a home with an open commit.
    CollectOpenCommit = "collect-open-commit",
    /// R47: tombstone GC removes a key with an intent.
    CollectIntent = "collect-intent",
    /// R47: a value expires although its key has an intent.
    ExpireUnderIntent = "expire-under-intent",
    /// R48: a reader that finds no decision returns the value of its first read.
    TrustMissingDecision = "trust-missing-decision",
    /// R49: a read of several keys compares only their values.
    SnapshotByValues = "snapshot-by-values",
    /// R49: a read of several keys assumes that a key without a record was never written.
    SnapshotAcrossGc = "snapshot-across-gc",
    /// R50: a range shows a key's own value without asking whether its intent is committed.
    RangeIgnoresIntent = "range-ignores-intent",
    /// R50: an index lacks the terms of intents.
    UnindexedIntent = "unindexed-intent",
    /// R50: scans and the feed pass an unresolved intent.
    FeedPassesIntent = "feed-passes-intent",
    /// R51: a full disk refuses resolves and the write-backs of commits, like other new values.
    FullDiskRefusesResolve = "full-disk-refuses-resolve",
    /// R52: no node finishes the transactions that no request meets.
    NeverSweep = "never-sweep",
    /// R53: a retry without a date counts as new if the key has dropped no receipt since the retry's arrival.
    DateRetryOnArrival = "date-retry-on-arrival",
    /// R53: later retries push out the receipt of a retry without a date.
    DropUndatedReceipt = "drop-undated-receipt",
    /// R54: a node answers from a table's definition after its lease has ended.
    IgnoreTableLease = "ignore-table-lease",
    /// R58: replicas serve the items of a deleted table.
    IgnoreTableFence = "ignore-table-fence",
    /// R59: the deletion of a table leaves the transactions with intents in that table undecided.
    LeaveIntentsUndecided = "leave-intents-undecided",
    /// R60: a write that has waited in a paused node goes to a later table of the same name.
    IgnoreStall = "ignore-stall",
    /// R61: an acceptor that has lost its hashes in a crash says that it has never seen a request.
    VouchAfterCrash = "vouch-after-crash",
    /// R62: the barrier of a cut does not wait for the intents that the members hold.
    CutIgnoresIntents = "cut-ignores-intents",
    /// R62: a node forgets the open cut when it restarts.
    ForgetCutAtRestart = "forget-cut-at-restart",
    /// R62: a backup ends its point before the feed has reached the ends of the logs.
    CutWithoutDrain = "cut-without-drain",
    /// R63: a transaction is before a cut although one of its keys has a mark of that cut.
    IgnoreMarkOfKey = "ignore-mark-of-key",
    /// R63: a repeated prepare does not take the cut from its acceptors.
    RepeatPrepareWithoutCut = "repeat-prepare-without-cut",
    /// R63: an open commit does not store its cut, so a sweeper resolves its intents without a mark.
    CommitForgetsCut = "commit-forgets-cut",
    /// R64: a point counts as whole although its cut has closed meanwhile.
    TrustClosedCut = "trust-closed-cut",
    /// R64: a backup uses a cut that has opened before its scan has ended.
    JoinEarlierCut = "join-earlier-cut",
    /// R64: tombstone GC removes a key with the mark of an open cut.
    CollectMark = "collect-mark",
    /// R64: a point counts as whole although the ring has changed since its cut has opened.
    CutAcrossEpochs = "cut-across-epochs",
    /// Fallbacks count towards a quorum although the request is not sloppy.
    SloppyByDefault = "sloppy-by-default",
    /// A default get returns a write that no majority of the primaries holds.
    GetGoesBack = "get-goes-back",
    /// R56: a page that may be incomplete is returned although the request does not allow that.
    IncompletePageAccepted = "incomplete-page-accepted",
    /// R65: a conditional write is acknowledged without the verdicts of the primaries.
    IgnoreVerdicts = "ignore-verdicts",
    /// R65: the retry of a conditional write is acknowledged without verdicts.
    RetryWinsCondition = "retry-wins-condition",
    /// R66: a marked attempt is applied although the key may have forgotten an earlier attempt.
    ApplyForgottenRetry = "apply-forgotten-retry",
    /// R66: a marked attempt is judged on the coordinator's copy, without a read of a majority.
    JudgeRetryOnOwnCopy = "judge-retry-on-own-copy",
    /// R66: a replica that has missed writes of a busy key trusts its memory of the ids that the key has dropped.
    OverlookMissedWrites = "overlook-missed-writes",
    /// R66: a first attempt that has waited in a frozen node is applied without a look for its retries.
    TrustDelayedAttempt = "trust-delayed-attempt",
    /// A coordinator stores a write although it knows that too few primaries are up.
    WriteWithoutPrimaries = "write-without-primaries",
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A name that no fault has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a fault: use one of {list}", list = Fault::ALL.map(Fault::name).join(", "))]
pub struct UnknownFault(String);

impl FromStr for Fault {
    type Err = UnknownFault;

    fn from_str(text: &str) -> Result<Fault, UnknownFault> {
        Fault::ALL.into_iter().find(|fault| fault.name() == text).ok_or_else(|| UnknownFault(text.to_owned()))
    }
}

static SWITCHED_ON: AtomicU8 = AtomicU8::new(u8::MAX);

/// From now on this process has this fault, and no other.
///
/// # Panics
/// In a release build, which has no faults.
pub fn switch_on(fault: Fault) {
    if !cfg!(debug_assertions) {
        panic!("a release build has no deliberate faults");
    }
    SWITCHED_ON.store(fault as u8, Ordering::SeqCst);
}

/// Whether this process has this fault.
pub fn is_on(fault: Fault) -> bool {
    cfg!(debug_assertions) && SWITCHED_ON.load(Ordering::Relaxed) == fault as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_known_by_their_names() {
        for fault in Fault::ALL {
            assert_eq!(fault.name().parse(), Ok(fault));
        }
        assert!("carelessness".parse::<Fault>().is_err());
    }
}
