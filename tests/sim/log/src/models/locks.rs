//! One lock as a list of contenders (docs: design/state.md, "Waiters"). Tokens grow, a client keeps the lock for as
//! long as it may believe so and no longer than its TTL, waiters are served in order, and no append passes with an old
//! token.

use super::transition::{Intent, Transition};
use crate::clocks::Clocks;
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use bytes::Bytes;
use std::time::Duration;
use synod_log::grants::Owner;
use synod_log::locks::{LockAction, LockRequest};
use synod_log::value::{DemotionOperation, Operation, Value};
use synod_log::{ApplyError, MemberId, SystemState};

/// A backup of the state is restored, and another one taken, once in this many slots.
const RESTORE_INTERVAL: u64 = 128;

#[derive(Debug)]
struct Contender {
    holder: String,
    value: Bytes,
    owner: Owner,
    ttl: Duration,
    /// The log time of its last renewal, and the clocks when its client sent that.
    renewed: (Duration, Clocks),
    /// The log time at which its client gives up, unless it holds the lock by then.
    timeout: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct LockModel {
    name: String,
    /// The holder first.
    contenders: Vec<Contender>,
    /// The holder's token.
    token: Option<u64>,
    /// Every token so far.
    pub(crate) tokens: Vec<u64>,
    backup: Option<SystemState>,
    /// The token and the value according to a watch, which learns only of changes.
    watched: Option<(u64, Bytes)>,
}

impl LockModel {
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let had_waiters = self.contenders.len() > 1;
        self.expire(step, coverage)?;
        self.remove(&|_, contender| step.releases(&contender.owner));
        match step.outcome() {
            Some((_, Err(ApplyError::Demoted(_) | ApplyError::Recheck))) | None => {}
            Some((Operation::Lock(operation), result)) => {
                self.name.clone_from(&operation.name);
                let expected = self.apply(step, intent, &operation.action).err();
                ensure!(
                    result.as_ref().err() == expected.as_ref(),
                    "only the holder renews a lock",
                    "{:?}",
                    step.command
                );
            }
            Some((operation, result)) => {
                if let Some(lock) =
                    operation.as_append().and_then(|append| append.preconditions.as_ref()?.lock.as_ref())
                {
                    let expected = match self.token == Some(lock.token) {
                        true => (None, 1),
                        false => (Some(&ApplyError::LockLost), 0),
                    };
                    let found = (result.as_ref().err(), step.entries.len());
                    ensure!(found == expected, "only the current token appends", "{lock:?}: {result:?}");
                    coverage.count_case(if result.is_ok() {
                        Case::AppendUnderLock
                    } else {
                        Case::AppendWithOldToken
                    });
                }
            }
        }
        coverage.count_case_if(
            had_waiters && self.token.is_none() && !self.contenders.is_empty(),
            Case::LockHandover,
        );
        self.compare(step.after)?;
        self.check_watch(step)?;
        if step.command.is_none()
            && step.after.applied().0.is_multiple_of(RESTORE_INTERVAL)
            && let Some(backup) = self.backup.replace(step.after.clone())
        {
            self.check_restore(backup, coverage)?;
        }
        Ok(())
    }

    fn check_watch(&mut self, step: &Transition<'_>) -> Result<(), Violation> {
        const PROPERTY: &str = "a watch gets each holder's arrival, values and end";
        let (before, locks) = (step.before.locks().changes().revision(), step.after.locks());
        for change in locks.changes().after(before).into_iter().flatten() {
            let holder = (change.status.token, change.status.value.clone());
            let follows = match &self.watched {
                None => !change.has_ended,
                Some(known) => known.0 == holder.0 && (known.1 == holder.1) == change.has_ended,
            };
            ensure!(follows, PROPERTY, "{change:?} after {:?}", self.watched);
            self.watched = (!change.has_ended).then_some(holder);
        }
        let holder = self.token.zip(self.contenders.first().map(|holder| holder.value.clone()));
        ensure!(self.watched == holder, PROPERTY, "it shows {:?}, not {holder:?}", self.watched);
        // A member that loads a snapshot computes the revision like this.
        let expected =
            2 * u128::from(locks.last_token()) - locks.held() as u128 + u128::from(locks.value_changes());
        ensure!(locks.changes().revision() == expected, PROPERTY, "the revision is not {expected}");
        Ok(())
    }

    /// Removes the contenders that `is_removed` selects, given their positions.
    fn remove(&mut self, is_removed: &dyn Fn(usize, &Contender) -> bool) {
        for position in (0..self.contenders.len()).rev() {
            if is_removed(position, &self.contenders[position]) {
                self.contenders.remove(position);
                self.token.take_if(|_| position == 0);
            }
        }
    }

    fn expire(&mut self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<(), Violation> {
        let is_expired = |contender: &Contender| contender.renewed.0 + contender.ttl <= step.after.log_time();
        for contender in self.contenders.iter().filter(|contender| is_expired(contender)) {
            // This holds only if no change of the leader counts any time twice.
            let waited = step.clocks.longest_span_since(&contender.renewed.1);
            ensure!(
                waited >= contender.ttl,
                "a lock lasts its TTL in real time",
                "{contender:?} after {waited:?}"
            );
            coverage.count_case(Case::LockExpired);
        }
        let has_given_up = |waiter: &Contender| waiter.timeout <= step.after.log_time();
        coverage.count_case_if(self.contenders.iter().skip(1).any(has_given_up), Case::WaiterTimedOut);
        self.remove(&|position, contender| is_expired(contender) || position > 0 && has_given_up(contender));
        Ok(())
    }

    fn apply(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        action: &LockAction,
    ) -> Result<(), ApplyError> {
        let (renewed, current) = ((step.after.log_time(), intent.sent), self.token);
        match action {
            LockAction::Acquire { request: LockRequest { holder, ttl, value }, wait } => {
                let timeout = renewed.0 + *wait;
                if let Some(known) = self.contenders.iter_mut().find(|known| known.holder == *holder) {
                    known.renewed = renewed;
                    (known.ttl, known.timeout) = (known.ttl.max(*ttl), timeout);
                } else {
                    let (holder, value, owner) = (holder.clone(), value.clone(), step.owner());
                    self.contenders.push(Contender { holder, value, owner, ttl: *ttl, renewed, timeout });
                }
                self.remove(&|position, other| position > 0 && wait.is_zero() && other.holder == *holder);
            }
            LockAction::Renew { token, ttl, value } if current == Some(*token) => {
                if let Some(value) = value {
                    self.contenders[0].value = value.0.clone();
                }
                self.contenders[0].renewed = renewed;
                self.contenders[0].ttl = self.contenders[0].ttl.max(ttl.unwrap_or_default());
            }
            LockAction::Renew { .. } => return Err(ApplyError::LockLost),
            LockAction::Release(token) => {
                self.remove(&|position, _| position == 0 && current == Some(*token))
            }
            LockAction::Leave(holder) => self.remove(&|_, other| other.holder == *holder),
        }
        Ok(())
    }

    fn compare(&mut self, state: &SystemState) -> Result<(), Violation> {
        let status = state.locks().status(&self.name);
        if !self.contenders.is_empty() && self.token.is_none() {
            ensure!(
                Some(&status.token) > self.tokens.last(),
                "lock tokens grow",
                "{status:?} after {:?}",
                self.tokens
            );
            self.token = Some(status.token);
            self.tokens.push(status.token);
        }
        let ttl = self.contenders.first().map(|holder| holder.ttl).unwrap_or_default();
        ensure!(
            status.ttl == ttl,
            "a holder has the longest TTL that it has asked for",
            "{status:?}, not {ttl:?}"
        );
        let expected = match &self.contenders[..] {
            [] => ("", 0, Some(0)),
            [first, waiters @ ..] => (first.holder.as_str(), waiters.len(), self.token),
        };
        let found = (status.holder.as_str(), status.waiters as usize, Some(status.token));
        ensure!(found == expected, "the first contender holds the lock", "{found:?}, not {expected:?}");
        let waiters = state.locks().waiter_ids(&self.name);
        let is_in_order = waiters.iter().eq(self.contenders.iter().skip(1).map(|waiter| &waiter.holder));
        ensure!(is_in_order, "waiters are listed in order", "{waiters:?}");
        Ok(())
    }

    /// Restores an earlier state beside the run. Its holder blocks the lock for one more TTL, under a token that nobody has had.
    fn check_restore(&self, mut state: SystemState, coverage: &mut Coverage) -> Result<(), Violation> {
        let (held, ballot) = (state.locks().status(&self.name), state.highest_ballot());
        if held.holder.is_empty() {
            return Ok(());
        }
        let mut apply = |value: Value| {
            state.apply_decoded(state.applied().next(), &value.encode(), value);
            state.locks().status(&self.name)
        };
        let wait = |advance| Value::Batch { ballot, advance, time: None, commands: Vec::new() };
        apply(Value::internal_batch(ballot, [Operation::Demotion(DemotionOperation::Reset)]));
        apply(Value::Recovered { members: [(MemberId(20_000), "restored".to_owned())].into() });
        let instant = Duration::from_nanos(1);
        let (restored, expired) = (apply(wait(held.ttl - instant)), apply(wait(instant)));
        let blocks_once =
            restored.holder == held.holder && restored.waiters == 0 && expired.holder.is_empty();
        ensure!(blocks_once, "a restored lock lasts one TTL", "{held:?}, {restored:?}, {expired:?}");
        ensure!(
            Some(&restored.token) > self.tokens.last(),
            "lock tokens grow across a restore",
            "{restored:?}"
        );
        coverage.count_case(Case::LockRestored);
        Ok(())
    }
}
