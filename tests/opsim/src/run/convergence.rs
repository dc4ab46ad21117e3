//! The quiet period after the faults, in which the world must reach the state in the spec and stay there.

use serde_json::Value;

use super::Run;
use crate::api::CLUSTER;
use crate::invariants::{Violation, is_available, is_ready};
use crate::members::majority;
use crate::nemesis::follow_advice;

/// Longest time until everything matches the spec after the faults have ended, in seconds.
pub(super) const PEACE: i64 = 3_600;
/// Time for which everything must then stay unchanged, in seconds.
const REST: i64 = 45;
/// Time after which a person does what the status asks for, in seconds.
pub(super) const HELP_AFTER: i64 = 300;

impl Run {
    pub(super) fn status(&self) -> &Value {
        self.world.server.get(CLUSTER).map_or(&Value::Null, |c| &c["status"])
    }

    /// A condition's status, reason and message.
    pub(super) fn condition(&self, kind: &str) -> (&str, &str, &str) {
        let conditions = self.status()["conditions"].as_array();
        let found = conditions.into_iter().flatten().find(|c| c["type"] == kind);
        let text = |key: &str| found.and_then(|c| c[key].as_str()).unwrap_or_default();
        (text("status"), text("reason"), text("message"))
    }

    fn sleeps(&self) -> bool {
        self.world.spec()["replicas"] == 0
    }

    /// Whether everything matches the spec, and the status reports it.
    pub(super) fn is_whole(&self) -> bool {
        if self.world.reborn.is_some() {
            return false;
        }
        let status = self.status();
        if !status["operation"].is_null() {
            return false;
        }
        if self.sleeps() {
            let pods = self.world.server.under(crate::api::PODS).is_empty();
            let told = self.condition("Ready").1 == "Hibernated" || self.director.profile.stubborn;
            return pods && told;
        }
        let generation = self.world.server.get(CLUSTER).map(|c| &c["metadata"]["generation"]);
        let ready = match self.director.profile.stubborn {
            true => "False",
            false => "True",
        };
        let (_, reason, message) = self.condition("Stalled");
        // Only Services are refused for good. Anything else is still to be tried again.
        let rejected = reason == "Refused" && message.split("; ").all(|part| part.contains("Service"));
        rejected == self.director.profile.stubborn
            && self.condition("Ready").0 == ready
            && self.condition("Available").0 == "True"
            && generation == Some(&status["observedGeneration"])
            && is_ready(&self.world).is_ok()
    }

    /// Whether the faults left no quorum of disks, or of founders.
    fn is_destroyed(&self) -> bool {
        if self.world.reborn.is_some() {
            return false;
        }
        let members = &self.world.members;
        if let Some(log) = self.world.log().and_then(|id| members.logs.get(&id)) {
            let voters = log.voters();
            return voters.iter().filter(|m| members.is_whole(**m)).count() < majority(voters.len());
        }
        let listed = self.status()["bootstrap"]["members"].as_array().cloned().unwrap_or_default();
        let ids = listed.iter().filter_map(|m| m["memberId"].as_str()?.parse().ok());
        let whole = ids.filter(|m| members.is_whole(*m)).count();
        !listed.is_empty() && listed.len() - whole >= majority(listed.len())
    }

    /// Ends the faults. Returns whether they left nothing from which the log can continue.
    pub(super) async fn peace(&mut self) -> bool {
        let said = self.director.make_peace(&mut self.world);
        self.say(said);
        for operator in &mut self.operators {
            (operator.lag, operator.still_until) = (0, self.world.now.min(operator.still_until));
            operator.deaf_until = operator.deaf_until.map(|_| self.world.now);
        }
        let end = self.world.now + PEACE * 1_000;
        while self.world.now < end && self.rules.broken.is_none() && !self.is_destroyed() {
            self.live_until(end.min(self.world.now + HELP_AFTER * 1_000), true).await;
            if self.is_whole() {
                break;
            }
            self.help();
        }
        if self.is_destroyed() {
            self.live_until(self.world.now + 120_000, false).await;
            // Without pods, Ready says nothing about the disks.
            let ready = self.condition("Ready").0 == "True" && !self.sleeps();
            let told = self.condition("Available").0 == "True" || ready;
            if self.rules.broken.is_none() && told && !is_available(&self.world) {
                self.fail("a destroyed quorum is told", "status says that it is available".into());
            }
            return true;
        }
        self.expect_whole();
        self.live_until(self.world.now + 10_000, false).await;
        let before = self.rules.writes;
        self.live_until(self.world.now + REST * 1_000, false).await;
        let writes = self.rules.writes - before;
        let most = 4 * self.operators.len() as u64;
        if self.rules.broken.is_none() && writes > most {
            self.fail("at rest nothing is written", format!("{writes} writes in {REST} s"));
        }
        if self.rules.broken.is_none() && !self.is_whole() {
            self.fail("what is whole stays whole", is_ready(&self.world).err().unwrap_or_default());
        }
        false
    }

    /// Has a person follow the advice of `kubectl synod why`. Nobody helps the operator in any other way.
    pub(super) fn help(&mut self) {
        let done = follow_advice(&mut self.world, &mut self.rules);
        self.say(done);
    }

    /// Fails the run unless everything matches the spec.
    pub(super) fn expect_whole(&mut self) {
        if self.rules.broken.is_none() && !self.is_whole() {
            let truth = is_ready(&self.world).err().unwrap_or_else(|| "it is as it should be".into());
            let (ready, reason, message) = self.condition("Ready");
            let operation = self.status()["operation"].to_string();
            let told = format!("{truth}; Ready={ready} {reason}: {message}; operation {operation}");
            self.fail("in peace the world becomes as the spec says", told);
        }
    }

    pub(super) fn fail(&mut self, rule: &'static str, evidence: String) {
        self.rules.broken = Some(Violation { rule, evidence });
    }
}
