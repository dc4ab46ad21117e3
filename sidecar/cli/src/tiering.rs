//! `tiering`: whether members may keep old history files only in the archive (docs: design/backup.md).

use crate::admin_request::Options;
use crate::output::print_change;
use crate::{status, units};
use clap::Subcommand;
use std::time::Duration;
use synod_proto::admin::v1::{BackupStatusRequest, SetTieringRequest, TrimHold};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Let members evict history files that the backup has. The backup then has their only copy.
    Enable {
        /// The most that a member keeps of the data that it may evict, such as 10GiB. Default: it evicts when its volume is half
        /// full.
        #[arg(long, value_name = "SIZE", value_parser = units::parse_bytes)]
        local_bytes: Option<u64>,
        #[command(flatten)]
        options: Options,
    },
    /// Make members download what they have evicted, if it fits. Keep the backup until `status` no longer shows tiering.
    Disable(Options),
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    let (enabled, local_bytes, options) = match command {
        Command::Enable { local_bytes, options } => (true, local_bytes, options),
        Command::Disable(options) => (false, None, options),
    };
    set(enabled, local_bytes, &options).await?;
    let tiering = options.status().await?.history.and_then(|history| history.tiering).unwrap_or_default();
    let state = status::describe_tiering(&tiering).unwrap_or_else(|| "off".to_owned());
    print_change(options.output, format!("tiering is {state}"), &tiering)
}

pub(crate) async fn set(enabled: bool, local_bytes: Option<u64>, options: &Options) -> anyhow::Result<()> {
    let (mut admin, cluster_id) = (options.member.admin()?, options.status().await?.cluster_id);
    anyhow::ensure!(!cluster_id.is_empty(), "this member belongs to no cluster yet");
    if enabled {
        wait_for_backup(options).await?;
    }
    let request = SetTieringRequest { cluster_id, enabled, local_bytes };
    options.send(request, async |request| admin.set_tiering(request).await).await.map(drop)
}

/// A configured backup counts once the leader has set its trim hold, which takes a moment in a new cluster.
async fn wait_for_backup(options: &Options) -> anyhow::Result<()> {
    let (mut service, deadline) = (options.member.backup()?, Instant::now() + options.timeout);
    loop {
        let status = options
            .send(BackupStatusRequest {}, async |request| service.backup_status(request).await)
            .await?;
        if status.backup.is_none_or(|backup| backup.hold() != TrimHold::None) || Instant::now() >= deadline {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
