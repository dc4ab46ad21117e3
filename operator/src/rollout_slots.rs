//! Which clusters are being rolled because this version of the operator builds their pods differently. The StatefulSet of
//! such a cluster has an annotation, so that an operator that starts meanwhile waits for it, too. docs: decisions/0039.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use kube::ResourceExt;
use kube::runtime::watcher::{Error, Event};

use crate::error::code;
use crate::lock::lock;
use crate::names::ANNOTATION_TURN;

/// The turns of all clusters, by their UIDs.
pub struct Turns {
    most: usize,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// Whether a cluster has a turn. `false` outweighs an annotation that is not removed yet.
    held: BTreeMap<String, bool>,
    /// Scopes whose StatefulSets are not listed yet: any of them may have a turn.
    unlisted: BTreeSet<String>,
}

impl Turns {
    /// Turns of which `most` can be held at a time.
    pub fn new(most: usize) -> Turns {
        Turns { most, known: Mutex::default() }
    }

    /// Gives no new turn until the watch of `scope`, a namespace or empty for all, has listed its StatefulSets.
    pub fn await_list(&self, scope: &str) {
        lock(&self.known).unlisted.insert(scope.to_owned());
    }

    /// Processes what the watch of the StatefulSets of `scope` reports.
    pub fn note<K: ResourceExt>(&self, scope: &str, reported: &Result<Event<K>, Error>) {
        let owner = |set: &K| set.owner_references().first().map(|owner| owner.uid.clone());
        match reported {
            Ok(Event::InitApply(set)) if set.annotations().contains_key(ANNOTATION_TURN) => {
                owner(set).iter().for_each(|uid| self.found(uid));
            }
            // Its PaxosCluster may have been deleted before this operator started.
            Ok(Event::Delete(set)) => owner(set).iter().for_each(|uid| self.forget(uid)),
            Ok(Event::InitDone) => drop(lock(&self.known).unlisted.remove(scope)),
            // No cluster is rolled in a namespace without rights.
            Err(Error::InitialListFailed(error)) if code(error) == Some(403) => {
                lock(&self.known).unlisted.remove(scope);
            }
            _ => {}
        }
    }

    /// Records that a cluster's StatefulSet has the annotation.
    pub fn found(&self, uid: &str) {
        lock(&self.known).held.entry(uid.to_owned()).or_insert(true);
    }

    /// Whether a cluster has a turn.
    pub fn holds(&self, uid: &str) -> bool {
        lock(&self.known).held.get(uid) == Some(&true)
    }

    /// Gives a cluster a turn if one is free. Returns whether it has one.
    pub fn take(&self, uid: &str) -> bool {
        let Known { held, unlisted } = &mut *lock(&self.known);
        if unlisted.is_empty() && held.values().filter(|held| **held).count() < self.most {
            held.insert(uid.to_owned(), true);
        }
        held.get(uid) == Some(&true)
    }

    /// Ends a cluster's turn, if it has one.
    pub fn end(&self, uid: &str) {
        lock(&self.known).held.insert(uid.to_owned(), false);
    }

    /// Forgets a cluster that is gone.
    pub fn forget(&self, uid: &str) {
        lock(&self.known).held.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::StatefulSet;
    use serde_json::json;

    use super::*;

    fn set_with_a_turn(owner: &str) -> StatefulSet {
        let owner = json!({ "apiVersion": "v", "kind": "PaxosCluster", "name": "a", "uid": owner });
        let metadata = json!({ "annotations": { ANNOTATION_TURN: "true" }, "ownerReferences": [owner] });
        serde_json::from_value(json!({ "metadata": metadata })).unwrap()
    }

    /// O13: whichever cluster a new process looks at first, the one that was being rolled keeps its turn.
    #[test]
    fn an_operator_that_starts_finds_the_turn_of_the_last_one() {
        let turns = Turns::new(1);
        turns.await_list("");
        assert!(!turns.take("b"), "the sets are not listed yet");
        turns.note("", &Ok(Event::InitApply(set_with_a_turn("a"))));
        turns.note("", &Ok(Event::<StatefulSet>::InitDone));
        assert!(!turns.take("b") && turns.take("a"));
        turns.end("a");
        turns.note("", &Ok(Event::InitApply(set_with_a_turn("a"))));
        assert!(turns.take("b"), "an annotation that is not removed yet holds up nothing");
    }

    #[test]
    fn a_turn_goes_with_its_set() {
        let turns = Turns::new(1);
        turns.note("", &Ok(Event::InitApply(set_with_a_turn("a"))));
        turns.note("", &Ok(Event::Delete(set_with_a_turn("a"))));
        assert!(turns.take("b"));
    }
}
