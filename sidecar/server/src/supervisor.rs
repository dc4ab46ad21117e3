//! Owns the core's task, and starts another core when the disk gets another log.

use crate::config::Config;
use crate::disk_opener::open_disk;
use crate::error::StartError;
use crate::origin::check_origin;
use std::net::SocketAddr;
use std::sync::Arc;
use synod_api::admin::Renewal;
use synod_member::maintenance::replacement::LogReplacement;
use synod_member::replica::driver::{Driver, Fatal};
use synod_member::replica::shared::Shared;
use synod_member::replica::telemetry::Metrics;
use synod_member::space::prune_former_logs;
use synod_member::storage;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::task::spawn;
use synod_paxos::status::MemberState;
use synod_paxos::{ClusterId, MemberId};
use tokio::sync::mpsc;
use tracing::Instrument;

/// Owns the driver's task, and replaces the core when the disk is renewed.
pub(super) struct Supervisor {
    pub(super) config: Config,
    pub(super) shared: Arc<Shared>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) peer_address: SocketAddr,
}

impl Supervisor {
    /// Runs until the core ends.
    pub(super) async fn run(
        self,
        driver: Driver,
        mut renewals: mpsc::Receiver<Renewal>,
        mut replacements: mpsc::Receiver<LogReplacement>,
    ) -> Result<(), StartError> {
        let mut running = spawn(driver.run().in_current_span());
        loop {
            tokio::select! {
                ended = &mut running => return finish(ended),
                Some(LogReplacement { votes, reply }) = replacements.recv() => {
                    let reader = self.shared.handle().reader();
                    self.shared.begin_replacing();
                    finish((&mut running).await)?;
                    let invalid = if votes.is_some() { StartError::Voted } else { StartError::Joined };
                    let is_valid = move || match votes {
                        Some(votes) => votes.are_unchanged(&reader),
                        None => reader.head().map(|disk| disk.genesis.is_none() && disk.joined.is_none()),
                    };
                    if !run_blocking(is_valid).await? {
                        // The next start continues with the old log.
                        return Err(invalid);
                    }
                    let (driver, member) = self.replace_log().await?;
                    running = spawn(driver.run().in_current_span());
                    // The caller may be gone; it will retry.
                    let _ = reply.send(member);
                }
                Some(Renewal { member, left_cluster, reply }) = renewals.recv() => {
                    if let Err(why) = self.check_may_renew(member, left_cluster).await {
                        drop(reply.send(Err(why)));
                        continue;
                    }
                    self.shared.begin_replacing();
                    finish((&mut running).await)?;
                    let (driver, fresh) = self.renew(member).await?;
                    running = spawn(driver.run().in_current_span());
                    drop(reply.send(Ok(fresh)));
                }
            }
        }
    }

    /// Allows a member to give up its identity only if it has no vote, or no longer has one.
    async fn check_may_renew(&self, member: MemberId, left_cluster: Option<ClusterId>) -> Result<(), String> {
        let report = self.shared.handle().status().await.map_err(|e| e.to_string())?;
        let own = report.status.member;
        if member != own {
            return Err(format!("this disk belongs to member {own}, not to {member}: check its status"));
        }
        if left_cluster.is_some() && left_cluster == report.status.cluster {
            return match report.status.leader {
                None => Ok(()),
                Some(leader) => {
                    Err(format!("{} leads that cluster: it has a quorum", report.name_of(leader.member)))
                }
            };
        }
        match report.status.state {
            // A member that waits for the other bootstrap members, or for the log, has promised nothing yet.
            MemberState::Removed | MemberState::Uninitialized | MemberState::Joining => Ok(()),
            _ => Err(format!("member {own} is active in its cluster: remove it first, then renew its disk")),
        }
    }

    /// Moves the log aside and starts with an empty one.
    async fn renew(&self, old: MemberId) -> Result<(Driver, MemberId), StartError> {
        let aside = storage::move_aside(&self.config.data_dir, old)?;
        let (driver, member) = self.restart_core().await?;
        tracing::info!(%old, new = %member, aside = %aside.display(), "the disk was reset for a new member");
        Ok((driver, member))
    }

    /// Replaces this member's log with the recovered or restored one, and starts a core on it.
    async fn replace_log(&self) -> Result<(Driver, MemberId), StartError> {
        let old = self.shared.identity().borrow().member;
        let dir = self.config.data_dir.clone();
        run_blocking(move || storage::replace_with_draft(&dir, old)).await?;
        let (driver, member) = self.restart_core().await?;
        tracing::warn!(%old, new = %member, "the recovered log is in use");
        Ok((driver, member))
    }

    /// Starts a core on another log in the same directory.
    async fn restart_core(&self) -> Result<(Driver, MemberId), StartError> {
        let config = Config { cluster: None, ..self.config.clone() };
        let dir = config.data_dir.clone();
        if let Err(error) = run_blocking(move || prune_former_logs(&dir)).await {
            tracing::warn!(%error, "the logs of former members cannot be removed");
        }
        let disk = open_disk(&config).await?;
        let identity = self.config.identity(&disk, self.peer_address);
        let member = identity.member;
        // A new member is never a copy: this only records its namespace.
        check_origin(&config, &disk).await;
        let (driver, handle) =
            self.config.start_driver(disk, self.shared.identity_sender(), self.metrics.clone())?;
        self.shared.replace(handle, identity);
        Ok((driver, member))
    }
}

fn finish(ended: Result<Result<(), Fatal>, tokio::task::JoinError>) -> Result<(), StartError> {
    match ended {
        Ok(result) => Ok(result?),
        // A safety assertion failed: the member must not continue.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
