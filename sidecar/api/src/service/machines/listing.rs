//! What administrators see of machines and their replicas.

use super::messages::explain;
use crate::convert;
use synod_log::checkpoints::Checkpoints;
use synod_log::machines::{Listed, Machine, Standing, Stop};
use synod_log::{Index, Settings};
use synod_member::maintenance::checkpoints::to_proto;
use synod_member::replica::driver::Handle;
use synod_proto::v1::{ListMachinesResponse, MachineInfo, ReplicaInfo, ReplicaState};

const UNVERIFIED: &str = "its present state has not agreed with another replica or a checkpoint. If that lasts, give the machine a `digest` \
                          that is the same for equal states";

/// All machines, as far as this member has applied the log.
pub(crate) fn describe_all(handle: &Handle) -> ListMachinesResponse {
    let last_index = handle.position().index;
    let checkpoints = handle.checkpoints().borrow().clone();
    let machines = handle.machines().borrow().clone();
    let level = handle.summary().settings.map(|settings| settings.format_level);
    // Every replica saves a checkpoint at its first start, so a log without any has no replica to warn about.
    let too_low =
        level.filter(|level| *level < Settings::MACHINES_LEVEL && checkpoints.by_name().next().is_some());
    let unchecked = too_low.map(|level| {
        format!(
            "replicas are unchecked, because the log has format level {level}: when you no longer need to roll back Synod, \
             raise it to {} with `synod admin settings --format-level`",
            Settings::MACHINES_LEVEL
        )
    });
    ListMachinesResponse {
        machines: machines.all().iter().map(|machine| describe(machine, &checkpoints, last_index)).collect(),
        unchecked: unchecked.unwrap_or_default(),
    }
}

fn describe(machine: &Machine, checkpoints: &Checkpoints, last_index: Index) -> MachineInfo {
    let (name, input, roster) = (machine.name(), machine.input(), machine.roster());
    let newest = checkpoints.get(name).last();
    let valid_through = newest.map_or(Index(0), |newest| checkpoints.valid_through(name, newest.index));
    let is_current = newest.is_some() && machine.last_input(last_index) <= valid_through;
    let running =
        roster.running().map(|(listed, _)| running(listed, machine.standing(listed.name.id), last_index));
    let mut replicas: Vec<ReplicaInfo> =
        running.chain(roster.stops().iter().map(|stop| stopped(stop, name, last_index))).collect();
    replicas.sort_by(|one, other| one.pod.cmp(&other.pod));
    let saved = newest.and_then(|newest| machine.checkpoint_time(newest.index));
    MachineInfo {
        name: name.to_owned(),
        query: Some(convert::query_to_proto(input.commands())),
        tombstones: input.categories().map(str::to_owned).collect(),
        all_tombstones: input.has_all_tombstones(),
        checkpoint: newest.map(to_proto),
        checkpoint_time: saved.map(|time| synod_proto::timestamp(time.0)),
        valid_through: if is_current { last_index.max(valid_through).0 } else { valid_through.0 },
        replicas,
        blocked_releases: roster.blocked_releases().map(str::to_owned).collect(),
    }
}

fn running(Listed { name, lagging_at, .. }: &Listed, standing: &Standing, last_index: Index) -> ReplicaInfo {
    let (state, reason) = match standing {
        Standing::Agreed(_) => (ReplicaState::Agreed, String::new()),
        Standing::Differs(index) => (
            ReplicaState::Differs,
            format!(
                "its state differed from that of another replica at index {index}, although they agreed before: check that \
                 `apply` is deterministic, and the same in all releases"
            ),
        ),
        Standing::Unverified | Standing::Stopped(..) => (ReplicaState::Unverified, UNVERIFIED.to_owned()),
    };
    ReplicaInfo {
        pod: name.pod.clone(),
        release: name.release.clone(),
        state: state.into(),
        lag: lagging_at.map_or(0, |position| last_index.0.saturating_sub(position.0)),
        reason,
    }
}

fn stopped(stop: &Stop, machine: &str, last_index: Index) -> ReplicaInfo {
    ReplicaInfo {
        pod: stop.replica.pod.clone(),
        release: stop.replica.release.clone(),
        state: ReplicaState::Stopped.into(),
        lag: last_index.0.saturating_sub(stop.index.0),
        reason: explain(stop, machine),
    }
}
