//! The history of a run, for the linearizability checker (docs: design/testing.md, "Linearizability").

use super::load::Load;
use crate::common::{Member, stderr, until};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use synod_linearizability::{Clients, History};

/// Pause between two operations of a client.
const PAUSE: Duration = Duration::from_millis(10);

/// Adds reads, conditional appends and fenced appends at every member to the history of a load.
pub(super) struct Recorder {
    history: History,
    clients: Clients,
}

impl Recorder {
    pub(super) fn start(members: &[Member], load: &Load) -> Recorder {
        let sockets: Vec<_> = members.iter().map(|member| member.socket.clone()).collect();
        Recorder { history: load.history.clone(), clients: Clients::start(&load.history, &sockets, PAUSE) }
    }

    /// Reads every member's log, and checks the history, which is left in `target/NAME/history.jsonl`. The load must
    /// have ended.
    pub(super) async fn check(self, members: &[Member], name: &str) -> Result<String, String> {
        let Recorder { history, clients } = self;
        tokio::task::block_in_place(|| clients.stop());
        for client in members.iter().map(Member::client) {
            until("the log is read", || history.read(&client, 1)).await;
        }
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
        tokio::task::block_in_place(|| history.check(&target.join(name).join("history.jsonl")))
    }
}

/// Property: the checker rejects histories with a lost, duplicated or reordered entry, a stale read, a wrong
/// condition or a stale fence.
#[test]
#[ignore = "suite: torture"]
fn the_checker_rejects_doctored_histories() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/external/linearizability/checker");
    let output = Command::new("go").arg("test").current_dir(dir).output().expect("this test needs Go");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), stderr(&output));
}
