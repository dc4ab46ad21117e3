//! A user who runs a log from Git: edits, reverts, old manifests, and re-creations, restores and switchovers with any of them.
//!
//! Each seed is one such history against the real reconcile. `oracle` has the invariant.

mod oracle;

use std::cell::Cell;
use std::collections::BTreeSet;

use serde_json::{Value, json};
use synod_operator::crd::{Demotion, DemotionPhase};
use synod_operator::model::names::{ANNOTATION_CONFIRM, ANNOTATION_FORCE_TAKEOVER};
use synod_sim::random::Random;

use crate::api::patch::merge_patch;
use crate::api::{CLUSTER, PODS, PVCS};
use crate::run::Scenario;
use oracle::{Oracle, TYPES, items, text};

/// The number of actions in a seed.
const ACTIONS: usize = 30;
/// Seconds within which the operator has acted on an edit, and has reported on it.
const SETTLE_SECONDS: i64 = 14;

/// Runs a seed. Returns the kinds of events that occurred.
///
/// # Errors
/// The violation, with the user's actions up to it.
pub fn run(seed: u64) -> Result<BTreeSet<&'static str>, String> {
    let first = json!({
        "replicas": 1,
        "tls": { "mode": "Disabled" },
        "storage": { "size": "1Gi" },
        "backup": { "url": "s3://b", "keep": "30d" },
        "retention": { "maxAge": "7d", "gracePeriod": "60s", "deduplicationWindow": "10m" },
        "queues": [{ "name": "q0", "types": ["a"] }],
        "schedules": [{ "name": "s0", "cron": "@daily", "entry": {} }],
    });
    let mut user = User {
        cluster: Scenario::formed(first.clone()),
        random: Random::new(seed),
        oracle: Oracle::default(),
        commits: vec![first.clone()],
        manifest: first,
        confirmations: Vec::new(),
        actions: Vec::new(),
    };
    // The other invariants assume one log.
    user.cluster.checks_invariants = false;
    if let Err(violation) = user.wait(1).and_then(|()| (0..ACTIONS).try_for_each(|_| user.act())) {
        let history: Vec<String> =
            user.actions.iter().map(|(kind, manifest)| format!("{kind}: {manifest}")).collect();
        return Err(format!("{violation}\n{}\n{}", history.join("\n"), user.cluster.status()["changes"]));
    }
    let releases = ["released by time", "released by confirmation"].into_iter().zip(user.oracle.releases);
    let releases = releases.filter(|(_, count)| *count > 0).map(|(kind, _)| kind);
    Ok(user.actions.iter().map(|(kind, _)| *kind).chain(releases).collect())
}

struct User {
    cluster: Scenario,
    random: Random,
    oracle: Oracle,
    /// The spec that was applied last.
    manifest: Value,
    /// All that were applied, oldest first.
    commits: Vec<Value>,
    /// The user never removes one from Git.
    confirmations: Vec<String>,
    actions: Vec<(&'static str, Value)>,
}

impl User {
    fn act(&mut self) -> Result<(), String> {
        self.run_jobs();
        let (kind, result) = match self.random.below(20) {
            0..=7 => {
                let edited = self.edited_manifest();
                ("edit", self.apply(edited))
            }
            8..=10 => ("revert", self.apply(self.commits[self.commits.len().saturating_sub(2)].clone())),
            11 => {
                let old = self.old_manifest();
                ("old manifest", self.apply(old))
            }
            12..=14 => ("confirm", self.confirm()),
            15 => ("wait", self.wait(70)),
            16 => ("delete queue", self.delete_queue()),
            17 => ("re-create", self.recreate(Value::Null)),
            18 => ("restore", self.recreate(json!({}))),
            _ => ("switchover", self.recreate(json!({ "standby": true }))),
        };
        self.actions.push((kind, self.manifest.clone()));
        result?;
        self.wait(SETTLE_SECONDS)?;
        self.oracle.confirmed.clear();
        // A grace period may have ended just now, and its effect reach the members' files a moment later.
        self.check_report().or_else(|_| self.wait(SETTLE_SECONDS).and_then(|()| self.check_report()))
    }

    fn check_report(&self) -> Result<(), String> {
        self.oracle.check_report(&self.manifest, self.cluster.status())
    }

    fn run_until(&mut self, is_done: impl Fn(&Scenario) -> bool) -> Result<(), String> {
        let mut verdict = Ok(());
        self.cluster.run_until(|cluster| {
            verdict = self.oracle.check(cluster);
            verdict.is_err() || is_done(cluster)
        });
        verdict
    }

    fn wait(&mut self, seconds: i64) -> Result<(), String> {
        let end = self.cluster.now + seconds * 1_000;
        self.run_until(|cluster| cluster.now >= end)
    }

    /// Appends jobs. The workers of the declared queues finish all of theirs, none, or the newest.
    fn run_jobs(&mut self) {
        let jobs = self.cluster.jobs();
        jobs.append(self.random.one_of(&TYPES));
        for name in items(&self.manifest["queues"]).iter().map(|queue| text(&queue["name"])) {
            let Some(queue) = jobs.queues.get_mut(name).filter(|queue| !queue.is_paused) else { continue };
            let count = self.random.one_of(&[0, 0, 1, usize::MAX]);
            let finished = std::iter::from_fn(|| queue.unfinished.pop_last()).take(count);
            self.oracle.finished.extend(finished.map(|job| (name.to_owned(), job)));
        }
    }

    fn choose(&mut self, values: &Value) -> Value {
        self.random.pick(items(values)).cloned().unwrap_or_default()
    }

    fn old_manifest(&mut self) -> Value {
        self.random.pick(&self.commits).cloned().unwrap_or_default()
    }

    fn edited_manifest(&mut self) -> Value {
        let patch = match self.random.below(14) {
            0 | 1 => json!({ "retention": { "maxAge": self.choose(&json!([null, "5s", "7d"])) } }),
            2 => json!({ "retention": { "maxEntries": self.choose(&json!([null, 20, 1_000])) } }),
            3 | 12 | 13 => json!({ "retention": { "rules": self.edited_rules() } }),
            4 => json!({ "retention": { "gracePeriod": self.choose(&json!(["20s", "60s"])) } }),
            5 => json!({ "retention": { "deduplicationWindow": self.choose(&json!(["1s", "10m"])) } }),
            6 => json!({ "backup": { "keep": self.choose(&json!([null, "1h", "30d"])) } }),
            7 => {
                let (name, cron) =
                    (self.choose(&json!(["s0", "s1"])), self.choose(&json!(["@daily", "@hourly"])));
                json!({ "schedules": self.choose(&json!([null, [{ "name": name, "cron": cron, "entry": {} }]])) })
            }
            _ => json!({ "queues": self.edited_queues() }),
        };
        let mut manifest = self.manifest.clone();
        merge_patch(&mut manifest, &patch);
        manifest
    }

    /// Adds, replaces or removes the rules for a type, for the category, and for all other streams.
    fn edited_rules(&mut self) -> Vec<Value> {
        let for_types = json!([
            null,
            { "types": ["a"], "maxAge": "5s" },
            { "types": ["b"], "maxAge": "30d" },
            { "types": ["a"], "keep": "forever" },
        ]);
        let for_category = json!([
            null,
            { "category": "c", "keep": "forever" },
            { "category": "c", "maxAge": "5s" },
            { "category": "c", "maxAge": "30d" },
            { "category": "c", "maxIdle": "30d" },
            { "category": "c", "keepLast": 1 },
            { "category": "c", "keepLast": 5 },
            { "category": "c", "truncate": true },
        ]);
        let mut rules = items(&self.manifest["retention"]["rules"]).to_vec();
        for (selector, choices) in [("types", for_types), ("category", for_category)] {
            if self.random.chance(700) {
                rules.retain(|rule| rule[selector].is_null());
                rules.extend(Some(self.choose(&choices)).filter(Value::is_object));
            }
        }
        if self.random.chance(400) {
            let truncate_others = json!({ "truncate": true });
            if rules.contains(&truncate_others) {
                rules.retain(|rule| *rule != truncate_others);
            } else {
                rules.push(truncate_others);
            }
        }
        rules
    }

    /// Changes the query of a queue, renames it, or copies it. A new name may come with a new start, or keep a stale one.
    fn edited_queues(&mut self) -> Vec<Value> {
        let former = self.manifest["queues"][0].clone();
        let mut queue = former.clone();
        if self.random.chance(300) {
            queue["types"] = self.choose(&json!([["a"], ["b"], ["a", "b"]]));
            return vec![queue];
        }
        queue["name"] = self.choose(&json!(["q0", "q1", "q2", "q3"]));
        let starts = json!([null, former["start"], { "at": "Now" }, { "at": "Beginning" }, { "queue": former["name"] }]);
        queue["start"] = self.choose(&starts);
        if queue["name"] != former["name"] && self.random.chance(200) {
            vec![queue, former]
        } else {
            vec![queue]
        }
    }

    fn apply(&mut self, manifest: Value) -> Result<(), String> {
        self.cluster.edit(json!({ "retention": null, "queues": null, "schedules": null, "backup": null }));
        self.cluster.edit(manifest.clone());
        self.commits.push(manifest.clone());
        self.manifest = manifest;
        self.interrupt_operator()
    }

    /// Sometimes ends the operator after some of its next requests to the members.
    fn interrupt_operator(&mut self) -> Result<(), String> {
        self.oracle.check(&self.cluster)?;
        if self.random.chance(300) {
            let left = Cell::new(self.random.below(7));
            self.cluster.handshake = Box::new(move |_| left.replace(left.get().saturating_sub(1)) > 0);
            self.cluster.reconcile();
            self.cluster.handshake = Box::new(|_| true);
            self.cluster.restart_operator();
        }
        Ok(())
    }

    fn confirm(&mut self) -> Result<(), String> {
        for change in items(&self.cluster.status()["changes"]["pending"]) {
            if let Some(id) = change["confirmation"].as_str() {
                self.confirmations.push(id.to_owned());
                self.oracle.confirmed.insert(text(&change["field"]).to_owned());
            }
        }
        self.annotate(ANNOTATION_CONFIRM, &self.confirmations.join(","));
        self.interrupt_operator()
    }

    fn annotate(&mut self, key: &str, value: &str) {
        self.cluster.server.edit(CLUSTER, &json!({ "metadata": { "annotations": { key: value } } }));
    }

    /// Deletes a queue through the API of the log, whether or not it is declared.
    fn delete_queue(&mut self) -> Result<(), String> {
        if let Some((name, _)) = self.cluster.jobs().queues.pop_first() {
            self.oracle.confirmed.insert(format!("queues[{name}]"));
        }
        self.oracle.check(&self.cluster)?;
        self.oracle.confirmed.clear();
        Ok(())
    }

    /// Replaces the PaxosCluster by one with any of its manifests. With a `restore_from`, its volume is lost too.
    fn recreate(&mut self, restore_from: Value) -> Result<(), String> {
        let source = self.cluster.log().ok_or("there is no log")?;
        let mut lost = vec![CLUSTER.to_owned()];
        lost.extend(restore_from.is_object().then(|| format!("{PVCS}/data-demo-0")));
        for path in &lost {
            self.cluster.server.delete(path, &Value::Null).map_err(|(_, why)| why)?;
        }
        lost.push(format!("{PODS}/demo-0"));
        self.cluster.run_until(|cluster| lost.iter().all(|path| cluster.object(path).is_null()));

        self.manifest = self.old_manifest();
        self.commits.push(self.manifest.clone());
        let mut spec = self.manifest.clone();
        spec["restoreFrom"] = restore_from.clone();
        self.cluster.create_cluster(spec);
        self.annotate(ANNOTATION_CONFIRM, &self.confirmations.join(","));
        (self.oracle.is_inherited, self.oracle.was_inherited) = (true, true);
        if restore_from.is_object() {
            self.run_until(|cluster| cluster.status()["restore"]["sourceClusterId"].is_string())?;
            let successor = text(&self.cluster.status()["restore"]["newClusterId"]).to_owned();
            if restore_from["standby"] == true {
                let demotion = Demotion { phase: DemotionPhase::Committed, successor, index: 0 };
                self.cluster.members.backups.demotions.insert(source, demotion);
            } else {
                self.annotate(ANNOTATION_FORCE_TAKEOVER, &format!("{successor}/{source}"));
            }
        }
        self.run_until(|cluster| cluster.condition("Available").0 == "True")
    }
}
