//! Counts every kind of fault, message, rule, operation and outcome that occurred in a run. A simulator that never reaches a
//! state proves nothing about it (docs: design/testing.md, "Layers of testing", 2).
//!
//! Rules are recognised from the core's messages and notices; the core has no counters for this.

use crate::disk_faults::DiskFault;
use crate::faults::{AnyFault, Fault};
use crate::kinds::kinds;
use crate::operation_kinds;
use std::collections::BTreeMap;
use synod_paxos::Message;

kinds! {
    /// A kind of message.
    #[allow(missing_docs)]
    MessageKind {
        Hello = "hello",
        Welcome = "welcome",
        PreVote = "pre_vote",
        PreVoteReply = "pre_vote_reply",
        Prepare = "prepare",
        Promise = "promise",
        PromiseMore = "promise_more",
        Nack = "nack",
        Accept = "accept",
        Accepted = "accepted",
        AlreadyChosen = "already_chosen",
        Heartbeat = "heartbeat",
        HeartbeatReply = "heartbeat_reply",
        LearnRequest = "learn_request",
        Learned = "learned",
        Forward = "forward",
        ForwardReply = "forward_reply",
        ReadPointRequest = "read_point_request",
        ReadPoint = "read_point",
        LeaderTransfer = "leader_transfer",
        Retire = "retire",
        Busy = "busy",
        SnapshotRequest = "snapshot_request",
        SnapshotChunk = "snapshot_chunk",
        Diverged = "diverged",
        Watermark = "watermark",
        Ping = "ping",
        Pong = "pong",
    }
}

impl MessageKind {
    /// Returns the kind of `message`.
    pub fn of(message: &Message) -> MessageKind {
        match message {
            Message::Hello(_) => MessageKind::Hello,
            Message::Welcome(_) => MessageKind::Welcome,
            Message::PreVote(_) => MessageKind::PreVote,
            Message::PreVoteReply(_) => MessageKind::PreVoteReply,
            Message::Prepare(_) => MessageKind::Prepare,
            Message::Promise(_) => MessageKind::Promise,
            Message::PromiseMore(_) => MessageKind::PromiseMore,
            Message::Nack(_) => MessageKind::Nack,
            Message::Accept(_) => MessageKind::Accept,
            Message::Accepted(_) => MessageKind::Accepted,
            Message::AlreadyChosen(_) => MessageKind::AlreadyChosen,
            Message::Heartbeat(_) => MessageKind::Heartbeat,
            Message::HeartbeatReply(_) => MessageKind::HeartbeatReply,
            Message::LearnRequest(_) => MessageKind::LearnRequest,
            Message::Learned(_) => MessageKind::Learned,
            Message::Forward(_) => MessageKind::Forward,
            Message::ForwardReply(_) => MessageKind::ForwardReply,
            Message::ReadPointRequest(_) => MessageKind::ReadPointRequest,
            Message::Watermark(_) => MessageKind::Watermark,
            Message::ReadPoint(_) => MessageKind::ReadPoint,
            Message::LeaderTransfer(_) => MessageKind::LeaderTransfer,
            Message::Retire(_) => MessageKind::Retire,
            Message::Busy(_) => MessageKind::Busy,
            Message::SnapshotRequest(_) => MessageKind::SnapshotRequest,
            Message::SnapshotChunk(_) => MessageKind::SnapshotChunk,
            Message::Diverged(_) => MessageKind::Diverged,
            Message::Ping(_) => MessageKind::Ping,
            Message::Pong(_) => MessageKind::Pong,
        }
    }
}

kinds! {
    /// A rule of docs: design/protocol.md that a run was seen to follow.
    Rule {
        /// Leader 4: LeaderStart is applied.
        LeaderStarted = "leader_started",
        /// Leader 2: an election was started.
        Campaigned = "campaigned",
        /// Election: no responses from a quorum for an election timeout.
        SteppedDownSilent = "stepped_down_without_a_quorum",
        /// Leader 7: a Nack above the current ballot.
        SteppedDownNacked = "stepped_down_on_a_nack",
        /// Acceptor: a promise of a higher ballot ended the member's own leadership.
        SteppedDownPromised = "stepped_down_on_promising",
        /// Another leader was heard under a higher ballot.
        SteppedDownHeard = "stepped_down_on_hearing",
        /// Leader 6: another batch was chosen in a slot it had proposed.
        SteppedDownOtherBatch = "stepped_down_on_another_batch",
        /// Any other reason.
        SteppedDownOtherwise = "stepped_down_otherwise",
        /// Slow disks and networks: a leader's Accept stayed unanswered by a quorum that answered its heartbeats.
        ReplicationStalled = "replication_stalled",
        /// Leadership transfer: a leader was much slower than another voter.
        SlowLeaderLeaves = "slow_leader_leaves",
        /// Leader 3: a recovered slot got a no-op.
        NoOpChosen = "no_op_chosen",
        /// A batch was chosen and counted.
        BatchChosen = "batch_chosen",
        /// A batch after a higher LeaderStart was void (docs: design/protocol.md, "Settling earlier requests").
        VoidBatchChosen = "void_batch_chosen",
        /// A configuration was chosen and took effect.
        ConfigurationChosen = "configuration_chosen",
        /// A configuration entry was chosen and had no effect.
        ConfigurationVoid = "configuration_void",
        /// Leader 3: a value accepted under a lower ballot was proposed again.
        ValueAdopted = "value_of_a_lower_ballot_proposed_again",
        /// Acceptor: a promise of several chunks.
        PromiseInChunks = "promise_in_chunks",
        /// Acceptor: a promise that reports accepted values.
        PromiseWithRecords = "promise_with_records",
        /// Catch-up: chosen values were sent.
        ChosenSent = "chosen_values_sent",
        /// A genesis was sent in a handshake.
        GenesisSent = "genesis_sent",
        /// Configurations: a removed voter retires.
        Retired = "removed_member_retired",
        /// Configurations: the leader removed itself.
        LeaderRemoved = "leader_removed_itself",
        /// Integrity: a member was replaced because its files could not be opened any more.
        DiskUnusable = "disk_unusable",
        /// Identity: a disk was quarantined because it was behind what peers remember.
        Quarantined = "quarantined",
        /// A member started with an unreadable last WAL record.
        Undecided = "wal_undecided",
        /// Such a record held a vote.
        VoteLost = "vote_lost_with_the_tail",
        /// No peer could reveal a rollback, so the simulator destroyed the volume.
        RollbackUndetectable = "rollback_undetectable",
        /// An undecided member cleared its flag.
        Decided = "wal_decided",
        /// Integrity: a damaged record was read.
        DamageMet = "damaged_record_met",
        /// Integrity: a start found a damaged record above its applied prefix.
        DamageBars = "damaged_record_bars_promises",
        /// An append was acknowledged.
        AppendAcknowledged = "append_acknowledged",
        /// A conditional append was rejected.
        AppendUnexpected = "append_rejected_at_tail",
        /// An append with headers was sent.
        HeadersSent = "headers_sent",
        /// An append was rejected without a leader.
        AppendNoLeader = "append_refused_no_leader",
        /// An append was rejected by a member that is not active.
        AppendNotActive = "append_refused_not_active",
        /// An append had an unknown outcome.
        AppendUnknown = "append_outcome_unknown",
        /// An append was rejected before it reached the core, because the member's disk was full.
        AppendDiskFull = "append_refused_disk_full",
        /// Full disks: a leader found that the voters that are up and have space are no quorum.
        QuorumFull = "no_quorum_with_space",
        /// Full disks: a leader with a full disk began to transfer leadership.
        FullLeaderLeaves = "full_leader_transfers",
        /// Full disks: a member without space took a trim from a peer.
        TrimFromPeer = "trim_taken_from_a_peer",
        /// Full disks: progress was required while a voter was away.
        RepairWithoutAVoter = "repair_without_a_voter",
        /// Snapshots: a snapshot was installed in place of the log up to it.
        Installed = "snapshot_installed",
        /// Snapshots: a snapshot was fetched in more than one part.
        FetchedInParts = "snapshot_fetched_in_parts",
        /// Snapshots: a start resumed an interrupted transfer.
        FetchResumed = "snapshot_fetch_resumed",
        /// Snapshots: the log was trimmed.
        Trimmed = "log_trimmed",
        /// A linearizable read was answered.
        ReadAnswered = "read_answered",
        /// A read with bounded staleness was answered.
        StaleReadAnswered = "stale_read_answered",
        /// Sessions: an append with an identity was acknowledged to a retry.
        RetryAnswered = "retry_answered",
        /// Sessions: a session was opened.
        SessionOpened = "session_opened",
        /// Sessions: a session had expired.
        SessionGone = "session_gone",
        /// Sessions: the table was full.
        SessionsFull = "session_table_full",
        /// Sessions: a key may have been forgotten.
        KeyExpired = "key_expired",
        /// Streams: a condition held.
        ConditionHeld = "condition_held",
        /// Streams: apply found a conflict.
        ConditionFailed = "condition_failed",
        /// Streams: a condition reached into the trimmed log.
        ConditionCompacted = "condition_compacted",
        /// Streams: the conflict window could not decide a condition or key.
        Rechecked = "rechecked",
        /// Streams: an append was stored without its entries.
        Stripped = "append_stripped",
        /// Resolver: an append was proposed again after a recheck.
        Resubmitted = "resubmitted_after_recheck",
        /// Several appends were passed to the core as a group.
        Grouped = "appends_grouped",
        /// Resolver: a search was repeated with the full budget.
        ExpensiveSearch = "expensive_search",
        /// Resolver: a search found an earlier attempt of a keyed append.
        KeyFound = "key_found",
        /// Resolver: a claim was applied after another one that had the same jobs in its scan.
        StaleClaim = "stale_claim",
        /// Streams: an append expected its stream's version.
        VersionHeld = "version_held",
        /// Streams: an append expected a version that its stream never had.
        VersionUnknown = "version_unknown",
        /// Queues: a job was leased for the first time.
        JobLeased = "job_leased",
        /// Queues: a job was leased again.
        JobRedelivered = "job_redelivered",
        /// Queues: an append completed a job.
        AppendedWithAck = "appended_with_ack",
        /// Queues: an append's receipt was no longer valid.
        LeaseLost = "lease_lost",
        /// Queues: several dead letters were requeued or discarded.
        DeadLetterResolved = "dead_letters_resolved",
        /// Trim: a consumer was set.
        ConsumerSet = "cursor_set",
        /// Trim: a consumer's new position was rejected.
        ConsumerRejected = "cursor_refused",
        /// Trim: a checkpoint was registered.
        CheckpointSaved = "checkpoint_saved",
        /// Settings: a change took effect.
        SettingsChanged = "settings_changed",
        /// Settings: a change with an outdated base was rejected.
        SettingsMoved = "settings_change_refused",
        /// Format level: the level was raised.
        LevelRaised = "format_level_raised",
        /// Format level: the level was not raised, because a member had not reported that it reads the next
        /// one.
        LevelHeldBack = "format_level_held_back",
        /// Settings: a setting out of bounds was rejected.
        OutOfBounds = "out_of_bounds_refused",
        /// Integrity: a member found that its state differs, and stopped.
        DivergenceFound = "divergence_found",
        /// Leases: a leader had a lease.
        LeaseHeld = "lease_held",
        /// A read was rejected.
        ReadRejected = "read_refused",
        /// A subscriber's stream continued after a restart.
        StreamResumed = "stream_resumed_after_a_restart",
        /// A membership change was confirmed to the operator.
        ChangeConfirmed = "change_confirmed",
        /// A membership change was rejected.
        ChangeRejected = "change_refused",
        /// Leadership was transferred.
        Transferred = "handed_over",
        /// A stop was prepared.
        StopPrepared = "stop_prepared",
        /// A member restarted after it lost an unsynced promise or vote, and became active again.
        RecoveredMember = "recovered_member_active",
    }
}

kinds! {
    /// A situation that the workloads must reach, and that no single operation or outcome shows.
    #[allow(missing_docs)]
    Case {
        Seal = "seal",
        Rewrite = "rewrite",
        Merge = "merge",
        AbandonedTask = "abandoned_task",
        Purge = "purge",
        NewMemberFetches = "new_member_fetches",
        RetirementAwaitsHistory = "retirement_awaits_history",
        RemovalAfterSearch = "removal_after_search",
        TombstoneAfterSearch = "tombstone_after_search",
        RulesAfterSearch = "rules_after_search",
        SnapshotReset = "snapshot_reset",
        ProjectionReset = "projection_reset",
        StreamCacheHit = "stream_cache_hit",
        StateRemembered = "state_remembered",
        RowSwapped = "row_swapped",
        DeletedJob = "deleted_job",
        Backlog = "backlog",
        TimerInBacklog = "timer_in_backlog",
        ExpeditedTimer = "expedited_timer",
        CancelledWhileRunning = "cancelled_while_running",
        ConcurrentGroup = "concurrent_group",
        DeathReport = "death_report",
        DeadLetterExpiry = "dead_letter_expiry",
        QueueSeek = "queue_seek",
        SecondQuery = "second_query",
        Tick = "tick",
        DroppedTick = "dropped_tick",
        LockHandover = "lock_handover",
        LockExpired = "lock_expired",
        WaiterTimedOut = "waiter_timed_out",
        ClaimRepeated = "claim_repeated",
        ClaimCancelled = "claim_cancelled",
        LockRestored = "lock_restored",
        AppendUnderLock = "append_under_lock",
        AppendWithOldToken = "append_with_old_token",
        ReaderOverrun = "reader_overrun",
        QueueOverrun = "queue_overrun",
        ArchivedTrim = "archived_trim",
    }
}

/// Counts of one run or of several.
#[derive(Clone, Debug)]
pub struct Coverage {
    faults: [u64; Fault::ALL.len()],
    disk: [u64; DiskFault::ALL.len()],
    messages: [u64; MessageKind::ALL.len()],
    rules: [u64; Rule::ALL.len()],
    cases: [u64; Case::ALL.len()],
    /// By the names of [`operation_kinds`].
    kinds: BTreeMap<&'static str, u64>,
}

impl Default for Coverage {
    fn default() -> Self {
        Coverage {
            faults: [0; Fault::ALL.len()],
            disk: [0; DiskFault::ALL.len()],
            messages: [0; MessageKind::ALL.len()],
            rules: [0; Rule::ALL.len()],
            cases: [0; Case::ALL.len()],
            kinds: operation_kinds::NAMES.iter().map(|name| (*name, 0)).collect(),
        }
    }
}

impl Coverage {
    /// Counts a fault.
    pub fn count_fault(&mut self, fault: impl Into<AnyFault>) {
        match fault.into() {
            AnyFault::World(fault) => self.faults[fault as usize] += 1,
            AnyFault::Disk(fault) => self.disk[fault as usize] += 1,
        }
    }

    /// Counts a message that reached its receiver.
    pub fn count_message(&mut self, kind: MessageKind) {
        self.messages[kind as usize] += 1;
    }

    /// Counts an occurrence of a rule.
    pub fn count_rule(&mut self, rule: Rule) {
        self.rules[rule as usize] += 1;
    }

    pub(crate) fn count_case(&mut self, case: Case) {
        self.count_case_if(true, case);
    }

    pub(crate) fn count_case_if(&mut self, is_reached: bool, case: Case) {
        self.cases[case as usize] += u64::from(is_reached);
    }

    pub(crate) fn count_kind(&mut self, name: &'static str) {
        *self.kinds.entry(name).or_default() += 1;
    }

    /// Total number of faults.
    pub fn total_faults(&self) -> u64 {
        self.faults.iter().chain(&self.disk).sum()
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Coverage) {
        let add = |counts: &mut [u64], more: &[u64]| counts.iter_mut().zip(more).for_each(|(a, b)| *a += b);
        add(&mut self.faults, &other.faults);
        add(&mut self.disk, &other.disk);
        add(&mut self.messages, &other.messages);
        add(&mut self.rules, &other.rules);
        add(&mut self.cases, &other.cases);
        for (name, count) in &other.kinds {
            *self.kinds.entry(name).or_default() += count;
        }
    }

    /// All counts by name.
    pub fn counts_by_name(&self) -> BTreeMap<String, u64> {
        let faults = Fault::ALL.iter().zip(self.faults).map(|(k, n)| (format!("fault.{}", k.name()), n));
        let disk = DiskFault::ALL.iter().zip(self.disk).map(|(k, n)| (format!("disk.{}", k.name()), n));
        let messages =
            MessageKind::ALL.iter().zip(self.messages).map(|(k, n)| (format!("message.{}", k.name()), n));
        let rules = Rule::ALL.iter().zip(self.rules).map(|(k, n)| (format!("rule.{}", k.name()), n));
        let cases = Case::ALL.iter().zip(self.cases).map(|(k, n)| (format!("case.{}", k.name()), n));
        let kinds = self.kinds.iter().map(|(name, count)| ((*name).to_owned(), *count));
        faults.chain(disk).chain(messages).chain(rules).chain(cases).chain(kinds).collect()
    }
}
