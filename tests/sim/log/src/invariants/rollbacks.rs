//! A volume that was rolled back becomes active only if its peers had no way to prevent that (docs: reference/reliability.md,
//! "Limits", 1).
//!
//! Every such volume is started. Its *witnesses* are the members that must remember a later write. Whether they had a way is
//! decided afterwards, from what was delivered and when.

use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::SystemState;
use synod_paxos::{Incoming, Instant, MemberId, Message};

/// The handshake of a process on a volume that was rolled back.
#[derive(Debug, Default)]
struct Start {
    /// By its own clock.
    at: Instant,
    /// The shortest election timeout that its log has had since.
    timeout: Option<std::time::Duration>,
    witnesses: BTreeSet<MemberId>,
    nonces: BTreeSet<u64>,
    responders: BTreeSet<MemberId>,
}

/// The newest start of each volume that was rolled back.
#[derive(Debug, Default)]
pub struct Rollbacks(BTreeMap<MemberId, Start>);

impl Rollbacks {
    /// Records a start on such a volume.
    pub fn on_start(&mut self, member: MemberId, at: Instant, witnesses: BTreeSet<MemberId>) {
        self.0.insert(member, Start { at, witnesses, ..Start::default() });
    }

    /// Records that a member may have forgotten its peers' counters.
    pub fn on_data_loss(&mut self, member: MemberId) {
        for start in self.0.values_mut() {
            start.witnesses.remove(&member);
        }
    }

    /// Records a message that a member sends.
    pub fn on_sent(&mut self, from: MemberId, message: &Message) {
        if let Message::Hello(hello) = message
            && let Some(start) = self.0.get_mut(&from)
        {
            start.nonces.insert(hello.nonce);
        }
    }

    /// Records a message that its receiver does not drop.
    pub fn on_delivered(&mut self, incoming: &Incoming) {
        if let Message::Welcome(welcome) = &incoming.message
            && let Some(start) = self.0.get_mut(&incoming.to)
            && start.nonces.contains(&welcome.nonce)
        {
            start.responders.insert(incoming.from);
        }
    }

    /// Records the state of a member; it may learn other settings while it waits.
    pub fn on_state(&mut self, member: MemberId, system: &SystemState) {
        if let Some(start) = self.0.get_mut(&member) {
            let timeout = system.settings().election.timeout;
            start.timeout = Some(start.timeout.map_or(timeout, |known| known.min(timeout)));
        }
    }

    /// Checks a member that has become active at `now` by its clock.
    ///
    /// # Errors
    /// Returns a violation unless every witness was silent for two election timeouts while a quorum responded.
    pub fn check_active(
        &self,
        member: MemberId,
        now: Instant,
        system: &SystemState,
    ) -> Result<(), Violation> {
        let Some(start) = self.0.get(&member) else { return Ok(()) };
        let fail =
            |why: &str| violation("a rolled-back disk never votes", format!("{member:?} {why}: {start:?}"));
        if !start.witnesses.is_disjoint(&start.responders) {
            return fail("is active although a witness has responded");
        }
        let has_waited = now.since(start.at) >= start.timeout.unwrap_or_default() * 2;
        if !start.witnesses.is_empty() && !has_waited {
            return fail("has not waited for a witness");
        }
        let mut responders = start.responders.clone();
        responders.insert(member);
        if !system.configurations().from(system.applied().next()).all(|c| c.has_quorum(&responders)) {
            return fail("is active without the responses of a quorum");
        }
        Ok(())
    }
}
