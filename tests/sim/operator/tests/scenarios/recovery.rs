//! Disaster recovery. docs: design/operator-rules.md, rule 13.

use serde_json::{Value, json};
use synod_opsim::run::Scenario;

use super::{formed, pvc};

const RECOVERY: &str = "/apis/synod.dev/v1alpha1/namespaces/ns/paxosrecoveries/back";

/// Reconciles the recovery until it waits, with a new operator process for each step. Returns its status.
fn recover(s: &mut Scenario) -> Value {
    for _ in 0..5 {
        s.restart_operator();
        assert_eq!(s.reconcile_recovery("back"), None);
    }
    s.object(RECOVERY)["status"].clone()
}

#[test]
fn approved_recovery_restores_three_voters_from_one_disk() {
    let mut s = formed(json!({}));
    s.checks_invariants = false;
    let (old, voters, volume) = (s.status()["clusterId"].clone(), s.voters(), s.volume_of(&pvc(2)).unwrap());
    let old_disk = s.members.disks[&volume].clone();
    s.wipe_disk_at(1);
    s.wipe_disk_at(2);
    s.settle();
    assert_eq!(s.condition("Available"), ("False", "QuorumLost"));

    let spec =
        json!({ "clusterRef": { "name": "demo" }, "clusterId": old, "survivors": [s.member(0).to_string()] });
    let metadata = json!({ "name": "back", "namespace": "ns" });
    s.server.insert(RECOVERY, json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosRecovery", "metadata": metadata, "spec": spec }));
    let status = recover(&mut s);
    assert_eq!((&status["phase"], &s.status()["clusterId"]), (&json!("Reported"), &old), "{status}");

    let report = &status["report"];
    s.server.edit(
        RECOVERY,
        &json!({ "spec": { "approve": report["digest"], "acknowledgedLoss": report["mustBeDestroyed"] } }),
    );
    let status = recover(&mut s);
    assert_eq!((&status["phase"], &status["newClusterId"]), (&json!("Recovered"), &s.status()["clusterId"]));
    assert_eq!(s.status()["formerClusterIds"], json!([old]));
    s.restart_operator();
    s.settle();
    s.assert_ready();

    // A disk of the former log comes back, and rejoins under a new id.
    s.wipe_disk_at(2);
    s.members.disks.insert(volume, old_disk);
    s.settle();
    s.assert_ready();
    assert!(s.voters().len() == 3 && s.voters().iter().all(|member| !voters.contains(member)));
}
