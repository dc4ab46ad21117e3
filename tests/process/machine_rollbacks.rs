//! A release is rolled back before any other replica could be compared with it.

use crate::common::{Cluster, Member, TIMEOUT, until};
use synod_client::Entry;
use synod_client::machine::{ApplyError, Machine, MachineError, Replica, ReplicaOptions};

/// A sum. Only the new release knows negative amounts.
struct Sum {
    total: i64,
    is_new: bool,
}

impl Machine for Sum {
    type Output = i64;

    fn apply(&mut self, entry: &Entry) -> Result<i64, ApplyError> {
        let amount: i64 = serde_json::from_slice(&entry.payload).map_err(ApplyError::invalid_entry)?;
        if !self.is_new {
            u64::try_from(amount).map_err(ApplyError::invalid_entry)?;
        }
        self.total += amount;
        Ok(self.total)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.total.to_string().into()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        self.total = serde_json::from_slice(state)?;
        Ok(())
    }
}

async fn start(member: &Member, release: &str) -> Result<Replica<Sum>, String> {
    let options = ReplicaOptions { release: Some(release.into()), ..ReplicaOptions::default() };
    let machine = Sum { total: 0, is_new: release == "new" };
    let replica =
        Replica::start_with(member.client(), machine, options).await.map_err(|error| error.to_string())?;
    replica.wait_until_current(TIMEOUT).await.map_err(|error| error.to_string())?;
    Ok(replica)
}

/// Runs a release as a program does that proposes one command and exits.
async fn run_once(member: &Member, release: &str, command: &'static str) -> Result<i64, String> {
    let replica = start(member, release).await?;
    let result = replica.propose(command).await.map_err(|error| error.to_string());
    replica.close();
    until("the replica has left", || async {
        let metrics = member.metrics();
        let mut counts = metrics
            .lines()
            .filter(|line| line.starts_with("synod_machine_replicas{") && !line.contains("stopped"));
        if counts.all(|line| line.ends_with(" 0")) { Ok(()) } else { Err(()) }
    })
    .await;
    result
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn old_release_does_not_skip_what_a_departed_one_has_applied() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    assert_eq!(run_once(member, "old", "10").await, Ok(10));
    // What is invalid for both releases stops neither.
    assert!(run_once(member, "new", "no number").await.unwrap_err().contains("invalid"));
    assert_eq!(run_once(member, "old", "1").await, Ok(11));

    assert_eq!(run_once(member, "new", "-5").await, Ok(6));
    let error = start(member, "old").await.map(drop).unwrap_err();
    assert!(error.contains("has diverged"), "{error}");
    assert_eq!(run_once(member, "new", "1").await, Ok(7));
}
