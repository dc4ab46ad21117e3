//! The checkpoints of state machines in the archive, while its objects expire.

use super::*;
use crate::history::administer;
use synod_client::machine::{ApplyError, Machine, MachineError, Replica, ReplicaOptions};
use synod_client::{Entry, NewEntry, Query};

const SECRET: &str = "12 Garden Row";

/// The payload of the last command. A tombstone has none.
#[derive(Default)]
struct Last(Vec<u8>);

impl Machine for Last {
    type Output = ();

    fn apply(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        self.0 = entry.payload.to_vec();
        Ok(())
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        self.0 = state.to_vec();
        Ok(())
    }
}

/// Starts the machine whose name is also the type of its commands.
async fn start_replica(member: &Member, name: &str) -> Replica<Last> {
    let options = ReplicaOptions {
        query: Some(Query::types([name])),
        checkpoint_name: name.into(),
        checkpoint_every: Some(1),
        ..ReplicaOptions::default()
    };
    Replica::start_with(member.client(), Last::default(), options).await.unwrap()
}

/// The number of checkpoints in a volume or an archive that have this text.
fn copies(folder: &Path, text: &str) -> usize {
    let files = std::fs::read_dir(folder.join("checkpoints")).into_iter().flatten();
    let contents = files.filter_map(|file| std::fs::read(file.unwrap().path()).ok());
    contents.filter(|content| content.windows(text.len()).any(|part| part == text.as_bytes())).count()
}

async fn wait_for_copies(member: &Member, archive: &Path, text: &str, expected: usize) {
    until("the archive has these checkpoints", || async {
        // The archive's age is measured back from its last entry.
        member.client().append("filler").await.unwrap();
        let found = copies(archive, text);
        if found == expected { Ok(()) } else { Err((text, found, member.log_tail())) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn purge_removes_erased_checkpoints_and_keeps_that_of_an_idle_machine() {
    let bucket = tempfile::tempdir().unwrap();
    let mut backup = settings(text(bucket.path()));
    (backup["keep"], backup["maintenanceInterval"]) = (json!("1s"), json!("1s"));
    let cluster = start(1, &backup).await;
    let (member, archive) = (&cluster.members[0], bucket.path().join(cluster.cluster_id.to_string()));

    let idle = start_replica(member, "idle").await;
    idle.propose(NewEntry::new("unchanged").event_type("idle")).await.unwrap();
    wait_for_copies(member, &archive, "unchanged", 1).await;
    idle.close();
    let users = start_replica(member, "users").await;
    users.propose(NewEntry::new(SECRET).event_type("users").tag("user:1")).await.unwrap();
    wait_for_copies(member, &archive, SECRET, 1).await;

    // No replica of the idle machine runs, and the purge must not wait for one.
    member.client().stream("user:1").erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge"]).await;
    assert_eq!((copies(&member.data_dir, SECRET), copies(&member.data_dir, "unchanged")), (0, 1));
    wait_for_copies(member, &archive, SECRET, 0).await;
    assert_eq!(copies(&archive, "unchanged"), 1);

    flush(member).await;
    configure(member, &settings(text(bucket.path())));
    run_json(&["admin", "backup", "verify", text(bucket.path())]);
    let restored = restore(text(bucket.path()), &[]).await;
    for (name, state) in [("idle", "unchanged"), ("users", "")] {
        let replica = start_replica(&restored.members[0], name).await;
        assert_eq!(replica.query(Last::snapshot).await.unwrap(), state.as_bytes(), "{name}");
    }
}
