//! The stopped cluster of which every cell runs a copy.

use super::damage::{copy_dir, files};
use crate::common::{Cluster, Member, stderr, until};
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_member::storage::{Options, open_with};
use synod_paxos::Storage;

/// Short, so that a cell takes seconds.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);
const ENTRIES: u64 = 60;

/// Three data directories with a history file, a closed segment, a newest one, a WAL, a checkpoint and a reserve.
pub(super) struct Template {
    dir: tempfile::TempDir,
    cluster_id: uuid::Uuid,
    /// The payloads of the log, from index 1.
    pub(super) entries: Vec<String>,
    /// The state in the checkpoint.
    pub(super) checkpoint: Vec<u8>,
}

fn configure(member: &mut Member) {
    member.log_file = Some(member.data_dir.with_extension("said"));
    member.extra = vec!["--disk-reserve".to_owned(), (1 << 20).to_string()];
    member.program = std::env::var_os("SYNOD_FAULT_PAIRS_SIDECAR").map(PathBuf::from);
}

/// Begins a second segment, for which a running member would need 15 MiB of entries.
fn begin_segment(dir: &Path) {
    let options =
        Options { max_segment_bytes: 0, min_segment_bytes: 0, background: false, ..Options::DEFAULT };
    let mut opened = open_with(dir, None, options).unwrap();
    // The first commit requests the next segment, and the second one begins it.
    opened.storage.commit(opened.state.written, &mut std::iter::empty()).unwrap();
    opened.storage.run_background_work();
    opened.storage.commit(opened.state.written, &mut std::iter::empty()).unwrap();
    drop(opened);
    // These options gave the WAL another length. After a clean stop, the next start creates it again.
    for file in files(dir).iter().filter(|file| file.to_str().unwrap().starts_with("log/wal-")) {
        std::fs::remove_file(dir.join(file)).unwrap();
    }
}

async fn append(cluster: &Cluster, entries: &[String]) {
    let client = cluster.members[0].client();
    for entry in entries {
        client.append(entry.clone()).await.unwrap();
    }
    for member in &cluster.members {
        member.client().tail(synod_client::Consistency::Linearizable).await.unwrap();
    }
}

/// Moves the entries so far into one history file.
async fn seal(cluster: &Cluster) {
    let set_distance = async |bytes: u64| {
        let output =
            cluster.members[cluster.leader().await].admin(&["settings", &format!("--seal-bytes={bytes}")]);
        assert!(output.status.success(), "{}", stderr(&output));
    };
    set_distance(2 << 10).await;
    for member in &cluster.members {
        until("the entries are sealed and trimmed", || async {
            let files =
                ["synod_history_files", "synod_history_files_missing"].map(|name| member.metric(name));
            if files == [1, 0] && member.status().await.trim_through > 0 { Ok(()) } else { Err(files) }
        })
        .await;
    }
    set_distance(64 << 20).await;
}

fn stop(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        assert_eq!(member.terminate(), Some(0), "{:?}", member.log_tail());
    }
}

impl Template {
    pub(super) async fn create() -> Template {
        let mut cluster = Cluster::start_with(3, configure).await;
        cluster.form().await;
        let [timeout, heartbeat] = [1, 10].map(|part| format!("{}ms", (ELECTION_TIMEOUT / part).as_millis()));
        let change = ["settings", "--election-timeout", &timeout, "--heartbeat", &heartbeat];
        let output = cluster.members[cluster.leader().await].admin(&change);
        assert!(output.status.success(), "{}", stderr(&output));
        let entries: Vec<String> = (1..=ENTRIES).map(|index| format!("entry {index:0>200}")).collect();
        let (first, second) = entries.split_at(entries.len() - 10);
        let (sealed, first) = first.split_at(10);
        append(&cluster, sealed).await;
        seal(&cluster).await;
        append(&cluster, first).await;
        stop(&mut cluster);
        for member in &mut cluster.members {
            begin_segment(&member.data_dir);
            member.start();
        }
        append(&cluster, second).await;
        let checkpoint = b"state ".repeat(5_000);
        cluster.members[0]
            .client()
            .checkpoints()
            .save(ENTRIES, std::io::Cursor::new(&checkpoint))
            .await
            .unwrap();
        for member in &cluster.members {
            until("the member has the checkpoint", || async {
                let list = member.client().checkpoints().list().await;
                if list.as_ref().is_ok_and(|list| list.iter().any(|one| one.here)) {
                    Ok(())
                } else {
                    Err(list)
                }
            })
            .await;
        }
        stop(&mut cluster);
        Template { dir: cluster.dir, cluster_id: cluster.cluster_id, entries, checkpoint }
    }

    /// The data directory of a member.
    pub(super) fn data_dir(&self, member: usize) -> PathBuf {
        self.dir.path().join(format!("n{member}"))
    }

    /// Starts a copy of the cluster, at addresses of its own.
    pub(super) fn start(&self) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let mut members: Vec<Member> = (0..3).map(|n| Member::new(dir.path(), &format!("n{n}"))).collect();
        let addresses: String = members.iter().map(|member| format!("{}\n", member.peer)).collect();
        std::fs::write(&members[0].peers_file, addresses).unwrap();
        for (number, member) in members.iter_mut().enumerate() {
            configure(member);
            copy_dir(&self.data_dir(number), &member.data_dir);
        }
        members.iter_mut().for_each(Member::start);
        Cluster { members, dir, cluster_id: self.cluster_id }
    }
}
