//! What a user does to the sites, as the guide describes it, and what befalls them.

use serde_json::{Value, json};
use synod_operator::model::names::{ANNOTATION_CONFIRM, ANNOTATION_PROMOTE_SITE, LABEL_CLUSTER, site_of_pod};
use synod_sim::random::Random;

use super::Sites;
use crate::api::patch::merge_patch;
use crate::api::{CLUSTER, PODS, PVCS, of_site};
use crate::world::uid;

/// Sites with their numbers of voters.
pub type List<'a> = &'a [(&'static str, u32)];

/// The DNS domain in which the pods of a site are found.
pub fn domain(site: &str) -> String {
    format!("{site}.example.com")
}

impl Sites {
    /// An ordinary log `demo` of three members with an application, which is Ready. `spec` is a merge patch for every site.
    pub fn formed(spec: &Value) -> Sites {
        Sites::form(Random::new(1), spec, true)
    }

    pub(super) fn form(random: Random, spec: &Value, keeps_trace: bool) -> Sites {
        let mut base = json!({
            "replicas": 3, "tls": { "mode": "Disabled" }, "storage": { "size": "1Gi" },
            "template": { "spec": { "containers": [{ "name": "app", "image": "app:1" }] } },
        });
        merge_patch(&mut base, spec);
        let mut sites = Sites::empty(random, base.clone(), keeps_trace);
        sites.world.create_site("demo", base);
        sites.start_operator("demo", 0);
        sites.run_until(600, |sites| sites.condition("demo", "Ready").0 == "True");
        sites.log = sites.world.log().unwrap_or(sites.log);
        sites
    }

    pub(super) fn note(&mut self, text: impl FnOnce() -> String) {
        self.trace.line(self.world.now, text);
    }

    /// The value of `spec.sites` for a list.
    pub fn sites_spec(&self, list: List<'_>) -> Value {
        let entry =
            |(name, voters): &(&str, u32)| json!({ "name": name, "voters": voters, "domain": domain(name) });
        json!({ "logId": self.log.to_string(), "list": list.iter().map(entry).collect::<Value>() })
    }

    /// Creates a site with the spec of the others, changed by the merge patch `spec`.
    pub fn create(&mut self, site: &'static str, list: List<'_>, spec: &Value) {
        self.note(|| format!("the user creates {site} with {list:?} and {spec}"));
        let mut all = self.base_spec.clone();
        all["sites"] = self.sites_spec(list);
        merge_patch(&mut all, spec);
        self.world.create_site(site, all);
        self.start_operator(site, 0);
    }

    /// Changes a site's spec by a merge patch.
    pub fn edit(&mut self, site: &str, spec: &Value) {
        self.note(|| format!("the user edits {site}: {spec}"));
        self.world.server.edit(&of_site(CLUSTER, site), &json!({ "spec": spec }));
    }

    /// Sets the list in a site's spec.
    pub fn set_list(&mut self, site: &str, list: List<'_>) {
        self.edit(site, &json!({ "sites": self.sites_spec(list) }));
    }

    /// Sets an annotation of a site's PaxosCluster.
    pub fn annotate(&mut self, site: &str, key: &str, value: &str) {
        self.note(|| format!("the user annotates {site}: {key}={value}"));
        self.world
            .server
            .edit(&of_site(CLUSTER, site), &json!({ "metadata": { "annotations": { key: value } } }));
    }

    /// Does what `kubectl synod admin site promote` does, without waiting.
    pub fn promote(&mut self, site: &'static str) {
        let term = self.cluster(site)["status"]["sites"]["term"].to_string();
        self.checker.promotions.push(site);
        self.annotate(site, ANNOTATION_PROMOTE_SITE, &term);
    }

    /// Confirms the changes that wait at a site. Returns whether there were any.
    pub fn confirm(&mut self, site: &str) -> bool {
        let pending = self.cluster(site)["status"]["changes"]["pending"].as_array().into_iter().flatten();
        let ids: Vec<&str> = pending.filter_map(|change| change["confirmation"].as_str()).collect();
        let ids = ids.join(",");
        if !ids.is_empty() {
            self.checker.confirmations += &ids;
            self.annotate(site, ANNOTATION_CONFIRM, &ids);
        }
        !ids.is_empty()
    }

    /// Deletes a site's PaxosCluster.
    pub fn delete(&mut self, site: &str) {
        self.note(|| format!("the user deletes {site}"));
        drop(self.world.server.delete(&of_site(CLUSTER, site), &Value::Null));
    }

    /// The paths and the UIDs of a site's pods.
    pub fn pods(&self, site: &str) -> Vec<(String, String)> {
        let pods = self.world.server.list_collection(PODS);
        let own = pods.iter().filter(|(_, pod)| pod["metadata"]["labels"][LABEL_CLUSTER] == site);
        own.map(|(path, pod)| (path.to_string(), uid(pod))).collect()
    }

    /// Evicts those pods of a site that its budget lets go now, as a drain does. Returns their number.
    pub fn drain(&mut self, site: &str) -> usize {
        self.note(|| format!("{site} is drained"));
        let pods = self.pods(site);
        pods.iter().filter(|(path, _)| self.world.server.evict(path, &Value::Null).is_ok()).count()
    }

    /// Kills the process in a pod. Its kubelet starts it again.
    pub fn crash(&mut self, pod_uid: &str) {
        self.note(|| format!("the member in the pod {pod_uid} crashes"));
        self.checker.last_accident = self.world.now;
        self.world.members.stop(pod_uid);
    }

    /// Cuts the network between two sites, for members and operators alike.
    pub fn cut(&mut self, a: &str, b: &str) {
        self.note(|| format!("the network between {a} and {b} fails"));
        self.checker.last_accident = self.world.now;
        self.world.members.cut_sites.extend([(a.into(), b.into()), (b.into(), a.into())]);
    }

    /// Cuts a site off from all others.
    pub fn isolate(&mut self, site: &str) {
        for other in self.world.sites.clone().into_iter().filter(|other| *other != site) {
            self.cut(site, other);
        }
    }

    /// Repairs the network.
    pub fn heal(&mut self) {
        self.note(|| "the network is repaired".into());
        self.world.members.cut_sites.clear();
    }

    /// Destroys a site with its operator, its objects and its volumes.
    pub fn destroy(&mut self, site: &str) {
        self.note(|| format!("{site} is destroyed"));
        self.checker.last_accident = self.world.now;
        for (path, pod) in self.pods(site) {
            self.world.members.stop(&pod);
            let volume = self.world.volume_of(&path.replace(&format!("{PODS}/"), &format!("{PVCS}/data-")));
            self.world.members.wipe_disk(&volume.unwrap_or_default());
        }
        self.remove_objects(site);
    }

    /// Removes a site's objects and its operator, while its members keep running out of sight. Then a copy of it can be created.
    pub fn detach(&mut self, site: &str) {
        let running =
            self.world.members.processes.iter().filter(|(_, process)| site_of_pod(&process.pod) == site);
        self.world.detached.extend(running.map(|(uid, _)| uid.clone()));
        self.remove_objects(site);
    }

    fn remove_objects(&mut self, site: &str) {
        self.stop_operator(site);
        let own =
            self.world.server.all().filter(|(_, object)| object["metadata"]["labels"][LABEL_CLUSTER] == site);
        let paths: Vec<String> =
            own.map(|(path, _)| path.to_string()).chain([of_site(CLUSTER, site)]).collect();
        paths.iter().for_each(|path| self.world.server.remove(path));
    }
}
