//! A quorum of disks is destroyed, and a person approves the way on.

use serde_json::{Value, json};
use synod_proto::admin::v1::{PlanRecoveryResponse, Survivor};

use super::cluster::{CLUSTER, Cluster, Disk, Log, State};
use crate::members::{MemberError, MemberRequest, MemberResponse};
use crate::names::{ClusterId, MemberId};
use crate::observation::{Config, ConfigMember, MemberState};
use crate::recovery;

const RECOVERY: &str = "/apis/synod.dev/v1alpha1/namespaces/ns/paxosrecoveries/back";
const DIGEST: &str = "00c0ffee00c0ffee";

impl State {
    /// The member on a pod's disk.
    fn member_in(&self, pod: &str) -> MemberId {
        self.disks[&self.pvc_uid(pod)].member
    }

    /// Puts another disk under a pod.
    fn put_disk(&mut self, pod: &str, disk: Disk) {
        self.disks.insert(self.pvc_uid(pod), disk);
    }

    /// The answer of the survivor whose disk belongs to the PVC `uid`.
    pub(super) fn recovers(
        &mut self,
        pod: &str,
        uid: &str,
        ask: &MemberRequest,
    ) -> Result<MemberResponse, MemberError> {
        let member = self.disks[uid].member;
        match ask {
            MemberRequest::PlanRecovery { survivors, .. } => {
                let lost = self.log.config.voters().filter(|m| !survivors.contains(&m.member));
                Ok(MemberResponse::Recovery(Box::new(PlanRecoveryResponse {
                    digest: DIGEST.into(),
                    survivors: vec![Survivor {
                        member: member.0,
                        chosen_through: 9,
                        last_slot: 9,
                        ..Survivor::default()
                    }],
                    last_index: 5,
                    must_be_destroyed: lost.map(|m| m.member.0).collect(),
                    ..PlanRecoveryResponse::default()
                })))
            }
            MemberRequest::Recover { digest, new, .. } => {
                assert_eq!(digest, DIGEST);
                self.next_member += 1;
                let member = MemberId(self.next_member);
                let disk = Disk { member, state: MemberState::Active, cluster: Some(*new) };
                self.disks.insert(uid.to_owned(), disk);
                let bootstrap_member = ConfigMember { member, name: pod.to_owned(), voter: true };
                let config = Config { version: self.log.config.version + 1, members: vec![bootstrap_member] };
                let settings = self.log.settings;
                self.log = Log::default();
                (self.log.config, self.log.settings) = (config, settings);
                Ok(MemberResponse::Done)
            }
            other => panic!("{other:?} is no request of a recovery"),
        }
    }
}

impl Cluster {
    fn recovery(&self) -> Value {
        self.with(|s| s.server.get(RECOVERY).cloned().unwrap())
    }

    /// Reconciles the recovery until it waits; the operator is restarted before each step.
    async fn recover(&mut self) -> Value {
        for _ in 0..20 {
            self.restart_operator();
            let pause = recovery::reconcile(&self.ctx, "ns", "back").await.unwrap();
            if pause.is_none_or(|pause| !pause.is_zero()) {
                return self.recovery()["status"].clone();
            }
        }
        panic!("no end: {}", self.recovery());
    }

    fn field(&self, name: &str) -> Value {
        self.with(|s| s.server.get(CLUSTER).unwrap()["status"][name].clone())
    }
}

#[tokio::test]
async fn two_of_three_disks_are_destroyed_and_three_members_vote_again() {
    let mut cluster = Cluster::formed(json!({})).await;
    let (old, voters) = (cluster.field("clusterId"), cluster.voters());
    cluster.lose_disk(1);
    cluster.lose_disk(2);
    cluster.settle().await;
    assert_eq!(cluster.condition("Available"), ("False".into(), "QuorumLost".into()));
    let survivor = cluster.with(|s| s.member_in("demo-0"));
    let spec =
        json!({ "clusterRef": { "name": "demo" }, "clusterId": old, "survivors": [survivor.to_string()] });
    let object = json!({
        "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosRecovery",
        "metadata": { "name": "back", "namespace": "ns", "generation": 1 }, "spec": spec,
    });
    cluster.with(|s| s.server.make(RECOVERY, object));
    let status = cluster.recover().await;
    assert_eq!(
        (&status["phase"], &status["report"]["digest"]),
        (&json!("Reported"), &json!(DIGEST)),
        "{status}"
    );
    assert_eq!(cluster.field("clusterId"), old, "nothing is done yet");

    let lost = status["report"]["mustBeDestroyed"].clone();
    let approved = json!({ "spec": { "approve": DIGEST, "acknowledgedLoss": lost } });
    cluster.with(|s| s.server.edit(RECOVERY, &approved));
    let status = cluster.recover().await;
    assert_eq!(status["phase"], "Recovered", "{status}");
    assert_eq!(cluster.field("clusterId"), status["newClusterId"]);
    assert_eq!(cluster.field("formerClusterIds"), json!([old]));
    cluster.settle().await;
    assert_eq!(cluster.voters().len(), 3, "{}", cluster.status());
    assert_eq!(cluster.condition("Ready"), ("True".into(), "AsDesired".into()), "{}", cluster.told("Ready"));
    assert!(cluster.voters().iter().all(|m| !voters.contains(m)), "the old members are barred");

    // An old disk comes back: it is started over, and gets no vote as what it was.
    let former: ClusterId = old.as_str().unwrap().parse().unwrap();
    let back = Disk { member: voters[2], state: MemberState::Recovering, cluster: Some(former) };
    cluster.with(|s| s.put_disk("demo-2", back));
    for _ in 0..3 {
        cluster.settle().await;
    }
    assert_eq!(cluster.voters().len(), 3, "{}", cluster.status());
    assert!(!cluster.voters().contains(&voters[2]));
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.told("Ready"));
}
