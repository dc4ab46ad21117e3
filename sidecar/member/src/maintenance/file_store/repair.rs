//! Obtains the files that the log lists and this disk lacks. A damaged file counts as missing.

use std::collections::BTreeMap;
use std::time::Duration;
use synod_net::runtime::backoff::Backoff;
use tokio::time::{Instant, sleep};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A file is logged whenever it has been missing for this long. Shorter gaps are normal, as after a restart.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The work of one round of repairs.
pub(crate) struct Round<F> {
    /// The files to obtain, in this order.
    pub(crate) missing: Vec<F>,
    /// Whether other files must wait for a later round.
    pub(crate) is_partial: bool,
}

/// Compares the files of one kind with the log.
#[tonic::async_trait]
pub(crate) trait Inventory {
    /// A file as the log lists it.
    type File;

    /// The file's name in its folder.
    fn name(file: &Self::File) -> String;

    /// Tells the administrator that a file is still missing, and what to do.
    fn log_missing(file: &Self::File, why: &str);

    /// Finds what is missing now.
    async fn begin_round(&mut self) -> Round<Self::File>;

    /// Returns when the file is durable, or no longer needed. `is_first_attempt` is set again after each report.
    async fn obtain(&mut self, file: &Self::File, is_first_attempt: bool) -> Result<(), String>;

    /// Resolves when the log or the disk may have changed since the round began.
    async fn changed(&mut self);
}

/// Runs until it is dropped.
pub(crate) async fn run<I: Inventory>(mut inventory: I) {
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    let mut missing_since = BTreeMap::<String, Instant>::new();
    loop {
        let previous = std::mem::take(&mut missing_since);
        let Round { missing, is_partial } = inventory.begin_round().await;
        for file in missing {
            let name = I::name(&file);
            let is_overdue = previous.get(&name).is_some_and(|since| since.elapsed() >= REPORT_INTERVAL);
            let since = if is_overdue { None } else { previous.get(&name).copied() };
            let Err(why) = inventory.obtain(&file, since.is_none()).await else { continue };
            if is_overdue {
                I::log_missing(&file, &why);
            }
            missing_since.insert(name, since.unwrap_or_else(Instant::now));
        }
        if missing_since.is_empty() && !is_partial {
            backoff.reset();
            inventory.changed().await;
            continue;
        }
        tokio::select! {
            () = inventory.changed() => {}
            () = sleep(backoff.next_delay()) => {}
        }
    }
}
