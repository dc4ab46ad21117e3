//! Polls the leader between two reconciles, so that the disruption budget stops counting a partitioned voter within
//! seconds. A poll is one request to one member, and none to the API server. docs: design/operator-rules.md, "Budget".

use std::collections::BTreeSet;
use std::time::Duration;

use kube::Api;

use crate::apply;
use crate::build::{self, Kind};
use crate::context::{Context, LeaderPoll};
use crate::crd::PaxosCluster;
use crate::error::Error;
use crate::members::{MemberRequest, MemberResponse, target};
use crate::model::names::MemberId;
use crate::model::report::Report;
use crate::observe::Observation;
use crate::plan::{RoleLabel, View, majority};
use crate::validate::Desired;

/// Time between two polls. The leader needs an election timeout, by default as long, to notice a partition.
const INTERVAL: Duration = Duration::from_secs(1);

fn healthy_members(leader: &Report) -> BTreeSet<MemberId> {
    let peers = leader.peers.iter().filter(|peer| peer.connected && peer.caught_up);
    peers.map(|peer| peer.member).chain([leader.member]).collect()
}

/// Starts polling for the `pause` until the next reconcile, if the cluster has a leader and a budget that could allow an
/// eviction. Returns the time until the controller must call again.
pub(crate) fn start(
    ctx: &Context,
    desired: Desired,
    observation: &Observation,
    changes: Option<u64>,
    delay: Duration,
) -> Duration {
    let may_write = !desired.spec.paused && !observation.observed.deleting;
    let is_useful =
        may_write && delay > INTERVAL && observation.observed.budget.is_some() && !mutant!(LeaderNotPolled);
    let name = desired.name.clone();
    let Some(poll) = is_useful.then(|| LeaderPoll::new(ctx, desired, observation, changes?, delay)).flatten()
    else {
        return delay;
    };
    ctx.set_poll(&name.namespace, &name.name, poll);
    INTERVAL
}

/// Polls the leader, if a poll was started. Returns the time until the next poll; `None` if a reconcile is due.
pub(crate) async fn run(ctx: &Context, namespace: &str, name: &str) -> Result<Option<Duration>, Error> {
    let Some(poll) = ctx.take_poll(namespace, name) else { return Ok(None) };
    let left = Duration::try_from(poll.next_reconcile.duration_since(ctx.now())).unwrap_or_default();
    let is_unchanged = ctx.change_count(namespace, name) == Some(poll.changes)
        && poll
            .stamps
            .iter()
            .all(|(kind, name, stamp)| ctx.watch_cache.stamp(*kind, namespace, name) == *stamp);
    if !is_unchanged {
        return Ok(None);
    }
    let now_healthy = match ctx.members.send(&poll.leader, MemberRequest::Status).await {
        Ok(MemberResponse::Report(report)) if report.leads => healthy_members(&report),
        // Only a reconcile finds the new leader.
        Ok(_) => BTreeSet::new(),
        Err(_) => poll.healthy.iter().copied().filter(|member| *member != poll.leader_id).collect(),
    };
    if now_healthy == poll.healthy {
        if left.is_zero() {
            return Ok(None);
        }
        ctx.set_poll(namespace, name, poll);
        return Ok(Some(left.min(INTERVAL)));
    }
    // Update the labels before the reconcile, which waits seconds for an unreachable member.
    let relabel = |(member, label): &(MemberId, RoleLabel)| RoleLabel {
        counted: now_healthy.contains(member),
        ..label.clone()
    };
    let labels: Vec<RoleLabel> = poll.counted.iter().map(relabel).collect();
    // A leader without a quorum may be the one that is partitioned.
    let has_quorum = labels.iter().filter(|label| label.counted).count() >= poll.quorum;
    ctx.invalidate_reads(namespace, name);
    if has_quorum && (mutant!(PollTrustsCachedSpec) || is_writable(ctx, namespace, name).await?) {
        let desired = Desired { is_cached: false, ..poll.desired };
        apply::remove_from_budget(ctx, &desired, &labels).await?;
    }
    Ok(None)
}

/// Whether the cluster is neither paused nor being deleted now. A broken watch would not have reported either.
async fn is_writable(ctx: &Context, namespace: &str, name: &str) -> Result<bool, Error> {
    let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), namespace);
    let cluster = api.get_opt(name).await.map_err(Error::api("reading the PaxosCluster"))?;
    Ok(cluster.is_some_and(|cluster| !cluster.spec.paused && cluster.metadata.deletion_timestamp.is_none()))
}

impl LeaderPoll {
    fn new(
        ctx: &Context,
        desired: Desired,
        observation: &Observation,
        changes: u64,
        delay: Duration,
    ) -> Option<LeaderPoll> {
        let view = View::new(&desired, &observation.observed);
        // The voters of a log with several sites wait for the permit to stop, whatever the budget allows.
        let (pod, report) = view.leader.filter(|_| view.voters().len() >= 3 && !desired.has_other_sites())?;
        let ordinal = pod.own()?;
        let leader = target(
            &desired,
            ordinal,
            observation.observed.pods.get(&ordinal)?,
            &observation.access,
            report.trust,
        )?;
        let counted = view.voters().into_iter().filter_map(|member| {
            let ordinal = *view.member_ordinals.get(&member)?;
            let pod = observation.observed.pods.get(&ordinal).filter(|pod| pod.counted)?;
            Some((member, RoleLabel { ordinal, uid: pod.uid.clone(), role: "voter", counted: true }))
        });
        let mut counted: Vec<_> = counted.collect();
        counted.sort_by_key(|(_, label)| label.ordinal);
        let stamp = |(kind, name): (Kind, String)| {
            let stamp = ctx.watch_cache.stamp(kind, &desired.name.namespace, &name);
            (kind, name, stamp)
        };
        let stamps = build::supporting_names(&desired).into_iter().map(stamp).collect();
        let next_reconcile = ctx.now().checked_add(delay).ok()?;
        Some(LeaderPoll {
            healthy: healthy_members(report),
            leader,
            leader_id: report.member,
            counted,
            quorum: majority(view.voters().len()),
            changes,
            stamps,
            next_reconcile,
            desired,
        })
    }
}
