//! Tells an archive that the log has left it (docs: backup.md, "Moving the archive").

use super::state::{Job, State, run_on_thread};
use crate::runtime::task::spawn;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Location, Termination};
use tracing::Instrument;

/// The pauses before the attempts, in seconds. The old store may be gone permanently, so they end.
const PAUSES: [u64; 8] = [0, 1, 5, 15, 60, 300, 900, 3_600];

/// Runs until the member closes.
pub(super) async fn run(state: Arc<State>) {
    let mut configs = state.config.subscribe();
    let mut current = configs.borrow_and_update().clone();
    loop {
        tokio::select! {
            () = state.shared().closed() => return,
            _ = configs.changed() => {}
        }
        let former = std::mem::replace(&mut current, configs.borrow_and_update().clone());
        if let Some((config, cluster)) = former.zip(state.shared().cluster()) {
            let job = Job { state: state.clone(), config, cluster };
            spawn(
                run_on_thread(state.shared().clone(), async move || terminate(&job).await).in_current_span(),
            );
        }
    }
}

/// Every member writes the record. They reload their settings at different times, and an upload by one that still has the
/// former settings voids the records of the others.
async fn terminate(former: &Job) {
    let destination = former.config.location.destination(former.cluster);
    for pause in PAUSES {
        tokio::time::sleep(Duration::from_secs(pause)).await;
        let current = former.state.config.borrow().as_ref().map(|config| config.location.clone());
        if current.as_ref().is_some_and(|location| location.destination(former.cluster) == destination) {
            return;
        }
        let slot = former.state.shared().handle().position().slot;
        let termination = Termination { slot, continuation: current.as_ref().map(describe) };
        let attempt = async { former.open()?.terminate(&termination).await };
        match attempt.await {
            Ok(()) => return,
            Err(error) => {
                tracing::warn!(%error, "cannot record in the former archive that the log has left it")
            }
        }
    }
}

fn describe(location: &Location) -> String {
    // A URL that is rejected may contain credentials.
    let is_plain = |url: &str| !url.contains(['@', '?']);
    if !is_plain(&location.url) {
        return "an invalid URL".to_owned();
    }
    let directory = format!("{}/{}", location.url.trim_end_matches('/'), location.name);
    match location.endpoint.as_deref().filter(|endpoint| is_plain(endpoint)) {
        Some(endpoint) => format!("{directory} at {endpoint}"),
        None => directory,
    }
}
