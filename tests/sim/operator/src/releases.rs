//! A team that releases new kinds of jobs: each commit changes the queues, and the producers start to append at once.
//!
//! The change may wait for a confirmation, a correction, the end of a pause, or an operator that is down. Meanwhile workers finish
//! jobs, and retention removes whatever nothing holds. The invariant is what the team expects, and knows nothing of how the operator
//! keeps it: **in the end, each entry has run as if every commit had applied at once.** The one freedom is that a job which
//! moves between two queues may run in either of them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use synod_operator::model::names::ANNOTATION_CONFIRM;
use synod_sim::random::Random;

use crate::api::CLUSTER;
use crate::run::Scenario;

/// The number of releases in a seed.
const RELEASES: usize = 6;
/// A release must be complete after this many rounds of appends and confirmations.
const MAX_ROUNDS: usize = 40;
const TYPES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The types of each queue.
type Queues = BTreeMap<String, BTreeSet<&'static str>>;

/// Runs a seed. Returns the kinds of edits and delays that occurred.
///
/// # Errors
/// The violation, with the commits up to it.
pub fn run(seed: u64) -> Result<BTreeSet<&'static str>, String> {
    let queues = Queues::from([("q0".into(), ["a", "b"].into()), ("q1".into(), ["c"].into())]);
    let mut team = Team {
        cluster: Scenario::formed(json!({ "replicas": 1 })),
        random: Random::new(seed),
        former: queues.clone(),
        queues,
        expected: Vec::new(),
        confirmations: Vec::new(),
        reached: BTreeSet::new(),
        history: Vec::new(),
    };
    team.commit(true);
    team.cluster.settle();
    match (0..RELEASES).try_for_each(|_| team.release()) {
        Ok(()) => Ok(team.reached),
        Err(violation) => {
            Err(format!("{violation}\n{}\n{}", team.history.join("\n"), team.cluster.status()["jobs"]))
        }
    }
}

/// Where an entry must run.
#[derive(Debug)]
struct Expectation {
    position: usize,
    kind: &'static str,
    /// The queues that had its type in Git when it was appended.
    declared: BTreeSet<String>,
    /// Those that had it one commit earlier.
    former: BTreeSet<String>,
}

impl Expectation {
    fn is_met_by(&self, actual: &BTreeSet<String>) -> bool {
        // Until a queue is permitted to give up a type, it runs those jobs: in place of its successor, if it has one.
        let was_given_up = !self.former.is_subset(&self.declared);
        *actual == self.declared || (was_given_up && *actual == self.former)
    }
}

struct Team {
    cluster: Scenario,
    random: Random,
    /// The queues in Git, and before the last release.
    queues: Queues,
    former: Queues,
    expected: Vec<Expectation>,
    confirmations: Vec<String>,
    reached: BTreeSet<&'static str>,
    history: Vec<String>,
}

impl Team {
    fn release(&mut self) -> Result<(), String> {
        // Entries from before the commit are no jobs of what it adds.
        self.produce();
        let first = self.random.below(TYPES.len() as u64) as usize;
        for offset in 0..=self.random.below(3) as usize {
            self.edit(TYPES[(first + offset) % TYPES.len()]);
        }
        self.commit_with_delay();
        for _ in 0..MAX_ROUNDS {
            self.produce();
            self.interrupt_operator();
            self.produce();
            self.cluster.run_for(12);
            self.work_and_expire();
            if self.cluster.condition("JobsReady") == ("True", "AsDesired") {
                self.former = self.queues.clone();
                return self.check();
            }
            self.confirm_some();
        }
        Err("the release never completes".into())
    }

    /// Adds the type to an old or a new queue, removes it from one, or moves it.
    fn edit(&mut self, kind: &'static str) {
        let owners = queues_with(&self.queues, kind);
        let target = format!("q{}", self.random.below(4));
        let donor = owners.first().filter(|_| self.random.chance(600));
        let is_added = self.queues.entry(target).or_default().insert(kind);
        // A queue without types would take every entry.
        let donor = donor.and_then(|name| self.queues.get_mut(name)).filter(|types| types.len() > 1);
        let is_removed = donor.is_some_and(|types| types.remove(kind));
        self.reached.insert(match (is_added, is_removed) {
            (true, true) => "move",
            (true, false) if owners.is_empty() => "new type",
            (true, false) => "shared type",
            (false, true) => "removal",
            (false, false) => "nothing",
        });
    }

    fn commit_with_delay(&mut self) {
        let delay = self.random.one_of(&["none", "operator down", "pause", "forgotten start"]);
        self.reached.insert(delay);
        self.history.push(format!("{:?}, delay: {delay}", self.queues));
        self.cluster.edit(json!({ "paused": delay == "pause" }));
        self.commit(delay != "forgotten start");
        if delay == "none" {
            return;
        }
        for _ in 0..3 {
            self.produce();
            if delay == "operator down" { self.cluster.skip(12) } else { self.cluster.run_for(12) }
        }
        if delay != "operator down" {
            self.cluster.edit(json!({ "paused": false }));
            self.commit(true);
        }
    }

    /// Applies the queues, with the time of the edit as the API server records it. Producers take a second to start.
    fn commit(&mut self, has_starts: bool) {
        let start = if has_starts { json!({ "at": "Now" }) } else { Value::Null };
        let queues =
            self.queues.iter().map(|(name, types)| json!({ "name": name, "types": types, "start": start }));
        self.cluster.edit(json!({ "queues": Value::from_iter(queues) }));
        let time = Timestamp::from_second(self.cluster.now / 1_000).unwrap_or_default().to_string();
        let manager = json!({ "manager": "git", "time": time, "fieldsV1": { "f:spec": { "f:queues": {} } } });
        self.cluster.server.edit(CLUSTER, &json!({ "metadata": { "managedFields": [manager] } }));
        self.cluster.skip(1);
    }

    fn produce(&mut self) {
        let now = self.cluster.now;
        for kind in TYPES {
            let position = self.cluster.jobs().append_at(kind, now);
            let [declared, former] = [&self.queues, &self.former].map(|queues| queues_with(queues, kind));
            self.expected.push(Expectation { position, kind, declared, former });
        }
    }

    fn work_and_expire(&mut self) {
        let jobs = self.cluster.jobs();
        for (_, queue) in jobs.queues.iter_mut().filter(|(name, _)| self.queues.contains_key(*name)) {
            queue.unfinished.clear();
        }
        jobs.expire();
    }

    /// Ends the operator after some of its next requests to the members.
    fn interrupt_operator(&mut self) {
        let left = Cell::new(self.random.below(7));
        self.cluster.restart_operator();
        self.cluster.handshake = Box::new(move |_| left.replace(left.get().saturating_sub(1)) > 0);
        self.cluster.reconcile();
        self.cluster.handshake = Box::new(|_| true);
        self.cluster.restart_operator();
    }

    fn confirm_some(&mut self) {
        for change in self.cluster.status()["changes"]["pending"].as_array().into_iter().flatten() {
            if let Some(id) = change["confirmation"].as_str().filter(|_| self.random.chance(500)) {
                self.confirmations.push(id.to_owned());
            }
        }
        let annotations = json!({ ANNOTATION_CONFIRM: self.confirmations.join(",") });
        self.cluster.server.edit(CLUSTER, &json!({ "metadata": { "annotations": annotations } }));
    }

    fn check(&mut self) -> Result<(), String> {
        let queues = &self.cluster.jobs().queues;
        if let Some(name) = queues.keys().find(|name| !self.queues.contains_key(*name)) {
            return Err(format!("the queue {name} is left over, and holds back retention"));
        }
        for expected in &self.expected {
            let takers = queues.iter().filter(|(_, queue)| queue.taken.contains(&expected.position));
            let actual = takers.map(|(name, _)| name.clone()).collect();
            if !expected.is_met_by(&actual) {
                return Err(format!(
                    "an entry of type {} has run in {actual:?}: {expected:?}",
                    expected.kind
                ));
            }
        }
        Ok(())
    }
}

fn queues_with(queues: &Queues, kind: &str) -> BTreeSet<String> {
    queues.iter().filter(|(_, types)| types.contains(kind)).map(|(name, _)| name.clone()).collect()
}
