//! Failed syncs of checkpoints (docs: reference/reliability.md, fault 8). `sidecar/member/tests/disk_faults.rs` has those of the log.

use crate::common::{Cluster, preload, until};
use std::fs;
use std::io::Cursor;
use std::path::PathBuf;

/// The next sync of a file whose name ends with the content of the file `FAIL` fails, and removes that file.
const SOURCE: &str = r#"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
static int call(long number, int fd) {
    char wanted[256] = "", link[64], name[4096] = "";
    FILE *told = fopen(FAIL, "r");
    if (!told) return (int)syscall(number, fd);
    size_t end = fread(wanted, 1, sizeof wanted - 1, told);
    fclose(told);
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, name, sizeof name - 1);
    if (!end || length < (ssize_t)end || strcmp(name + length - end, wanted)) return (int)syscall(number, fd);
    unlink(FAIL);
    errno = EIO;
    return -1;
}
int fsync(int fd) { return call(SYS_fsync, fd); }
int fdatasync(int fd) { return call(SYS_fdatasync, fd); }
"#;

/// Returns a cluster of one member with one entry, and the path of `FAIL`.
async fn start() -> (Cluster, PathBuf) {
    let mut fail = PathBuf::new();
    let cluster = Cluster::start_with(1, |member| {
        fail = member.data_dir.with_extension("fail");
        member.wrapper = preload::wrapper(SOURCE, &member.data_dir.with_extension("so"), &[("FAIL", &fail)]);
        member.log_file = Some(member.data_dir.with_extension("said"));
    })
    .await;
    cluster.form().await;
    cluster.members[0].client().append("entry").await.unwrap();
    (cluster, fail)
}

/// After a failed sync the kernel treats the pages as written, so a resumed upload would seem durable.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_upload_is_not_resumed_after_a_failed_sync() {
    let (cluster, fail) = start().await;
    let member = &cluster.members[0];
    fs::write(&fail, ".part").unwrap();
    // Large enough for a sync before its end.
    let saved = member.client().checkpoints().save(1, Cursor::new(vec![7; 17 << 20])).await;
    assert!(!fail.exists(), "no sync failed");
    assert!(saved.is_err(), "{saved:?}");
    until("the part is removed", || async {
        let left: Vec<_> = fs::read_dir(member.data_dir.join("checkpoints")).unwrap().collect();
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
}

/// Every checkpoint that a member finds counts as durable, so the directory's syncs must have succeeded.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_failed_sync_of_the_checkpoint_directory_is_not_ignored() {
    let (mut cluster, fail) = start().await;
    let member = &mut cluster.members[0];
    let dir = member.data_dir.join("checkpoints");
    fs::write(&fail, member.data_dir.to_str().unwrap()).unwrap();
    member.client().checkpoints().save(1, Cursor::new(b"state")).await.unwrap_err();
    assert!(!dir.exists(), "the next save would not sync the directory's name");
    member.client().checkpoints().save(1, Cursor::new(b"state")).await.unwrap();
    member.kill();
    fs::write(&fail, "/checkpoints").unwrap();
    member.start();
    until("the member ends", || std::future::ready(member.has_ended().then_some(()).ok_or("it runs"))).await;
    let output = fs::read_to_string(member.log_file.as_ref().unwrap()).unwrap();
    assert!(output.contains("checkpoints cannot be used"), "{output}");
}
