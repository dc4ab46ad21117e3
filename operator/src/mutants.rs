//! Mutants: bugs that are activated one at a time, to show that the tests find each. `tests/sim/operator/mutants.txt` names the
//! seed or test. Compiled only with the feature `mutants`, which no released program has. docs: design/testing.md, "Mutants".

use std::cell::Cell;

use strum::{EnumString, IntoStaticStr, VariantArray};

/// A deliberate bug. Its name on the command line and in `mutants.txt` is in kebab case.
#[allow(missing_docs)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Mutant {
    PvcDeletedBeforeRetirement,
    NodeNameComparedWithLabel,
    WhenDeletedAppliedLast,
    BudgetCountsPartitionedVoters,
    BudgetTooLow,
    BudgetNotRecounted,
    ReadyBeforeCapacity,
    ReadyWithLaggingMembers,
    StaleRevisionTrusted,
    AvailableWithoutQuorum,
    PodForceDeletedOnLiveNode,
    StrandedVolumeReplacedAtOnce,
    NetworkVolumeStranded,
    RemovalIgnoresQuorum,
    RestartIgnoresQuorum,
    LeaderEvictedWithoutTransfer,
    LeaderRemovedWithoutTransfer,
    DeletesWithoutUid,
    SetWrittenWithoutVersion,
    ScaledDownBeforeRemoval,
    ManualSizeFollowed,
    ReachableCountsAsLive,
    RemovedMemberAddedAgain,
    RestartBypassesEviction,
    RetainIgnored,
    PausedIgnored,
    StatusWrittenWithoutVersion,
    QuarantinedMemberNotReplaced,
    DeclaredLossIgnored,
    RejectedObjectStopsReconcile,
    NodesReadOnce,
    LeftoverPvcsIgnored,
    SettingsNotUpdated,
    RetainedDisksNotAdopted,
    ConfirmedBootstrapRestarted,
    SwappedDiskConsideredLost,
    RestartWithTerminatingPvc,
    HibernationWithTerminatingPvc,
    ActiveMembersPodDeleted,
    BootstrapUsesCurrentSettings,
    UnreadyPodsRolledLast,
    ReadyRightAfterEdit,
    ReadyWhileOutdated,
    ManualTemplateRolledOut,
    MaxVotersExceeded,
    TerminatingPvcIdentityAssumed,
    PvcDeletedByStalePlan,
    SetCreatedByApply,
    LostDiskWithoutMemberRetained,
    OtherVolumesIdentityTrusted,
    StatusFromCachedReads,
    SizeRevertedBelowMembers,
    BootstrapListNotRecovered,
    UnaddedMemberConsideredRemoved,
    BootstrapReportedAsQuorumLost,
    RollWaitsForUnaddedMember,
    RetainedDisksNotSearched,
    AvailableWhileStarting,
    QuarantinedDiskNotAnnotated,
    TerminatingPvcsAdopted,
    UnreachableConsideredBroken,
    UnidentifiedDiskScaledDown,
    RejectedStepRepeated,
    BudgetIgnoresRejectedLabel,
    HungDisksIgnored,
    OrphansNotAdopted,
    SpareLearnerIgnored,
    NodeCauseHidden,
    MountCauseHidden,
    UnlabelledPvcsIgnored,
    LeftoversUnreported,
    LeaderNotPolled,
    BudgetOpenWithoutQuorum,
    CaUsedBeforeClientsTrustIt,
    CordonIgnored,
    LostPodGetsBadRelease,
    MigrationWithoutSpare,
    MissingFilesIgnored,
    OwnArchiveIgnored,
    ListErrorMeansNoArchive,
    AbandonedRestoreStartsEmpty,
    RestoreIdReused,
    RunningSourceIgnored,
    AbandonedRestoreContinues,
    StaleSourceRestored,
    SupersededArchiveRestored,
    ConfirmationReused,
    ForceReused,
    ForceConfirmsTarget,
    AnnotationNotSent,
    SpecPromotesStandby,
    RestartDuringSwitchover,
    LaggingStandbyReady,
    SilentSourceIgnored,
    DemotedLogReady,
    PollTrustsCachedSpec,
    DelayedInitializeIgnored,
    ObjectsWrittenFromCachedSpec,
    NoSearchWithoutConfiguration,
    PinnedBackupIgnored,
    PinIgnoresEndpoint,
    TieredBeforePin,
    PinReleasedBeforeRecall,
    PinReleasedWithoutLeader,
    TieredRestoreBeforePin,
    UnprovenBackupPinned,
    LeadershipReturnedAtOnce,
    LeadershipReturnedWithoutBackoff,
    PromotionIgnoresZones,
    InheritedLogOverwritten,
    RetentionWithoutGrace,
    QueueStartNotRequired,
    WideningStartsWhenApplied,
    MovedJobsRunTwice,
    ChangeConfirmationReused,
    FormerDeclarationsForgotten,
    MemberRemovedBeforeApplication,
    SecondBudgetIgnored,
    ClaimsRolledFromTheTop,
    SiteCreatesLog,
    SiteCreatesCa,
    SiteScaledBelowItsVoters,
    SiteUsesItsOwnBackup,
    SiteVotesUnchecked,
    SitesTakeLeadership,
    SiteDroppedUnconfirmed,
    EverySiteIsPrimary,
    PromotionRepeated,
    DroppedSiteAddsMembers,
    DroppedMemberRemovedAtOnce,
    VoteTakenBeforeOthersHaveTheirs,
    RemoteFilesAssumed,
    NeededSiteVolumesDeleted,
    RestartWithoutPermit,
    HandoverWithoutPermit,
    MissingLinkIgnored,
    StoppingLearnerPromoted,
    VoterStopsWithoutPermit,
    RolloutBeforeQueues,
    RotationIgnoresOtherSites,
}

impl Mutant {
    /// All mutants.
    pub const ALL: &[Mutant] = Mutant::VARIANTS;

    /// Its name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The mutant with this name.
    pub fn from_name(name: &str) -> Option<Mutant> {
        name.parse().ok()
    }
}

thread_local! {
    static ACTIVE: Cell<Option<Mutant>> = Cell::new(initial_mutant());
}

/// The mutant with which each thread starts: none, except in this crate's unit tests, where `SYNOD_MUTANT` may name one.
fn initial_mutant() -> Option<Mutant> {
    if !cfg!(test) {
        return None;
    }
    let name = std::env::var("SYNOD_MUTANT").ok()?;
    let bug = Mutant::from_name(&name);
    assert!(bug.is_some(), "SYNOD_MUTANT: no mutant is named {name}");
    bug
}

/// Activates a mutant for this thread; `None` deactivates it.
pub fn activate(bug: Option<Mutant>) {
    ACTIVE.set(bug);
}

/// Whether a mutant is active in this thread.
pub fn is(bug: Mutant) -> bool {
    ACTIVE.get() == Some(bug)
}
