//! What the watches have reported: a version stamp for each object, and a change count for each cluster. A reconcile
//! compares the stamp with the one that its own write left, so a changed or deleted object is restored at once, and an
//! unchanged one costs no request. docs: design/operator-rules.md, "Objects it owns".

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use kube::ResourceExt;
use kube::runtime::watcher::Event;
use parking_lot::Mutex;

use crate::build::Kind;

/// Stamp of an object that does not exist.
pub(crate) const ABSENT: &str = "absent";

/// The known objects of each kind.
#[derive(Default)]
pub struct WatchCache {
    kinds: Mutex<BTreeMap<(Kind, String), KindCache>>,
    change_count: Mutex<ChangeCounts>,
}

/// Number of changes that the watches have reported for each cluster.
#[derive(Default)]
struct ChangeCounts {
    /// Watches, by plural and scope, that have read a complete list.
    complete: BTreeSet<(&'static str, String)>,
    /// By namespace and name of the cluster. A count is kept as long as the process runs, since a missing one
    /// must not look like 0.
    counts: BTreeMap<(String, String), u64>,
    /// Hash of what users last specified in each PaxosCluster.
    spec_hash: BTreeMap<(String, String), u64>,
    /// Changes of the budgets that belong to no log, by namespace. Such a budget may select the pods of any cluster there.
    other_budgets: BTreeMap<String, u64>,
    /// The [`stamp`] of each of those budgets, so that a new status does not count.
    other_budget_stamps: BTreeMap<(String, String), String>,
}

/// Number of watches that report changes of a cluster: PaxosClusters, StatefulSets, pods, PVCs and budgets.
const WATCH_COUNT: usize = 5;

/// The objects of one kind that one watch has reported.
#[derive(Default)]
struct KindCache {
    /// Whether the watch has read a complete list.
    complete: bool,
    /// The stamps, by namespace and name.
    stamps: BTreeMap<(String, String), String>,
    /// The list that is currently being read.
    pending: BTreeMap<(String, String), String>,
}

impl WatchCache {
    /// Processes an event of a watch. `scope` is the namespace that it watches, or empty for all of them.
    pub fn record<K: ResourceExt>(&self, kind: Kind, scope: &str, event: &Event<K>) {
        let key = |object: &K| (object.namespace().unwrap_or_default(), object.name_any());
        let mut kinds = self.kinds.lock();
        let known = kinds.entry((kind, scope.to_owned())).or_default();
        match event {
            Event::Init => known.pending.clear(),
            Event::InitApply(object) => {
                known.pending.insert(key(object), stamp(object));
            }
            Event::InitDone => {
                known.stamps = std::mem::take(&mut known.pending);
                known.complete = true;
            }
            Event::Apply(object) => {
                known.stamps.insert(key(object), stamp(object));
            }
            Event::Delete(object) => {
                known.stamps.remove(&key(object));
            }
        }
    }

    /// Counts an event of a watch. `cluster` returns the namespace and name of the cluster that
    /// an object belongs to.
    pub fn count<K>(
        &self,
        plural: &'static str,
        scope: &str,
        event: &Event<K>,
        cluster: impl Fn(&K) -> Option<(String, String)>,
    ) {
        let mut change_count = self.change_count.lock();
        match event {
            Event::Init => {}
            // Objects that were deleted while the watch was interrupted are missing from the new
            // list, without an event.
            Event::InitDone => {
                change_count.complete.insert((plural, scope.to_owned()));
                change_count.counts.values_mut().for_each(|count| *count += 1);
            }
            Event::InitApply(object) | Event::Apply(object) | Event::Delete(object) => {
                if let Some(key) = cluster(object) {
                    *change_count.counts.entry(key).or_default() += 1;
                }
            }
        }
    }

    /// Counts an event of the watch of PaxosClusters. Changes of the status do not count: the operator knows
    /// the one that it wrote, and does not overwrite that of another operator.
    pub fn count_spec_change<K: ResourceExt>(&self, scope: &str, event: &Event<K>) {
        let key = |cluster: &K| (cluster.namespace().unwrap_or_default(), cluster.name_any());
        if let Event::InitApply(cluster) | Event::Apply(cluster) = event {
            let mut change_count = self.change_count.lock();
            let before = change_count.spec_hash.insert(key(cluster), spec_hash(cluster));
            if matches!(event, Event::Apply(_)) && before == Some(spec_hash(cluster)) {
                return;
            }
        }
        self.count("paxosclusters", scope, event, |cluster| Some(key(cluster)));
    }

    /// Counts an event of the watch of budgets that belong to no log.
    pub fn count_other_budget<K: ResourceExt>(&self, event: &Event<K>) {
        let key = |budget: &K| (budget.namespace().unwrap_or_default(), budget.name_any());
        let ChangeCounts { other_budgets, other_budget_stamps, .. } = &mut *self.change_count.lock();
        let changed = match event {
            Event::Init => return,
            // A budget that was deleted while the watch was interrupted has no event.
            Event::InitDone => return other_budgets.values_mut().for_each(|count| *count += 1),
            Event::InitApply(budget) | Event::Apply(budget) => {
                if other_budget_stamps.insert(key(budget), stamp(budget)) == Some(stamp(budget)) {
                    return;
                }
                budget
            }
            Event::Delete(budget) => {
                other_budget_stamps.remove(&key(budget));
                budget
            }
        };
        *other_budgets.entry(changed.namespace().unwrap_or_default()).or_default() += 1;
    }

    /// Number of changes reported for a cluster; `None` until every watch has read its list.
    pub fn change_count(&self, namespace: &str, name: &str) -> Option<u64> {
        let change_count = self.change_count.lock();
        let covers = |scope: &str| scope.is_empty() || scope == namespace;
        let complete = change_count.complete.iter().filter(|(_, scope)| covers(scope)).count();
        let count = change_count.counts.get(&(namespace.to_owned(), name.to_owned()));
        let of_namespace = change_count.other_budgets.get(namespace);
        (complete >= WATCH_COUNT).then(|| count.unwrap_or(&0) + of_namespace.unwrap_or(&0))
    }

    /// Replaces the stale stamp `old`, which a watch has repeated after a newer one, unless the watch has reported another
    /// since. Nothing else would replace it while the object does not change.
    pub fn replace_stale_stamp(&self, kind: Kind, namespace: &str, name: &str, old: &str, stamp: &str) {
        let mut kinds = self.kinds.lock();
        let key = (namespace.to_owned(), name.to_owned());
        for scope in [namespace, ""] {
            let known = kinds.get_mut(&(kind, scope.to_owned())).and_then(|known| known.stamps.get_mut(&key));
            if let Some(known) = known.filter(|known| *known == old) {
                stamp.clone_into(known);
            }
        }
    }

    /// The stamp of an object, or `absent` if it does not exist; `None` if that is not known.
    pub fn stamp(&self, kind: Kind, namespace: &str, name: &str) -> Option<String> {
        let kinds = self.kinds.lock();
        let own = kinds.get(&(kind, namespace.to_owned()));
        let known = own.or_else(|| kinds.get(&(kind, String::new()))).filter(|k| k.complete)?;
        let stamp = known.stamps.get(&(namespace.to_owned(), name.to_owned()));
        Some(stamp.cloned().unwrap_or_else(|| ABSENT.to_owned()))
    }
}

/// Hash of what users specify in an object: the generation, the annotations, and whether it is being deleted.
pub fn spec_hash(cluster: &impl ResourceExt) -> u64 {
    let mut hasher = DefaultHasher::new();
    cluster.meta().generation.hash(&mut hasher);
    cluster.annotations().hash(&mut hasher);
    cluster.meta().deletion_timestamp.is_some().hash(&mut hasher);
    cluster.uid().hash(&mut hasher);
    hasher.finish()
}

/// A value that changes with the object: its UID, and its generation if it has one (so that a new status does
/// not count), else its resource version.
pub fn stamp<K: ResourceExt>(object: &K) -> String {
    let meta = object.meta();
    let version = match meta.generation {
        Some(generation) => format!("g{generation}"),
        None => meta.resource_version.clone().unwrap_or_default(),
    };
    format!("{}/{version}", meta.uid.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::ConfigMap;

    fn map(version: &str) -> ConfigMap {
        let mut map = ConfigMap::default();
        map.metadata.namespace = Some("ns".into());
        map.metadata.name = Some("a".into());
        map.metadata.uid = Some("u".into());
        map.metadata.resource_version = Some(version.into());
        map
    }

    #[test]
    fn object_is_unknown_until_the_list_is_complete() {
        let watch_cache = WatchCache::default();
        let read = || watch_cache.stamp(Kind::ConfigMap, "ns", "a");
        assert_eq!(read(), None);
        watch_cache.record(Kind::ConfigMap, "", &Event::<ConfigMap>::Init);
        watch_cache.record(Kind::ConfigMap, "", &Event::InitApply(map("1")));
        assert_eq!(read(), None, "the list is not complete");
        watch_cache.record(Kind::ConfigMap, "", &Event::<ConfigMap>::InitDone);
        assert_eq!(read().as_deref(), Some("u/1"));
        watch_cache.record(Kind::ConfigMap, "", &Event::Apply(map("2")));
        assert_eq!(read().as_deref(), Some("u/2"));
        watch_cache.record(Kind::ConfigMap, "", &Event::Delete(map("2")));
        assert_eq!(read().as_deref(), Some("absent"));
        assert_eq!(watch_cache.stamp(Kind::Service, "ns", "a"), None, "another kind");
    }

    /// Found by the operator's simulator, seed 42126: a Service was written at every reconcile.
    #[test]
    fn repeated_watch_event_is_corrected_once() {
        let watch_cache = WatchCache::default();
        watch_cache.record(Kind::ConfigMap, "", &Event::<ConfigMap>::Init);
        watch_cache.record(Kind::ConfigMap, "", &Event::<ConfigMap>::InitDone);
        watch_cache.record(Kind::ConfigMap, "", &Event::Apply(map("1")));
        let correct = || watch_cache.replace_stale_stamp(Kind::ConfigMap, "ns", "a", "u/1", "u/2");
        correct();
        assert_eq!(watch_cache.stamp(Kind::ConfigMap, "ns", "a").as_deref(), Some("u/2"));
        watch_cache.record(Kind::ConfigMap, "", &Event::Delete(map("2")));
        correct();
        assert_eq!(watch_cache.stamp(Kind::ConfigMap, "ns", "a").as_deref(), Some("absent"));
    }

    #[test]
    fn budget_of_another_application_is_a_change_of_each_cluster_in_its_namespace() {
        let watch_cache = WatchCache::default();
        for plural in ["a", "b", "c", "d", "e"] {
            watch_cache.count(plural, "", &Event::<ConfigMap>::InitDone, |_| None);
        }
        let events = [
            (Event::Apply(map("1")), 1),
            (Event::Apply(map("1")), 1),
            (Event::Apply(map("2")), 2),
            (Event::Delete(map("2")), 3),
            (Event::InitDone, 4),
        ];
        for (event, count) in events {
            watch_cache.count_other_budget(&event);
            assert_eq!(watch_cache.change_count("ns", "demo"), Some(count));
            assert_eq!(watch_cache.change_count("elsewhere", "demo"), Some(0));
        }
    }

    #[test]
    fn relist_drops_deleted_objects() {
        let watch_cache = WatchCache::default();
        watch_cache.record(Kind::ConfigMap, "ns", &Event::Apply(map("1")));
        watch_cache.record(Kind::ConfigMap, "ns", &Event::<ConfigMap>::Init);
        watch_cache.record(Kind::ConfigMap, "ns", &Event::<ConfigMap>::InitDone);
        assert_eq!(watch_cache.stamp(Kind::ConfigMap, "ns", "a").as_deref(), Some("absent"));
    }

    #[test]
    fn changes_are_counted_once_every_watch_runs() {
        let watch_cache = WatchCache::default();
        let own = |_: &ConfigMap| Some(("ns".to_owned(), "demo".to_owned()));
        let read = || watch_cache.change_count("ns", "demo");
        for plural in ["a", "b", "c", "d", "e"] {
            assert_eq!(read(), None);
            watch_cache.count(plural, "", &Event::InitApply(map("1")), own);
            watch_cache.count(plural, "", &Event::InitDone, own);
        }
        let before = read().unwrap();
        watch_cache.count("a", "", &Event::Apply(map("2")), |_| Some(("ns".into(), "other".into())));
        assert_eq!(read(), Some(before), "of another cluster");
        watch_cache.count("a", "", &Event::Delete(map("2")), own);
        assert_eq!(read(), Some(before + 1));
        watch_cache.count("a", "", &Event::InitDone, own);
        assert_eq!(read(), Some(before + 2), "what went while nobody watched");
    }

    #[test]
    fn status_change_keeps_the_stamp() {
        let (mut one, mut two) = (map("1"), map("2"));
        one.metadata.generation = Some(3);
        two.metadata.generation = Some(3);
        assert_eq!(stamp(&one), stamp(&two));
    }
}
