//! A user recovers a log that has lost its quorum, or restores one that has lost all of its sites.

use serde_json::{Value, json};

use super::Sites;
use super::invariants::Checker;

const NAME: &str = "back";
const RECOVERY: &str = "/apis/synod.dev/v1alpha1/namespaces/ns/paxosrecoveries/back";

impl Sites {
    /// Recovers the log at `site` from the members of these pods, and returns the status of the PaxosRecovery. The invariants
    /// are about the new log from then on.
    pub fn recover(&mut self, site: &'static str, pods: &[&str]) -> Value {
        let members = self.log().into_iter().flat_map(|log| &log.config().members);
        let named = members.filter(|member| pods.contains(&member.name.as_str()));
        let survivors: Vec<String> = named.map(|member| member.member.to_string()).collect();
        let spec = json!({ "clusterRef": { "name": site }, "clusterId": self.log.to_string(), "survivors": survivors });
        let metadata = json!({ "name": NAME, "namespace": "ns" });
        let recovery = json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosRecovery", "metadata": metadata, "spec": spec });
        self.world.server.insert(RECOVERY, recovery);
        let report = &self.reconcile_recovery(site)["report"];
        let approval = json!({ "approve": report["digest"], "acknowledgedLoss": report["mustBeDestroyed"] });
        self.world.server.edit(RECOVERY, &json!({ "spec": approval }));
        self.recoveries += 1;
        let status = self.reconcile_recovery(site);
        self.follow_log_of(site);
        status
    }

    /// Creates `site` without `sites`, and restores its archive. The invariants are about the new log from then on.
    pub fn restore(&mut self, site: &'static str) {
        self.recoveries += 1;
        self.create(site, &[], &json!({ "sites": null, "restoreFrom": {} }));
        self.run_until(1_200, |sites| sites.condition(site, "Ready").0 == "True");
        self.follow_log_of(site);
    }

    fn follow_log_of(&mut self, site: &str) {
        if let Some(new) = self.cluster(site)["status"]["clusterId"].as_str().and_then(|id| id.parse().ok()) {
            self.log = new;
            self.checker = Checker::default();
        }
    }

    /// Reconciles the recovery until it waits, and returns its status.
    fn reconcile_recovery(&mut self, site: &'static str) -> Value {
        for _ in 0..5 {
            self.start_operator(site, 0);
            self.operators.get_mut(site).into_iter().for_each(|operator| operator.begin_recovery(NAME));
            self.run_for(2);
        }
        self.world.server.get(RECOVERY).map(|recovery| recovery["status"].clone()).unwrap_or_default()
    }
}
