//! The parameters that a seed draws before its first event.

use serde_json::{Value, json};
use synod_sim::random::Random;

use crate::world::Behaviour;

/// Which faults a seed injects, and how often.
#[derive(Clone, Copy, Debug, Default)]
pub struct Profile {
    /// Number of operators that run at the same time.
    pub operators: usize,
    /// Probability that an operator is killed at a request, in 10,000ths.
    pub kills: u64,
    /// Probability that an operator is paused at a request, in 10,000ths.
    pub pauses: u64,
    /// Probability that the response to a request is lost, in 10,000ths.
    pub losses: u64,
    /// Probability that a reconcile reads an old cache, in 1,000ths.
    pub stale: u64,
    /// Whether watches are interrupted, delayed and repeated.
    pub watches: bool,
    /// Whether requests are rejected.
    pub rejections: bool,
    /// Whether members and links fail.
    pub members: bool,
    /// Whether nodes fail.
    pub nodes: bool,
    /// Whether disks and PVCs are lost.
    pub disks: bool,
    /// Whether users edit the spec.
    pub edits: bool,
    /// Whether users change or delete the operator's objects.
    pub manual_edits: bool,
    /// Whether nodes are drained.
    pub drains: bool,
    /// Whether more disks may be lost than a quorum can spare.
    pub may_destroy_quorum: bool,
    /// Duration of the faults in seconds.
    pub seconds: i64,
    /// Whether writes of the client Service are rejected for the whole run.
    pub rejects_service: bool,
    /// Mean number of seconds between two events.
    pub event_interval: u64,
}

impl Profile {
    /// The profile of a seed.
    pub fn of(random: &mut Random) -> Profile {
        let calm = random.chance(300);
        let some = |random: &mut Random, odds: u64, most: u64| {
            if !calm && random.chance(odds) { 1 + random.below(most) } else { 0 }
        };
        Profile {
            operators: if !calm && random.chance(300) { 2 } else { 1 },
            kills: some(random, 500, 400),
            pauses: some(random, 300, 100),
            losses: some(random, 300, 200),
            stale: some(random, 250, 300),
            watches: !calm && random.chance(400),
            rejections: !calm && random.chance(400),
            members: random.chance(600),
            nodes: random.chance(400),
            disks: random.chance(500),
            edits: random.chance(750),
            manual_edits: random.chance(300),
            drains: random.chance(350),
            may_destroy_quorum: random.chance(60),
            rejects_service: !calm && random.chance(100),
            seconds: 120 + i64::try_from(random.below(360)).unwrap_or(0),
            event_interval: 3 + random.below(25),
        }
    }
}

/// Draws the behaviour of Kubernetes.
pub fn random_behaviour(random: &mut Random) -> Behaviour {
    Behaviour {
        local: random.chance(500),
        grows_at_restart: random.chance(200),
        set_lag: if random.chance(300) { i64::try_from(random.below(12_000)).unwrap_or(0) } else { 0 },
        growth: 1_000 + i64::try_from(random.below(25_000)).unwrap_or(0),
    }
}

/// Draws the initial spec.
pub fn random_initial_spec(random: &mut Random) -> Value {
    let replicas = [1, 2, 3, 3, 3, 3, 4, 5, 5, 7][usize::try_from(random.below(10)).unwrap_or(0)];
    let after = format!("{}s", 30 + random.below(60));
    let word = |random: &mut Random, odds, a: &str, b: &str| {
        if random.chance(odds) { a.to_owned() } else { b.to_owned() }
    };
    json!({
        "replicas": replicas,
        "maxVoters": 3 + 2 * random.below(3),
        "progressDeadlineSeconds": 60 + random.below(120),
        "tls": { "mode": "Disabled" },
        "storage": {
            "size": "1Gi",
            "whenScaled": word(random, 400, "Retain", "Delete"),
            "whenDeleted": word(random, 300, "Delete", "Retain"),
            "replaceLost": { "policy": word(random, 150, "Manual", "NodeGone"), "after": after },
        },
        "disruption": { "budget": word(random, 100, "None", "Quorum") },
        "service": if random.chance(300) { json!({ "ports": [{ "port": 80 }] }) } else { json!({}) },
        "template": if random.chance(300) { template("app:1") } else { Value::Null },
    })
}

pub(super) fn template(image: &str) -> Value {
    json!({ "spec": { "containers": [{ "name": "app", "image": image }] } })
}
