//! Mutants: bugs that the mutation tests inject, one at a time, to show that the tests detect them. Compiled only with
//! the feature `mutants`. The list is that of docs: protocol.md, "Mutants", plus bugs that the simulator
//! once found in this code.

use core::sync::atomic::{AtomicUsize, Ordering};

macro_rules! bugs {
    ($($name:ident = $text:literal,)*) => {
        /// A bug that can be injected.
        #[allow(missing_docs)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($name,)* }

        impl Mutant {
            /// All of them.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$name,)*];

            /// The bug's name on the command line and in reports.
            pub fn name(self) -> &'static str {
                match self { $(Mutant::$name => $text,)* }
            }
        }
    };
}

bugs! {
    BallotReused = "ballot-reused-after-restart",
    InferenceAtLeast = "inference-with-at-least-for-equal",
    QuorumMinusOne = "quorum-minus-one",
    LowestBallotAdopted = "lowest-ballot-adopted",
    PromiseForgotten = "promise-forgotten-on-restart",
    SelfVoteBeforeSync = "self-vote-before-sync",
    LearnerVotes = "learners-accepted-counted",
    OlderBallotVotes = "accepted-of-an-older-ballot-counted",
    AcknowledgedEarly = "acknowledged-before-chosen",
    ReadBeforeStart = "read-before-leader-start",
    ReadJoinsOlderRound = "read-joins-an-older-round",
    NoOpBelowChosen = "no-op-below-a-reported-chosen-through",
    AlphaUnchecked = "alpha-unchecked-during-recovery",
    GovernsEarly = "configuration-governs-from-one-slot-early",
    ForwardTakenTwice = "duplicate-delivery-applied-twice",
    Reforwarded = "re-forwarded-keyless-append",
    StaleView = "stale-view-in-a-promise",
    LateReport = "late-report-adopted-after-leader-start",
    WatermarkNotDurable = "rows-marked-chosen-by-a-watermark-not-durable",
    VoidBatchApplied = "batch-of-an-older-ballot-applied-after-leader-start",
    RequestIdsReused = "request-ids-reused-after-restart",
    RetiredEarly = "removed-voter-retires-before-a-quorum-holds-its-prefix",
    LeaderAdopts = "leader-adopts-a-learnt-prefix-without-stepping-down",
    PrepareBeforeSync = "prepare-before-own-sync",
    ChosenOverwritten = "accept-of-an-older-leader-overwrites-a-learnt-row",
    RecoveryCounts = "writes-of-a-recovering-member-raise-its-counter",
    LastChunkOptional = "last-promise-chunk-optional",
    AlreadyChosenVotes = "already-chosen-counted-as-a-vote",
    LaterReportsIgnored = "reports-of-a-new-configuration-ignored",
    RemovedStopsEarly = "removed-voter-stops-on-applying-its-removal",
    InvalidBaseApplied = "configuration-with-an-invalid-base-takes-effect",
    InstallClearsAbove = "install-clears-accepted-above-its-slot",
    InstallKeepsBelow = "install-keeps-accepted-at-or-below-its-slot",
    InstallLowersPromised = "install-lowers-promised",
    LeaseFromReceipt = "lease-counted-from-the-response",
    LeaseAfterLeaderTransfer = "lease-survives-leadership-transfer",
    RestartWaitSkipped = "restart-wait-skipped",
    LeaseForgotten = "granted-lease-ignored-by-prepare",
    DedupWhenProposing = "dedup-only-when-proposing",
    SnapshotWithoutSessions = "snapshot-without-sessions",
    SnapshotWithoutConfiguration = "snapshot-without-pending-configuration",
    SessionRowLost = "session-row-lost-on-snapshot",
    DamagedReadAsEmpty = "damaged-entry-read-as-empty",
    TombstoneIgnored = "tombstone-ignored",
    IncarnationUnchecked = "incarnation-check-dropped",
    StartDoesNotWait = "start-waits-only-for-the-first-quorum",
    TrimPastConsumer = "trim-past-a-consumer",
    TrimDuringTransfer = "trim-during-a-transfer",
    ChainNotCompared = "chain-not-compared",
    LongPromiseOvertaken = "long-promise-overtaken-by-its-own-sender",
    LongPromiseInterrupted = "long-promise-interrupted-for-another-candidate",
    FlagTrusted = "flag-outside-the-checksum-trusted",
    MissingPromised = "missing-row-promised-over",
    CancelledForwardBlocks = "cancelled-forward-blocks-later-ones",
    PromiseStartedOver = "promise-started-over-on-resend",
    PipelineUnbounded = "accepts-in-flight-on-a-slow-link-unbounded",
    BacklogUnbounded = "accepts-that-wait-for-a-disk-unbounded",
    StopBlocksForever = "announced-stop-blocks-campaigns-forever",
    SlowDiskKept = "leader-stays-on-its-slow-disk",
    ForwardedToDeadLeader = "commands-forwarded-to-a-dead-leader",
    LevelIgnored = "format-level-ignored",
    UndecodableProposed = "undecodable-proposal-accepted",
    EntryTimeGoesBack = "entry-time-goes-back",
    EvidenceOverLease = "evidence-overrides-a-granted-lease",
    EvidenceOutlives = "evidence-outlives-a-message-of-the-leader",
    EvidenceOfAnother = "evidence-of-an-older-leader-used-against-the-new-one",
    SnapshotPointsUsedUp = "no-snapshot-point-once-many-wait",
    AbsentVoterHasSpace = "absent-voter-counted-as-having-space",
    SpentMemberIgnoresTrims = "member-without-space-never-learns-a-trim",
    WalReusedEarly = "wal-file-reused-before-the-database-has-it",
    RecordSkipped = "wal-replay-skips-a-record",
    RecordGapIgnored = "wal-replay-ignores-a-gap",
    TornRecordReplayed = "torn-wal-record-replayed",
    PositionMovedEarly = "wal-position-moved-before-the-records",
    MovedOutOfOrder = "wal-records-moved-after-later-writes",
    OldRecordsReplayed = "wal-records-of-an-earlier-run-replayed",
    HeaderAloneChecked = "wal-checksum-covers-only-the-header",
    HigherLeaderStartIgnored = "proposer-ignores-a-higher-leader-start",
    WalDamageIgnored = "damaged-wal-taken-for-a-torn-write",
    UndecidedIgnored = "undecided-member-starts-as-usual",
    UndecidedPromiseCounts = "promise-of-an-undecided-member-counts-in-full",
    UnconfirmedPeerRemembered = "counters-of-an-unconfirmed-peer-remembered",
    HeartbeatCountersIgnored = "counters-in-heartbeats-ignored",
    VoidByNewest = "batch-voided-by-the-newest-leader-start-only",
    RemovedLeaderStays = "removed-leader-waits-for-its-successor-forever",
    HoldOnlyAtProposer = "hold-checked-only-by-the-proposer",
    HoldKeptForNewDestination = "hold-kept-for-a-new-destination",
    UnchosenUploaded = "unchosen-slot-uploaded",
    ArchivedBeforePut = "archived-before-the-put-returns",
    ArchivedWithoutSnapshot = "archived-without-the-snapshot",
    ArchivedWithoutCheckpoint = "archived-without-the-checkpoint",
    OverlapAppliedTwice = "overlap-applied-twice",
    ArchiveGapSkipped = "gap-in-the-archive-skipped",
    ArchiveChainUnchecked = "chain-of-the-archive-not-checked",
    ListingAssumedSorted = "listing-assumed-sorted",
    RestoreAfterTrimPoint = "restore-starts-after-the-trim-point",
    ExpiryByClock = "expiry-by-the-calendar",
    BaseSnapshotExpired = "base-snapshot-expired",
    MergedDeletedEarly = "small-objects-deleted-before-their-replacement",
    NoUploadAtShutdown = "nothing-uploaded-at-shutdown",
    ListErrorIsEmpty = "list-error-read-as-empty",
    MissingKeyIsPlaintext = "missing-key-means-plaintext",
    EpochFalls = "epoch-falls-after-a-second-restore",
    RollbackUnnoticed = "objects-from-before-the-start-trusted",
    CopyUnnoticed = "objects-of-another-writer-trusted",
    LaterTrimsRestored = "trims-after-the-target-restored",
    OutageIsSilence = "outage-of-the-store-counts-as-silence",
    RestartIsEnd = "stop-markers-end-the-source",
    ChoiceReused = "stale-choice-restores-an-older-log",
    OutdatedMarkerSupersedes = "marker-supersedes-later-entries",
    UnconfirmedMarkerStops = "unconfirmed-marker-stops-the-source",
    PreparedDemotionPromotes = "prepared-demotion-promotes-the-standby",
    PlaintextAccepted = "plaintext-accepted-despite-keys",
    SnapshotWithoutWindow = "snapshot-without-the-conflict-window",
    OverrunPasses = "overrun-conflict-window-passes",
    WindowOffByOne = "conflict-window-searched-one-entry-late",
    WindowAndAsOr = "conflict-window-takes-and-for-or",
    OnlyFirstEntryInWindow = "only-the-first-entry-in-the-conflict-window",
    BatchUnseen = "earlier-requests-of-the-batch-unseen",
    RejectedRequestIndexed = "rejected-request-in-the-conflict-window",
    TrimmedRangePasses = "condition-over-a-trimmed-range-passes",
    ConditionBeforeDeduplication = "condition-before-deduplication",
    KeyTrimmedEarly = "key-trimmed-within-its-window",
    VersionUnchecked = "stream-version-unchecked-in-the-window",
    RecheckSkipsSearch = "recheck-skips-the-search",
    StaleClaimAdmitted = "stale-claim-admits-jobs-again",
    LookaheadSkipsJobs = "lookahead-skips-the-jobs-beyond-its-scan",
    ClaimWithGap = "claim-with-a-gap",
    OldReceiptAccepted = "old-receipt-accepted",
    LeaseByWallClock = "job-lease-by-the-wall-clock",
    GroupLeasedTwice = "two-jobs-of-a-group-leased",
    TrimPastJob = "trim-past-a-job",
    TrimPastDeadLetter = "trim-past-a-dead-letter",
    AckWithoutAppend = "ack-without-its-append",
    DeadLetterDropped = "dead-letter-dropped",
    WatermarkAhead = "watermark-covers-a-slot-in-flight",
}

static ACTIVE: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Enables `bug` in this process.
pub fn enable(bug: Mutant) {
    ACTIVE.store(bug as usize, Ordering::Relaxed);
}

/// Whether `bug` is enabled.
pub fn is(bug: Mutant) -> bool {
    ACTIVE.load(Ordering::Relaxed) == bug as usize
}
