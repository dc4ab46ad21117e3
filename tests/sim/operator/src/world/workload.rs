//! The StatefulSet controller, the volumes and the scheduler.

use serde_json::{Value, json};
use synod_operator::model::names::site_of_pod;

use super::{ABSENT, World, ordinal, uid};
use crate::api::{EVENTS, Object, PODS, PVCS, SET, VOLUMES, format_timestamp, is_ready, of_site};
use crate::faults::Fault;

impl World {
    pub(super) fn run_stateful_set_controller(&mut self, site: &'static str) {
        let set_path = of_site(SET, site);
        let Some(set) = self.server.object(&set_path) else {
            self.set_changed.remove(site);
            return;
        };
        let generation = set["metadata"]["generation"].as_i64().unwrap_or(0);
        let since = match self.set_changed.get(site) {
            Some(&(known, since)) if known == generation => since,
            _ => self.now,
        };
        self.set_changed.insert(site, (generation, since));
        if self.now - since < self.behaviour.set_lag {
            return;
        }
        let revision = set.revision();
        self.templates.entry(revision.to_owned()).or_insert_with(|| set["spec"]["template"].clone());
        let current = self.current_revision(&set);
        let status = json!({
            "observedGeneration": generation, "updateRevision": revision, "currentRevision": current, "replicas": 0,
        });
        if set["status"] != status {
            self.server.update(&set_path, |s| s["status"] = status);
        }
        let replicas = set["spec"]["replicas"].as_u64().unwrap_or(0);
        for (path, pod) in self.server.list_collection(PODS) {
            if site_of_pod(pod["metadata"]["name"].as_str().unwrap_or_default()) != site {
                continue;
            }
            if pod["metadata"]["ownerReferences"].is_null() {
                self.server.update(&path, |pod| pod["metadata"]["ownerReferences"] = owner_references(&set));
            }
            if pod["metadata"]["ownerReferences"][0]["uid"] != set["metadata"]["uid"] {
                continue;
            }
            if ordinal(&path) >= replicas {
                let _ = self.server.delete(&path, &Value::Null);
            } else if pod["status"]["phase"] == "Failed" {
                self.server.remove(&path);
            }
        }
        let partition = set["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_u64().unwrap_or(0);
        for ordinal in 0..replicas {
            // The controller tries to add the volume to the pod, which is forbidden, and gives up this pass.
            let pod = self.server.get(&format!("{PODS}/{site}-{ordinal}"));
            if pod.is_some_and(|pod| {
                pod["metadata"]["deletionTimestamp"].is_null() && lacks_claim(&set, pod, ordinal)
            }) {
                return;
            }
            self.create_pod(&set, ordinal, if ordinal < partition { current } else { revision });
        }
    }

    /// A rolling update is complete when all pods are updated and ready. Under OnDelete none ever is.
    fn current_revision<'a>(&self, set: &'a Object) -> &'a str {
        let site = name(set);
        let is_done = |ordinal| {
            let pod = self.server.get(&format!("{PODS}/{site}-{ordinal}"));
            pod.is_some_and(|pod| {
                is_ready(pod) && pod["metadata"]["labels"]["controller-revision-hash"] == set.revision()
            })
        };
        let is_complete = set["spec"]["updateStrategy"]["type"] == "RollingUpdate"
            && (0..set["spec"]["replicas"].as_u64().unwrap_or(0)).all(is_done);
        set["status"]["currentRevision"].as_str().filter(|_| !is_complete).unwrap_or(set.revision())
    }

    fn create_pod(&mut self, set: &Value, ordinal: u64, revision: &str) {
        let site = name(set);
        let (pod, pvc) = (format!("{PODS}/{site}-{ordinal}"), format!("{PVCS}/data-{site}-{ordinal}"));
        let pending = self.server.get(&pod).map(|p| p["spec"]["nodeName"].is_null());
        if pending == Some(false) {
            return;
        }
        match self.server.get(&pvc) {
            // Wait for a PVC that is being deleted, as the controller does.
            Some(live) if !live["metadata"]["deletionTimestamp"].is_null() => return,
            Some(live) => {
                let is_unlabelled = pending.is_none() && live["metadata"]["labels"].is_null();
                self.faults.count_if(is_unlabelled, Fault::UnlabelledPvcUsed);
            }
            None if self.quota_exceeded => {
                let message = format!(
                    "create Claim data-{site}-{ordinal} for Pod {site}-{ordinal} failed: exceeded quota"
                );
                return self.record_warning(&uid(set), "FailedCreate", &message);
            }
            None => {
                let template = &set["spec"]["volumeClaimTemplates"][0];
                let object = json!({
                    "metadata": {
                        "name": format!("data-{site}-{ordinal}"), "namespace": "ns",
                        "labels": set["spec"]["selector"]["matchLabels"],
                        "annotations": template["metadata"]["annotations"],
                    },
                    "spec": template["spec"],
                });
                self.server.insert(&pvc, object);
            }
        }
        if pending.is_some() {
            return;
        }
        let template = self.templates[revision].clone();
        if template["spec"]["serviceAccountName"] == ABSENT {
            return self.record_warning(&uid(set), "FailedCreate", "the ServiceAccount does not exist");
        }
        let mut metadata = template["metadata"].clone();
        metadata["name"] = format!("{site}-{ordinal}").into();
        metadata["namespace"] = "ns".into();
        metadata["labels"]["controller-revision-hash"] = revision.into();
        metadata["ownerReferences"] = owner_references(set);
        let mut spec = template["spec"].clone();
        if let Some(volumes) = spec["volumes"].as_array_mut() {
            volumes.extend(application_claims(set, ordinal));
        }
        self.server
            .insert(&pod, json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Pending" } }));
    }

    /// Removes deleted PVCs, and their volumes, once no pod uses them; lets the others grow.
    pub(super) fn run_volume_controller(&mut self) {
        for (path, pvc) in self.server.list_collection(PVCS) {
            let pod = path.replace("persistentvolumeclaims/data-", "pods/");
            let volume = pvc["spec"]["volumeName"].as_str().map(str::to_owned);
            if !pvc["metadata"]["deletionTimestamp"].is_null() {
                // A pod that is not scheduled does not use its PVC.
                let held = self.server.get(&pod).is_some_and(|p| p["spec"]["nodeName"].is_string());
                if !held {
                    self.server.remove(&path);
                    if let Some(volume) = volume {
                        self.server.remove(&format!("{VOLUMES}/{volume}"));
                        self.members.wipe_disk(&volume);
                    }
                }
                continue;
            }
            let requested = &pvc["spec"]["resources"]["requests"]["storage"];
            if volume.is_none() || pvc["status"]["capacity"]["storage"] == *requested {
                self.growing.remove(&*path);
                continue;
            }
            let since = *self.growing.entry(path.to_string()).or_insert(self.now);
            if self.now - since < self.behaviour.growth {
                continue;
            }
            let pending = pvc["status"]["conditions"][0]["lastTransitionTime"].as_str();
            if self.behaviour.grows_at_restart && pending.is_none() {
                let at = format_timestamp(self.now / 1000);
                let waits = json!([{ "type": "FileSystemResizePending", "status": "True", "lastTransitionTime": at }]);
                self.server.update(&path, |c| c["status"]["conditions"] = waits);
                continue;
            }
            // The kubelet expands the file system before it starts a pod. RFC 3339 timestamps can be compared as text.
            let mounted_since = |pending: &str| {
                self.server.get(&pod).is_some_and(|p| {
                    p["spec"]["nodeName"].is_string()
                        && p["metadata"]["creationTimestamp"].as_str() >= Some(pending)
                })
            };
            if pending.is_none_or(mounted_since) {
                let requested = requested.clone();
                self.server.update(&path, |c| {
                    c["status"]["capacity"]["storage"] = requested;
                    c["status"]["conditions"] = json!([]);
                });
            }
        }
    }

    pub(super) fn run_scheduler(&mut self) {
        for (path, pod) in self.server.list_collection(PODS) {
            let is_pending =
                pod["spec"]["nodeName"].is_null() && pod["metadata"]["deletionTimestamp"].is_null();
            if !is_pending {
                continue;
            }
            let pvc = path.replace("pods/", "persistentvolumeclaims/data-");
            let Some(pvc_object) = self.server.get(&pvc).cloned() else { continue };
            let volume = pvc_object["spec"]["volumeName"].as_str().map(str::to_owned);
            let bound = volume.as_ref().and_then(|v| self.server.get(&format!("{VOLUMES}/{v}")));
            let host = bound.and_then(|v| {
                let terms = &v["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"];
                terms[0]["matchExpressions"][0]["values"][0].as_str().map(str::to_owned)
            });
            let mut fit: Vec<(usize, String)> = self
                .nodes
                .iter()
                .filter(|(_, n)| n.up && n.listed && n.cordoned_since.is_none())
                .filter(|_| pod["spec"]["nodeSelector"]["pool"] != ABSENT)
                .filter(|(_, n)| host.as_ref().is_none_or(|h| *h == n.host))
                .map(|(name, _)| (self.pods_on(name).len(), name.clone()))
                .collect();
            fit.sort();
            let has_class = pvc_object["spec"]["storageClassName"] != ABSENT;
            let Some((_, node)) = fit.into_iter().next().filter(|_| has_class) else {
                let message = if has_class {
                    "0 nodes are available"
                } else {
                    "pod has unbound immediate PersistentVolumeClaims"
                };
                let reported = json!([{ "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message }]);
                self.server.update(&path, |p| p["status"]["conditions"] = reported);
                continue;
            };
            if volume.is_none() {
                self.provision(&pvc, &node);
            }
            self.server.update(&path, |p| {
                p["spec"]["nodeName"] = node.into();
                p["status"] = json!({ "phase": "Pending" });
            });
        }
    }

    /// Records a warning Event about an object, or that it has occurred again.
    pub(super) fn record_warning(&mut self, uid: &str, reason: &str, message: &str) {
        let event = json!({
            "metadata": {}, "involvedObject": { "uid": uid }, "reason": reason, "message": message,
            "lastTimestamp": format_timestamp(self.now / 1000),
        });
        self.server.store(&format!("{EVENTS}/{uid}"), event);
    }

    fn provision(&mut self, pvc: &str, node: &str) {
        let volume = format!("pv-{}", self.next());
        let host = self.nodes.get(node).map(|n| n.host.clone()).unwrap_or_default();
        let mut spec = json!({});
        let mut annotations = json!({});
        if self.behaviour.local {
            let expression = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [host] });
            spec["nodeAffinity"]["required"]["nodeSelectorTerms"] =
                json!([{ "matchExpressions": [expression] }]);
            annotations["node"] = node.into();
        }
        let metadata = json!({ "name": volume, "annotations": annotations });
        self.server.insert(&format!("{VOLUMES}/{volume}"), json!({ "metadata": metadata, "spec": spec }));
        self.server.update(pvc, |c| {
            c["spec"]["volumeName"] = volume.into();
            c["status"]["capacity"]["storage"] = c["spec"]["resources"]["requests"]["storage"].clone();
        });
    }
}

fn name(set: &Value) -> &str {
    set["metadata"]["name"].as_str().unwrap_or_default()
}

fn owner_references(set: &Value) -> Value {
    json!([{ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name(set), "uid": set["metadata"]["uid"] }])
}

/// The volumes that a pod gets from the claim templates of the application.
fn application_claims(set: &Value, ordinal: u64) -> impl Iterator<Item = Value> {
    let site = name(set);
    let templates = set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten().skip(1);
    templates.filter_map(|template| template["metadata"]["name"].as_str()).map(move |name| {
        json!({ "name": name, "persistentVolumeClaim": { "claimName": format!("{name}-{site}-{ordinal}") } })
    })
}

fn lacks_claim(set: &Value, pod: &Value, ordinal: u64) -> bool {
    let volumes = pod["spec"]["volumes"].as_array();
    application_claims(set, ordinal).any(|claim| volumes.is_none_or(|volumes| !volumes.contains(&claim)))
}
