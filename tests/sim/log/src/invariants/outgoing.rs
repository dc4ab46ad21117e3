//! A member sends no message before everything that it claims is on the member's disk.

use crate::disk::SimDisk;
use crate::invariants::chosen::Chosen;
use crate::member::Member;
use crate::violation::{Violation, violation};
use synod_paxos::messages::{Accepted, Prepare, Promise, Welcome};
use synod_paxos::{Ballot, ClusterId, MemberId, Message, Slot, SlotRecord};
use xxhash_rust::xxh3::xxh3_64;

/// Checks a message when it leaves the member with this disk.
///
/// # Errors
/// Returns a violation if it claims more than the disk has.
pub fn check(
    disk: &SimDisk,
    cluster: ClusterId,
    chosen: &Chosen,
    message: &Message,
) -> Result<(), Violation> {
    let promised = disk.state().promised;
    match message {
        Message::Prepare(Prepare { ballot, .. }) | Message::Promise(Promise { ballot, .. })
            if promised < *ballot =>
        {
            violation(
                "state is durable before it is sent",
                format!("{message:?} is sent while the disk has promised {promised:?}"),
            )
        }
        Message::Accepted(Accepted { ballot, slots, .. }) => {
            check_votes(disk, cluster, chosen, *ballot, slots)
        }
        // Only a leader announces a vote, and it has promised exactly its own ballot.
        _ => check_votes(disk, cluster, chosen, promised, message.announced_vote().as_slice()),
    }
}

fn check_votes(
    disk: &SimDisk,
    cluster: ClusterId,
    chosen: &Chosen,
    ballot: Ballot,
    slots: &[Slot],
) -> Result<(), Violation> {
    let trimmed = disk.state().trim_through;
    // Records that were damaged or lost later had been on the disk, and a chosen value is chosen under
    // every ballot.
    let lower = |record: &SlotRecord| {
        let settled = record.chosen || chosen.value(record.slot) == Some(xxh3_64(&record.value));
        record.ballot < ballot && !settled && record.is_intact(cluster)
    };
    let less = |slot: &Slot| match disk.records().get(slot) {
        Some(record) => lower(record),
        None => !disk.damaged_slots().contains(slot),
    };
    let missing = slots.iter().find(|slot| **slot > trimmed && less(slot));
    match missing {
        Some(slot) => violation(
            "state is durable before it is sent",
            format!("accepted {slot:?} under {ballot:?}, the disk has {:?}", disk.records().get(slot)),
        ),
        None => Ok(()),
    }
}

/// Checks a message from a member that was removed permanently, or that lost a record which is not applied. The
/// first is no longer active, and the second must not promise until the record is healed (docs: design/protocol.md,
/// "Configurations"; design/recovery.md, "Integrity").
///
/// # Errors
/// Returns a violation if it participates or promises.
pub fn check_blocked(member: &Member, message: &Message) -> Result<(), Violation> {
    let (id, disk) = (member.id, &member.disk);
    let only_reports_counters = matches!(message, Message::Welcome(Welcome { nonce: 0, .. }));
    if member.removed_at_start && !only_reports_counters {
        return violation("a removed member stays removed", format!("{id:?} sends {message:?}"));
    }
    let promises = matches!(message, Message::Prepare(_) | Message::Promise(_));
    if !promises || member.damaged_at_start.is_empty() {
        return Ok(());
    }
    match member.damaged_at_start.intersection(disk.damaged_slots()).next() {
        Some(slot) => violation(
            "a lost record prevents promises",
            format!("{id:?} lost {slot:?} and sends {message:?}"),
        ),
        None => Ok(()),
    }
}

/// Checks a message from a member whose disk has lost acknowledged data. It has forgotten promises and votes,
/// so no other member may rely on it again (docs: design/recovery.md, "Identity and amnesia").
///
/// # Errors
/// Returns a violation if it participates.
pub fn check_rolled_back(member: MemberId, message: &Message) -> Result<(), Violation> {
    let participates = message.vouches_for_write()
        || matches!(message, Message::Accept(_) | Message::Heartbeat(_) | Message::HeartbeatReply(_));
    match participates {
        true => violation("a rolled-back disk never votes", format!("{member:?} sends {message:?}")),
        false => Ok(()),
    }
}
