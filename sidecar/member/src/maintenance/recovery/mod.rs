//! Disaster recovery from a permanently lost quorum, in place on a surviving member (docs: design/recovery.md, "Disaster
//! recovery"; design/recovery.md, "Recovery in place").
//!
//! ```text
//!  plan     this disk + what the other survivors have beyond it --> core --> report and digest
//!  recover  the same again, same digest? --> successor/log --> this member's core stops, no vote since?
//!             --> one rename decides --> a core on the new log, alone in its cluster
//! ```
//! The old log stays in use until that rename, and is kept beside the new one afterwards.

mod disks;
mod erasures;

pub use disks::PeerDiskService;
pub use erasures::check_erasures;

use crate::maintenance::backup::Backup;
use crate::maintenance::checkpoints::Checkpoints;
use crate::maintenance::replacement::{LogReplacement, Votes};
use crate::maintenance::sealing;
use crate::replica::driver::{RequestError, StatusReport};
use crate::storage::{self, LogReader, StorageError, Survivors};
use crate::transport::Context;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::Genesis;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::task::spawn;
use synod_paxos::recovery::{Plan, RecoveryError, RecoveryOptions};
use synod_paxos::{Ballot, ClusterId, DurableState, Index, MemberId, Slot};
use tokio::sync::{Mutex, mpsc, oneshot};

/// Memory that a member needs besides the log that it reads, in bytes.
const BASE_MEMORY_BYTES: u64 = 128 << 20;

/// Reasons why a recovery is not planned or not carried out. Nothing has changed then.
#[derive(Debug, thiserror::Error)]
pub enum Rejected {
    /// The member belongs to another cluster, or to none.
    #[error("this member does not belong to cluster {0}: check its status")]
    OtherCluster(ClusterId),
    /// This member is not listed among the survivors.
    #[error("{0} is not among the survivors: it has to be, since its disk would hold the new log")]
    NotListed(MemberId),
    /// There is a leader, with this name.
    #[error("{0} leads the log: there is a quorum, and nothing has to be recovered")]
    HasLeader(String),
    /// A member that is declared lost is still connected.
    #[error(
        "{0} is connected: name it among the survivors, or what only it has would be lost. If it is quarantined, destroy its \
         volume (on Kubernetes, delete its PVC and its pod)"
    )]
    Alive(MemberId),
    /// The disk of another survivor cannot be fetched.
    #[error("the disk of survivor {member} cannot be read: {why}")]
    Survivor {
        /// The survivor.
        member: MemberId,
        /// The reason.
        why: String,
    },
    /// The core rejects these disks.
    #[error(transparent)]
    Disks(#[from] RecoveryError),
    /// The backup has erasures that the survivors lack, or cannot tell.
    #[error(
        "this recovery might bring erased streams back: {why}. Restore from the backup instead, or accept that with the \
         annotation synod.dev/erasures={cluster}/undo on the PaxosCluster"
    )]
    Erasures {
        /// The cluster that has lost its quorum.
        cluster: ClusterId,
        /// The reason.
        why: String,
    },
    /// The approval is of another plan.
    #[error("the plan is {found} now, not {approved}: review the new report before you approve it")]
    OtherPlan {
        /// The digest that was approved.
        approved: String,
        /// The digest of the current plan.
        found: String,
    },
    /// The voters declared destroyed differ from those that the plan requires.
    #[error("the plan needs exactly these voters to be destroyed: {}", format_members(.0))]
    Destroyed(Vec<MemberId>),
    /// The new log does not fit on the disk beside the old one.
    #[error(
        "the new log needs {needed} free bytes beside the old one, and {free} are free: enlarge the volume"
    )]
    Full {
        /// Bytes that the new log takes.
        needed: u64,
        /// Free bytes, without the log's reserve.
        free: u64,
    },
    /// The records that replace damaged ones may not fit in memory.
    #[error(
        "this disk is damaged, so the log of another survivor is read into memory: that takes {needed} bytes, and the limit is {limit}: raise it (on Kubernetes by \
         spec.resources), and restart this member: its volume stays"
    )]
    Memory {
        /// Bytes that are needed.
        needed: u64,
        /// The limit of this process.
        limit: u64,
    },
    /// Another recovery is in progress here.
    #[error("this member is already recovering: retry later")]
    Busy,
    /// The disk cannot be read or written.
    #[error(transparent)]
    Disk(#[from] StorageError),
    /// The core does not respond.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The member ended before the new log was in use. Its next start uses the old one or the new one.
    #[error("this member is stopping: retry once it has restarted")]
    Ended,
}

impl Rejected {
    /// Whether the same request may succeed a moment later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Rejected::Busy | Rejected::Request(_) | Rejected::Ended | Rejected::Survivor { .. })
    }
}

fn format_members(members: &[MemberId]) -> String {
    if members.is_empty() {
        return "none".to_owned();
    }
    members.iter().map(MemberId::to_string).collect::<Vec<_>>().join(", ")
}

/// Positions of a survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The member.
    pub member: MemberId,
    /// Its log begins after this slot.
    pub trim_through: Slot,
    /// It knows every slot up to this one to be chosen.
    pub chosen_through: Slot,
    /// The last slot in which it has a vote.
    pub last_slot: Slot,
}

impl Survivor {
    fn of(disk: &DurableState) -> Survivor {
        let last_record = disk.records.keys().next_back().copied().unwrap_or(Slot(0));
        Survivor {
            member: disk.member,
            trim_through: disk.trim_through,
            chosen_through: disk.chosen_through,
            last_slot: last_record.max(disk.chosen_through),
        }
    }
}

/// What a recovery would do.
#[derive(Debug)]
pub struct RecoveryPlan {
    /// The core's plan.
    pub plan: Plan,
    /// The members that are left.
    pub survivors: Vec<Survivor>,
    /// Checkpoints that the kept log names and that no survivor has intact.
    pub lost_checkpoints: Vec<Index>,
    votes: Votes,
    disks: Survivors,
}

impl RecoveryPlan {
    /// The digest that approves this plan.
    pub fn digest(&self) -> String {
        format!("{:016x}", self.plan.fingerprint())
    }
}

/// An approved recovery.
#[derive(Clone, Debug)]
pub struct ApprovedRecovery {
    /// The cluster that has lost its quorum.
    pub cluster: ClusterId,
    /// The members that are left.
    pub survivors: BTreeSet<MemberId>,
    /// The approved digest.
    pub digest: String,
    /// The voters that are destroyed.
    pub destroyed: BTreeSet<MemberId>,
    /// The new cluster's id.
    pub new_cluster: ClusterId,
    /// Whether erased streams may come back.
    pub undo_erasures: bool,
}

impl Votes {
    fn of(disk: &DurableState) -> Votes {
        let after = disk.chosen_through;
        let open = disk.records.range(after.next()..);
        let records = open.map(|(slot, record)| (*slot, (record.ballot, record.checksum))).collect();
        Votes { promised: disk.promised, after, records, kept: BTreeMap::new() }
    }

    /// These votes, and what the plan keeps.
    fn with_plan(self, plan: &Plan) -> Votes {
        let kept = plan
            .retained_records_after(self.after)
            .map(|record| (record.slot, (record.ballot, record.checksum)));
        Votes { kept: kept.collect(), ..self }
    }

    /// Whether a disk with this promise and these records has voted for nothing that the new log lacks.
    fn covers_disk(&self, promised: Ballot, records: &BTreeMap<Slot, (Ballot, u64)>) -> bool {
        let is_known =
            |(slot, record)| self.records.get(slot) == Some(record) || self.kept.get(slot) == Some(record);
        promised == self.promised
            && records.iter().all(is_known)
            && self.records.keys().all(|slot| records.contains_key(slot))
    }

    /// Whether the disk has no votes but these, and what it has learnt is kept. Blocks.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn are_unchanged(&self, reader: &LogReader) -> Result<bool, StorageError> {
        let mut records = BTreeMap::new();
        disks::for_each_part(&reader.view()?, self.after.next(), |part| {
            records.extend(part.into_iter().map(|record| (record.slot, (record.ballot, record.checksum))));
            true
        })?;
        Ok(self.covers_disk(reader.head()?.promised, &records))
    }
}

/// Plans recoveries, and carries them out on this member's disk. Clones share their state.
#[derive(Clone)]
pub struct Recovery(Arc<Inner>);

struct Inner {
    context: Context,
    checkpoints: Checkpoints,
    backup: Backup,
    data_dir: PathBuf,
    name: String,
    replacements: mpsc::Sender<LogReplacement>,
    /// One recovery at a time.
    exclusive: Mutex<()>,
}

impl Recovery {
    /// For the member called `name` in `data_dir`. `replacements` go to its supervisor.
    pub fn new(
        context: Context,
        checkpoints: Checkpoints,
        backup: Backup,
        data_dir: PathBuf,
        name: String,
        replacements: mpsc::Sender<LogReplacement>,
    ) -> Recovery {
        Recovery(Arc::new(Inner {
            context,
            checkpoints,
            backup,
            data_dir,
            name,
            replacements,
            exclusive: Mutex::default(),
        }))
    }

    /// Plans a recovery from the survivors' disks. The log does not change.
    ///
    /// # Errors
    /// See [`Rejected`].
    pub async fn plan(
        &self,
        cluster: ClusterId,
        survivors: &BTreeSet<MemberId>,
        undo_erasures: bool,
    ) -> Result<RecoveryPlan, Rejected> {
        let _exclusive = self.0.exclusive.try_lock().map_err(|_| Rejected::Busy)?;
        self.build_plan(cluster, survivors, undo_erasures).await
    }

    /// Carries out an approved recovery: this member's log becomes that of a new member, alone in a new cluster.
    /// Continues if the caller disconnects. A retry returns the same member.
    ///
    /// # Errors
    /// See [`Rejected`].
    pub async fn recover(&self, approval: ApprovedRecovery) -> Result<MemberId, Rejected> {
        let this = self.clone();
        let task = spawn(async move { this.execute(approval).await });
        task.await.unwrap_or(Err(Rejected::Ended))
    }

    async fn execute(&self, approval: ApprovedRecovery) -> Result<MemberId, Rejected> {
        let _exclusive = self.0.exclusive.try_lock().map_err(|_| Rejected::Busy)?;
        let identity = self.0.context.shared.identity().borrow().clone();
        if identity.cluster.is_some_and(|(cluster, _)| cluster == approval.new_cluster) {
            return Ok(identity.member);
        }
        let planned = self.build_plan(approval.cluster, &approval.survivors, approval.undo_erasures).await?;
        let found = planned.digest();
        if found != approval.digest {
            return Err(Rejected::OtherPlan { approved: approval.digest, found });
        }
        if !planned.plan.missing.iter().eq(&approval.destroyed) {
            return Err(Rejected::Destroyed(planned.plan.missing));
        }
        let (member, name) = (storage::random_member_id()?, self.0.name.clone());
        let RecoveryPlan { plan, votes, disks, .. } = planned;
        let votes = Some(votes.with_plan(&plan));
        self.check_space(&plan)?;
        let (dir, choices) = (self.0.data_dir.clone(), RecoveryOptions::default());
        run_blocking(move || {
            let destination = storage::Destination {
                dir: &dir,
                cluster: approval.new_cluster,
                member,
                name: &name,
                time: synod_net::runtime::clock::wall_time(),
            };
            disks.draft(&choices, &plan, destination)
        })
        .await?;
        tracing::warn!(from = %approval.cluster, to = %approval.new_cluster, "recovered the log after the loss of its quorum");
        let (reply, response) = oneshot::channel();
        let replacement = LogReplacement { votes, reply };
        self.0.replacements.send(replacement).await.map_err(|_| Rejected::Ended)?;
        response.await.map_err(|_| Rejected::Ended)
    }

    /// Whether the new log fits beside the old one.
    fn check_space(&self, plan: &Plan) -> Result<(), Rejected> {
        let space = self.0.context.shared.space();
        space.refresh();
        let free = space.free().saturating_sub(space.reserve());
        let values = plan.value_bytes + 128 * (plan.kept_through.0 - plan.trim_through.0);
        let needed = values + values / 4;
        if needed > free { Err(Rejected::Full { needed, free }) } else { Ok(()) }
    }

    async fn build_plan(
        &self,
        cluster: ClusterId,
        survivors: &BTreeSet<MemberId>,
        undo_erasures: bool,
    ) -> Result<RecoveryPlan, Rejected> {
        let context = &self.0.context;
        let handle = context.shared.handle();
        let report = handle.status().await?;
        let leader = report.status.leader.map(|ballot| report.name_of(ballot.member));
        let StatusReport { status, configuration, .. } = report;
        if status.cluster != Some(cluster) {
            return Err(Rejected::OtherCluster(cluster));
        }
        if !survivors.contains(&status.member) {
            return Err(Rejected::NotListed(status.member));
        }
        if let Some(leader) = leader {
            return Err(Rejected::HasLeader(leader));
        }
        let reader = handle.reader();
        let (own, view, intact_through) = run_blocking(move || disks::read_own_disk(&reader)).await?;
        if intact_through < own.chosen_through {
            check_memory(&self.0.data_dir)?;
        }
        let genesis = own.genesis.clone().ok_or(RecoveryError::NoCluster(own.member))?;
        let votes = Votes::of(&own);
        let (mut positions, mut disks) = (vec![Survivor::of(&own)], vec![own]);
        for member in survivors.iter().filter(|member| **member != status.member) {
            let disk = self.fetch(*member, &genesis, intact_through.next()).await?;
            positions.push(Survivor::of(&disk));
            disks.push(align_trim_point(disk, &disks[0]));
        }
        positions.sort_by_key(|survivor| survivor.member);
        let disks = Survivors { disks, views: vec![view] };
        let (plan, disks) = run_blocking(move || (disks.plan(&RecoveryOptions::default()), disks)).await;
        let plan = plan??;
        // Learners count, too: one of them may have records that no surviving voter has.
        let configured = configuration.map(|(latest, _)| latest.members).unwrap_or_default();
        let is_left_out = |member: &MemberId| {
            plan.missing.contains(member) || configured.contains_key(member) && !survivors.contains(member)
        };
        if let Some(alive) = context.linked_members().into_iter().find(is_left_out) {
            return Err(Rejected::Alive(alive));
        }
        let plan = self.gather_history(plan).await;
        let plan = if undo_erasures { plan } else { self.compare_with_ledger(cluster, plan).await? };
        let lost_checkpoints = self.fetch_missing_checkpoints(&plan).await;
        Ok(RecoveryPlan { plan, survivors: positions, lost_checkpoints, votes, disks })
    }

    /// Returns the plan if it has every archived erasure.
    async fn compare_with_ledger(&self, cluster: ClusterId, plan: Plan) -> Result<Plan, Rejected> {
        let (location, dirs) = (self.0.backup.location(), [self.0.data_dir.clone()]);
        let runtime = tokio::runtime::Handle::current();
        let check = move || runtime.block_on(check_erasures(&plan, cluster, location, &dirs)).map(|()| plan);
        run_blocking(check).await.map_err(|why| Rejected::Erasures { cluster, why })
    }

    /// Fetches what another survivor has beyond the chosen slots that are intact here.
    async fn fetch(&self, member: MemberId, genesis: &Genesis, from: Slot) -> Result<DurableState, Rejected> {
        let fetched = disks::fetch(&self.0.context, member, genesis, from).await;
        fetched.map_err(|status| Rejected::Survivor { member, why: status.message().to_owned() })
    }

    /// Fetches or rebuilds the history files that this disk lacks, and returns the plan that gives up the rest.
    async fn gather_history(&self, mut plan: Plan) -> Plan {
        let (handle, mut missing) = (self.0.context.shared.handle(), Vec::new());
        for file in &plan.state.history().manifest.files {
            // The new log takes a remote file from the archive, which has its tables too.
            if !file.is_remote()
                && !handle.history_store().has(file)
                && let Err(error) = sealing::fetch_from_peers(&self.0.context, file, file.minimum()).await
            {
                tracing::warn!(%error, range = %file.range(), "no other survivor supplies a history file");
                missing.push(file.clone());
            }
        }
        let disks = sealing::Disks::new(&self.0.data_dir, &[], vec![handle.reader()]);
        run_blocking(move || {
            disks.rebuild(&mut plan, &missing);
            plan
        })
        .await
    }

    /// Fetches checkpoints that the kept log names and this disk lacks; returns those that no survivor has.
    async fn fetch_missing_checkpoints(&self, plan: &Plan) -> Vec<Index> {
        let mut lost = Vec::new();
        for checkpoint in &plan.state.checkpoints().states() {
            if let Err(error) = self.0.checkpoints.ensure_local(*checkpoint, None).await {
                tracing::warn!(%error, index = checkpoint.index.0, "a checkpoint would be lost");
                lost.push(checkpoint.index);
            }
        }
        lost
    }
}

/// Another survivor's disk as if it were trimmed where ours is: earlier records were not fetched.
fn align_trim_point(mut disk: DurableState, own: &DurableState) -> DurableState {
    disk.trim_through = disk.trim_through.max(own.trim_through);
    disk
}

/// Rejects a log that would not fit in the memory of this container.
fn check_memory(data_dir: &Path) -> Result<(), Rejected> {
    // Without a limit the file says `max`, or is missing.
    let limit = std::fs::read_to_string("/sys/fs/cgroup/memory.max").ok();
    let Some(limit) = limit.and_then(|text| text.trim().parse::<u64>().ok()) else { return Ok(()) };
    let files = std::fs::read_dir(data_dir.join(storage::DIRECTORY)).into_iter().flatten().flatten();
    let log: u64 = files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
    let needed = log + BASE_MEMORY_BYTES;
    if needed > limit { Err(Rejected::Memory { needed, limit }) } else { Ok(()) }
}

#[cfg(test)]
mod tests;
