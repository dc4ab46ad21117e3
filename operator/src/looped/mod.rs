//! Tests of the whole loop (reads, plan, writes, status) against a Kubernetes in memory: rejections by the API
//! server, and other people's changes to our objects.

mod adoption;
mod api;
mod budgets;
mod cluster;
mod contested;
mod metadata;
mod names;
mod nodes;
mod pvcs;
mod races;
mod recoveries;
mod rejections;
mod restores;
mod unplaced;
mod upgrades;

use serde_json::{Value, json};

use api::Reject;
use cluster::{CA, CLUSTER, Cluster, PAIRS, PODS, PVCS, SET};

use crate::build::Kind;

fn reject(method: &'static str, path: &str, code: u16, words: &'static str) -> Reject {
    Reject { method, path: path.into(), code, words }
}

#[tokio::test]
async fn a_cluster_is_formed_and_at_rest_nothing_is_written() {
    let cluster = Cluster::formed(json!({})).await;
    assert_eq!(cluster.voters().len(), 3);
    for _ in 0..50 {
        cluster.reconcile().await.unwrap();
        cluster.with(|s| s.tick());
    }
    assert_eq!(cluster.with(|s| s.server.writes.clone()), [""; 0]);
}

/// O1: `kubectl patch` to Retain, then `kubectl delete` at once: the PVCs stay, whatever state the cluster is in, and
/// although the operator reads nothing in between. Without the patch they go.
#[tokio::test]
async fn o1_the_spec_at_the_deletion_decides_about_the_pvcs() {
    for state in ["at rest", "hibernated", "paused", "no quorum", "bad template", "invalid"] {
        for kept in [true, false] {
            let cluster = Cluster::formed(json!({ "storage": { "whenDeleted": "Delete" } })).await;
            match state {
                "at rest" => {}
                "hibernated" => cluster.edit(json!({ "replicas": 0 })),
                "paused" => cluster.edit(json!({ "paused": true })),
                "no quorum" => {
                    let down = ["demo-0", "demo-1", "demo-2"].map(str::to_owned);
                    cluster.with(|s| s.down.extend(down));
                }
                "bad template" => cluster.edit(json!({ "template": { "spec": { "hostNetwork": true } } })),
                // No operator can read this, so that the PVCs stay.
                _ if !kept => continue,
                _ => cluster.edit(json!({ "socket": { "mode": 7 } })),
            }
            if state != "invalid" {
                cluster.settle().await;
            }
            if kept && state != "invalid" {
                cluster.edit(json!({ "storage": { "whenDeleted": "Retain" } }));
            }
            cluster.with(|s| s.server.delete(CLUSTER, &Value::Null).unwrap());
            for _ in 0..5 {
                cluster.reconcile().await.unwrap();
            }
            assert!(cluster.with(|s| s.server.get(CLUSTER).is_none()), "{state}: the deletion ends");
            let owned = |pvc: &Value| pvc["metadata"]["ownerReferences"][0]["kind"] == "PaxosCluster";
            let owned = cluster.with(|s| {
                let paths = s.server.under(PVCS);
                paths.iter().filter(|path| owned(s.server.get(path).unwrap())).count()
            });
            assert_eq!(owned, if kept { 0 } else { 3 }, "{state}");
        }
    }
}

/// O1: `kubectl delete --cascade=orphan`, then `kubectl delete statefulset`, while no operator runs: Kubernetes has taken
/// its finalizer away by then. A deletion in the foreground takes the other objects with it.
#[tokio::test]
async fn o1_pvcs_stay_if_other_objects_outlive_the_cluster() {
    let map = "/api/v1/namespaces/ns/configmaps/demo-synod-config";
    for kept in [true, false] {
        let cluster = Cluster::formed(json!({ "storage": { "whenDeleted": "Delete" } })).await;
        cluster.with(|s| {
            s.server.delete(SET, &Value::Null).unwrap();
            match kept {
                true => s.server.edit(map, &json!({ "metadata": { "ownerReferences": null } })),
                false => drop(s.server.delete(map, &Value::Null).unwrap()),
            }
            s.server.delete(CLUSTER, &Value::Null).unwrap();
        });
        for _ in 0..5 {
            cluster.reconcile().await.unwrap();
        }
        let pvc = cluster.with(|s| s.server.get(&format!("{PVCS}/data-demo-0")).unwrap().clone());
        assert_eq!(pvc["metadata"]["ownerReferences"][0].is_null(), kept, "{pvc}");
    }
}

/// O7: a rejected Service is reported with the server's message, and a lost disk is replaced in the meantime.
#[tokio::test]
async fn o7_one_rejected_object_stops_nothing_else() {
    let cluster = Cluster::formed(json!({})).await;
    let words = "spec.ports[0].name: Required value";
    cluster.with(|s| s.server.reject.push(reject("PATCH", "services/demo", 422, words)));
    cluster.edit(json!({ "service": { "ports": [{ "port": 80 }, { "port": 81 }] } }));
    let before = cluster.voters();
    cluster.lose_disk(2);
    cluster.settle().await;
    assert_eq!(cluster.condition("Stalled"), ("True".into(), "Refused".into()));
    assert!(cluster.told("Stalled").contains(words), "{}", cluster.told("Stalled"));
    assert_eq!(cluster.condition("Ready").0, "False");
    assert_eq!(cluster.condition("Available").0, "True");
    let after = cluster.voters();
    assert_eq!(after.len(), 3);
    assert_ne!(before, after, "the lost member was replaced: {}", cluster.status());
    // Once the problem is solved, the cluster becomes Ready by itself.
    cluster.with(|s| s.server.reject.clear());
    cluster.with(|s| s.server.writes.clear());
    for _ in 0..40 {
        cluster.settle().await;
    }
    assert_eq!(cluster.condition("Ready"), ("True".into(), "AsDesired".into()), "{}", cluster.told("Ready"));
}

/// O8: healing and scaling continue with the last valid template, whether the operator or the
/// server finds the error.
#[tokio::test]
async fn o8_a_bad_template_stops_no_healing_and_no_scaling() {
    let bad = json!({ "spec": { "containers": [{ "name": "a", "image": "a" }], "hostNetwork": true } });
    let unknown =
        json!({ "spec": { "containers": [{ "name": "a", "image": "a" }], "volumes": [{ "nam": "v" }] } });
    for (template, code) in [(bad, 0), (unknown.clone(), 422), (unknown, 403)] {
        let cluster = Cluster::formed(json!({})).await;
        if code > 0 {
            // Refuse only the new template: the size alone is written by another kind of patch.
            cluster
                .with(|s| s.server.reject.push(reject("PATCH", "statefulsets/demo", code, "no such field")));
        }
        cluster.edit(json!({ "template": template }));
        cluster.reconcile().await.unwrap();
        cluster.with(|s| s.server.reject.clear());
        cluster.lose_disk(1);
        if code == 0 {
            cluster.edit(json!({ "replicas": 4 }));
            cluster.settle().await;
            assert_eq!(cluster.voters().len(), 4);
            assert_eq!(cluster.with(|s| s.server.get(SET).unwrap()["spec"]["replicas"].clone()), 4);
        } else {
            for _ in 0..20 {
                cluster.reconcile().await.unwrap();
                cluster.with(|s| s.tick());
            }
            assert_eq!(cluster.voters().len(), 3);
        }
        let reason = if code == 403 { "Refused" } else { "InvalidTemplate" };
        assert_eq!(
            cluster.condition("Stalled"),
            ("True".into(), reason.into()),
            "{}",
            cluster.told("Stalled")
        );
        let template = cluster.with(|s| s.server.get(SET).unwrap()["spec"]["template"].to_string());
        assert!(!template.contains("hostNetwork") && !template.contains("nam\":\"v"), "{template}");
    }
}

/// O11: if the storage class cannot grow volumes, a condition says so, and everything else continues.
#[tokio::test]
async fn o11_a_rejected_resize_is_told() {
    let cluster = Cluster::formed(json!({ "storage": { "whenDeleted": "Delete" } })).await;
    let words = "only dynamically provisioned pvc can be resized";
    cluster.with(|s| s.server.reject.push(reject("PATCH", "persistentvolumeclaims", 403, words)));
    cluster.edit(json!({ "storage": { "size": "20Gi" } }));
    cluster.settle().await;
    assert!(cluster.told("Stalled").contains(words), "{}", cluster.told("Stalled"));
    assert_eq!(cluster.condition("Ready").0, "False");
    // An earlier version of the operator could not delete a PaxosCluster that keeps the finalizer.
    let held = || cluster.with(|s| s.server.get(CLUSTER).unwrap()["metadata"]["finalizers"][0].is_string());
    assert!(held());
    cluster.edit(json!({ "storage": { "whenDeleted": "Retain" } }));
    cluster.settle().await;
    assert!(!held());
}

/// O14, O30: a manual change of the set restarts no pod, and the next reconcile reverts it.
#[tokio::test]
async fn o14_a_set_changed_by_hand_is_put_back_and_nobody_is_restarted() {
    for (what, patch) in [
        ("replicas", json!({ "spec": { "replicas": 1 } })),
        ("to none", json!({ "spec": { "replicas": 0 } })),
        ("template", json!({ "spec": { "template": { "spec": { "terminationGracePeriodSeconds": 1 } } } })),
        ("strategy", json!({ "spec": { "updateStrategy": { "type": "RollingUpdate" } } })),
        (
            "partition",
            json!({ "spec": { "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": 2 } } } }),
        ),
        ("ordinals", json!({ "spec": { "ordinals": { "start": 1 } } })),
    ] {
        let cluster = Cluster::formed(json!({})).await;
        let (spec, pods) = (cluster.with(|s| s.server.get(SET).unwrap()["spec"].clone()), cluster.pods());
        cluster.with(|s| s.server.edit(SET, &patch));
        // The controller has seen the change when the operator reconciles, but has not updated the pods yet.
        cluster.with(|s| {
            let mut set = s.server.get(SET).unwrap().clone();
            let revision = crate::build::content_hash(&set["spec"]["template"]);
            set["status"] = json!({
                "observedGeneration": set["metadata"]["generation"], "updateRevision": revision,
            });
            s.server.store(SET, set);
        });
        cluster.reconcile().await.unwrap();
        assert_eq!(cluster.with(|s| s.server.get(SET).unwrap()["spec"].clone()), spec, "{what}");
        cluster.settle().await;
        assert_eq!(cluster.pods(), pods, "{what}: no pod was restarted");
    }
}

/// The set is created, not applied, but fields that the first change of the template leaves out must be
/// removed all the same.
#[tokio::test]
async fn what_a_template_names_no_more_leaves_the_set() {
    let template = json!({ "spec": { "nodeSelector": { "disk": "fast" }, "priorityClassName": "high" } });
    let cluster = Cluster::formed(json!({ "template": template })).await;
    let selector = || cluster.with(|s| s.server.get(SET).unwrap()["spec"]["template"]["spec"].clone());
    assert_eq!(selector()["nodeSelector"]["disk"], "fast");
    cluster.edit(json!({ "template": { "spec": { "nodeSelector": null } } }));
    cluster.settle().await;
    assert_eq!(selector()["nodeSelector"], Value::Null);
    assert_eq!(selector()["priorityClassName"], "high");
    cluster.edit(json!({ "template": null }));
    cluster.settle().await;
    assert_eq!(selector()["priorityClassName"], Value::Null);
}

/// `kubectl rollout restart` adds an annotation to the template that no other manager owns: it stays,
/// and restarts the pods.
#[tokio::test]
async fn rollout_restart_still_rolls() {
    let cluster = Cluster::formed(json!({})).await;
    let before = cluster.pods();
    let at = json!({ "kubectl.kubernetes.io/restartedAt": "now" });
    cluster.with(|s| {
        s.server.edit(SET, &json!({ "spec": { "template": { "metadata": { "annotations": at } } } }))
    });
    cluster.with(|s| s.tick());
    cluster.settle().await;
    let after = cluster.pods();
    assert!(before.iter().all(|pod| !after.contains(pod)), "{after:?}");
    assert_eq!(cluster.condition("Ready").0, "True");
}

/// After an edit, the cluster is not Ready before the new pods exist, even if the previous ones were.
#[tokio::test]
async fn o38_ready_waits_for_what_an_edit_makes() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.edit(json!({ "image": "sidecar:2" }));
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.condition("Ready").0, "False", "{}", cluster.status());
    cluster.settle().await;
    assert_eq!(cluster.condition("Ready").0, "True");
}

/// Rule 5: bootstrap members with different settings would never agree, so all get those that were
/// recorded with their list.
#[tokio::test]
async fn rule_5_bootstrap_members_are_told_the_settings_that_were_recorded() {
    let cluster = Cluster::new(json!({ "replicas": 3, "tls": { "mode": "Disabled" } }));
    while !cluster.status().contains("\"bootstrap\"") {
        cluster.pass().await;
    }
    cluster.edit(json!({ "reads": { "leases": true } }));
    cluster.settle().await;
    let settings = cluster.settings().unwrap();
    assert_eq!(
        (settings.version, settings.values.leases),
        (2, true),
        "by an entry of the log, not by the founding"
    );
}

/// An API server that has just started may not serve the resource yet: a PaxosCluster that it does not find is
/// looked for again. Found by the simulator's seed 40678.
#[tokio::test]
async fn a_cluster_that_is_not_found_is_looked_for_again() {
    let cluster = Cluster::formed(json!({})).await;
    let result = crate::controller::reconcile(&cluster.ctx, "ns", "other").await;
    assert!(matches!(result, Ok(None)), "{result:?}");
    let pause = crate::controller::requeue_after(&cluster.ctx, "ns", "other", "uid", &result);
    assert_eq!(pause, crate::requeue::LONGEST);
}

/// O15: a deleted object is back at the next reconcile, once the watch has reported the deletion.
#[tokio::test]
async fn o15_a_deleted_object_is_back_at_once() {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::runtime::watcher::Event;
    let path = "/api/v1/namespaces/ns/configmaps/demo-synod-config";
    let cluster = Cluster::formed(json!({})).await;
    let tell = || {
        let live = cluster.with(|s| s.server.get(path).cloned());
        let live: Option<ConfigMap> = live.map(|l| serde_json::from_value(l).unwrap());
        let note = |event: &Event<ConfigMap>| cluster.ctx.watched.note(Kind::ConfigMap, "", event);
        note(&Event::Init);
        live.into_iter().for_each(|l| note(&Event::InitApply(l)));
        note(&Event::InitDone);
    };
    tell();
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.with(|s| s.server.writes.clone()), [""; 0], "what stands is not written again");
    cluster.with(|s| s.server.remove(path));
    tell();
    cluster.reconcile().await.unwrap();
    assert!(cluster.with(|s| s.server.get(path).is_some()));
    cluster.with(|s| s.server.edit(path, &json!({ "data": { "peers": "nonsense" } })));
    tell();
    cluster.reconcile().await.unwrap();
    let peers = cluster.with(|s| s.server.get(path).unwrap()["data"]["peers"].clone());
    assert!(peers.as_str().unwrap().contains("demo-0"), "{peers}");
}

/// O36: a namespace that is being deleted rejects with 403, which does not mean that the template is invalid.
#[tokio::test]
async fn o36_only_422_is_an_invalid_template() {
    let words = "forbidden: unable to create new content in namespace ns because it is being terminated";
    let cluster = Cluster::new(json!({ "replicas": 3, "tls": { "mode": "Disabled" } }));
    for method in ["PATCH", "POST"] {
        cluster.with(|s| s.server.reject.push(reject(method, "/namespaces/ns/", 403, words)));
    }
    cluster.settle().await;
    assert_eq!(
        cluster.condition("Stalled"),
        ("True".into(), "Refused".into()),
        "{}",
        cluster.told("Stalled")
    );
    assert!(cluster.told("Stalled").contains("being terminated"));
    assert_eq!(cluster.with(|s| s.server.under(PODS)), [""; 0]);
}

/// O5: certificates are renewed while the cluster is paused, and a lost CA is detected.
#[tokio::test]
async fn o5_certificates_are_kept_while_paused() {
    let cluster = Cluster::new(json!({ "replicas": 3, "paused": true }));
    cluster.settle().await;
    assert!(cluster.with(|s| s.server.get(CA).is_some()));
    assert!(cluster.with(|s| s.server.get(PAIRS).is_some()));
    assert!(cluster.with(|s| s.server.get(SET).is_none()), "and nothing else");
    let reason = cluster.condition("Reconciling").1;
    assert_eq!(reason, "Paused", "{}", cluster.with(|s| s.server.get(CLUSTER).unwrap().to_string()));
}

/// O16: for a stable cluster, nothing is read again until a watch reports a change, and earlier reads
/// are never acted on.
#[tokio::test]
async fn o16_a_cluster_at_rest_costs_no_request() {
    // `budgets` tests the same with a budget, for which the leader is polled.
    let cluster = Cluster::formed(json!({ "disruption": { "budget": "None" } })).await;
    cluster.watch();
    cluster.reconcile().await.unwrap();
    let reads = cluster.with(|s| s.server.reads);
    for _ in 0..20 {
        cluster.reconcile().await.unwrap();
    }
    assert_eq!(cluster.with(|s| s.server.reads), reads);
    cluster.lose_disk(2);
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.with(|s| s.server.writes.clone()), [""; 0], "not by reads of before");
    cluster.tell();
    cluster.settle().await;
    assert_eq!(cluster.voters().len(), 3);
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.told("Ready"));
}

/// A cluster stored by an older version continues to work: `replaceLost` was a single word
/// then, with a default.
#[tokio::test]
async fn a_cluster_of_the_first_schema_is_run_on() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.edit(json!({ "storage": { "replaceLost": "NodeGone" }, "replicas": 4 }));
    cluster.settle().await;
    assert_eq!(cluster.voters().len(), 4, "{}", cluster.status());
    assert_eq!(cluster.condition("Ready"), ("True".into(), "AsDesired".into()), "{}", cluster.told("Ready"));
}

/// A pod starts on a node that is newer than the list of nodes: the node is not lost.
#[tokio::test]
async fn a_node_younger_than_the_list_is_not_gone() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.with(|s| s.down.insert("demo-2".into()));
    // The nodes are read because a member does not answer.
    cluster.reconcile().await.unwrap();
    let pods = cluster.pods();
    cluster.with(|s| {
        s.server.make("/api/v1/nodes/young", json!({ "metadata": { "name": "young" } }));
        s.server.edit(&format!("{PODS}/demo-2"), &json!({ "spec": { "nodeName": "young" } }));
    });
    for _ in 0..5 {
        cluster.reconcile().await.unwrap();
    }
    assert_eq!(cluster.pods(), pods, "{}", cluster.status());
    cluster.with(|s| s.server.remove("/api/v1/nodes/young"));
    for _ in 0..20 {
        cluster.pass().await;
    }
    assert_ne!(cluster.pods(), pods, "one that is gone is: {}", cluster.status());
}

/// O26: a resource in an unknown format is reported in its own status.
#[tokio::test]
async fn o26_a_resource_that_does_not_parse_says_so() {
    let cluster = Cluster::formed(json!({})).await;
    cluster.edit(json!({ "storage": { "replaceLost": "Sometimes" } }));
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.condition("Stalled"), ("True".into(), "InvalidSpec".into()));
    assert!(cluster.told("Stalled").contains("cannot be read"), "{}", cluster.told("Stalled"));
    assert_eq!(cluster.condition("Available").0, "True", "what was known stays");
    let before = cluster.with(|s| s.server.writes.len());
    cluster.reconcile().await.unwrap();
    assert_eq!(cluster.with(|s| s.server.writes.len()), before, "once");
}

/// O5: a CA that was deleted, or should be changed, is replaced while the kubelets update the files
/// of one pod after the other. At no time does a member reject another one, no pod restarts, and in the end
/// the old CA is gone. The operator may restart in the middle.
#[tokio::test]
async fn o5_a_ca_changes_and_no_member_rejects_another() {
    for (what, restarts) in [("deleted", false), ("deleted", true), ("asked", false), ("asked", true)] {
        let mut cluster = Cluster::formed(json!({ "tls": { "mode": "Managed" } })).await;
        let (pods, old) = (cluster.pods(), cluster.with(|s| s.server.get(CA).cloned().unwrap()));
        match what {
            "deleted" => cluster.with(|s| s.server.remove(CA)),
            _ => cluster.with(|s| {
                let annotations = json!({ "synod.dev/rotate-ca": "1" });
                s.server.edit(CLUSTER, &json!({ "metadata": { "annotations": annotations } }));
            }),
        }
        let mut known = vec![cluster.with(|s| s.trust()).unwrap()];
        for round in 0..240 {
            if restarts && round % 50 == 7 {
                cluster.restart_operator();
            }
            cluster.pass().await;
            if round % 8 == 0 {
                cluster.with(|s| s.reload(&format!("demo-{}", round / 8 % 3)));
            }
            let trust = cluster.with(|s| s.trust()).unwrap_or_else(|why| panic!("{what}, {round}: {why}"));
            if known.last() != Some(&trust) {
                known.push(trust);
            }
        }
        let new = cluster.with(|s| s.server.get(CA).cloned().unwrap());
        assert_ne!(old["data"]["ca.crt"], new["data"]["ca.crt"], "{what}");
        assert_eq!(known.first(), Some(&[1].into()), "{known:?}");
        assert!(known.contains(&[2].into()), "all of them knew both: {known:?}");
        assert_eq!(known.last(), Some(&[1].into()), "{what}, {restarts}: the old one is gone: {known:?}");
        assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.told("Ready"));
        assert_eq!(cluster.pods(), pods, "no pod was restarted");
    }
}
