//! What the conditions say about the voters' disks: nearly full, full, or hanging.

use super::is_up;
use crate::crd::Reason;
use crate::model::report::{DiskSpace, Report};
use crate::plan::{View, majority};
use crate::status::backup::hold_advice;

/// A reason and its message.
type Finding = Option<(Reason, String)>;

/// Advice for a disk without free space.
const EXPAND_ADVICE: &str = "raise spec.storage.size, or let the log be trimmed (spec.retention), and confirm that to skip its grace period";
/// Advice for a disk that something other than the log has filled.
const FREE_SPACE_ADVICE: &str = "raise spec.storage.size, or delete the other files on the volumes";

/// Why the log accepts no appends, if disks are the cause: the leader's is full, or the voters that can write are not a
/// quorum but would be one with working disks. The last condition keeps a lost quorum from being blamed on a disk.
pub(super) fn append_blocker(view: &View<'_>) -> Finding {
    let voters = view.voters();
    let up = || voters.iter().filter(|m| is_up(view, **m) || view.unreachable_leader == Some(**m));
    let cannot_write =
        |r: &Report| r.disk_space == DiskSpace::Full || (r.disk_hangs && !mutant!(HungDisksIgnored));
    let writing =
        up().filter(|m| !view.observed.reports.values().any(|r| r.member == **m && cannot_write(r)));
    // If no member has started, none can say who votes.
    let count = if voters.is_empty() { view.max_possible_voters() } else { voters.len() };
    let needed = majority(count);
    let too_few = writing.count() < needed && up().count() + voters_waiting_for_space(view).count() >= needed;
    let leader_is_full = view.leader.is_some_and(|(_, leader)| leader.disk_space == DiskSpace::Full);
    if !leader_is_full && !too_few {
        return None;
    }
    match (full_disks(view), hung_disks(view)) {
        (Some((reason, message)), _) => Some((reason, format!("appends are rejected, {message}"))),
        (None, Some((reason, message))) => Some((reason, format!("appends wait, {message}"))),
        (None, None) => None,
    }
}

/// Voters whose disks are full.
pub(super) fn full_disks(view: &View<'_>) -> Finding {
    let waits = voters_waiting_for_space(view)
        .map(|o| format!("{} (it starts when there is space)", view.desired.name.pod(o)));
    let pods = pods_with_disk_space(view, DiskSpace::Full).chain(waits);
    // A member that has not started trims nothing.
    let advice = match voters_waiting_for_space(view).next() {
        Some(_) => FREE_SPACE_ADVICE.to_owned(),
        None => space_advice(view),
    };
    join_names(pods).map(|pods| (Reason::DiskFull, format!("disks are full: {pods}; {advice}")))
}

/// Voters whose disks are nearly full.
pub(super) fn nearly_full_disks(view: &View<'_>) -> Finding {
    let pods = join_names(pods_with_disk_space(view, DiskSpace::Low))?;
    Some((Reason::DiskLow, format!("disks are nearly full: {pods}; {}", space_advice(view))))
}

fn space_advice(view: &View<'_>) -> String {
    hold_advice(view).unwrap_or_else(|| EXPAND_ADVICE.to_owned())
}

/// Voters whose disks complete no writes.
pub(super) fn hung_disks(view: &View<'_>) -> Finding {
    let pods =
        join_names(voter_reports(view).filter(|(_, r)| r.disk_hangs).map(|(o, _)| view.desired.name.pod(o)))?;
    Some((
        Reason::DiskStalled,
        format!("disks complete no writes: {pods}; check their storage and their nodes"),
    ))
}

fn join_names(pods: impl Iterator<Item = String>) -> Option<String> {
    Some(pods.collect::<Vec<_>>().join(", ")).filter(|pods| !pods.is_empty())
}

fn pods_with_disk_space(view: &View<'_>, disk_space: DiskSpace) -> impl Iterator<Item = String> {
    let found = voter_reports(view).filter(move |(_, r)| r.disk_space == disk_space);
    found.map(|(o, r)| format!("{} ({} MiB free)", view.desired.name.pod(o), r.free_bytes >> 20))
}

/// The ordinals and reports of the voters that respond.
fn voter_reports<'a>(view: &View<'a>) -> impl Iterator<Item = (u32, &'a Report)> + use<'a> {
    let voters = view.voters();
    view.observed.reports.iter().filter(move |(_, r)| voters.contains(&r.member)).map(|(o, r)| (*o, r))
}

/// The ordinals of the voters that wait for space before they start; all that wait if the voters are not known.
fn voters_waiting_for_space(view: &View<'_>) -> impl Iterator<Item = u32> {
    let voters = view.voters();
    let votes = move |o: &u32| voters.is_empty() || view.members_at(*o).iter().any(|m| voters.contains(m));
    view.observed.disk_full.iter().copied().filter(votes)
}
