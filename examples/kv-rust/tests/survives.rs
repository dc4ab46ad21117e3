//! Three stores on this machine, one beside each member. The member that leads is killed.

use std::process::{Child, Command};
use synod_client::testing::Cluster;

struct Store(Child, String);

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Store {
    /// Each test process has loopback hosts of its own, so that no port is taken.
    fn start(cluster: &Cluster, member: usize) -> Store {
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let address = format!("127.{high}.{low}.{}:8080", member + 2);
        let mut command = Command::new(env!("CARGO_BIN_EXE_kv-rust"));
        let child = command.arg(&address).env("SYNOD_SOCKET", cluster.socket(member)).spawn();
        Store(child.expect("the store starts"), address)
    }

    /// What a request is answered with; it is repeated while the store starts or has no leader.
    fn ask(&self, arguments: &[&str], path: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args("--silent --show-error --fail --retry 60 --retry-connrefused --retry-delay 1".split(' '));
        curl.args(arguments).arg(format!("http://{}/{path}", self.1));
        let output = curl.output().expect("curl starts");
        assert!(output.status.success(), "{path}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }
}

#[tokio::test]
async fn values_survive_a_killed_leader() {
    let cluster = Cluster::start(3).await.expect("a cluster");
    cluster.client(0).expect("a client").append("no command").await.expect("an invalid entry");
    let stores: Vec<Store> = (0..3).map(|member| Store::start(&cluster, member)).collect();
    let leader = cluster.leader().await.expect("a leader");
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);

    stores[leader].ask(&["--request", "PUT"], "color/green");
    assert_eq!(stores[first].ask(&[], "color"), "green");
    cluster.kill(leader).await.expect("it is killed");
    stores[first].ask(&["--request", "PUT"], "color/red");
    assert_eq!(stores[second].ask(&[], "color"), "red");
    cluster.restart(leader).await.expect("it starts again");
    assert_eq!(stores[leader].ask(&[], "color"), "red");
}
