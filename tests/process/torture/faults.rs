//! The faults that are injected into the processes and their disks.

use super::load::{Load, Report};
use super::syncs::SyncFaults;
use crate::common::mounts::{Filler, Mounts, free_bytes, freeze};
use crate::common::throttled_link::ThrottledLink;
use crate::common::{Cluster, Member, free_address, is_ready, until};
use rustix::process::Signal;
use std::any::Any;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

pub(crate) const MEMBERS: usize = 3;
/// Sizes of the disks in MiB; unwritten space costs nothing.
const TMPFS_MIB: u64 = 2_048;
const DISK: u64 = 4_096;
/// Reserve on each disk, in bytes.
const RESERVE: u64 = 8 << 20;

/// The slowest link, in bytes per second in each direction; six writers produce some hundred kilobytes.
const SLOWEST_LINK: u64 = 20_000;

/// Simultaneous hostile connections to each of a member's ports and its socket. With all others they fit into
/// the 1,024 files that a process may usually have open.
const IDLE_CONNECTIONS: usize = 260;
/// The first bytes of an HTTP/2 client: its preface and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Three members under load. The first has its disk in memory, the others each on a separate file system.
pub(crate) struct Torture {
    /// Before the mounts, so that the processes end first.
    pub(crate) cluster: Cluster,
    _mounts: Mounts,
    /// The link to each member from its peers.
    links: Vec<ThrottledLink>,
    /// Controls the syncs of the last member.
    syncs: SyncFaults,
    /// The directory with the library for that.
    _dir: tempfile::TempDir,
    seed: u64,
    /// How much was acknowledged when leases were turned on; `None` while they are off.
    leases_since: Option<u64>,
    pub(crate) report: Report,
}

/// A small random number generator, sufficient for choosing members and faults.
fn next(seed: &mut u64, below: u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) % below
}

/// Turns leases on or off, at any member that responds.
pub(crate) async fn set_leases(members: &[Member], on: bool) {
    let on = on.to_string();
    until("leases are switched", || async {
        let request = |member: &Member| member.admin(&["settings", "--leases", &on]).status.success();
        if members.iter().any(request) { Ok(()) } else { Err(&on) }
    })
    .await;
}

impl Torture {
    pub(crate) async fn start(seed: u64) -> Torture {
        let mounts = Mounts::new();
        let dir = tempfile::tempdir().unwrap();
        let syncs = SyncFaults::new(dir.path());
        let listens: Vec<_> = (0..MEMBERS).map(|_| free_address()).collect();
        let mut links = Vec::new();
        for member in &listens {
            links.push(ThrottledLink::to(*member, 0).await);
        }
        let mut number = 0;
        let cluster = Cluster::start_with(MEMBERS, |member| {
            let at = member.data_dir.clone();
            (member.peer, member.reached) = (listens[number], Some(links[number].address));
            if number + 1 == MEMBERS {
                member.wrapper = syncs.wrapper.clone();
            }
            member.log_file = Some(at.with_extension("said"));
            member.extra = vec!["--disk-reserve".to_owned(), RESERVE.to_string()];
            if number == 0 {
                member.data_dir = mounts.mount_tmpfs(&at, TMPFS_MIB);
            } else {
                member.data_dir = mounts.mount_ext4(&at, DISK);
            }
            number += 1;
        })
        .await;
        cluster.form().await;
        let report = Report::default();
        Torture { cluster, _mounts: mounts, links, syncs, _dir: dir, seed, leases_since: None, report }
    }

    fn pick(&mut self, below: u64) -> u64 {
        next(&mut self.seed, below)
    }

    fn pause(&mut self, from: u64, through: u64) -> Duration {
        Duration::from_millis(from + next(&mut self.seed, through - from))
    }

    /// Injects one fault, chosen by the seed.
    pub(crate) async fn inject_random_fault(&mut self, load: &Load) {
        let victim = usize::try_from(self.pick(MEMBERS as u64)).unwrap();
        self.measure_memory();
        match self.pick(40) {
            0..=2 => self.power_loss(),
            3..=6 => self.freeze(victim).await,
            7..=8 => self.stall(1 + victim % 2).await,
            9 => self.fill_one_disk(victim, load).await,
            15..=16 => self.flood(victim, load).await,
            17..=18 => self.slow_link(victim, load).await,
            19..=20 => self.slow_disk(load).await,
            10 => self.fill_all(load).await,
            // Killed again while it recovers (docs: reference/reliability.md, fault 13).
            11..=14 => {
                self.kill(victim);
                self.kill(victim);
            }
            _ => self.kill(victim),
        }
    }

    pub(crate) fn kill(&mut self, victim: usize) {
        self.measure_memory();
        self.cluster.members[victim].kill();
        self.cluster.members[victim].start();
        self.report.kills += 1;
    }

    /// Kills all processes at once (docs: reference/reliability.md, fault 10).
    fn power_loss(&mut self) {
        self.measure_memory();
        self.cluster.members.iter_mut().for_each(Member::kill);
        self.cluster.members.iter_mut().for_each(Member::start);
        self.report.kills += MEMBERS as u64;
    }

    /// Pauses a member for longer or shorter than an election timeout (docs: reference/reliability.md, fault 22).
    pub(crate) async fn freeze(&mut self, victim: usize) {
        let pause = self.pause(300, 2_500);
        self.cluster.members[victim].signal(Signal::STOP);
        tokio::time::sleep(pause).await;
        self.cluster.members[victim].signal(Signal::CONT);
        self.report.pauses += 1;
    }

    /// Freezes the writes and syncs of one disk (docs: reference/reliability.md, fault 12), while the others continue.
    /// Occasionally the process is killed in the meantime.
    pub(crate) async fn stall(&mut self, victim: usize) {
        let (pause, dies) = (self.pause(500, 3_000), self.pick(3) == 0);
        let mut ending = freeze(&self.cluster.members[victim].data_dir, pause.as_secs_f64());
        // It dies as soon as its disk responds.
        if dies {
            self.cluster.members[victim].signal(Signal::KILL);
        }
        let ended = tokio::task::spawn_blocking(move || ending.wait()).await.unwrap().unwrap();
        assert!(ended.success(), "the disk still stands still");
        if dies {
            self.kill(victim);
        }
        self.report.stalls += 1;
    }

    /// Slows a link down below the load for a while, in both directions (docs: reference/reliability.md, "Slow links").
    /// The other members continue, and occasionally this one is killed in the meantime.
    pub(crate) async fn slow_link(&mut self, victim: usize, load: &Load) {
        let (pause, dies) = (self.pause(500, 3_000), self.pick(3) == 0);
        let rate = [SLOWEST_LINK, SLOWEST_LINK * 10][usize::try_from(self.pick(2)).unwrap()];
        self.links[victim].set_rate(rate);
        tokio::time::sleep(pause).await;
        if dies {
            self.kill(victim);
        }
        load.advance().await;
        self.links[victim].set_rate(0);
        self.report.slow_links += 1;
    }

    /// Slows the syncs of a disk down for a while (docs: reference/reliability.md, fault 12). Occasionally its member
    /// is killed in the meantime.
    pub(crate) async fn slow_disk(&mut self, load: &Load) {
        let (pause, dies) = (self.pause(500, 3_000), self.pick(3) == 0);
        let sync = self.pause(20, 400);
        self.syncs.take(u64::try_from(sync.as_millis()).unwrap());
        tokio::time::sleep(pause).await;
        if dies {
            self.kill(MEMBERS - 1);
        }
        load.advance().await;
        self.syncs.take(0);
        self.report.slow_disks += 1;
    }

    /// Fills one disk completely: whatever its member does, the others continue, and it becomes active again when
    /// there is space (docs: reference/reliability.md, fault 11).
    pub(crate) async fn fill_one_disk(&mut self, victim: usize, load: &Load) {
        let member = &mut self.cluster.members[victim];
        let filler = Filler::new(&member.data_dir, 0);
        self.report.full_disks += 1;
        load.advance().await;
        let member = &mut self.cluster.members[victim];
        if member.has_ended() {
            // It starts with its reserve.
            member.start();
            member.status().await;
        }
        load.advance().await;
        drop(filler);
        self.cluster.members[victim].until_with_restarts("it is ready", is_ready).await;
    }

    /// Leaves too little space on two disks: appends are rejected everywhere, reads have their responses, and
    /// everything continues when there is space.
    pub(crate) async fn fill_all(&mut self, load: &Load) {
        let fillers: Vec<_> =
            self.cluster.members[1..].iter().map(|m| Filler::new(&m.data_dir, RESERVE / 4 * 3)).collect();
        self.report.full_disks += fillers.len() as u64;
        fillers[0].grow_until(fillers[1].grow_until(load.is_rejected())).await;
        for member in &self.cluster.members {
            let tail = || async { member.client().tail(synod_client::Consistency::Linearizable).await };
            until("reads go on", tail).await;
        }
        drop(fillers);
        load.advance().await;
    }

    /// Toggles leases.
    pub(crate) async fn switch_leases(&mut self, load: &Load) {
        set_leases(&self.cluster.members, self.leases_since.is_none()).await;
        let now = load.acknowledged();
        match self.leases_since.take() {
            Some(since) => self.report.under_leases += now - since,
            None => self.leases_since = Some(now),
        }
    }

    /// Opens connections to a member's socket and ports that send nothing, or only the start of HTTP/2. The
    /// load continues, and the member can connect again beside them.
    pub(crate) async fn flood(&mut self, victim: usize, load: &Load) {
        let member = &self.cluster.members[victim];
        let mut held: Vec<Box<dyn Any>> = Vec::new();
        for number in 0..IDLE_CONNECTIONS {
            for address in [member.peer, member.health] {
                // A member that has ended has no open port.
                if let Ok(mut stream) = TcpStream::connect_timeout(&address, Duration::from_secs(1)) {
                    if number % 2 == 0 {
                        drop(stream.write_all(PREFACE));
                    }
                    held.push(Box::new(stream));
                }
            }
            if let Ok(stream) = UnixStream::connect(&member.socket) {
                held.push(Box::new(stream));
            }
        }
        self.report.silent += held.len() as u64;
        load.advance().await;
        self.kill(victim);
        self.cluster.members[victim].until_with_restarts("it is ready beside strangers", is_ready).await;
        load.advance().await;
    }

    /// Records the largest memory of any member. Must be called before a process ends.
    pub(crate) fn measure_memory(&mut self) {
        for member in &self.cluster.members {
            self.report.memory = self.report.memory.max(member.peak_memory());
        }
    }

    /// The report so far.
    pub(crate) fn report(&self, load: &Load) -> Report {
        let mut report = self.report.clone();
        report.under_leases += self.leases_since.map_or(0, |since| load.acknowledged() - since);
        report
    }

    /// The least free space of any disk, for the progress output.
    pub(crate) fn min_free_space(&self) -> u64 {
        self.cluster.members.iter().map(|member| free_bytes(&member.data_dir)).min().unwrap_or_default()
    }
}
