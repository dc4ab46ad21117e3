//! Decides which declarations of queues and schedules may be applied. docs: design/operator-rules.md, "Queues and schedules".

use std::collections::BTreeMap;

use serde_json::json;
use synod_proto::admin::v1::{
    Backfill, DeclarationResult, ExistingQueue, JobDeclarationResults, QueuePreview, QueueStart,
};
use synod_proto::v1::Query;
use synod_types::Settings;

use super::gate::{Change, Gate, Relation};
use super::placeholders::{Demand, Origin, Placeholders, is_placeholder};
use super::record::MAX_DELETED_QUEUES;
use super::selectors::{Selector, Selectors};
use crate::crd::{Declaration, DeclarationState, PaxosClusterSpec, Queue, StartPosition};

const RETAINED: &str = "it is no longer in the spec, and still collects jobs, which hold back retention: delete it with \
                        `kubectl synod queue CLUSTER -- delete QUEUE`";

/// The state of everything that a spec declares or has declared. What is `Pending` may be applied now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JobReview {
    /// The queues.
    pub queues: Vec<Declaration>,
    /// The schedules. One that is not in the spec is to be deleted.
    pub schedules: Vec<Declaration>,
    /// Where the new queues start, unless at the beginning.
    pub starts: BTreeMap<String, QueueStart>,
    /// What applies now of the declarations that wait, by queue.
    pub partial_updates: BTreeMap<String, PartialUpdate>,
    /// The jobs that queues have missed since their declarations, by queue.
    pub backfills: BTreeMap<String, Backfill>,
    /// What holds such jobs.
    pub placeholders: Placeholders,
}

/// What a queue has in place of its declared values, while a part of its declaration waits.
#[derive(Clone, Debug, PartialEq)]
pub struct PartialUpdate {
    /// Its query.
    pub query: Query,
    /// Whether it runs redacted jobs.
    pub run_redacted: bool,
    /// The query in words.
    pub description: String,
}

impl JobReview {
    /// Whether a declared queue or a schedule is to be changed now.
    pub fn is_due(&self) -> bool {
        self.has(DeclarationState::Pending) || !self.partial_updates.is_empty()
    }

    /// Whether a queue or a schedule is in this state.
    pub fn has(&self, state: DeclarationState) -> bool {
        self.queues.iter().chain(&self.schedules).any(|declaration| declaration.state == state)
    }
}

/// The start that the spec gives a queue, unless that is the beginning.
pub fn declared_start(spec: &PaxosClusterSpec, queue: &Queue) -> Option<QueueStart> {
    let start = queue.start.as_ref()?;
    if start.at == Some(StartPosition::Beginning) {
        return None;
    }
    // A queue that continues one which has left the spec is a rename.
    let replaces_source = start.queue.as_ref().is_some_and(|source| !declares_queue(spec, source));
    Some(QueueStart { source: start.queue.clone().unwrap_or_default(), replaces_source, confirmed: false })
}

/// A member's result as a state.
pub fn declaration(DeclarationResult { name, is_current, error }: &DeclarationResult) -> Declaration {
    let (state, message) = if !error.is_empty() {
        (DeclarationState::Rejected, Some(error.clone()))
    } else if *is_current {
        (DeclarationState::Applied, None)
    } else {
        (DeclarationState::Pending, None)
    };
    Declaration { name: name.clone(), state, message }
}

fn declares_queue(spec: &PaxosClusterSpec, name: &str) -> bool {
    spec.queues.iter().any(|queue| queue.name == name)
}

/// The options that a queue sets and that need a format level, each with that level.
///
/// The pattern names every field, so a new one does not compile until it has a level here, or is known to need none.
fn required_levels(queue: &Queue) -> impl Iterator<Item = (&'static str, u32)> + use<> {
    let Queue {
        dead_letter_ttl,
        name: _,
        start: _,
        types: _,
        tags: _,
        categories: _,
        all_entries: _,
        order_by: _,
        max_per_group: _,
        dead_letter_type: _,
        on_dead_letter: _,
        run_redacted: _,
        lease: _,
        timeout: _,
        max_attempts: _,
        backoff: _,
        max_backoff: _,
        max_leased: _,
        rate: _,
        max_in_flight: _,
        max_dead_letters: _,
    } = queue;
    let options = [("deadLetterTtl", dead_letter_ttl.is_some(), Settings::DEAD_LETTER_TTL_LEVEL)];
    options.into_iter().filter(|(_, is_set, _)| *is_set).map(|(option, _, level)| (option, level))
}

/// Rejects a queue with an option that a log at this format level cannot have.
///
/// The member's result is not enough: a member of an older version skips an option that it does not know, and reports the queue as current.
fn reject_newer_options(queue: &Queue, format_level: u32) -> Option<Declaration> {
    let too_new = required_levels(queue).filter(|(_, level)| *level > format_level);
    let (option, needed) = too_new.max_by_key(|(_, level)| *level)?;
    let message = format!(
        "{option} needs format level {needed}, and the log is at {format_level}: when every member is upgraded, \
         raise the level with `synod admin settings --format-level {needed}`"
    );
    Some(Declaration { name: queue.name.clone(), state: DeclarationState::Rejected, message: Some(message) })
}

pub(super) fn review(
    gate: &mut Gate<'_>,
    spec: &PaxosClusterSpec,
    log: &JobDeclarationResults,
    format_level: u32,
) -> JobReview {
    let mut placeholders = Placeholders::new(log);
    if gate.relation == Relation::Inherited {
        // The spec of a standby may be months older than the entries that the source's queues have run.
        placeholders.declared_after = log.last_index();
    }
    let review = JobReview { placeholders, ..JobReview::default() };
    let mut reviewer = Reviewer { gate, spec, log, format_level, review };
    JobReview { queues: reviewer.queues(), schedules: reviewer.schedules(), ..reviewer.review }
}

struct Reviewer<'a, 'g> {
    gate: &'a mut Gate<'g>,
    spec: &'a PaxosClusterSpec,
    log: &'a JobDeclarationResults,
    format_level: u32,
    review: JobReview,
}

impl Reviewer<'_, '_> {
    fn queues(&mut self) -> Vec<Declaration> {
        let existing = &self.log.existing_queues;
        // A rename has failed or was undone if its source is not paused.
        self.gate.record.renamed.retain(|source, _| existing.get(source).is_some_and(|queue| queue.paused));
        let mut all = Vec::new();
        // A new queue may depend on the decision about an existing one.
        let mut ordered = Vec::from_iter(self.spec.queues.iter().zip(&self.log.queues));
        ordered.sort_by_key(|(queue, _)| !existing.contains_key(&queue.name));
        for (queue, result) in ordered {
            let mut declared =
                reject_newer_options(queue, self.format_level).unwrap_or_else(|| declaration(result));
            let may_proceed = match existing.get(&queue.name) {
                _ if declared.state == DeclarationState::Rejected => true,
                Some(live) => {
                    self.may_keep_name(queue) && (result.is_current || self.may_update(queue, live))
                }
                None => self.may_create(queue),
            };
            if !may_proceed {
                self.mark_as_waiting(&mut declared);
            }
            self.keep_jobs(queue, &mut declared);
            if declared.state == DeclarationState::Pending || existing.contains_key(&queue.name) {
                self.gate.record.queues.insert(queue.name.clone());
            }
            all.push(declared);
        }
        // The status lists the queues in the order of the spec.
        all.sort_by_cached_key(|declared| {
            self.spec.queues.iter().position(|queue| queue.name == declared.name)
        });
        all.extend(self.retained_queues());
        all
    }

    /// The queues that have left the spec and still exist. The operator never deletes one, since its jobs would be lost.
    fn retained_queues(&mut self) -> Vec<Declaration> {
        let mut retained = Vec::new();
        let mut deleted = 0;
        self.gate.record.queues.retain(|name| {
            if declares_queue(self.spec, name) {
                return true;
            }
            if !self.log.existing_queues.contains_key(name) {
                // The name is remembered, because a new queue may repeat the jobs of a deleted one.
                deleted += 1;
                return deleted <= MAX_DELETED_QUEUES;
            }
            retained.push(Declaration {
                name: name.clone(),
                state: DeclarationState::Retained,
                message: Some(RETAINED.into()),
            });
            true
        });
        retained
    }

    /// Copies the gate's last decision into the state of a declaration.
    fn mark_as_waiting(&self, declared: &mut Declaration) {
        declared.state = DeclarationState::Blocked;
        declared.message = self.gate.pending.last().map(|change| change.message.clone());
    }

    /// Sees to it that the queue gets the entries which were appended since its declaration, now or when it stops waiting.
    fn keep_jobs(&mut self, queue: &Queue, declared: &mut Declaration) {
        let demand = self.demand(queue, declared.state);
        if let Some(backfill) = self.review.placeholders.provide(self.log, &demand) {
            self.review.backfills.insert(queue.name.clone(), backfill);
            if declared.state == DeclarationState::Applied {
                declared.state = DeclarationState::Pending;
            }
        } else if let Some(live) = self.live_selectors(&queue.name)
            && live.beyond(&demand.permitted).is_empty()
            && demand.permitted.beyond(&live).is_empty()
        {
            // The queue has the part that need not wait.
            self.review.partial_updates.remove(&queue.name);
        }
    }

    fn demand<'q>(&self, queue: &'q Queue, state: DeclarationState) -> Demand<'q> {
        let declared = Selectors::declared(queue);
        let proceeds = matches!(state, DeclarationState::Pending | DeclarationState::Applied);
        let permitted = match self.review.partial_updates.get(&queue.name) {
            Some(update) => Selectors::of(Some(&update.query)),
            None if proceeds => declared.clone(),
            None => Selectors::default(),
        };
        let (start, former_name) = match declared_start(self.spec, queue) {
            None if queue.start.is_some() => (Origin::Beginning, None),
            Some(start) if start.replaces_source => (Origin::Declaration, Some(start.source)),
            Some(start) if self.log.existing_queues.contains_key(&start.source) => {
                (Origin::Source(start), None)
            }
            Some(_) | None => (Origin::Declaration, None),
        };
        if let Some(live) = self.live_selectors(&queue.name) {
            // For an existing queue, `start` is in the past: an added type begins at its own declaration.
            let missing = (declared.beyond(&live), Origin::Declaration);
            return Demand { queue: &queue.name, start, wanted: declared, missing, permitted };
        }
        // Until a rename, the queue runs its jobs under the former name.
        let under_former_name = former_name.and_then(|name| self.live_selectors(&name));
        let wanted = declared.beyond(&under_former_name.unwrap_or_default());
        // A queue that is created now finds its jobs itself, unless they begin at the edit, which has passed.
        let starts_at_declaration =
            start == Origin::Declaration && queue.start.is_some() && self.gate.relation != Relation::New;
        let missing = if proceeds && !starts_at_declaration { Selectors::default() } else { wanted.clone() };
        Demand { queue: &queue.name, missing: (missing, start.clone()), start, wanted, permitted }
    }

    /// What the queue with this name takes now; `None` if it does not exist.
    fn live_selectors(&self, name: &str) -> Option<Selectors> {
        Some(Selectors::of(self.log.existing_queues.get(name)?.query.as_ref()))
    }

    /// A renamed queue has stood still since, so the revert of a rename must not resume it.
    fn may_keep_name(&mut self, Queue { name, .. }: &Queue) -> bool {
        let Some(successor) = self.gate.record.renamed.get(name) else { return true };
        let message = format!(
            "it was paused when it was renamed to {successor}, and would repeat the jobs that have run there. To rename it back, \
             add `start: {{queue: {successor}}}`, and run `kubectl synod queue CLUSTER -- delete {name}`"
        );
        self.gate.block(format!("queues[{name}]"), message);
        false
    }

    /// Whether all of the declaration applies now. If not, the part that can do no harm still does.
    fn may_update(&mut self, queue: &Queue, live: &ExistingQueue) -> bool {
        let field = format!("queues[{}]", queue.name);
        let (current, declared) = (Selectors::of(live.query.as_ref()), Selectors::declared(queue));
        let (added, removed) = (declared.beyond(&current), current.beyond(&declared));
        let risks = self.risks_of_update(queue, live, &added, &removed);
        // The risks change as parts are applied, so only the declaration identifies the change.
        let change =
            Change { field: field.clone(), values: json!(queue).to_string(), message: risks.join("; ") };
        let is_permitted = risks.is_empty() || self.gate.confirm(change);
        if is_permitted {
            let Some(donor) = added.0.iter().find_map(|selector| self.donor_of(selector)) else {
                return true;
            };
            let message = format!(
                "it takes over jobs from {donor}, whose new query waits: confirm or revert that change"
            );
            self.gate.block(field, message);
        } else if self.gate.relation == Relation::Inherited {
            // The spec may be older than the log, so not even an added type is known to be wanted.
            return false;
        }

        // The partial update: types are removed once that is permitted, and added unless another queue would run them too.
        let mut next = current;
        if is_permitted {
            next.0.retain(|selector| !removed.0.contains(selector));
        }
        let waits = |selector: &Selector| {
            let is_unconfirmed = !is_permitted && self.rival_for(queue, selector).is_some();
            added.0.contains(selector) && (is_unconfirmed || self.donor_of(selector).is_some())
        };
        next.0.extend(declared.0.into_iter().filter(|selector| !waits(selector)));
        let taken = if next.is_empty() { "no type".to_owned() } else { next.describe() };
        let update = PartialUpdate {
            query: next.to_query(),
            run_redacted: queue.run_redacted == Some(true) || (live.run_redacted && !is_permitted),
            description: format!("takes the entries of {taken} while the rest of its change waits"),
        };
        self.review.partial_updates.insert(queue.name.clone(), update);
        false
    }

    /// The reasons why an update needs a confirmation.
    fn risks_of_update(
        &self,
        queue: &Queue,
        live: &ExistingQueue,
        added: &Selectors,
        removed: &Selectors,
    ) -> Vec<String> {
        let mut risks = Vec::new();
        if !removed.is_empty() {
            risks.push(format!(
                "new entries of {} that no longer match are skipped permanently",
                removed.describe()
            ));
        }
        for selector in &added.0 {
            if let Some(rival) = self.rival_for(queue, selector) {
                let entries = Selectors([selector.clone()].into()).describe();
                risks.push(format!(
                    "the entries of {entries} since this edit become its jobs, although {rival} runs them too"
                ));
            }
        }
        if live.run_redacted && queue.run_redacted != Some(true) {
            risks.push("without runRedacted, the jobs that an erasure has redacted are cancelled".to_owned());
        }
        if risks.is_empty() && self.gate.relation == Relation::Inherited {
            risks.push("the queue in the log has another query or other options".to_owned());
        }
        risks
    }

    /// A declared queue that takes these entries now, and is to give them up.
    fn donor_of(&self, selector: &Selector) -> Option<&str> {
        let donor = self.spec.queues.iter().find(|other| self.gives_up(other, selector))?;
        Some(&donor.name)
    }

    fn gives_up(&self, queue: &Queue, selector: &Selector) -> bool {
        self.live_selectors(&queue.name).is_some_and(|live| live.includes(selector))
            && !Selectors::declared(queue).includes(selector)
    }

    /// Another queue that would run some of these entries as well as `queue`.
    fn rival_for(&self, queue: &Queue, selector: &Selector) -> Option<&str> {
        for (name, live) in &self.log.existing_queues {
            let has_workers = !is_placeholder(name) && !self.gate.record.renamed.contains_key(name);
            if *name == queue.name || !has_workers {
                continue;
            }
            let selectors = match self.spec.queues.iter().find(|other| other.name == *name) {
                // A donor hands the entries over, so only what it keeps can overlap.
                Some(donor) if self.gives_up(donor, selector) => Selectors::declared(donor),
                _ => Selectors::of(live.query.as_ref()),
            };
            if selectors.overlaps(selector) {
                return Some(name);
            }
        }
        None
    }

    fn may_create(&mut self, queue: &Queue) -> bool {
        let field = format!("queues[{}]", queue.name);
        if let Some(other) = self.waits_to_give_up_jobs_of(queue) {
            let message = format!(
                "it would run the same jobs as {other}, whose new query waits: confirm or revert that change"
            );
            self.gate.block(field, message);
            return false;
        }
        let preview = self.log.previews.get(&queue.name).copied().unwrap_or_default();
        let is_harmless = preview.matching == 0 && self.retained_rivals(queue).next().is_none();
        if is_harmless || self.gate.relation == Relation::New {
            return true;
        }
        if queue.start.is_none() {
            inject!(QueueStartNotRequired, return true);
            let former = self.retained_rivals(queue).next().map_or("NAME", String::as_str);
            let message = format!(
                "the new queue would run every matching entry in the log, also those that another queue has finished. Say where \
                 it starts: `start: {{queue: {former}}}` to continue that queue, `start: {{at: Now}}`, or `start: {{at: Beginning}}`"
            );
            self.gate.block(field, message);
            return false;
        }
        let start = declared_start(self.spec, queue);
        if let Some(QueueStart { source, .. }) = &start
            && !source.is_empty()
            && !self.log.existing_queues.contains_key(source)
        {
            let message = format!("start.queue names {source}, which does not exist: choose another start");
            self.gate.block(field, message);
            return false;
        }
        let doubt = self.doubt_about_start(queue, start.as_ref(), preview);
        let confirmed = doubt.is_some();
        if let Some(message) = doubt
            && !self.gate.confirm(Change { field, values: json!(queue).to_string(), message })
        {
            return false;
        }
        if let Some(start) = start {
            if start.replaces_source {
                self.gate.record.renamed.insert(start.source.clone(), queue.name.clone());
                self.gate.record.queues.insert(start.source.clone());
            }
            self.review.starts.insert(queue.name.clone(), QueueStart { confirmed, ..start });
        }
        true
    }

    /// Why a start may repeat or skip jobs unasked. It stays in the manifest, so it may have been written for an earlier queue.
    fn doubt_about_start(
        &self,
        queue: &Queue,
        start: Option<&QueueStart>,
        preview: QueuePreview,
    ) -> Option<String> {
        let known = &self.gate.stored.queues;
        let mut former = known.iter().filter(|name| **name == queue.name || !declares_queue(self.spec, name));
        let other = match start.filter(|start| start.replaces_source) {
            Some(QueueStart { source, .. }) if !preview.is_exact => {
                return Some(format!(
                    "{source} has jobs that are running, scheduled or finished out of order, or another query, so some jobs would \
                     repeat or stay behind. The rename proceeds by itself when {source} has no unfinished job"
                ));
            }
            // The source may have been renamed before, or a third queue may have run the same jobs.
            Some(QueueStart { source, .. }) => match self.gate.record.renamed.get(source) {
                Some(earlier_successor) => Some(earlier_successor),
                None => self.retained_rivals(queue).find(|name| *name != source),
            },
            None => former.next(),
        };
        match other {
            Some(other) => Some(format!("its start may repeat or skip jobs of the former queue {other}")),
            None => {
                (self.gate.relation == Relation::Inherited).then(|| "the log has no such queue".to_owned())
            }
        }
    }

    /// A queue whose narrower query is not applied yet, and that would share jobs with the new `queue` meanwhile.
    fn waits_to_give_up_jobs_of(&self, queue: &Queue) -> Option<&str> {
        let wanted = Selectors::declared(queue);
        for other in &self.spec.queues {
            let Some(live) = self.live_selectors(&other.name) else { continue };
            let removed = live.beyond(&Selectors::declared(other));
            if removed.0.iter().any(|selector| wanted.overlaps(selector)) {
                return Some(&other.name);
            }
        }
        None
    }

    /// The queues that have left the spec without a successor, and may have the same jobs.
    fn retained_rivals(&self, queue: &Queue) -> impl Iterator<Item = &String> {
        self.gate.stored.queues.iter().filter(|name| {
            let is_retained =
                !declares_queue(self.spec, name) && !self.gate.record.renamed.contains_key(*name);
            is_retained && self.log.existing_queues.get(*name).is_some_and(|live| overlaps(queue, live))
        })
    }

    fn schedules(&mut self) -> Vec<Declaration> {
        let existing = &self.log.existing_schedules;
        self.gate.record.schedules.retain(|name| existing.contains(name));
        let mut removed = Vec::new();
        for name in self.gate.record.schedules.clone() {
            if self.spec.schedules.iter().all(|schedule| schedule.name != name) {
                let message = Some("it is no longer in the spec, and is to be deleted".to_owned());
                let mut declared = Declaration { name, state: DeclarationState::Pending, message };
                let message =
                    "it is no longer in the spec, and still runs. Once it is deleted, its ticks are skipped";
                self.guard_schedule(&mut declared, String::new(), message);
                removed.push(declared);
            }
        }
        let mut all = Vec::new();
        for (schedule, result) in self.spec.schedules.iter().zip(&self.log.schedules) {
            let (mut declared, exists) = (declaration(result), existing.contains(&schedule.name));
            let risk = if exists {
                "it replaces another version of the schedule, so ticks may be added or skipped"
            } else {
                "the log has no such schedule"
            };
            if declared.state == DeclarationState::Pending {
                self.guard_schedule(&mut declared, json!(schedule).to_string(), risk);
            }
            if exists || declared.state == DeclarationState::Pending {
                self.gate.record.schedules.insert(schedule.name.clone());
            }
            all.push(declared);
        }
        all.extend(removed);
        all
    }

    /// An edit of a schedule applies at once, because no revert takes back the ticks that it would append while it waited. Only a spec
    /// that may be older than its log needs a confirmation.
    fn guard_schedule(&mut self, declared: &mut Declaration, values: String, message: &str) {
        let change =
            Change { field: format!("schedules[{}]", declared.name), values, message: message.to_owned() };
        if self.gate.relation == Relation::Inherited && !self.gate.confirm(change) {
            self.mark_as_waiting(declared);
        }
    }
}

/// Whether an entry can be a job of both queues.
fn overlaps(queue: &Queue, other: &ExistingQueue) -> bool {
    let live = Selectors::of(other.query.as_ref());
    Selectors::declared(queue).0.iter().any(|selector| live.overlaps(selector))
}
