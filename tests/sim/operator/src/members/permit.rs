//! The permit to stop a voter, as the sidecar gives it.

use synod_operator::members::MemberResponse;
use synod_operator::model::names::{ClusterId, MemberId};
use synod_operator::model::report::MemberState;
use synod_operator::plan::StopPermit;

use super::{Disk, Members, majority};

/// Time after which a permit expires unless it is renewed, in milliseconds.
const PERMIT_TTL: i64 = 5_000;
/// Time without a leader after which nobody waits for the permit, in milliseconds.
const LEADERLESS_LIMIT: i64 = 10_000;

impl Members {
    pub(super) fn request_stop_permit(&mut self, now: i64, uid: &str, permit: StopPermit) -> MemberResponse {
        match self.objection(now, uid, permit.cluster, permit.member, permit.requires_all) {
            Some(objection) => MemberResponse::Objection(objection.to_owned()),
            None => MemberResponse::Done,
        }
    }

    /// One second of the preStop hook, or, with `is_past_hook`, of the renewals after it. Returns whether the process may end.
    pub fn hold_stop_permit(&mut self, now: i64, uid: &str, is_past_hook: bool) -> bool {
        let Some(process) = self.processes.get(uid).filter(|process| process.state == MemberState::Active)
        else {
            return true;
        };
        let (member, id) = (process.member, self.disks.get(&process.volume).and_then(Disk::log));
        let Some((id, log)) = id.and_then(|id| Some((id, self.logs.get_mut(&id)?))) else { return true };
        if is_past_hook {
            if let Some((_, until)) = log.permit.as_mut().filter(|(holder, _)| *holder == member) {
                *until = now + PERMIT_TTL;
            }
            return true;
        }
        let is_leaderless = log.leaderless_since.is_some_and(|since| now - since >= LEADERLESS_LIMIT);
        // A member that is cut off gives up in the same way, and no quorum has it meanwhile.
        let is_cut_off = self.leader_process(id).is_some() && !self.follows_leader(id, member);
        is_leaderless || is_cut_off || self.objection(now, uid, id, member, false).is_none()
    }

    /// Takes the permit for `member`, by what the process at `uid` can see. Returns why that is not possible.
    fn objection(
        &mut self,
        now: i64,
        uid: &str,
        id: ClusterId,
        member: MemberId,
        requires_all: bool,
    ) -> Option<&'static str> {
        let log = self.logs.get(&id)?;
        let voters = log.voters();
        if (!voters.contains(&member) && now >= log.pending_until) || voters.len() <= 2 {
            return None;
        }
        if self.leader_process(id).is_none() {
            return Some("no leader is known");
        }
        let others = voters.iter().filter(|voter| **voter != member);
        let works =
            |voter: &&MemberId| self.is_acknowledging(uid, **voter) && self.follows_leader(id, **voter);
        let needed = if requires_all { others.clone().count() } else { majority(voters.len()) };
        if others.filter(works).count() < needed {
            return Some("other voters do not work");
        }
        if log.permit.is_some_and(|(holder, until)| holder != member && now < until) {
            return Some("another voter is stopping");
        }
        self.logs.get_mut(&id)?.permit = Some((member, now + PERMIT_TTL));
        None
    }
}
