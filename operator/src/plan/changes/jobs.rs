//! Decides which declarations of queues and schedules may be applied. docs: operator-rules.md, "Queues and schedules".

use std::collections::BTreeMap;

use serde_json::json;
use synod_proto::admin::v1::{
    DeclarationResult, ExistingQueue, JobDeclarationResults, QueuePreview, QueueStart,
};
use synod_proto::v1::QueryItem;

use super::gate::{Change, Gate, Relation};
use super::record::MAX_DELETED_QUEUES;
use crate::crd::{Declaration, DeclarationState, PaxosClusterSpec, Prerequisite, Queue, StartPosition};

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
}

impl JobReview {
    /// Whether a queue or a schedule is in this state.
    pub fn has(&self, state: DeclarationState) -> bool {
        self.queues.iter().chain(&self.schedules).any(|declaration| declaration.state == state)
    }
}

/// The start that the spec gives a queue, unless that is the beginning.
pub fn declared_start(spec: &PaxosClusterSpec, queue: &Queue) -> Option<QueueStart> {
    let start = queue.start.as_ref().filter(|start| start.at != Some(StartPosition::Beginning))?;
    let replaces_source = start.queue.as_ref().is_some_and(|source| !declares_queue(spec, source));
    Some(QueueStart { source: start.queue.clone().unwrap_or_default(), replaces_source, confirmed: false })
}

/// A member's result as a state.
pub fn declaration(DeclarationResult { name, is_current, error }: &DeclarationResult) -> Declaration {
    let message = Some(error.clone()).filter(|error| !error.is_empty());
    let state = match message {
        Some(_) => DeclarationState::Rejected,
        None if *is_current => DeclarationState::Applied,
        None => DeclarationState::Pending,
    };
    Declaration { name: name.clone(), state, message }
}

fn declares_queue(spec: &PaxosClusterSpec, name: &str) -> bool {
    spec.queues.iter().any(|queue| queue.name == name)
}

pub(super) fn review(gate: &mut Gate<'_>, spec: &PaxosClusterSpec, log: &JobDeclarationResults) -> JobReview {
    let mut reviewer = Reviewer { gate, spec, log, starts: BTreeMap::new() };
    JobReview { queues: reviewer.queues(), schedules: reviewer.schedules(), starts: reviewer.starts }
}

struct Reviewer<'a, 'g> {
    gate: &'a mut Gate<'g>,
    spec: &'a PaxosClusterSpec,
    log: &'a JobDeclarationResults,
    starts: BTreeMap<String, QueueStart>,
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
            let mut declared = declaration(result);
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
            if declared.state == DeclarationState::Pending || existing.contains_key(&queue.name) {
                self.gate.record.queues.insert(queue.name.clone());
            }
            all.push(declared);
        }
        all.sort_by_cached_key(|declared| {
            self.spec.queues.iter().position(|queue| queue.name == declared.name)
        });
        let mut deleted = 0;
        self.gate.record.queues.retain(|name| {
            if declares_queue(self.spec, name) {
                return true;
            }
            if !existing.contains_key(name) {
                deleted += 1;
                return deleted <= MAX_DELETED_QUEUES;
            }
            all.push(Declaration {
                name: name.clone(),
                state: DeclarationState::Retained,
                message: Some(RETAINED.into()),
            });
            true
        });
        all
    }

    /// Copies the gate's last decision into the state of a declaration.
    fn mark_as_waiting(&self, declared: &mut Declaration) {
        let change = self.gate.pending.last();
        let is_delayed = change.is_some_and(|change| change.waits_for == Prerequisite::GracePeriod);
        declared.state = if is_delayed { DeclarationState::Delayed } else { DeclarationState::Blocked };
        declared.message = change.map(|change| change.message.clone());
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

    fn may_update(&mut self, queue: &Queue, live: &ExistingQueue) -> bool {
        let items = query_items(live);
        let is_widened = !items.iter().any(|item| includes(item, &declared_item(queue)));
        let message = if is_narrowed(queue, live) || is_widened {
            let risk = match (is_narrowed(queue, live), is_widened) {
                (true, true) => {
                    "new entries that no longer match are skipped permanently, and others become its jobs"
                }
                (true, false) => "new entries that no longer match are skipped permanently",
                (false, _) => "more new entries become its jobs, even if another queue runs them too",
            };
            let former: Vec<String> =
                items.iter().map(|item| format!("types {:?} and tags {:?}", item.types, item.tags)).collect();
            format!(
                "from {} to types {:?} and tags {:?}: {risk}",
                former.join(" or "),
                queue.types,
                queue.tags
            )
        } else if live.run_redacted && queue.run_redacted != Some(true) {
            "without runRedacted, the jobs that an erasure has redacted are cancelled".to_owned()
        } else if self.gate.relation == Relation::Inherited {
            "the queue in the log has another query or other options".to_owned()
        } else {
            return true;
        };
        let values = format!("{message} {}", json!(queue));
        self.gate.confirm(Change { field: format!("queues[{}]", queue.name), values, message })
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
        if is_harmless
            || self.gate.relation == Relation::New
            || (mutant!(QueueStartNotRequired) && queue.start.is_none())
        {
            return true;
        }
        if queue.start.is_none() {
            let former = self.retained_rivals(queue).next().map_or("NAME", String::as_str);
            let message = format!(
                "the new queue would run every matching entry in the log, also those that another queue has finished. Say where \
                 it starts: `start: {{queue: {former}}}` to continue that queue, `start: {{at: Now}}`, or `start: {{at: Beginning}}`"
            );
            self.gate.block(field, message);
            return false;
        }
        let start = declared_start(self.spec, queue);
        let source = start.as_ref().map(|start| &start.source).filter(|source| !source.is_empty());
        if let Some(missing) = source.filter(|source| !self.log.existing_queues.contains_key(*source)) {
            self.gate.block(
                field,
                format!("start.queue names {missing}, which does not exist: choose another start"),
            );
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
            self.starts.insert(queue.name.clone(), QueueStart { confirmed, ..start });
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
            Some(QueueStart { source, .. }) => self
                .gate
                .record
                .renamed
                .get(source)
                .or_else(|| self.retained_rivals(queue).find(|name| *name != source)),
            None => former.next(),
        };
        match other {
            Some(other) => Some(format!("its start may repeat or skip jobs of the former queue {other}")),
            None => {
                (self.gate.relation == Relation::Inherited).then(|| "the log has no such queue".to_owned())
            }
        }
    }

    /// A queue whose narrower query waits, and that would share jobs with the new `queue` meanwhile.
    fn waits_to_give_up_jobs_of(&self, queue: &Queue) -> Option<&str> {
        let found = self.spec.queues.iter().find(|other| {
            let Some(live) = self.log.existing_queues.get(&other.name) else { return false };
            let field = format!("queues[{}]", other.name);
            let waits = self.gate.pending.iter().any(|change| change.field == field);
            waits && is_narrowed(other, live) && overlaps(queue, live)
        });
        found.map(|other| other.name.as_str())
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
                let mut declared = Declaration { name, state: DeclarationState::Pending, message: None };
                let message =
                    "it is no longer in the spec, and still runs. Once it is deleted, its ticks are skipped";
                self.delay_schedule(&mut declared, String::new(), message);
                removed.push(declared);
            }
        }
        let awaits_removal = removed.iter().any(|declared| declared.state != DeclarationState::Pending);
        let mut all = Vec::new();
        for (schedule, result) in self.spec.schedules.iter().zip(&self.log.schedules) {
            let (mut declared, exists) = (declaration(result), existing.contains(&schedule.name));
            let risk = if exists {
                Some("it replaces another version of the schedule, so ticks may be added or skipped")
            } else if self.gate.relation == Relation::Inherited {
                Some("the log has no such schedule")
            } else {
                awaits_removal.then_some("it may be the new name of a removed schedule that still runs, and would double its ticks")
            };
            if let Some(message) = risk.filter(|_| declared.state == DeclarationState::Pending) {
                self.delay_schedule(&mut declared, json!(schedule).to_string(), message);
            }
            if exists || declared.state == DeclarationState::Pending {
                self.gate.record.schedules.insert(schedule.name.clone());
            }
            all.push(declared);
        }
        all.extend(removed);
        all
    }

    fn delay_schedule(&mut self, declared: &mut Declaration, values: String, message: &str) {
        if !self.gate.delay(Change {
            field: format!("schedules[{}]", declared.name),
            values,
            message: message.to_owned(),
        }) {
            self.mark_as_waiting(declared);
        }
    }
}

/// The alternatives of a queue's query. An empty item matches every entry.
fn query_items(queue: &ExistingQueue) -> Vec<QueryItem> {
    let items = queue.query.clone().unwrap_or_default().items;
    if items.is_empty() { vec![QueryItem::default()] } else { items }
}

fn declared_item(queue: &Queue) -> QueryItem {
    QueryItem { types: queue.types.clone(), tags: queue.tags.clone() }
}

/// Whether the queue in the log takes entries that the declared one does not.
fn is_narrowed(queue: &Queue, live: &ExistingQueue) -> bool {
    !query_items(live).iter().all(|item| includes(&declared_item(queue), item))
}

/// Whether every entry that matches `inner` also matches `outer`.
fn includes(outer: &QueryItem, inner: &QueryItem) -> bool {
    let has_every_type = !inner.types.is_empty() && inner.types.iter().all(|name| outer.types.contains(name));
    (outer.types.is_empty() || has_every_type) && outer.tags.iter().all(|tag| inner.tags.contains(tag))
}

/// Whether an entry can be a job of both queues. It has one type, but any number of tags.
fn overlaps(queue: &Queue, other: &ExistingQueue) -> bool {
    let shares_type =
        |item: &QueryItem| item.types.is_empty() || item.types.iter().any(|name| queue.types.contains(name));
    queue.types.is_empty() || query_items(other).iter().any(shares_type)
}
