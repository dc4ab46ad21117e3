//! The nemesis, as in Jepsen: injects faults and user actions by the seed, and heals them at the end of a run.

mod advice;
mod disks;
mod profile;

use serde_json::{Value, json};

use synod_operator::model::names::MemberId;

use crate::api::patch::merge_patch;
use crate::api::{CLUSTER, CONFIG_MAP, PODS, SET};
use crate::faults::Fault;
use crate::invariants::Invariants;
use crate::world::{World, uid};

pub use advice::follow_advice;
pub use disks::declare;
use disks::{members_being_replaced, members_on};
use profile::template;
pub use profile::{Profile, random_behaviour, random_initial_spec};

/// A kind of event: it changes the world, and describes the change.
type Kind = fn(&mut Nemesis, &mut World, &mut Invariants) -> Option<String>;

/// A kind of request that is rejected for a while.
#[derive(Clone, Debug)]
pub struct Rejection {
    /// The method.
    pub method: &'static str,
    /// A part of the path.
    pub path: &'static str,
    /// The status.
    pub code: u16,
    /// End of the rejections, in milliseconds.
    pub until: i64,
    /// The fault that is counted when a request meets it.
    pub fault: Fault,
}

/// The faults and user actions in progress.
#[derive(Debug)]
pub struct Nemesis {
    /// The fault profile of the seed.
    pub profile: Profile,
    /// The requests that are rejected.
    pub rejections: Vec<Rejection>,
    /// Nodes that will return, and when.
    back: Vec<(i64, String)>,
    /// Nodes that will be uncordoned, and when.
    cordons: Vec<(i64, String)>,
    ends: Vec<(i64, String)>,
    images: u64,
    lost_during_bootstrap: bool,
    edited: i64,
}

impl Nemesis {
    /// The state before the first event.
    pub fn new(profile: Profile) -> Nemesis {
        Nemesis {
            profile,
            rejections: match profile.rejects_service {
                true => vec![Rejection {
                    method: "PATCH",
                    path: "/services/demo",
                    code: 422,
                    until: i64::MAX,
                    fault: Fault::ServiceDenied,
                }],
                false => Vec::new(),
            },
            back: Vec::new(),
            cordons: Vec::new(),
            ends: Vec::new(),
            images: 1,
            lost_during_bootstrap: false,
            edited: 0,
        }
    }

    /// Descriptions of the events in this second; usually there are none.
    pub fn pass_second(&mut self, world: &mut World, invariants: &mut Invariants) -> Vec<String> {
        let mut events = self.advance_active_faults(world, false);
        events.extend(self.drain(world, invariants));
        if !world.random.chance(1_000 / self.profile.event_interval) {
            return events;
        }
        let p = self.profile;
        let mut kinds: Vec<Kind> = Vec::new();
        if p.members {
            kinds.extend([Self::inject_member_fault as Kind; 2]);
        }
        if p.nodes {
            kinds.push(Self::inject_node_fault);
        }
        if p.disks {
            kinds.push(Self::inject_disk_fault);
        }
        if p.edits {
            kinds.extend([Self::edit_spec as Kind; 2]);
        }
        if p.manual_edits {
            kinds.push(Self::manual_edit);
        }
        if p.drains {
            kinds.push(Self::begin_drain);
        }
        if p.rejections {
            kinds.push(Self::inject_rejection);
        }
        if let Some(kind) = world.random.pick(&kinds).copied() {
            events.extend(kind(self, world, invariants));
        }
        events
    }

    /// Continues earlier events: nodes return, faults end.
    fn advance_active_faults(&mut self, world: &mut World, all: bool) -> Vec<String> {
        let (now, mut events) = (world.now, Vec::new());
        let due: Vec<String> =
            self.back.iter().filter(|(at, _)| all || *at <= now).map(|(_, name)| name.clone()).collect();
        self.back.retain(|(at, _)| !all && *at > now);
        for name in due {
            if let Some(node) = world.nodes.get_mut(&name) {
                (node.up, node.since) = (true, now);
            }
            world.create_node_object(&name);
            events.push(format!("node {name} is back"));
        }
        for (_, name) in self.cordons.extract_if(.., |(at, _)| all || *at <= now) {
            world.cordon(&name, false);
            events.push(format!("node {name} is uncordoned"));
        }
        let over: Vec<String> =
            self.ends.iter().filter(|(at, _)| all || *at <= now).map(|(_, pod)| pod.clone()).collect();
        self.ends.retain(|(at, _)| !all && *at > now);
        for pod in over {
            world.members.partitioned.remove(&pod);
            world.members.hung.remove(&pod);
            world.members.unreachable.remove(&pod);
            if let Some(volume) = world.members.processes.get(&pod).map(|p| p.volume.clone())
                && let Some(disk) = world.members.disks.get_mut(&volume)
            {
                disk.full = false;
            }
        }
        self.rejections.retain(|r| (!all && r.until > now) || r.until == i64::MAX);
        events
    }

    fn random_deadline(world: &mut World, most: u64) -> i64 {
        world.now + 2_000 + i64::try_from(world.random.below(most * 1_000)).unwrap_or(0)
    }

    fn random_process(world: &mut World) -> Option<String> {
        let all: Vec<String> = world.members.processes.keys().cloned().collect();
        world.random.pick(&all).cloned()
    }

    fn inject_member_fault(&mut self, world: &mut World, _: &mut Invariants) -> Option<String> {
        let pod = Self::random_process(world)?;
        let process = world.members.processes.get(&pod)?.clone();
        let until = Self::random_deadline(world, 120);
        let serves = world.members.is_serving(process.member);
        let what = match world.random.below(7) {
            0 | 1 => {
                world.members.stop(&pod);
                world.faults.count(Fault::MemberCrashed);
                "crashes"
            }
            2 => {
                let is_new = world.members.partitioned.insert(pod.clone());
                world.faults.count_if(serves && is_new, Fault::MemberPartitioned);
                "is cut off from its peers"
            }
            3 => {
                world.members.unreachable.insert(pod.clone());
                "is unreachable for the operator"
            }
            4 if process.leads.is_none() => {
                let is_new = world.members.hung.insert(pod.clone());
                world.faults.count_if(serves && is_new, Fault::DiskHung);
                "has a disk that hangs"
            }
            5 => {
                let was_full =
                    std::mem::replace(&mut world.members.disks.get_mut(&process.volume)?.full, true);
                world.faults.count_if(serves && !was_full, Fault::DiskFull);
                "has a full disk"
            }
            _ => {
                let path = format!("{PODS}/{}", process.pod);
                world.inject(Fault::PodDeleted, |server| drop(server.delete(&path, &Value::Null)));
                "is deleted"
            }
        };
        self.ends.push((until, pod));
        Some(format!("{} {what} until {}", process.pod, until / 1000 % 100_000))
    }

    fn inject_node_fault(&mut self, world: &mut World, _: &mut Invariants) -> Option<String> {
        let up: Vec<String> =
            world.nodes.iter().filter(|(_, n)| n.up && n.listed).map(|(n, _)| n.clone()).collect();
        let name = world.random.pick(&up)?.clone();
        let until = Self::random_deadline(world, 150);
        let in_use = world.has_running_member(&name);
        match world.random.below(4) {
            0 | 1 => {
                world.stop_node(&name, false);
                self.back.push((until, name.clone()));
                world.faults.count_if(in_use, Fault::NodeStopped);
                Some(format!("node {name} stops for a while"))
            }
            2 => {
                world.delete_node_object(&name);
                world.stop_node(&name, false);
                self.back.push((until, name.clone()));
                world.faults.count_if(in_use, Fault::NodeObjectDeleted);
                Some(format!("the Node object of {name} is deleted for a while"))
            }
            _ => {
                let hit: Vec<MemberId> = match world.behaviour.local {
                    true => members_on(world, &world.volumes_on(&name)),
                    false => Vec::new(),
                };
                if !self.can_survive_loss_of(world, &hit) {
                    return None;
                }
                world.stop_node(&name, true);
                world.delete_node_object(&name);
                world.add_node();
                world.faults.count_if(in_use, Fault::NodeDestroyed);
                Some(format!("node {name} is permanently lost"))
            }
        }
    }

    fn edit_spec(&mut self, world: &mut World, invariants: &mut Invariants) -> Option<String> {
        let spec = world.spec().clone();
        if spec.is_null() {
            return None;
        }
        self.edited = world.now;
        let (fault, patch) = match world.random.below(17) {
            0..=4 => {
                let replicas =
                    [0, 1, 2, 3, 3, 4, 5, 5, 6, 7][usize::try_from(world.random.below(10)).unwrap_or(0)];
                (
                    if replicas == 0 { Fault::Hibernated } else { Fault::Scaled },
                    json!({ "replicas": replicas }),
                )
            }
            5 => {
                self.images += 1;
                match world.random.chance(300) {
                    true => (Fault::ImageMissing, json!({ "image": "sidecar:bad" })),
                    false => (Fault::ImageChanged, json!({ "image": format!("sidecar:{}", self.images) })),
                }
            }
            6 => match world.random.below(4) {
                0 => (Fault::TemplateInvalid, json!({ "template": { "spec": { "hostNetwork": true } } })),
                1 => (Fault::TemplateCrashing, json!({ "template": template("app:crash") })),
                _ => {
                    self.images += 1;
                    (Fault::TemplateChanged, json!({ "template": template(&format!("app:{}", self.images)) }))
                }
            },
            7 => {
                let policy = if spec["storage"]["whenScaled"] == "Retain" { "Delete" } else { "Retain" };
                (Fault::WhenScaledChanged, json!({ "storage": { "whenScaled": policy } }))
            }
            8 => {
                let policy = if spec["storage"]["whenDeleted"] == "Delete" { "Retain" } else { "Delete" };
                (Fault::WhenDeletedChanged, json!({ "storage": { "whenDeleted": policy } }))
            }
            9 => {
                let size = if spec["storage"]["size"] == "1Gi" { "2Gi" } else { "3Gi" };
                (Fault::VolumesResized, json!({ "storage": { "size": size } }))
            }
            10 => (Fault::PauseToggled, json!({ "paused": spec["paused"] != true })),
            11 => (Fault::LeasesToggled, json!({ "reads": { "leases": spec["reads"]["leases"] != true } })),
            12 => (
                Fault::MaxVotersRaised,
                json!({ "maxVoters": spec["maxVoters"].as_u64().unwrap_or(3).max(5) }),
            ),
            13 => return self.delete_cluster(world, invariants),
            14 => (Fault::ServiceChanged, json!({ "service": { "ports": [{ "port": 81 }] } })),
            15 => {
                let class = if spec["storage"]["storageClassName"] == "fast" { "slow" } else { "fast" };
                (Fault::StorageClassChanged, json!({ "storage": { "storageClassName": class } }))
            }
            _ => (Fault::Scaled, json!({ "replicas": 3 })),
        };
        world.inject(fault, |server| server.edit(CLUSTER, &json!({ "spec": patch })));
        Some(format!("a user edits: {patch}"))
    }

    fn delete_cluster(&mut self, world: &mut World, invariants: &mut Invariants) -> Option<String> {
        if world.recreate_at.is_some() || world.random.chance(500) {
            return None;
        }
        invariants.check_cluster_deletion(world);
        invariants.declared.clear();
        let span = i64::try_from(world.random.below(60_000)).unwrap_or(0);
        if world.server.get(SET).is_some() && world.random.chance(400) {
            orphan_objects(world, span);
            return Some("the PaxosCluster is deleted, and its objects stay".into());
        }
        let spec = world.spec().clone();
        world.inject(Fault::ClusterDeleted, |server| drop(server.delete(CLUSTER, &Value::Null)));
        world.recreate_at = Some((world.now + span, spec));
        Some("the PaxosCluster is deleted".into())
    }

    fn manual_edit(&mut self, world: &mut World, _: &mut Invariants) -> Option<String> {
        let api = "/api/v1/namespaces/ns";
        Some(match world.random.below(10) {
            7.. => return disks::create_unlabelled_pvc(world),
            0 => {
                let n = world.random.below(7);
                let patch = json!({ "spec": { "replicas": n } });
                world.inject(Fault::StatefulSetScaled, |server| server.edit(SET, &patch));
                format!("a user scales the set to {n}")
            }
            1 => {
                let spec = json!({ "terminationGracePeriodSeconds": 100 + world.random.below(9) });
                let patch = json!({ "spec": { "template": { "spec": spec } } });
                world.inject(Fault::StatefulSetEdited, |server| server.edit(SET, &patch));
                "a user edits the set's template".into()
            }
            2 => {
                let at = json!({ "kubectl.kubernetes.io/restartedAt": world.now.to_string() });
                let metadata = json!({ "annotations": at });
                let patch = json!({ "spec": { "template": { "metadata": metadata } } });
                world.inject(Fault::RolloutRestarted, |server| server.edit(SET, &patch));
                "kubectl rollout restart".into()
            }
            3 if world.random.chance(300) => {
                world.inject(Fault::StatefulSetDeleted, |server| server.remove(SET));
                "a user deletes the set".into()
            }
            3 | 4 => {
                world.inject(Fault::BudgetDeleted, |server| server.remove(crate::api::BUDGET));
                "a user deletes the budget".into()
            }
            5 => {
                world.inject(Fault::ConfigMapDeleted, |server| server.remove(CONFIG_MAP));
                "a user deletes the ConfigMap".into()
            }
            _ => {
                world.inject(Fault::ServiceDeleted, |server| {
                    server.remove(&format!("{api}/services/demo-peers"))
                });
                "a user deletes the Service".into()
            }
        })
    }

    fn inject_rejection(&mut self, world: &mut World, _: &mut Invariants) -> Option<String> {
        let paths = [
            ("PATCH", "/services/"),
            ("PATCH", "/configmaps/"),
            ("PATCH", "/poddisruptionbudgets/"),
            ("PATCH", "/statefulsets/"),
            ("PATCH", "/persistentvolumeclaims/"),
            ("DELETE", "/persistentvolumeclaims/"),
            ("PATCH", "/pods/"),
            ("DELETE", "/pods/"),
            ("POST", "/eviction"),
            ("PUT", "/status"),
            ("GET", "/nodes"),
            ("GET", "/pods"),
        ];
        let (method, path) = *world.random.pick(&paths)?;
        let code = *world.random.pick(&[403, 422, 500, 409, 429, 503])?;
        let until = Self::random_deadline(world, 90);
        self.rejections.push(Rejection { method, path, code, until, fault: Fault::RequestRejected });
        Some(format!("{method} {path} is rejected with {code}"))
    }

    fn begin_drain(&mut self, world: &mut World, _: &mut Invariants) -> Option<String> {
        let open: Vec<String> = world
            .nodes
            .iter()
            .filter(|(_, n)| n.up && n.cordoned_since.is_none())
            .map(|(n, _)| n.clone())
            .collect();
        if open.len() < 3 || world.drains.len() > 1 {
            return None;
        }
        let name = world.random.pick(&open)?.clone();
        world.cordon(&name, true);
        if world.random.chance(400) {
            self.cordons.push((Self::random_deadline(world, 200), name.clone()));
            world.faults.count_if(world.has_running_member(&name), Fault::NodeCordoned);
            return Some(format!("node {name} is cordoned"));
        }
        world.drains.insert(name.clone());
        Some(format!("node {name} is drained"))
    }

    /// Requests evictions until the nodes are empty or the drains are given up. A pod whose PVC is being
    /// deleted is left alone, because its eviction would destroy its disk.
    fn drain(&mut self, world: &mut World, invariants: &mut Invariants) -> Vec<String> {
        let mut events = Vec::new();
        for node in world.drains.clone() {
            let pods = world.server.list_collection(PODS);
            for (path, pod) in pods.into_iter().filter(|(_, p)| p["spec"]["nodeName"] == node.as_str()) {
                let pvc = path.replace("pods/", "persistentvolumeclaims/data-");
                let is_deleted =
                    world.server.get(&pvc).is_some_and(|c| !c["metadata"]["deletionTimestamp"].is_null());
                if is_deleted || !pod["metadata"]["deletionTimestamp"].is_null() {
                    continue;
                }
                let before = invariants.capture_state(world);
                let eviction = world.server.evict(&path, &Value::Null);
                world.faults.count_if(matches!(eviction, Err((429, _))), Fault::DrainBlocked);
                if eviction.is_ok() {
                    world.faults.count(Fault::DrainEvicted);
                    invariants.observe(world);
                    invariants.check_drain_eviction(world, &before, &path);
                    events.push(format!("{path} is evicted by a drain"));
                }
            }
            if world.random.chance(30) {
                world.drains.remove(&node);
                world.cordon(&node, false);
            }
        }
        events
    }

    /// Heals every fault that can be healed, and makes the spec satisfiable.
    pub fn heal_all(&mut self, world: &mut World) -> Vec<String> {
        let mut events = self.advance_active_faults(world, true);
        for node in std::mem::take(&mut world.drains) {
            world.cordon(&node, false);
        }
        for faults in
            [&mut world.members.partitioned, &mut world.members.hung, &mut world.members.unreachable]
        {
            faults.clear();
        }
        world.members.disks.values_mut().for_each(|d| d.full = false);
        let spec = world.recreate_at.as_ref().map_or(world.spec(), |(_, spec)| spec).clone();
        let (replicas, terminating) = (spec["replicas"].as_u64().unwrap_or(3), members_being_replaced(world));
        let stays_hibernated = replicas == 0 && terminating.is_empty() && world.random.chance(300);
        let small = replicas < 3 && !terminating.is_empty();
        let wanted = if (replicas == 0 && !stays_hibernated) || small { 3 } else { replicas };
        let mut patch = json!({ "paused": false, "replicas": wanted });
        if spec["image"] == "sidecar:bad" {
            patch["image"] = "sidecar:9".into();
        }
        let template_spec = &spec["template"]["spec"];
        if template_spec["hostNetwork"] == true || template_spec["containers"][0]["image"] == "app:crash" {
            patch["template"] = json!({ "spec": { "hostNetwork": null, "containers": [{ "name": "app", "image": "app:9" }] } });
        }
        events.push(format!("faults end: {patch}"));
        match &mut world.recreate_at {
            Some((at, spec)) => {
                *at = world.now;
                merge_patch(spec, &patch);
            }
            None => world.server.edit(CLUSTER, &json!({ "spec": patch })),
        }
        events
    }
}

/// Deletes the PaxosCluster as `kubectl delete --cascade=orphan` does, and creates it again after `span` milliseconds.
pub fn orphan_objects(world: &mut World, span: i64) {
    let (Some(cluster), spec) = (world.server.get(CLUSTER).map(uid), world.spec().clone()) else { return };
    let owned =
        world.server.all().filter(|(_, o)| o["metadata"]["ownerReferences"][0]["uid"] == cluster.as_str());
    for path in owned.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
        world.server.edit(&path, &json!({ "metadata": { "ownerReferences": null } }));
    }
    world.inject(Fault::ObjectsOrphaned, |server| drop(server.delete(CLUSTER, &Value::Null)));
    world.recreate_at = Some((world.now + span, spec));
}
