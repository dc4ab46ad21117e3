//! The condition `ZoneRedundant`. docs: design/operator-rules.md, "Zones".

use std::collections::BTreeMap;

use super::condition_value::{ConditionValue, condition_value};
use crate::crd::Reason;
use crate::model::names::{LABEL_ZONE, MemberId};
use crate::plan::{View, majority};

/// Whether a quorum would remain after the loss of any one zone; `None` if zones are neither known nor asked for.
pub(super) fn zone_condition(view: &View<'_>) -> Option<ConditionValue> {
    // The zones of other sites are not known here, and `SiteRedundant` says more.
    if view.desired.has_other_sites() {
        return None;
    }
    let voters = view.voters();
    let mut zones: BTreeMap<&str, Vec<MemberId>> = BTreeMap::new();
    for member in &voters {
        if let Some(zone) = view.member_ordinals.get(member).and_then(|ordinal| view.zone(*ordinal)) {
            zones.entry(zone).or_default().push(*member);
        }
    }
    if zones.is_empty() && view.desired.spec.leader.is_none() {
        return None;
    }
    if zones.values().map(Vec::len).sum::<usize>() < voters.len() {
        let why = format!(
            "the zone of a voter is not known: its node needs the label {LABEL_ZONE}, and before Kubernetes 1.35 the operator \
             must be allowed to read nodes"
        );
        return Some(condition_value(None, Reason::ZoneUnknown, why));
    }
    let (total, quorum) = (voters.len(), majority(voters.len()));
    let (fullest, crowd) = zones.iter().max_by_key(|(_, members)| members.len())?;
    let is_essential = |members: &[MemberId]| {
        voters.iter().filter(|m| !members.contains(m) && view.is_participating(**m)).count() < quorum
    };
    let mut value = if total - crowd.len() < quorum {
        let advice = swap_advice(view, crowd).unwrap_or_else(|| "spread the voters over three zones".into());
        let why = format!(
            "the loss of zone {fullest} would stop the log, since it has {} of {total} voters: {advice}",
            crowd.len()
        );
        condition_value(false, Reason::VotersShareZone, why)
    } else if let Some((zone, _)) = zones.iter().find(|(_, members)| is_essential(members)) {
        let why = format!("the loss of zone {zone} would stop the log while voters elsewhere are down");
        condition_value(false, Reason::VoterDown, why)
    } else {
        let names: Vec<&str> = zones.keys().copied().collect();
        condition_value(
            true,
            Reason::Healthy,
            format!("the log survives the loss of any one of {}", names.join(", ")),
        )
    };
    let vacant = view.desired.preferred_zones().iter().filter(|zone| !zones.contains_key(zone.as_str()));
    value.message.extend(vacant.map(|zone| format!("; no voter is in the preferred zone {zone}")));
    Some(value)
}

/// How to move a vote from the voters of one zone to a learner, if that would spread them better.
fn swap_advice(view: &View<'_>, crowd: &[MemberId]) -> Option<String> {
    let ordinal = |member: &MemberId| view.member_ordinals.get(member).copied();
    let learners = view.config?.members.iter().filter(|m| !m.voter && view.is_healthy(m.member));
    let fewest = learners.filter_map(|m| view.voters_in_zone_of(ordinal(&m.member)?)).min()?;
    let name = &view.desired.name;
    let pod = name.pod(crowd.iter().filter_map(ordinal).max()?);
    (fewest + 1 < crowd.len()).then(|| {
        format!(
            "run `kubectl synod admin replace {} {pod}`, and a learner in another zone gets its vote",
            name.name
        )
    })
}
