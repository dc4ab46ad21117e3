//! The permit to stop, which keeps the voters of several Kubernetes clusters from stopping together.
//!
//! No disruption budget spans clusters, so the log itself decides. A voter that wants to stop takes the lock `synod.stop`,
//! and then checks that the other voters that work are a quorum. Nobody releases the lock: it expires some seconds after its
//! holder's process has ended, and by then every member knows that the holder is gone. docs: design/sites.md, "The permit
//! to stop".

use crate::failure;
use crate::service::{RequestContext, Service};
use std::sync::Arc;
use std::time::Duration;
use synod_member::replica::driver::StatusReport;
use synod_member::replica::shared::Shared;
use synod_net::runtime::task::spawn;
use synod_paxos::MemberId;
use synod_paxos::status::{MemberState, PeerStatus};
use synod_proto::admin::v1::StopPermitResponse;
use synod_proto::v1::AcquireLockRequest;
use tokio::time::{sleep, timeout};
use tonic::{Code, Extensions, Status};

const LOCK_NAME: &str = "synod.stop";
/// Long enough for an eviction to reach the preStop hook, which then renews the lock.
const LOCK_TTL: Duration = Duration::from_secs(5);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// A member that asked for the permit and then kept running must not hold up all other stops forever.
const MAX_HOLD: Duration = Duration::from_hours(1);
/// Number of entries that a working voter may lack. It catches up with them in a fraction of a second.
const MAX_LAG_ENTRIES: u64 = 10_000;
/// Number of election timeouts without a leader after which nobody waits for the permit.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// What the state of the voters says about a stop.
enum Verdict {
    /// The stop cannot cost a quorum that waiting would keep.
    NeedsNoPermit,
    /// The other voters can do without this one, unless one of them stops too.
    CanBeSpared,
    NoLeader,
    /// These voters do not work, and so the log needs this one.
    Needed(Vec<String>),
}

/// Judges the stop of `leaving` by what one member has heard of its peers.
fn judge(report: &StatusReport, leaving: MemberId, requires_all: bool) -> Verdict {
    let status = &report.status;
    let Some((configuration, is_in_force)) = &report.configuration else { return Verdict::NeedsNoPermit };
    let voters: Vec<MemberId> = configuration.voters().collect();
    // Until a change is in force, a voter that it has demoted may still be needed.
    let has_no_vote = !voters.contains(&leaving) && *is_in_force;
    let is_inactive = leaving == status.member && status.state != MemberState::Active;
    if has_no_vote || is_inactive || voters.len() <= 2 {
        return Verdict::NeedsNoPermit;
    }
    let Some(leader) = status.leader else { return Verdict::NoLeader };
    let is_working = |peer: &PeerStatus| {
        let keeps_up = peer.lag_entries.is_some_and(|lag| lag <= MAX_LAG_ENTRIES);
        peer.connected && peer.leader == Some(leader) && keeps_up
    };
    let works = |voter: &MemberId| {
        *voter == status.member || status.peers.iter().any(|peer| peer.member == *voter && is_working(peer))
    };
    let others = voters.iter().copied().filter(|voter| *voter != leaving);
    let (working, failing): (Vec<MemberId>, Vec<MemberId>) = others.partition(works);
    let is_enough = if requires_all { failing.is_empty() } else { working.len() > voters.len() / 2 };
    if is_enough {
        return Verdict::CanBeSpared;
    }
    Verdict::Needed(failing.into_iter().map(|voter| report.name_of(voter)).collect())
}

/// The permit of one member.
pub(super) struct StopPermit {
    shared: Arc<Shared>,
    locks: Arc<Service>,
    member: MemberId,
}

impl StopPermit {
    pub(super) fn new(shared: &Arc<Shared>, locks: &Arc<Service>, member: MemberId) -> StopPermit {
        StopPermit { shared: shared.clone(), locks: locks.clone(), member }
    }

    /// Tries once to get the permit.
    pub(super) async fn request(&self, requires_all: bool) -> Result<StopPermitResponse, Status> {
        Ok(self.respond(self.acquire(requires_all).await?))
    }

    /// Tries once to get the permit, and then keeps it until this process ends.
    pub(super) async fn hold(self) -> Result<StopPermitResponse, Status> {
        let outcome = self.acquire(false).await?;
        let is_held = matches!(outcome, Ok(Verdict::CanBeSpared));
        let response = self.respond(outcome);
        if is_held {
            spawn(async move {
                tokio::select! {
                    () = self.shared.closed() => {}
                    _ = timeout(MAX_HOLD, self.renew_forever()) => {}
                }
            });
        }
        Ok(response)
    }

    async fn renew_forever(&self) {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if let Err(why) = self.lock().await {
                tracing::warn!("cannot renew the permit to stop: {why}");
            }
        }
    }

    /// The inner error says why the lock cannot be had.
    async fn acquire(&self, requires_all: bool) -> Result<Result<Verdict, String>, Status> {
        // A voter that cannot be spared must not keep the lock from one that can.
        match self.judge(requires_all).await? {
            Verdict::CanBeSpared => {}
            verdict => return Ok(Ok(verdict)),
        }
        match self.lock().await {
            // The previous holder may have stopped since the first check.
            Ok(()) => Ok(Ok(self.judge(requires_all).await?)),
            Err(why) => Ok(Err(why)),
        }
    }

    async fn judge(&self, requires_all: bool) -> Result<Verdict, Status> {
        let report = self.shared.handle().status().await.map_err(|_| failure::stopping())?;
        Ok(judge(&report, self.member, requires_all))
    }

    /// Takes or renews the lock. If the log rejects locks, as with full disks, the check of the voters decides alone.
    async fn lock(&self) -> Result<(), String> {
        // This member could take no lock until it has space, which may need the restart.
        if self.shared.handle().summary().is_behind_with_full_disk() {
            return Ok(());
        }
        let context =
            RequestContext::new(&Extensions::new(), Some(self.shared.handle().extend(LOCK_TIMEOUT)));
        let request = AcquireLockRequest {
            name: LOCK_NAME.to_owned(),
            holder: self.member.to_string(),
            ttl: Some(synod_proto::duration(LOCK_TTL)),
            ..AcquireLockRequest::default()
        };
        match self.locks.acquire_lock(&context, request).await.map_err(Status::from) {
            Ok(response) if response.acquired => Ok(()),
            Ok(_) => Err("another voter is stopping".to_owned()),
            Err(status) if matches!(status.code(), Code::ResourceExhausted | Code::FailedPrecondition) => {
                Ok(())
            }
            Err(status) => Err(format!("the lock {LOCK_NAME} cannot be taken: {}", status.message())),
        }
    }

    fn respond(&self, outcome: Result<Verdict, String>) -> StopPermitResponse {
        let mut leaderless_limit = None;
        let objection = match outcome {
            Ok(Verdict::NeedsNoPermit | Verdict::CanBeSpared) => String::new(),
            Ok(Verdict::NoLeader) => {
                let election = self.shared.handle().summary().settings.unwrap_or_default().election;
                leaderless_limit = Some(synod_proto::duration(election.timeout * LEADERLESS_TIMEOUTS));
                "no leader is known".to_owned()
            }
            Ok(Verdict::Needed(failing)) => format!("other voters do not work: {}", failing.join(", ")),
            Err(why) => why,
        };
        StopPermitResponse { objection, leaderless_limit }
    }
}
