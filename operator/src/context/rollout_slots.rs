//! Limits how many clusters an operator upgrade rolls at once. The StatefulSet of a cluster that holds a slot is annotated,
//! so the slot survives a restart of the operator. docs: design/operator-rules.md, "Operator upgrades".

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use kube::runtime::watcher::{Error, Event};
use parking_lot::Mutex;

use crate::error::http_status;
use crate::model::names::ANNOTATION_ROLLOUT_SLOT;

/// The rollout slots of all clusters, by their UIDs.
pub struct RolloutSlots {
    limit: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether a cluster has a slot. `false` outweighs an annotation that is not removed yet.
    held: BTreeMap<String, bool>,
    /// Scopes whose StatefulSets are not listed yet: any of them may have a slot.
    unlisted: BTreeSet<String>,
}

impl RolloutSlots {
    /// Slots of which `limit` can be held at a time.
    pub fn new(limit: usize) -> RolloutSlots {
        RolloutSlots { limit, state: Mutex::default() }
    }

    /// Grants no new slot until the watch of `scope`, a namespace or empty for all, has listed its StatefulSets.
    pub fn block_until_listed(&self, scope: &str) {
        self.state.lock().unlisted.insert(scope.to_owned());
    }

    /// Processes what the watch of the StatefulSets of `scope` reports.
    pub fn record<K: ResourceExt>(&self, scope: &str, reported: &Result<Event<K>, Error>) {
        let owner = |set: &K| set.owner_references().first().map(|owner| owner.uid.clone());
        match reported {
            Ok(Event::InitApply(set)) if set.annotations().contains_key(ANNOTATION_ROLLOUT_SLOT) => {
                owner(set).iter().for_each(|uid| self.restore(uid));
            }
            // Its PaxosCluster may have been deleted before this operator started.
            Ok(Event::Delete(set)) => owner(set).iter().for_each(|uid| self.forget(uid)),
            Ok(Event::InitDone) => drop(self.state.lock().unlisted.remove(scope)),
            // No cluster is rolled in a namespace without permissions.
            Err(Error::InitialListFailed(error)) if http_status(error) == Some(403) => {
                self.state.lock().unlisted.remove(scope);
            }
            _ => {}
        }
    }

    /// Records that a cluster's StatefulSet has the annotation.
    pub fn restore(&self, uid: &str) {
        self.state.lock().held.entry(uid.to_owned()).or_insert(true);
    }

    /// Whether a cluster has a slot.
    pub fn has_slot(&self, uid: &str) -> bool {
        self.state.lock().held.get(uid) == Some(&true)
    }

    /// Gives a cluster a slot if one is free. Returns whether it has one.
    pub fn try_acquire(&self, uid: &str) -> bool {
        let State { held, unlisted } = &mut *self.state.lock();
        if unlisted.is_empty() && held.values().filter(|held| **held).count() < self.limit {
            held.insert(uid.to_owned(), true);
        }
        held.get(uid) == Some(&true)
    }

    /// Releases a cluster's slot, if it has one.
    pub fn release(&self, uid: &str) {
        self.state.lock().held.insert(uid.to_owned(), false);
    }

    /// Forgets a cluster that is gone.
    pub fn forget(&self, uid: &str) {
        self.state.lock().held.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::StatefulSet;
    use serde_json::json;

    use super::*;

    fn set_with_slot(owner: &str) -> StatefulSet {
        let owner = json!({ "apiVersion": "v", "kind": "PaxosCluster", "name": "a", "uid": owner });
        let metadata =
            json!({ "annotations": { ANNOTATION_ROLLOUT_SLOT: "true" }, "ownerReferences": [owner] });
        serde_json::from_value(json!({ "metadata": metadata })).unwrap()
    }

    /// Whichever cluster a new process reconciles first, the one that was being rolled keeps its slot.
    #[test]
    fn held_slot_survives_operator_restart() {
        let rollout_slots = RolloutSlots::new(1);
        rollout_slots.block_until_listed("");
        assert!(!rollout_slots.try_acquire("b"), "the sets are not listed yet");
        rollout_slots.record("", &Ok(Event::InitApply(set_with_slot("a"))));
        rollout_slots.record("", &Ok(Event::<StatefulSet>::InitDone));
        assert!(!rollout_slots.try_acquire("b") && rollout_slots.try_acquire("a"));
        rollout_slots.release("a");
        rollout_slots.record("", &Ok(Event::InitApply(set_with_slot("a"))));
        assert!(rollout_slots.try_acquire("b"), "an annotation that is not removed yet holds up nothing");
    }

    #[test]
    fn deleting_statefulset_releases_slot() {
        let rollout_slots = RolloutSlots::new(1);
        rollout_slots.record("", &Ok(Event::InitApply(set_with_slot("a"))));
        rollout_slots.record("", &Ok(Event::Delete(set_with_slot("a"))));
        assert!(rollout_slots.try_acquire("b"));
    }
}
