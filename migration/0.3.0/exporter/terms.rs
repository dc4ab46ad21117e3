//! Replaces the hashes of names in the state of a log that began with 0.2.0.
//!
//! Such a log hashes tags and types with a public function, and today every log has a secret key. A hash does not tell its name, so
//! the names are found among the entries and the rules. For a log that has a key already, nothing changes.

use serde_json::{Map, Value, json};
use std::collections::HashMap;
use synod_log::SystemState;
use synod_log::query::{TermHash, TermHasher, TermKey, category_of};
use synod_log::value::Entry;

pub(super) struct Terms {
    old: TermHasher,
    new: TermHasher,
    /// Each hash that the state has, with its replacement once that is known.
    renamed: HashMap<u64, Option<u64>>,
}

impl Terms {
    /// `queues` is the serialized part of the state.
    pub(super) fn new(state: &SystemState, key: TermKey, queues: &mut Value) -> Terms {
        let mut terms = Terms { old: state.hasher(), new: TermHasher::Keyed(key), renamed: HashMap::new() };
        let removals = &state.history().removals;
        terms.renamed.extend(removals.gaps.names().map(|term| (term.0, None)));
        replace_groups(queues, |group| {
            terms.renamed.insert(group, None);
            group
        });
        for name in removals.floors.types.keys() {
            terms.learn_name(|hasher| hasher.event_type(name));
        }
        for name in removals.floors.categories.keys() {
            terms.learn_name(|hasher| hasher.category(name));
        }
        terms
    }

    /// The hash function of the new log.
    pub(super) fn hasher(&self) -> TermHasher {
        self.new
    }

    pub(super) fn is_rekeyed(&self) -> bool {
        self.old != self.new
    }

    fn learn_name(&mut self, hash: impl Fn(TermHasher) -> TermHash) {
        if let Some(replacement) = self.renamed.get_mut(&hash(self.old).0) {
            *replacement = Some(hash(self.new).0);
        }
    }

    pub(super) fn learn(&mut self, entry: &Entry) {
        if !self.is_rekeyed() {
            return;
        }
        self.learn_name(|hasher| hasher.event_type(entry.type_bytes()));
        for tag in entry.tags() {
            self.learn_name(|hasher| hasher.tag(tag));
            self.learn_name(|hasher| hasher.category(category_of(tag).unwrap_or_default()));
        }
    }

    /// The new hash; `None` if no entry and no rule has the name.
    pub(super) fn rename(&self, term: u64) -> Option<u64> {
        if self.is_rekeyed() { self.renamed.get(&term).copied().flatten() } else { Some(term) }
    }

    /// A group whose name is unknown has no entry left, so any hash will do for it.
    pub(super) fn rename_groups(&self, queues: &mut Value) {
        replace_groups(queues, |group| self.rename(group).unwrap_or(group));
    }
}

fn values(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(Map::values_mut)
}

/// Visits each hash of an ordered group in the serialized queues.
fn replace_groups(queues: &mut Value, mut replace: impl FnMut(u64) -> u64) {
    for queue in values(&mut queues["by_name"]) {
        replace_value(&mut queue["last_refilled"], &mut replace);
        for job in values(&mut queue["jobs"]["records"]) {
            replace_value(&mut job["group"], &mut replace);
        }
        for job in values(&mut queue["dead_letters"]) {
            replace_value(&mut job["group"], &mut replace);
        }
        for timer in values(&mut queue["expedited"]) {
            replace_value(&mut timer["job"]["group"], &mut replace);
        }
        replace_keys(&mut queue["jobs"]["backlogs"], &mut replace);
        for fired in queue["filter"]["fired"].as_array_mut().into_iter().flatten() {
            replace_keys(&mut fired["groups"], &mut replace);
        }
    }
}

fn replace_value(group: &mut Value, replace: &mut impl FnMut(u64) -> u64) {
    *group = json!(group.as_u64().map(replace));
}

fn replace_keys(by_group: &mut Value, replace: &mut impl FnMut(u64) -> u64) {
    let Some(by_group) = by_group.as_object_mut() else { return };
    for (group, value) in std::mem::take(by_group) {
        by_group.insert(group.parse().map_or(group, |group| replace(group).to_string()), value);
    }
}
