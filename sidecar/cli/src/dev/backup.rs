//! The backup of a dev cluster, with which applications test how they handle a restore.

use anyhow::{Context, bail};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use synod_member::maintenance::{checkpoints, sealing};
use synod_member::storage::{self, Offline, SlotRecords};
use synod_net::runtime::clock;
use synod_paxos::ClusterId;
use synod_paxos::recovery::{self, Plan, RecoveryOptions};
use tempfile::TempDir;

/// A log in memory, and the files of its checkpoints.
#[derive(Debug)]
pub(super) struct Backup {
    plan: Plan,
    checkpoints: TempDir,
}

impl Backup {
    /// Reads the data directories of stopped members. The checkpoints are copied to a temporary directory in `parent`.
    pub(super) fn take(sources: &[PathBuf], parent: &Path) -> anyhow::Result<Backup> {
        if sources.is_empty() {
            bail!("no member was running to take a backup from: try again");
        }
        let checkpoints = tempfile::Builder::new().prefix("backup-").tempdir_in(parent)?;
        let mut disks = Vec::new();
        for dir in sources {
            let disk = Offline::open(dir, None).and_then(|offline| offline.state(SlotRecords::All));
            disks.push(disk.with_context(|| format!("{} cannot be read", dir.display()))?);
            checkpoints::copy_all(dir, checkpoints.path())?;
            sealing::copy_all(dir, checkpoints.path())?;
        }
        Ok(Backup { plan: recovery::plan_with(&disks, &RecoveryOptions::default())?, checkpoints })
    }

    /// Replaces the data directories of stopped members by those of a new cluster with this log. Each member is named as its
    /// directory.
    pub(super) fn restore(&self, targets: &[PathBuf]) -> anyhow::Result<()> {
        let mut dirs = BTreeMap::new();
        for dir in targets {
            dirs.insert(storage::random_member_id()?, dir);
        }
        let name = |dir: &Path| dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let names = dirs.iter().map(|(member, dir)| (*member, name(dir))).collect();
        let plan = self.plan.clone().with_epoch_time(clock::wall_time());
        let disks = plan.bootstrap(ClusterId(uuid::Uuid::new_v4().into_bytes()), &names)?;
        // Both are ordered by member id.
        for (disk, dir) in disks.iter().zip(dirs.values()) {
            std::fs::remove_dir_all(dir).with_context(|| format!("{} cannot be removed", dir.display()))?;
            checkpoints::copy_all(self.checkpoints.path(), dir)?;
            sealing::copy_all(self.checkpoints.path(), dir)?;
            storage::create(dir, disk)?;
        }
        Ok(())
    }
}
