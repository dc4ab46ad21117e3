//! Whether a replica is live, and whether it keeps up. It answers instructions in order, so an answer also tells its position.

use super::{Pending, Session, Task};
use crate::features::machines::hosting::View;
use crate::features::machines::hosting::protocol::{Instruction, Step};
use crate::features::machines::roster::Listed;
use crate::types::{Index, Instant};
use core::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// A replica, or a member, that is silent for this long no longer counts as live.
pub(crate) const SILENCE: Duration = Duration::from_secs(15);
/// The same while it restores or saves, which may block it for as long as the state is large.
const BUSY_SILENCE: Duration = Duration::from_secs(300);
/// A replica lags if it lacks entries that are this old.
const MAX_DELAY: Duration = Duration::from_secs(8);
/// A remote replica stays listed for this long after its stream has ended, since it reconnects with each new token.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// The session of a replica that has diverged, or waits at a skipped entry, outlasts its stream by this time.
const VERDICT_TIME: Duration = Duration::from_secs(10);
const MAX_PENDING: usize = 64;

#[derive(Debug)]
pub(super) struct Liveness {
    pub(super) asked_at: Instant,
    answered_at: Instant,
    /// The position of its last answer.
    position: Index,
    /// An end of the log that it has yet to reach, and since when. `None` until it has caught up once.
    goal: Option<(Index, Instant)>,
    has_probed_tail: bool,
    /// When its stream ended.
    closed_at: Option<Instant>,
}

impl Liveness {
    pub(super) fn new(position: Index, now: Instant) -> Liveness {
        Liveness {
            asked_at: now,
            answered_at: now,
            position,
            goal: None,
            has_probed_tail: false,
            closed_at: None,
        }
    }
}

impl Session {
    pub(crate) fn close(&mut self, now: Instant) {
        if self.is_open() {
            self.liveness.closed_at = Some(now);
            self.note_unconfirmed(self.liveness.position);
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.liveness.closed_at.is_none()
    }

    pub(super) fn probe(&mut self, view: &View<'_>) -> Option<Step> {
        let has_arrived = self.has_reached_tail() && !self.liveness.has_probed_tail;
        if !has_arrived && view.now.since(self.liveness.asked_at) < PROBE_INTERVAL {
            return None;
        }
        if self.pending.len() >= MAX_PENDING || view.machine().is_none() {
            return self.keep_alive(view);
        }
        if let Some(flush) = self.flush(view.now) {
            return Some(flush);
        }
        self.liveness.has_probed_tail |= has_arrived;
        Some(self.ask(Task::Probe(self.has_reached_tail()), Instruction::Probe, view.now))
    }

    /// Shows the replica that the stream works, if nothing else has for a while.
    pub(super) fn keep_alive(&mut self, view: &View<'_>) -> Option<Step> {
        (view.now.since(self.last_message) >= PROBE_INTERVAL).then(|| self.tell(Instruction::Probe, view.now))
    }

    pub(super) fn note_answer(&mut self, answered: Option<&Pending>, view: &View<'_>) {
        let liveness = &mut self.liveness;
        liveness.answered_at = view.now;
        let Some(Pending {
            task: task @ (Task::Probe(_) | Task::Compare { .. } | Task::Restore(..)),
            index,
            ..
        }) = answered
        else {
            return;
        };
        liveness.position = *index;
        if liveness.goal.map_or(matches!(task, Task::Probe(true)), |(goal, _)| *index >= goal) {
            liveness.goal = Some((view.last_index, view.now));
        }
    }

    /// The position of the replica at its last answer.
    pub(super) fn answered_through(&self) -> Index {
        self.liveness.position
    }

    /// Whether the stream has ended, and no successor is expected.
    pub(crate) fn is_gone(&self, now: Instant) -> bool {
        let Some(closed_for) = self.liveness.closed_at.map(|time| now.since(time)) else { return false };
        // The report of a skipped entry is a request of its own. If it found no session, the replica would continue.
        let has_diverged = self.stop.as_ref().is_some_and(|stop| stop.cause.is_divergence());
        if has_diverged || self.comparing.is_held() {
            return closed_for >= VERDICT_TIME;
        }
        let may_return = self.spec.is_remote && self.stop.is_none();
        !may_return || closed_for >= RECONNECT_TIME
    }

    /// What the roster should say of this replica; `None` if it should not list it.
    pub(crate) fn listing(&self, view: &View<'_>) -> Option<Listed> {
        let Liveness { answered_at, position, goal, closed_at, .. } = self.liveness;
        let is_busy = self
            .pending
            .values()
            .any(|pending| matches!(pending.task, Task::Restore(..) | Task::Save | Task::Test(_)));
        // A replica that has not started is asked nothing while its member registers it.
        let is_live = !self.spec.is_started && self.pending.is_empty()
            || view.now.since(answered_at) < if is_busy { BUSY_SILENCE } else { SILENCE };
        if !self.spec.may_save || !is_live || self.stop.is_some() || self.is_over {
            return None;
        }
        // The saver keeps its turn while its snapshot delays it, or another replica would take one too.
        let keeps_up = goal.is_some_and(|(_, since)| view.now.since(since) < MAX_DELAY || self.is_saving());
        Some(Listed {
            name: self.spec.name.clone(),
            saves: closed_at.is_none() && self.offers_to_save(view),
            lagging_at: (!keeps_up).then_some(position),
        })
    }
}
