//! Tells an archive that the log has left it (docs: reference/backup.md, "Moving the archive").

use super::locations;
use super::source::MemberSource;
use super::state::{State, run_on_thread};
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Location, Termination};
use synod_log::ClusterId;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::task::spawn;
use tracing::Instrument;

/// The pauses before the attempts, in seconds. The old store may be gone permanently, so they end until the next start.
const PAUSES: [u64; 8] = [0, 1, 5, 15, 60, 300, 900, 3_600];

/// Notices that the backup has moved, also if that happened while the member did not run.
#[derive(Default)]
pub(super) struct MoveDetector {
    /// The log and the location of its backup at the last check.
    last: Option<(ClusterId, Option<Location>)>,
}

impl MoveDetector {
    /// Remembers the location in force, and starts to terminate the archives at all others.
    pub(super) async fn check(&mut self, state: &Arc<State>, current: Option<&Location>) {
        // Without a leader, the log does not continue anywhere.
        let has_leader = state.shared().handle().summary().leader.is_some();
        let Some(cluster) = state.shared().cluster().filter(|_| has_leader) else { return };
        let last =
            self.last.as_ref().filter(|(log, _)| *log == cluster).map(|(_, location)| location.as_ref());
        let former = match last {
            Some(last) if last == current => return,
            Some(last) => Vec::from_iter(last.cloned()),
            None => {
                let dir = state.data_dir();
                run_blocking(move || locations::remembered_locations(&dir, cluster)).await
            }
        };
        self.last = Some((cluster, current.cloned()));
        for location in former {
            let (shared, state) = (state.shared().clone(), state.clone());
            spawn(
                run_on_thread(shared, async move || terminate(&state, cluster, &location).await)
                    .in_current_span(),
            );
        }
        let is_public = |location: &&Location| {
            is_plain(&location.url) && location.endpoint.as_deref().is_none_or(is_plain)
        };
        let (dir, Some(current)) = (state.data_dir(), current.filter(is_public).cloned()) else { return };
        if let Err(error) = run_blocking(move || locations::remember(&dir, cluster, &current)).await {
            tracing::warn!(%error, "cannot record the location of the backup on this volume");
        }
    }
}

/// Every member writes the record. They reload their settings at different times, and an upload by one that still has the
/// former settings voids the records of the others.
async fn terminate(state: &State, cluster: ClusterId, former: &Location) {
    let current = || state.config.borrow().as_ref().map(|config| config.location.clone());
    let is_in_use =
        || current().is_some_and(|location| location.destination(cluster) == former.destination(cluster));
    for pause in PAUSES {
        tokio::time::sleep(Duration::from_secs(pause)).await;
        if is_in_use() {
            return;
        }
        let attempt = async {
            // A member that has just started may be behind the archive, which would void its record.
            let slot = MemberSource::new(&state.checkpoints).linearizable_view().await?.end.slot;
            let termination = Termination { slot, continuation: current().as_ref().map(describe) };
            former.open()?.with_traffic(state.traffic.clone()).archive(cluster).terminate(&termination).await
        };
        match attempt.await {
            Ok(()) if is_in_use() => return,
            Ok(()) => return locations::forget(&state.data_dir(), cluster, former),
            Err(error) => {
                tracing::warn!(%error, "cannot record in the former archive that the log has left it")
            }
        }
    }
}

/// A URL that is rejected may contain credentials.
fn is_plain(url: &str) -> bool {
    !url.contains(['@', '?'])
}

fn describe(location: &Location) -> String {
    if !is_plain(&location.url) {
        return "an invalid URL".to_owned();
    }
    let directory = format!("{}/{}", location.url.trim_end_matches('/'), location.name);
    match location.endpoint.as_deref().filter(|endpoint| is_plain(endpoint)) {
        Some(endpoint) => format!("{directory} at {endpoint}"),
        None => directory,
    }
}
