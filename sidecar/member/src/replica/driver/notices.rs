//! Writes the core's notices to the process's log.

use super::Fatal;
use synod_paxos::space::SpaceEvent;
use synod_paxos::{Ballot, MemberId, Notice, Slot};

/// Logs a notice. Returns an error if the member must not continue.
pub(super) fn log_notice(notice: Notice) -> Result<(), Fatal> {
    match notice {
        Notice::Campaigning(ballot) => tracing::info!(%ballot, "started an election"),
        Notice::Leading { ballot, epoch } => tracing::info!(%ballot, epoch = epoch.0, "leads"),
        Notice::SteppedDown { ballot, why } => tracing::info!(%ballot, why, "stepped down"),
        Notice::DiskSlow { ballot, to } => log_slow_leader(ballot, to, "disk is"),
        Notice::LinksSlow { ballot, to } => log_slow_leader(ballot, to, "links are"),
        Notice::Stalled { slot } => log_stall(slot),
        Notice::Forked { peer, slot } => log_fork(peer, slot),
        Notice::Space(event) => log_space(event),
        Notice::Configured(configuration) => tracing::info!(
            version = configuration.version,
            slot = configuration.slot.0,
            voters = configuration.voters().count(),
            members = configuration.members.len(),
            "configuration applied"
        ),
        Notice::Removed => {
            tracing::warn!("this member was removed from its cluster; its vote is not needed any more")
        }
        Notice::Quarantined(why) => {
            tracing::error!(why, "quarantined: this disk has lost state that its peers have seen")
        }
        Notice::Undecided => tracing::warn!(
            "the last WAL record is unreadable and may have been acknowledged: until this member has caught \
             up with a leader, an election that needs it waits for every voter"
        ),
        Notice::Decided { alone: false } => tracing::info!(
            "the unreadable WAL record is settled: whatever the other voters held of it is restored"
        ),
        Notice::Decided { alone: true } => tracing::warn!(
            "the unreadable WAL record is dropped, since there is no other voter: if it was acknowledged, its \
             entries are lost"
        ),
        Notice::Damaged { slot, from } => {
            tracing::error!(slot = slot.0, from = from.map(display), "a record is damaged or missing")
        }
        Notice::Healed { slot } => tracing::info!(slot = slot.0, "a damaged record was repaired"),
        Notice::Diverged { slot } => {
            tracing::error!(slot = slot.0, "hash chains differ: the same log led to different states")
        }
        Notice::Installed { slot, from } => {
            tracing::info!(slot = slot.0, %from, "installed a snapshot that replaces the log up to this slot");
        }
        Notice::DamagedSnapshot { slot, healed: true } => {
            tracing::info!(slot = slot.0, "a snapshot was damaged, and is written again");
        }
        Notice::DamagedSnapshot { slot, healed: false } => tracing::error!(
            slot = slot.0,
            "a snapshot is damaged: this member does not serve it, and removes it when the log is trimmed past it"
        ),
        Notice::Unreadable { slot, from, again: false } => tracing::error!(
            slot = slot.0,
            %from,
            "not accepting a proposal that this version cannot decode: does the leader run another version?"
        ),
        Notice::Unreadable { again: true, .. } => {}
        Notice::NotProposed { slot } => tracing::error!(
            slot = slot.0,
            "a command was rejected, because no member could decode it: this is a bug in Synod"
        ),
        Notice::Withheld { slot } => tracing::error!(
            slot = slot.0,
            "an accepted entry cannot be read here and may be chosen: start the members that are down, or the version \
             that wrote it"
        ),
        Notice::Undecodable { slot } => return Err(Fatal::Undecodable { slot }),
    }
    Ok(())
}

fn log_slow_leader(ballot: Ballot, to: MemberId, subject: &str) {
    tracing::warn!(%ballot, %to, "transferring leadership: this member's {subject} slower than those of the others");
}

fn log_stall(slot: Slot) {
    tracing::warn!(
        slot = slot.0,
        "a quorum answers heartbeats, but not proposals, so another member may take over: check the MTU and the \
         bandwidth of this member's links"
    );
}

fn log_fork(peer: MemberId, slot: Slot) {
    tracing::error!(
        %peer,
        slot = slot.0,
        "ignoring a peer whose log has forked from this member's: one of the volumes was restored from an old copy"
    );
}

fn log_space(event: SpaceEvent) {
    match event {
        SpaceEvent::QuorumFull => tracing::error!(
            "appends are rejected, because the running voters with disk space are not a quorum: make the full volumes \
             larger, shorten the retention, or start or replace the members that are down"
        ),
        SpaceEvent::QuorumHasSpace => tracing::info!("a quorum has disk space again"),
        SpaceEvent::Transfer(to) => {
            tracing::warn!(%to, "this disk is full: transferring leadership to a member with space");
        }
    }
}
