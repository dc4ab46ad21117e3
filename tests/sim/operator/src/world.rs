//! Kubernetes without the API server: nodes, volumes, and the actions of controllers, kubelets and the
//! scheduler in each second.

mod nodes;
mod termination;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use synod_operator::model::names::{ANNOTATION_REPLACE, ClusterId, MemberId};
use synod_sim::random::Random;

use crate::api::{
    BUDGET, CLUSTER, CONFIG_MAP, NODES, PODS, SET, Server, VOLUMES, budget_selects_pod, format_timestamp,
    is_ready, of_site,
};
use crate::faults::{Fault, FaultCounts};
use crate::members::Members;

/// Time that members and controllers may need to report the true state, in milliseconds.
pub const MAX_REPORTING_LAG: i64 = 8_000;
/// Marks PVCs that a user created without the operator's identity annotations.
pub const USER_CREATED: &str = "example.com/by-hand";
/// The name of a ConfigMap, ServiceAccount, node pool or storage class that does not exist.
pub const ABSENT: &str = "absent";

/// A machine.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its host name label, which differs from its name.
    pub host: String,
    /// Whether it runs.
    pub up: bool,
    /// Whether its Node object exists.
    pub listed: bool,
    /// Time since which it is cordoned.
    pub cordoned_since: Option<i64>,
    /// Time since which it is down, or its object is gone.
    pub since: i64,
    /// Time at which its object was last made.
    pub listed_since: i64,
    /// Time since which its object is absent, not counting moments that no operator can have seen.
    pub absent_since: i64,
    /// Whether it is permanently lost, with its volumes.
    pub destroyed: bool,
}

/// The behaviour of Kubernetes, which the seed determines.
#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    /// Whether volumes are bound to the node on which they were created.
    pub local: bool,
    /// Whether a volume grows only when its pod restarts.
    pub grows_at_restart: bool,
    /// Time after which the StatefulSet controller sees a change, in milliseconds.
    pub set_lag: i64,
    /// Time that a volume needs to grow, in milliseconds.
    pub growth: i64,
}

/// Everything outside the operator.
#[derive(Debug)]
pub struct World {
    /// The time in milliseconds.
    pub now: i64,
    /// The API server.
    pub server: Server,
    /// The members.
    pub members: Members,
    /// The names of the PaxosClusters. Several sites of one log share this API server, but no operator reads another's objects.
    pub sites: Vec<&'static str>,
    /// The pods whose processes run on although their objects are gone, as those of a site beside its copy.
    pub detached: BTreeSet<String>,
    /// The last time at which a member was stopped because it had waited too long for the permit.
    pub permit_timed_out_at: i64,
    /// The machines.
    pub nodes: BTreeMap<String, Node>,
    /// The behaviour of this Kubernetes.
    pub behaviour: Behaviour,
    /// The random numbers of the run.
    pub random: Random,
    /// Nodes that are being drained.
    pub drains: BTreeSet<String>,
    /// Volumes that cannot be mounted.
    pub unmountable: BTreeSet<String>,
    /// Whether a quota forbids new PVCs.
    pub quota_exceeded: bool,
    /// How often each kind of fault took effect.
    pub faults: FaultCounts,
    /// When the kubelet first saw each pod.
    started: BTreeMap<String, i64>,
    ended: BTreeMap<String, i64>,
    /// Since when each terminating pod waits for the permit to stop.
    awaiting_permit: BTreeMap<String, i64>,
    /// The generation of each StatefulSet, and the time at which it got that.
    set_changed: BTreeMap<&'static str, (i64, i64)>,
    growing: BTreeMap<String, i64>,
    /// The pod template of each revision.
    templates: BTreeMap<String, Value>,
    /// When a user recreates the deleted PaxosCluster, and with which spec.
    pub recreate_at: Option<(i64, Value)>,
    seen: usize,
    count: u64,
}

impl World {
    /// A world with machines only.
    pub fn new(random: Random, behaviour: Behaviour, nodes: u64) -> World {
        let mut world = World {
            now: 1_800_000_000_000,
            server: Server::default(),
            members: Members::default(),
            nodes: BTreeMap::new(),
            behaviour,
            random,
            drains: BTreeSet::new(),
            unmountable: BTreeSet::new(),
            quota_exceeded: false,
            faults: FaultCounts::default(),
            started: BTreeMap::new(),
            ended: BTreeMap::new(),
            sites: vec!["demo"],
            detached: BTreeSet::new(),
            permit_timed_out_at: 0,
            awaiting_permit: BTreeMap::new(),
            set_changed: BTreeMap::new(),
            growing: BTreeMap::new(),
            templates: BTreeMap::new(),
            recreate_at: None,
            seen: 0,
            count: 0,
        };
        world.server.now = world.now / 1000;
        for _ in 0..nodes {
            world.add_node();
        }
        world
    }

    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Creates the PaxosCluster.
    pub fn create_cluster(&mut self, spec: Value) {
        self.create_site("demo", spec);
    }

    /// Creates a PaxosCluster of this name.
    pub fn create_site(&mut self, name: &'static str, mut spec: Value) {
        if !self.sites.contains(&name) {
            self.sites.push(name);
        }
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|_, v| !v.is_null());
        }
        let object = json!({
            "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster",
            "metadata": { "name": name, "namespace": "ns" }, "spec": spec,
        });
        self.server.insert(&of_site(CLUSTER, name), object);
    }

    /// Acts on the API server as a user, and counts the fault if an object changed.
    pub fn inject(&mut self, fault: Fault, action: impl FnOnce(&mut Server)) {
        let before = self.server.changes.len();
        action(&mut self.server);
        self.faults.count_if(self.server.changes.len() > before, fault);
    }

    /// Adds a machine.
    pub fn add_node(&mut self) {
        let n = self.next();
        let (name, host) = (format!("ip-{n}"), format!("host-{n}"));
        let now = self.now;
        let node = Node {
            host,
            up: true,
            listed: true,
            cordoned_since: None,
            since: now,
            listed_since: now,
            absent_since: now,
            destroyed: false,
        };
        self.nodes.insert(name.clone(), node);
        self.create_node_object(&name);
    }

    /// Creates a machine's Node object.
    pub fn create_node_object(&mut self, name: &str) {
        let Some(node) = self.nodes.get_mut(name) else { return };
        if !node.listed {
            (node.listed, node.listed_since) = (true, self.now);
        }
        let labels = json!({ "kubernetes.io/hostname": node.host });
        let path = format!("{NODES}/{name}");
        if self.server.get(&path).is_none() {
            self.server.insert(&path, json!({ "metadata": { "name": name, "labels": labels } }));
        }
    }

    /// Deletes a machine's Node object.
    pub fn delete_node_object(&mut self, name: &str) {
        if let Some(node) = self.nodes.get_mut(name) {
            (node.listed, node.since) = (false, self.now);
            if self.now - node.listed_since >= MAX_REPORTING_LAG {
                node.absent_since = self.now;
            }
        }
        self.server.remove(&format!("{NODES}/{name}"));
    }

    /// Stops a machine. If it is permanently lost, the volumes that are bound to it are destroyed.
    pub fn stop_node(&mut self, name: &str, destroyed: bool) {
        let Some(node) = self.nodes.get_mut(name) else { return };
        (node.up, node.since, node.destroyed) = (false, self.now, destroyed);
        for (uid, _) in self.pods_on(name) {
            self.members.stop(&uid);
        }
        if destroyed {
            let bound: Vec<String> = self.volumes_on(name);
            bound.iter().for_each(|volume| self.members.wipe_disk(volume));
        }
    }

    /// The volumes that are bound to a machine.
    pub fn volumes_on(&self, name: &str) -> Vec<String> {
        let volumes = self.server.list_collection(VOLUMES);
        let on = volumes.iter().filter(|(_, v)| v["metadata"]["annotations"]["node"] == name);
        on.filter_map(|(p, _)| p.rsplit('/').next().map(str::to_owned)).collect()
    }

    /// Whether the process of a member runs on a machine.
    pub fn has_running_member(&self, name: &str) -> bool {
        self.pods_on(name).iter().any(|(uid, _)| self.members.processes.contains_key(uid))
    }

    /// The UIDs and paths of the pods on a machine.
    pub fn pods_on(&self, name: &str) -> Vec<(String, Arc<str>)> {
        let pods = self.server.list_collection(PODS);
        let on = pods.iter().filter(|(_, p)| p["spec"]["nodeName"] == name);
        on.map(|(path, p)| (uid(p), Arc::clone(path))).collect()
    }

    /// Everything that happens in one second.
    pub fn pass_second(&mut self) {
        self.server.now = self.now / 1000;
        if self.server.get(CLUSTER).is_none()
            && let Some((_, spec)) = self.recreate_at.take_if(|(at, _)| *at <= self.now)
        {
            self.create_cluster(spec);
        }
        self.run_node_controller();
        self.collect_garbage();
        self.run_volume_controller();
        for site in self.sites.clone() {
            self.run_stateful_set_controller(site);
        }
        self.run_scheduler();
        self.run_kubelets();
        self.members.backups.file =
            self.sites.iter().find_map(|site| self.backup_file(site)).unwrap_or_default();
        let coin = self.random.bits();
        self.members.pass_second(self.now, coin);
        self.update_pod_statuses();
        let seen = std::mem::replace(&mut self.seen, self.server.changes.len());
        for site in self.sites.clone() {
            self.run_budget_controller(&of_site(BUDGET, site), seen);
        }
    }

    /// The backup file of a site's members.
    pub fn backup_file(&self, site: &str) -> Option<Value> {
        let text = self.server.get(&of_site(CONFIG_MAP, site))?["data"]["backup.json"].as_str()?;
        serde_json::from_str(text).ok()
    }

    /// Deletes objects whose owners are gone.
    fn collect_garbage(&mut self) {
        let owners: BTreeSet<&str> =
            self.server.all().filter_map(|(_, o)| o["metadata"]["uid"].as_str()).collect();
        let orphan = |object: &Value| {
            let listed = object["metadata"]["ownerReferences"].as_array();
            let mut listed = listed.into_iter().flatten().peekable();
            listed.peek().is_some() && listed.all(|o| !owners.contains(o["uid"].as_str().unwrap_or_default()))
        };
        let orphans = self.server.all().filter(|(_, o)| orphan(o)).map(|(p, _)| p.clone());
        for path in orphans.collect::<Vec<_>>() {
            let _ = self.server.delete(&path, &Value::Null);
        }
    }

    /// Starts and stops sidecars with their pods.
    fn run_kubelets(&mut self) {
        let mut present = BTreeSet::new();
        for (path, pod) in self.server.list_collection(PODS) {
            let uid = uid(&pod);
            present.insert(uid.clone());
            let node = pod["spec"]["nodeName"].as_str().and_then(|n| self.nodes.get(n));
            let Some(up) = node.map(|n| n.up) else {
                if !pod["metadata"]["deletionTimestamp"].is_null() {
                    self.server.remove(&path);
                }
                continue;
            };
            if !up {
                continue;
            }
            if !pod["metadata"]["deletionTimestamp"].is_null() {
                self.terminate(&path, &pod);
                continue;
            }
            let since = *self.started.entry(uid.clone()).or_insert(self.now);
            let runs = self.members.processes.contains_key(&uid);
            if runs || self.now - since < 1_000 || is_unpullable(&sidecar_image(&pod)) {
                continue;
            }
            let pvc = path.replace("pods/", "persistentvolumeclaims/data-");
            let volume =
                self.server.get(&pvc).and_then(|c| c["spec"]["volumeName"].as_str()).map(str::to_owned);
            if let Some(volume) = volume.as_ref().filter(|volume| self.unmountable.contains(*volume)) {
                let message = format!("MountVolume.NewMounter initialization failed for volume \"{volume}\"");
                self.record_warning(&uid, "FailedMount", &message);
            } else if mounts_absent_config_map(&pod) {
                self.record_warning(&uid, "FailedMount", "the ConfigMap does not exist");
            } else if let Some(volume) = volume {
                let ip = match pod["status"]["podIP"].as_str() {
                    Some(ip) => ip.to_owned(),
                    None => format!("10.0.{}.{}", self.next() / 250, self.count % 250),
                };
                let name = path.rsplit('/').next().unwrap_or_default();
                self.members.start(self.now, &uid, name, &ip, &volume);
            }
        }
        let gone = |uid: &String| !present.contains(uid) && !self.detached.contains(uid);
        let lost: Vec<String> = self.members.processes.keys().filter(|u| gone(u)).cloned().collect();
        lost.iter().for_each(|uid| self.members.stop(uid));
        self.started.retain(|uid, _| present.contains(uid));
        self.ended.retain(|uid, _| present.contains(uid));
        self.awaiting_permit.retain(|uid, _| present.contains(uid));
        for faults in [&mut self.members.partitioned, &mut self.members.hung, &mut self.members.unreachable] {
            faults.retain(|uid| present.contains(uid));
        }
    }

    /// Updates the status of the pods, as kubelets do.
    fn update_pod_statuses(&mut self) {
        let now = self.now;
        for (path, pod) in self.server.list_collection(PODS) {
            let node = pod["spec"]["nodeName"].as_str().and_then(|n| self.nodes.get(n));
            if node.is_none_or(|n| !n.up || !n.listed) {
                continue;
            }
            let process = self.members.processes.get(&uid(&pod));
            let image = sidecar_image(&pod);
            let sidecar = image.clone();
            let crashes = has_crashing_application(&pod);
            let serves = process.is_some_and(|p| p.caught_up_once && p.state == ACTIVE);
            let ready = serves && !crashes;
            let ip = process.map(|p| p.ip.clone());
            let has_flipped = is_ready(&pod) != ready || pod["status"]["conditions"][0]["type"] != "Ready";
            let waiting = if is_unpullable(&image) {
                Some(("synod", image, "ImagePullBackOff"))
            } else if crashes && process.is_some() {
                Some(("app", "app:crash".to_owned(), "CrashLoopBackOff"))
            } else {
                None
            };
            let status = &pod["status"];
            let runs =
                ip.as_ref().is_none_or(|ip| status["podIP"] == ip.as_str() && status["phase"] == "Running");
            let served = status["initContainerStatuses"][0]["ready"] == serves;
            let began = process.is_some() || status["initContainerStatuses"][0]["containerID"].is_string();
            if runs && !has_flipped && served && waiting.is_none() && status["containerStatuses"].is_null() {
                continue;
            }
            self.server.update(&path, |p| {
                let status = &mut p["status"];
                if let Some(ip) = ip {
                    status["podIP"] = ip.into();
                    status["phase"] = "Running".into();
                }
                status["initContainerStatuses"] = json!([{
                    "name": "synod", "image": sidecar, "imageID": "", "ready": serves, "restartCount": 0,
                    "started": process.is_some(), "containerID": began.then_some("containerd://synod"),
                }]);
                if has_flipped {
                    status["conditions"] =
                        json!([condition("Ready", ready, now), condition("ContainersReady", ready, now),]);
                }
                match waiting {
                    Some((name, image, reason)) => {
                        status["containerStatuses"] = json!([{
                            "name": name, "image": image, "imageID": "", "ready": false, "restartCount": 0,
                            "state": { "waiting": { "reason": reason } },
                        }]);
                    }
                    None => {
                        if let Some(fields) = status.as_object_mut() {
                            fields.remove("containerStatuses");
                        }
                    }
                }
            });
        }
    }

    /// The disruption controller: it checks a budget when the budget or a pod that it selects changes, but
    /// not when a pod stops being selected.
    fn run_budget_controller(&mut self, budget_path: &str, seen: usize) {
        let Some(budget) = self.server.object(budget_path) else { return };
        let news = &self.server.changes[seen..];
        let touches = |path: &str, object: &Value| {
            path == budget_path || (path.starts_with(PODS) && budget_selects_pod(&budget, object))
        };
        let dirty = news.iter().any(|c| touches(&c.path, &c.object));
        if !dirty {
            return;
        }
        let pods: Vec<_> = self
            .server
            .list_collection(PODS)
            .into_iter()
            .filter(|(_, p)| budget_selects_pod(&budget, p))
            .collect();
        let terminating = |name: &str| {
            let live = pods.iter().find(|(p, _)| p.ends_with(&format!("/{name}")));
            live.is_some_and(|(_, p)| p["metadata"]["deletionTimestamp"].is_null())
        };
        let disrupted = budget["status"]["disruptedPods"].as_object().cloned().unwrap_or_default();
        let disrupted: serde_json::Map<String, Value> =
            disrupted.into_iter().filter(|(name, _)| terminating(name)).collect();
        let healthy = pods.iter().filter(|(path, pod)| {
            let name = path.rsplit('/').next().unwrap_or_default();
            let leaves = !pod["metadata"]["deletionTimestamp"].is_null() || disrupted.contains_key(name);
            is_ready(pod) && !leaves
        });
        let healthy = i64::try_from(healthy.count()).unwrap_or(0);
        let wanted = budget["spec"]["minAvailable"].as_i64().unwrap_or(0);
        let status = json!({
            "observedGeneration": budget["metadata"]["generation"],
            "currentHealthy": healthy, "desiredHealthy": wanted,
            "disruptionsAllowed": (healthy - wanted).max(0), "expectedPods": pods.len(),
            "disruptedPods": disrupted,
        });
        self.server.update(budget_path, |b| b["status"] = status);
    }

    /// The PaxosCluster's spec; null if there is none.
    pub fn spec(&self) -> &Value {
        self.server.get(CLUSTER).map_or(&Value::Null, |c| &c["spec"])
    }

    /// The members that a user has declared lost.
    pub fn members_declared_lost(&self) -> BTreeSet<MemberId> {
        let listed = self.server.get(CLUSTER).map(|c| &c["metadata"]["annotations"][ANNOTATION_REPLACE]);
        let listed = listed.and_then(Value::as_str).unwrap_or_default().split(',');
        listed.filter_map(|member| member.parse().ok()).collect()
    }

    /// The log of this PaxosCluster's members, if one was bootstrapped.
    pub fn log(&self) -> Option<ClusterId> {
        let status = &self.server.get(CLUSTER)?["status"];
        let id = status["clusterId"].as_str().and_then(|id| id.parse::<ClusterId>().ok());
        id.filter(|id| self.members.logs.contains_key(id)).or_else(|| {
            let held = self.members.disks.values().filter(|d| d.confirmed).find_map(|d| d.log());
            held.filter(|id| self.members.logs.contains_key(id))
        })
    }

    /// The pod of a running member.
    pub fn pod_of(&self, member: MemberId) -> Option<(String, &Value)> {
        let (uid_of, process) = self.members.process_of(member)?;
        let path = format!("{PODS}/{}", process.pod);
        let pod = self.server.get(&path).filter(|p| uid(p) == *uid_of)?;
        Some((path, pod))
    }

    /// Whether a member is active, and its pod is not about to be removed.
    pub fn is_healthy(&self, member: MemberId) -> bool {
        let size = self.server.get(SET).map(|s| s["spec"]["replicas"].as_u64().unwrap_or(0));
        self.members.is_serving(member)
            && self.pod_of(member).is_some_and(|(path, pod)| {
                let is_orphan = pod["metadata"]["ownerReferences"].is_null();
                pod["metadata"]["deletionTimestamp"].is_null()
                    && size.map_or(is_orphan, |s| ordinal(&path) < s)
            })
    }

    /// The machine to which a volume is bound.
    pub fn node_of_volume(&self, volume: &str) -> Option<&Node> {
        self.nodes.get(
            self.server.get(&format!("{VOLUMES}/{volume}"))?["metadata"]["annotations"]["node"].as_str()?,
        )
    }

    /// The volume of a PVC.
    pub fn volume_of(&self, pvc: &str) -> Option<String> {
        self.server.get(pvc)?["spec"]["volumeName"].as_str().map(str::to_owned)
    }
}

const ACTIVE: synod_operator::model::report::MemberState = synod_operator::model::report::MemberState::Active;

fn condition(kind: &str, holds: bool, now: i64) -> Value {
    let word = if holds { "True" } else { "False" };
    json!({ "type": kind, "status": word, "lastTransitionTime": format_timestamp(now / 1000) })
}

/// An object's UID.
pub fn uid(object: &Value) -> String {
    object["metadata"]["uid"].as_str().unwrap_or_default().to_owned()
}

/// The ordinal at the end of a path.
pub fn ordinal(path: &str) -> u64 {
    path.rsplit('-').next().and_then(|o| o.parse().ok()).unwrap_or(u64::MAX)
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let all = ["initContainers", "containers"].into_iter();
    all.filter_map(|key| pod["spec"][key].as_array()).flatten()
}

/// The sidecar's image.
pub fn sidecar_image(pod: &Value) -> String {
    let sidecar = containers(pod).find(|c| c["name"] == "synod");
    sidecar.and_then(|c| c["image"].as_str()).unwrap_or_default().to_owned()
}

/// Whether an image cannot be pulled.
pub fn is_unpullable(image: &str) -> bool {
    image.ends_with(":bad")
}

/// Whether a pod has an application beside its sidecar.
pub fn has_application(pod: &Value) -> bool {
    containers(pod).any(|c| c["name"] != "synod")
}

/// Whether a pod's application crashes.
pub fn has_crashing_application(pod: &Value) -> bool {
    containers(pod).any(|c| c["image"] == "app:crash")
}

/// Whether no container of a pod can start, not even the sidecar.
pub fn mounts_absent_config_map(pod: &Value) -> bool {
    pod["spec"]["volumes"][0]["configMap"]["name"] == ABSENT
}
