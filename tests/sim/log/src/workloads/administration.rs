//! Requests that hold back retention or stop writes: readers, grants, the archive and demotions.

use super::client::{Client, Request, Requests};
use crate::mix::Workload;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::grants::Share;
use synod_log::value::{
    ArchiveOperation, Checkpoint, CheckpointOperation, ConsumerOperation, DemotionOperation, GrantOperation,
    HistoryOperation, Operation,
};
use synod_log::{ClusterId, Digest, limits};

/// The grants, each with its share of the tables in percent.
const SHARES: [(&str, u8); 2] = [("small", 1), ("large", 50)];
const READER_NAMES: [&str; 2] = ["first", "second"];

pub(super) const READERS: Requests = &[(12, move_consumer), (6, remove_consumer), (5, change_checkpoint)];
pub(super) const GRANTS: Requests = &[(3, set_hold_limits), (1, release_grant)];
pub(super) const ARCHIVE: Requests = &[(3, change_hold), (1, set_tiering)];
pub(super) const DEMOTION: Requests = &[(3, change_demotion)];

/// Some runs have more consumers than the smallest share allows. In the others, the log is often without one.
fn has_many_consumers(client: &Client<'_>) -> bool {
    client.mix.has(Workload::Grants) && client.mix.streams > 2
}

fn consumer_name(client: &mut Client<'_>) -> String {
    let count = if has_many_consumers(client) { 100 } else { 1 };
    format!("consumer-{}", client.random.below(count))
}

fn move_consumer(client: &mut Client<'_>) -> Option<Request> {
    let (name, index) = (consumer_name(client), client.index());
    if has_many_consumers(client) && client.random.chance(600) {
        // Spread over all owners, the consumers of one run would hardly ever fill a share.
        let (grant, percent) = SHARES[0];
        let smallest = Share { grant: grant.to_owned().into(), percent };
        let register = ConsumerOperation::Set { name, index: client.state.last_index() };
        return Some(Operation::Consumer(register).with_grant(Some(smallest)).into());
    }
    let operation = match client.random.below(6) {
        0 => ConsumerOperation::Advance { name, index },
        1 => ConsumerOperation::Seek { name, index },
        2 => ConsumerOperation::Lease { name, index, expiry: *limits::CONSUMER_EXPIRY.start() },
        _ => ConsumerOperation::Set { name, index },
    };
    Some(Operation::Consumer(operation).into())
}

fn remove_consumer(client: &mut Client<'_>) -> Option<Request> {
    Some(Operation::Consumer(ConsumerOperation::Remove { name: consumer_name(client) }).into())
}

fn change_checkpoint(client: &mut Client<'_>) -> Option<Request> {
    let name = client.name(&READER_NAMES);
    let newest = client.state.checkpoints().get(&name).last().filter(|_| client.random.chance(300));
    let index = newest.map_or_else(|| client.index(), |newest| newest.index);
    let checkpoint = Checkpoint { index, length: 1, digest: Digest([client.random.bits() as u8; 32]) };
    let operation = match client.random.below(8) {
        0 => CheckpointOperation::Prune { name },
        1..5 => CheckpointOperation::Delete { name },
        _ => CheckpointOperation::Save { name, checkpoint },
    };
    Some(Operation::Checkpoint(operation).into())
}

pub(super) fn share(client: &mut Client<'_>) -> Share {
    let (grant, percent) = client.random.one_of(&SHARES);
    Share { grant: grant.to_owned().into(), percent }
}

/// Usually sets the same limit again, since a new one restarts the count.
fn set_hold_limits(client: &mut Client<'_>) -> Option<Request> {
    let mut limits = BTreeMap::new();
    if client.random.chance(900) {
        limits.insert(SHARES[0].0.to_owned().into(), Duration::from_secs(2));
    }
    Some(Operation::Grants(GrantOperation::SetHoldLimits(limits)).into())
}

fn release_grant(client: &mut Client<'_>) -> Option<Request> {
    Some(Operation::Grants(GrantOperation::Release(share(client).grant)).into())
}

fn change_hold(client: &mut Client<'_>) -> Option<Request> {
    let operation = match client.random.below(6) {
        0 => ArchiveOperation::Release,
        1 => ArchiveOperation::Hold { destination: 2 },
        _ => ArchiveOperation::Hold { destination: 1 },
    };
    Some(Operation::Archive(operation).into())
}

/// Files are verified and recalled, which pins the hold. Evictions need an object store: see `tests/sim/archive/tiering`.
fn set_tiering(client: &mut Client<'_>) -> Option<Request> {
    let is_enabled = !client.state.history().tiering.is_enabled;
    Some(Operation::from(HistoryOperation::SetTiering { is_enabled, local_bytes: None }).into())
}

pub(super) fn change_demotion(client: &mut Client<'_>) -> Option<Request> {
    let successor = match client.state.demotions().current() {
        Some(current) if client.random.chance(800) => current.successor,
        _ => ClusterId([client.random.one_of(&[1, 2]); 16]),
    };
    let operation = client.random.one_of(&[
        DemotionOperation::Prepare(successor),
        DemotionOperation::Commit(successor),
        DemotionOperation::Abort(successor),
        DemotionOperation::Force { successor, index: client.state.last_index() },
        DemotionOperation::Resume(successor),
    ]);
    Some(Operation::Demotion(operation).into())
}
