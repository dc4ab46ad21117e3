//! Keeps a recovery from bringing back erased streams (docs: guides/delete.md, "Recoveries").

use crate::maintenance::backup::remembered_locations;
use std::path::PathBuf;
use std::time::Duration;
use synod_archive::{Location, explain_undone_erasures};
use synod_log::ClusterId;
use synod_paxos::recovery::Plan;

/// How long the store may take to respond at all. The user must learn of the override before the request for the plan times out.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);

/// Checks that a plan for `cluster` has every erasure in its backup. Without a `location`, that is where the survivors' data
/// directories say. Blocks between its awaits.
///
/// # Errors
/// Why erased streams may come back.
pub async fn check_erasures(
    plan: &Plan,
    cluster: ClusterId,
    location: Option<Location>,
    data_dirs: &[PathBuf],
) -> Result<(), String> {
    let held = plan.state.archive().map(|hold| hold.destination);
    let remembered = || {
        let all = data_dirs.iter().flat_map(|dir| remembered_locations(dir, cluster));
        all.max_by_key(|location| Some(location.destination(cluster)) == held)
    };
    let Some(location) = location.or_else(remembered) else {
        return if held.is_some() {
            Err("the log has a backup whose location is unknown".to_owned())
        } else {
            Ok(())
        };
    };
    let unreadable = |error| format!("the backup cannot be read ({error})");
    let archive = location.open().map_err(unreadable)?.archive(cluster);
    let Ok(listed) = tokio::time::timeout(STORE_TIMEOUT, archive.list_markers()).await else {
        return Err("the store of the backup does not respond".to_owned());
    };
    listed.map_err(unreadable)?;
    let problem = explain_undone_erasures(&archive, &plan.state, &plan.lost_history).await;
    problem.map_err(unreadable)?.map_or(Ok(()), Err)
}
