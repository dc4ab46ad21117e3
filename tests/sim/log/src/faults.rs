//! The kinds of fault that can occur in a run. Numbers are those of the catalogue in docs: reference/reliability.md.
//!
//! Faults of the disk have a separate list, [`crate::disk_faults`], against which the real storage engine is
//! also tested.

use crate::disk_faults::DiskFault;
use crate::kinds::kinds;

kinds! {
    /// A kind of fault. A sweep's report lists those that never occurred.
    Fault {
        /// 20: a message was lost.
        Drop = "drop",
        /// 20: a message arrived twice.
        Duplicate = "duplicate",
        /// 20: a message was overtaken by later ones.
        Reorder = "reorder",
        /// 20: a message was late by more than an election timeout (stale delivery).
        Stale = "stale_delivery",
        /// 20: a stream between two members stalled, and later delivered everything that was sent meanwhile.
        Held = "held_stream",
        /// 20: for a while, some links dropped every message of some types.
        Filter = "message_filter",
        /// 20: message filters and a false suspicion hit a leader before its LeaderStart was chosen.
        RecoveringLeader = "fault_in_leader_recovery",
        /// Values queued on a link that carries few bytes per second.
        NarrowLink = "narrow_link",
        /// A message was lost because a link's queue was full.
        FullQueue = "full_queue",
        /// 16: links broke and recovered repeatedly.
        Flapping = "flapping_links",
        /// A message was late.
        Delay = "delay",
        /// 16: a member's links carried messages in one direction only.
        OneWayCut = "one_way_cut",
        /// 15: a member was cut off in both directions.
        Isolation = "isolation",
        /// 15: the members were split into two groups.
        Partition = "partition",
        /// 17 to 19: some links were cut, others were not.
        PartialPartition = "partial_partition",
        /// 17: every link but those of one member was cut.
        HubTopology = "hub_topology",
        /// 19: the members formed a chain, with links between neighbours only.
        ChainTopology = "chain_topology",
        /// 1: a process died between any two of its writes.
        Crash = "crash",
        /// 13: a process died again before it had recovered.
        CrashInRecovery = "crash_in_recovery",
        /// A process started on a disk that was used before.
        Restart = "restart",
        /// 1: the connection to a dead process was reset, and the next one refused.
        ConnectionRefused = "refused_connection",
        /// 16: the address of a live process refused connections.
        ConnectionRefusedWhileAlive = "refused_while_alive",
        /// 10: all members lost power together.
        PowerLoss = "power_loss",
        /// 47: a process was told to stop, transferred leadership, and restarted.
        Drain = "drain",
        /// 22: a process was paused for up to about an election timeout.
        Pause = "pause",
        /// 22: a machine was suspended for several election timeouts, which its clock counted.
        Suspend = "suspend",
        /// 23: a member's clock ran fast or slow.
        ClockRate = "clock_rate",
        /// 23: a member's clock jumped forward.
        ClockJump = "clock_jump",
        /// Every start: a member's clock began at a random value.
        ClockOffset = "clock_offset",
        /// 28 to 30: a member was added as a learner.
        AddLearner = "add_learner",
        /// 53: a request had a name with a length at a bound, one below or one above.
        NameAtBound = "name_at_bound",
        /// 53: a request had a setting at a bound, one below or one above.
        SettingAtBound = "setting_at_bound",
        /// A learner was promoted.
        Promote = "promote",
        /// 31, 46: a member was removed, possibly the leader.
        Remove = "remove",
        /// 31: a voter became a learner, possibly the leader.
        Demote = "demote",
        /// 29: a change was requested while another was pending, or with an outdated base.
        CompetingChange = "competing_change",
        /// 50: an operator repeated an earlier change.
        RepeatedChange = "repeated_change",
        /// 50: a change had an outdated base.
        StaleChange = "stale_change",
        /// 32: a removed member's volume was started again.
        RemovedReturns = "removed_member_returns",
        /// 57: a member's state differed from the others', and no checksum showed it. Bound: such members
        /// fewer than half of the voters, and no snapshots in the run, since they would spread the state.
        SilentDivergence = "silent_divergence",
        /// 45: a second process started on a copy of a running member's volume. Responses go to the original,
        /// whose connections exist.
        Cloned = "cloned_member",
        /// Leadership was transferred on request.
        TransferLeader = "transfer_leader",
        /// 39: a client gave up waiting.
        ClientTimeout = "client_timeout",
        /// A request reached the core long after its member had resolved it.
        LateProposal = "late_proposal",
        /// One member's wall clock jumped by up to ten years, in either direction.
        WrongWallClock = "wrong_wall_clock",
        /// More than a minute passed in which no member ran.
        Outage = "outage",
        /// A member lost its copy of a history file.
        LostHistoryFile = "lost_history_file",
    }
}

/// A fault of either list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnyFault {
    /// A fault outside the disk.
    World(Fault),
    /// A fault of a disk.
    Disk(DiskFault),
}

impl From<Fault> for AnyFault {
    fn from(fault: Fault) -> AnyFault {
        AnyFault::World(fault)
    }
}

impl From<DiskFault> for AnyFault {
    fn from(fault: DiskFault) -> AnyFault {
        AnyFault::Disk(fault)
    }
}
