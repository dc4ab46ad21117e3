//! A replica of the SDKs of 0.5.0, which the log does not know: it follows a raw subscription, and saves without a ticket.

use super::{CHECKPOINT_INTERVAL, Replica};
use crate::replicas::environment::Environment;
use crate::replicas::log::{Applied, NAME};
use crate::replicas::member::Member;
use crate::terms::HASHER;
use synod_log::history::Range;
use synod_log::machines::Cause;
use synod_log::query::Query;
use synod_log::retention::Footprint;
use synod_log::{Index, Instant};

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    /// The position and the time of its last attempt to save.
    saved: Index,
    saved_at: Instant,
}

impl Replica {
    pub(super) fn follow_subscription(&mut self, member: &Member, env: &mut Environment) {
        self.advance_upload(member, env);
        let (known, query) = (member.applied(), self.release.query(env.plan.commands));
        // A start reads linearizably.
        let is_current = member.has_link(env.now) && known.last_index == env.log.last_index();
        let is_compacted =
            self.applied < known.history.changed_match_or_deletion(&Footprint::of(&query, HASHER));
        if !self.is_started && !is_current {
            return;
        }
        if is_compacted || !self.is_started && !self.is_stored {
            return self.restore_newest(&known, env);
        }
        self.start(env);
        if self.applied < known.last_index {
            self.apply_page(&known, &query, env);
        } else {
            self.ready_at.get_or_insert(env.now);
        }
        let Subscriber { saved, saved_at } = self.subscriber;
        let unsaved = self.applied.0.saturating_sub(saved.0);
        let is_due = unsaved >= env.plan.checkpoint_every
            || unsaved > 0 && env.now.since(saved_at) >= CHECKPOINT_INTERVAL;
        if is_due && (member.leads() || self.place.sidecar.is_none()) {
            self.save(env);
        }
    }

    fn restore_newest(&mut self, known: &Applied, env: &mut Environment) {
        let Some(newest) = known.checkpoints.get(NAME).last() else { return self.save(env) };
        if newest.index <= self.applied && (self.is_started || self.is_stored) {
            self.stop = Some((Cause::Compacted, self.applied));
        } else if self.restore(newest, env) {
            self.start(env);
        } else {
            self.stop = Some((Cause::Failed("restore".into()), newest.index));
        }
    }

    fn apply_page(&mut self, known: &Applied, query: &Query, env: &mut Environment) {
        let range = Range { after: self.applied, through: known.last_index };
        let (page, range) = env.log.read(known, &query.terms(HASHER).with_all_tombstones(), range, 16);
        for (index, logged) in page {
            let entry = &logged.entry;
            let is_delivered = !entry.is_system() && (query.matches(entry) || query.may_be_changed_by(entry));
            if is_delivered && !self.apply(index, entry, env) {
                self.skip(index);
            }
        }
        self.applied = range.through;
        env.check_input(self);
    }

    fn save(&mut self, env: &mut Environment) {
        if self.upload.is_none() && self.place.may_save {
            self.subscriber = Subscriber { saved: self.applied, saved_at: env.now };
            self.begin_upload(None, env);
        }
    }
}
