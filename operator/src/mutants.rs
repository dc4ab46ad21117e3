//! Mutants: bugs that are activated one at a time, to show that the simulator or a unit test finds each.
//! `tests/opsim/mutants.txt` says which. Compiled only with the feature `mutants`, which no released program has.
//! docs: decisions/0044.

use std::cell::Cell;

macro_rules! bugs {
    ($($name:ident = $text:literal,)*) => {
        /// A bug that can be planted.
        #[allow(missing_docs)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($name,)* }

        impl Mutant {
            /// All bugs.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$name,)*];

            /// Its name on the command line and in reports.
            pub fn name(self) -> &'static str {
                match self { $(Mutant::$name => $text,)* }
            }

            /// The bug with this name.
            pub fn named(name: &str) -> Option<Mutant> {
                Mutant::ALL.iter().copied().find(|bug| bug.name() == name)
            }
        }
    };
}

bugs! {
    DeletedBeforeRetired = "claim-deleted-before-its-member-retired",
    NamesForLabels = "node-names-compared-with-labels",
    RetainLate = "when-deleted-applied-after-everything-else",
    BudgetCountsAll = "budget-counts-voters-that-are-cut-off",
    BudgetTooLow = "budget-of-one-less",
    BudgetNotRecounted = "budget-not-counted-anew",
    ReadyBeforeCapacity = "ready-before-the-capacity",
    ReadyBehind = "ready-while-members-are-behind",
    RevisionOfTheLastSet = "revision-read-before-the-set-is-seen",
    AvailableAlone = "available-without-a-quorum",
    ForcedWhereNodesLive = "pod-forced-while-its-node-lives",
    GivenUpAtOnce = "volume-given-up-at-once",
    MovableGivenUp = "movable-volume-given-up",
    QuorumUnchecked = "member-removed-at-the-price-of-the-quorum",
    RestartUnchecked = "restart-while-others-are-down",
    LeaderEvicted = "leader-restarted-without-hand-over",
    LeaderRemoved = "leader-removed-without-hand-over",
    DeletesWithoutUid = "deletes-without-a-uid",
    SetWithoutVersion = "set-written-without-a-version",
    SizeFirst = "set-shrunk-before-its-member-left",
    HandSizeFollowed = "size-that-a-person-wrote-followed",
    LiveByAnswer = "live-by-answering-the-operator",
    RemovedAddedAgain = "removed-member-added-again",
    RestartedByDelete = "restarted-around-the-budget",
    RetainIgnored = "kept-claim-deleted",
    PausedIgnored = "paused-cluster-changed",
    StatusUnconditional = "status-written-over-a-newer-one",
    FencedKept = "fenced-member-kept",
    DeclaredForgotten = "declared-loss-forgotten",
    RefusalStops = "refused-object-stops-the-rest",
    NodesReadOnce = "nodes-read-once",
    ClaimsLeft = "claims-left-behind",
    SettingsForgotten = "settings-of-the-log-left-as-they-are",
    KeptDisksIgnored = "kept-disks-not-adopted",
    StartedOver = "started-over-though-formed",
    SwapTakenForLoss = "swapped-disk-taken-for-lost",
    GoingDiskRestarted = "pod-restarted-whose-claim-goes",
    GoingDiskHibernated = "hibernated-while-a-claim-goes",
    BrokenThoughVoting = "broken-pod-restarted-though-its-member-votes",
    SettingsOfTheDay = "founders-told-the-settings-of-the-day",
    UnreadyLast = "ready-pods-restarted-before-unready-ones",
    ReadyAtOnce = "ready-told-of-an-edit-that-has-just-been-written",
    ReadyWhileOutdated = "ready-while-pods-are-outdated",
    HandTemplateRolled = "template-by-hand-rolled-out",
    PromotedPastTheMost = "more-voters-than-wanted",
    GoingTakenByItsPod = "silent-member-taken-for-that-of-a-going-claim",
    ClaimOfThenDeleted = "claim-deleted-by-an-old-plan",
    SetMadeByApply = "set-made-by-an-apply",
    StillbornKept = "disk-lost-before-it-had-a-member-kept",
    MarkBelieved = "silent-disk-taken-for-what-its-claim-says",
    ToldByOldReads = "status-told-by-old-reads",
    PutBackBelowMembers = "set-put-back-below-its-members",
    ToldListForgotten = "list-of-founders-not-read-from-their-disks",
    FollowerTakenForRemoved = "kept-follower-taken-for-a-removed-member",
    NewLogLost = "new-log-told-as-lost",
    ReadyBeforeAdmitted = "roll-awaits-a-pod-whose-member-is-not-admitted",
    KeptDisksNotSearched = "missing-voter-not-looked-for-on-kept-disks",
    AvailableWhileStarting = "available-while-most-voters-start",
    FencedUnmarked = "fenced-disk-left-without-a-mark",
    GoingLogAdopted = "log-adopted-whose-disks-are-being-deleted",
    UnheardIsBroken = "members-out-of-reach-taken-for-broken",
    UnknownDiskShrunk = "silent-disk-shrunk-away-beside-a-silent-member",
    RefusedStepRepeated = "refused-step-stops-the-rest",
    MiscountIgnored = "budget-ignores-a-refused-label",
    HungDisksIgnored = "available-while-most-disks-hang",
    OrphansNotAdopted = "orphans-not-adopted",
    SpareLearnerIgnored = "learner-not-promoted-during-a-replacement",
    NodeCauseHidden = "node-that-is-down-not-named",
    MountCauseHidden = "mount-error-not-named",
    UnlabelledPvcsIgnored = "unlabelled-pvcs-ignored",
    LeftoversUnreported = "leftover-pvcs-not-reported",
    LeaderNotPolled = "leader-not-polled",
    BudgetOpenWithoutQuorum = "budget-open-without-a-quorum",
    CordonIgnored = "pod-evicted-from-a-cordoned-node",
}

thread_local! {
    static ACTIVE: Cell<Option<Mutant>> = Cell::new(initial());
}

/// The mutant with which each thread starts: none, except in this crate's unit tests, where `SYNOD_MUTANT` may name one.
fn initial() -> Option<Mutant> {
    if !cfg!(test) {
        return None;
    }
    let name = std::env::var("SYNOD_MUTANT").ok()?;
    let bug = Mutant::named(&name);
    assert!(bug.is_some(), "SYNOD_MUTANT: no mutant is named {name}");
    bug
}

/// Activates `bug` for this thread; `None` activates no bug.
pub fn plant(bug: Option<Mutant>) {
    ACTIVE.set(bug);
}

/// Whether `bug` is active in this thread.
pub fn is(bug: Mutant) -> bool {
    ACTIVE.get() == Some(bug)
}
