//! Two installations of the operator watch one namespace (O32).

use serde_json::json;

use super::cluster::{CLUSTER, Cluster};

const FIRST: &str = "system/synod-operator";
const SECOND: &str = "elsewhere/synod-operator";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/system/leases/synod-operator";

impl Cluster {
    /// From now on, the installation with this lease looks at the cluster.
    fn turn_of(&mut self, lease: &str) {
        self.ctx.settings.lease = lease.into();
        self.restart_operator();
    }

    fn runs_it(&self) -> String {
        let operator = self.with(|s| s.server.get(CLUSTER).unwrap()["status"]["operator"].clone());
        operator.as_str().unwrap_or_default().to_owned()
    }
}

#[tokio::test]
async fn o32_a_second_operator_leaves_a_cluster_alone_until_the_first_is_gone() {
    let mut cluster = Cluster::formed(json!({})).await;
    assert_eq!(cluster.runs_it(), FIRST);
    cluster.with(|s| s.server.make(LEASE, json!({ "metadata": {}, "spec": { "holderIdentity": "first" } })));

    cluster.turn_of(SECOND);
    cluster.edit(json!({ "replicas": 5 }));
    for _ in 0..5 {
        cluster.reconcile().await.unwrap();
    }
    assert_eq!(
        cluster.with(|s| s.server.writes.clone()),
        [format!("PUT {CLUSTER}/status")],
        "only its report"
    );
    assert_eq!(cluster.condition("Contested"), ("True".into(), "TwoOperators".into()));
    let told = cluster.told("Contested");
    assert!(told.contains(FIRST) && told.contains(SECOND), "{told}");

    cluster.turn_of(FIRST);
    cluster.settle().await;
    assert_eq!((cluster.voters().len(), cluster.runs_it().as_str()), (5, FIRST));
    assert_eq!(cluster.condition("Contested").0, "True", "it is still told");
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.told("Ready"));

    cluster.with(|s| s.server.remove(LEASE));
    cluster.turn_of(SECOND);
    cluster.edit(json!({ "replicas": 3 }));
    cluster.settle().await;
    assert_eq!((cluster.voters().len(), cluster.runs_it().as_str()), (3, SECOND));
}
