//! Reads that fail temporarily although no byte is damaged: no member ends because of an old slot record, none is
//! marked as damaged permanently, and requests have their responses in the end (docs: reference/reliability.md, fault 4).

use crate::common::long_timeout;
use crate::common::{Cluster, Member, preload, until};
use bytes::Bytes;
use futures::TryStreamExt;
use std::fs;
use std::path::PathBuf;
use synod_client::{AppendOptions, Client, Consistency, ReadOptions};

const ENTRIES: usize = 40;

/// While the file `FAIL` exists, reads of any file whose name ends with its second word fail with its
/// first word as `errno`.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
static int fails(int fd) {
    int number = 0;
    char wanted[256], link[64], name[4096];
    FILE *told = fopen(FAIL, "r");
    if (!told) return 0;
    int read = fscanf(told, "%d %255s", &number, wanted);
    fclose(told);
    if (read != 2) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, name, sizeof name - 1);
    if (length < 0) return 0;
    name[length] = 0;
    size_t end = strlen(wanted);
    if ((size_t)length < end || strcmp(name + length - end, wanted)) return 0;
    FILE *met = fopen(MET, "a");
    if (met) { fputc('.', met); fclose(met); }
    errno = number;
    return 1;
}
ssize_t pread64(int fd, void *to, size_t size, off_t at) {
    return fails(fd) ? -1 : syscall(SYS_pread64, fd, to, size, at);
}
ssize_t pread(int fd, void *to, size_t size, off_t at) { return pread64(fd, to, size, at); }
ssize_t read(int fd, void *to, size_t size) {
    return fails(fd) ? -1 : syscall(SYS_read, fd, to, size);
}
"#;

/// Controls the reads of a member that runs with this wrapper.
struct ReadFaults {
    wrapper: Vec<String>,
    fail: PathBuf,
    met: PathBuf,
}

impl ReadFaults {
    fn new(member: &Member) -> ReadFaults {
        let dir = member.data_dir.parent().unwrap();
        let [library, fail, met] =
            ["reads.so", "fail", "met"].map(|name| dir.join(format!("{}-{name}", member.name)));
        let wrapper = preload::wrapper(SOURCE, &library, &[("FAIL", &fail), ("MET", &met)]);
        ReadFaults { wrapper, fail, met }
    }

    /// From now on, reads of the member's oldest segment fail.
    fn fail(&self, member: &Member, errno: i32) {
        let entries = fs::read_dir(member.data_dir.join("log")).unwrap().map(|entry| entry.unwrap().path());
        let mut segments: Vec<_> =
            entries.filter(|path| path.extension().is_some_and(|e| e == "redb")).collect();
        segments.sort();
        assert!(segments.len() > 1, "{segments:?}: not more than one segment");
        let name = segments[0].file_name().unwrap().to_str().unwrap();
        // Write it atomically, because the process can read it at any time.
        let written = self.fail.with_extension("new");
        fs::write(&written, format!("{errno} {}/log/{name}", member.data_dir.display())).unwrap();
        fs::rename(&written, &self.fail).unwrap();
    }

    fn repair(&self) {
        fs::remove_file(&self.fail).unwrap();
    }

    fn injected_error_count(&self) -> u64 {
        fs::metadata(&self.met).map_or(0, |meta| meta.len())
    }
}

fn payload(number: usize) -> Bytes {
    format!("payload {number:04} ").repeat(50_000).into()
}

async fn append_all(client: &Client) {
    for number in 0..ENTRIES {
        client.append_with(vec![payload(number)], long_timeout()).await.unwrap();
    }
}

/// All entries from a member's own disk.
async fn read_all(member: &Member) -> Result<usize, String> {
    let options = ReadOptions { consistency: Consistency::Sequential, ..ReadOptions::default() };
    let entries: Result<Vec<_>, _> = member.client().read(1, options).try_collect().await;
    let entries = entries.map_err(|error| error.to_string())?;
    assert!(entries.iter().enumerate().all(|(number, entry)| entry.payload == payload(number)));
    Ok(entries.len())
}

async fn assert_reads_all(member: &Member) {
    until("a read of all entries", || async {
        match read_all(member).await {
            Ok(ENTRIES) => Ok(()),
            other => Err((other, member.log_tail())),
        }
    })
    .await;
}

async fn check_read_error(errno: i32) {
    let output = [(); 3].map(|()| tempfile::NamedTempFile::new().unwrap());
    let mut cluster = Cluster::start_uninitialized(3).await;
    let mut reads = Vec::new();
    for (member, output) in cluster.members.iter_mut().zip(&output) {
        member.kill();
        let its = ReadFaults::new(member);
        member.wrapper.clone_from(&its.wrapper);
        member.log_file = Some(output.path().to_owned());
        // The scrubber is affected by the failing reads, too.
        member.extra = ["--scrub-every", "1s", "--scrub-rate", "1000"].map(str::to_owned).to_vec();
        member.start();
        reads.push(its);
    }
    cluster.initialize().await;
    let leader = cluster.leader().await;
    let (victim, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.members[behind].ready().await;
    cluster.members[behind].kill();
    append_all(&cluster.members[leader].client()).await;
    assert_reads_all(&cluster.members[victim]).await;
    // At the member that the returning one will ask, and at the one where a client reads.
    for at in [leader, victim] {
        reads[at].fail(&cluster.members[at], errno);
    }
    cluster.members[behind].start();
    let attempt = read_all(&cluster.members[victim]).await;
    println!("errno {errno}: a read at that member while its disk fails: {attempt:?}");
    until("reads that fail", || async {
        let met = [leader, victim].map(|at| reads[at].injected_error_count());
        if met.iter().all(|met| *met > 0) { Ok(()) } else { Err(met) }
    })
    .await;
    cluster.members[leader].client().append_with(vec![Bytes::new()], AppendOptions::default()).await.unwrap();
    for at in [leader, victim] {
        reads[at].repair();
    }
    for at in [leader, victim, behind] {
        let member = &mut cluster.members[at];
        assert!(!member.has_ended(), "{} has ended: {:?}", member.name, member.log_tail());
        until("a read of all entries", || async {
            let options = ReadOptions { consistency: Consistency::Sequential, ..ReadOptions::default() };
            let entries: Result<Vec<_>, _> = member.client().read(1, options).try_collect().await;
            match entries {
                Ok(entries) if entries.len() == ENTRIES + 1 => Ok(()),
                other => Err((other.map(|entries| entries.len()), member.log_tail())),
            }
        })
        .await;
        println!("errno {errno}: {} damaged {}", member.name, member.metric("synod_rows_damaged_total"));
        // A record that could not be read is compared with the peers' first, which may take longer than the reads.
        until("no record stays unhealed", || async {
            match member.metric("synod_rows_awaiting_repair") {
                0 => Ok(()),
                unhealed => Err((unhealed, member.log_tail())),
            }
        })
        .await;
    }
    for at in [leader, victim, behind] {
        assert!(!cluster.members[at].has_ended(), "{:?}", cluster.members[at].log_tail());
    }
}

/// A disk that returns `EIO` for a while.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn member_survives_io_error_in_old_segment() {
    check_read_error(5).await;
}

/// A kernel that is short of memory for a while (`ENOMEM`).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn member_survives_out_of_memory_read() {
    check_read_error(12).await;
}
