//! Kills and power cuts at each step of a seal and a rewrite, and replaced members, under the whole workload.

use super::workload::{Workload, verify};
use super::*;
use crate::common::mounts::Mounts;
use crate::common::preload;

/// Kills its process at the step that the file `STEP` names, and removes that file. A rewrite is told from a seal by the
/// range in the new file's footer: it begins before the end of the last one that this process wrote. An eviction writes less
/// than the length in the footer.
const KILLER: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
static unsigned long long sealed;
static __thread const char *task = "";
static void step(const char *of, const char *name) {
    char wanted[64] = "", own[64];
    int fd = open(STEP, O_RDONLY);
    if (fd < 0) return;
    snprintf(own, sizeof own, "%s %s", of, name);
    if (read(fd, wanted, sizeof wanted - 1) > 0 && !strcmp(wanted, own) && !unlink(STEP)) raise(SIGKILL);
    close(fd);
}
static int is_at(int fd, const char *part) {
    char link[64], name[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, name, sizeof name - 1) > 0 && strstr(name, part) && !strstr(name, "/archive/");
}
ssize_t write(int fd, const void *bytes, size_t length) {
    ssize_t written = syscall(SYS_write, fd, bytes, length);
    if (written > 8 && is_at(fd, "/history/")) step("any", "write");
    return written;
}
int fsync(int fd) {
    unsigned long long range[4];
    int is_file = is_at(fd, "/history/"), is_folder = !is_file && is_at(fd, "/history");
    if (is_file && pread(fd, range, 32, lseek(fd, 0, SEEK_END) - 152) == 32) {
        task = range[0] < sealed ? "rewrite" : sealed && range[0] == sealed ? "seal" : "";
        if (range[3] > (unsigned long long)lseek(fd, 0, SEEK_END)) task = "eviction";
        if (range[1] > sealed) sealed = range[1];
    }
    if (is_file || is_folder) step(task, is_file ? "written" : "renamed");
    int result = (int)syscall(SYS_fsync, fd);
    if (is_file || is_folder) step(task, is_file ? "synced" : "durable");
    if (is_folder) task = "";
    return result;
}
int unlink(const char *path) {
    int is_input = strstr(path, "/history/") && !strstr(path, "unfinished") && !strstr(path, "/archive/");
    if (is_input) step("rewrite", "committed");
    int result = unlinkat(AT_FDCWD, path, 0);
    if (is_input) step("rewrite", "collected");
    return result;
}
"#;

const STEPS: [&str; 11] = [
    "any write",
    "seal written",
    "seal synced",
    "seal renamed",
    "seal durable",
    "rewrite written",
    "rewrite synced",
    "rewrite renamed",
    "rewrite durable",
    "rewrite committed",
    "rewrite collected",
];

const TIERED_STEPS: [&str; 7] = [
    "eviction written",
    "eviction synced",
    "eviction renamed",
    "eviction durable",
    "seal durable",
    "rewrite renamed",
    "rewrite collected",
];

fn step_file(member: &Member) -> PathBuf {
    member.socket.with_extension("step")
}

/// Waits until a member has died at this step.
async fn kill_at(member: &mut Member, step: &str) {
    std::fs::write(step_file(member), step).unwrap();
    until(step, || std::future::ready(member.has_ended().then_some(()).ok_or(member.log_tail()))).await;
    assert!(!step_file(member).exists(), "it ended before {step}: {:?}", member.log_tail());
}

/// Property: no fault loses an entry that the rules keep, returns an erased one, or leaves a file behind; nor does a restore.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn kills_power_cuts_and_replacements_lose_nothing() {
    run_faults(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn kills_power_cuts_and_replacements_lose_nothing_of_a_tiered_log() {
    run_faults(true).await;
}

async fn run_faults(is_tiered: bool) {
    let (mounts, mut disks) = (Mounts::new(), Vec::new());
    let mut cluster = start(3, |member| {
        add_backup(member);
        member.extra.push("--disk-reserve=16777216".into());
        member.log_file = Some(member.socket.with_extension("said"));
        member.wrapper =
            preload::wrapper(KILLER, &member.socket.with_extension("so"), &[("STEP", &step_file(member))]);
        disks.push(member.data_dir.clone());
        member.data_dir = mounts.mount_for_power_cut(&member.data_dir, 128);
    })
    .await;
    let workload = Workload::start(&cluster).await;
    if is_tiered {
        administer(&cluster, &["admin", "settings", "--deduplication-window=20s"]).await;
        tiering::enable(&cluster).await;
    }
    let steps = if is_tiered { &TIERED_STEPS[..] } else { &STEPS };
    for (round, step) in steps.iter().enumerate() {
        for cuts_power in [false, true] {
            let victim = (cluster.leader().await + (round + usize::from(cuts_power)) % 2) % 3;
            kill_at(&mut cluster.members[victim], step).await;
            if cuts_power {
                cluster.members.iter_mut().for_each(Member::kill);
                mounts.cut(&disks);
                disks.iter().for_each(|disk| mounts.mount_again(disk));
                cluster.members.iter_mut().for_each(Member::start);
            } else {
                cluster.members[victim].start();
            }
            futures::future::join_all(cluster.members.iter().map(Member::ready)).await;
        }
        if round % 4 == 2 {
            replace(&mut cluster, round / 4).await;
        }
    }
    let models = workload.finish(&cluster).await;
    for member in &cluster.members {
        verify(member, &models).await;
        let said = std::fs::read_to_string(member.log_file.as_ref().unwrap()).unwrap();
        // The archive would hide a file that was named before it was synced.
        assert!(!said.contains("is damaged"), "{said}");
    }
    cluster.members.iter_mut().for_each(|member| assert_eq!(member.terminate(), Some(0)));
    let archive = archive_dir(&cluster.members[0]);
    let restored = Cluster::start_with(1, |member| {
        let [from, to] = [&archive, &member.data_dir].map(|path| path.to_str().unwrap());
        let output = command(&["admin", "restore", "--from", from, "--to", to, "--name", &member.name]);
        assert!(output.status.success(), "{}", stderr(&output));
    })
    .await;
    verify(&restored.members[0], &models).await;
}
