//! Clients that add to a load the operations which only a linearizability checker can verify.

use crate::{History, LabelCondition, Labels};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use synod_client::{AppendOptions, Client, Deduplication};

/// The beginning of every payload of these clients.
pub const PREFIX: &str = "history ";
/// Shorter than many faults, so that some outcomes are unknown.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The queries of conditions and filtered reads: a tag, two tags, either of two tags, and a type with or without a tag.
const QUERIES: [&[Labels]; 5] = [&[0b1], &[0b110], &[0b1, 0b10], &[0b0100_0100], &[0b1000_0000, 0b11]];
/// The labels of entries. Each matches some of the queries, and misses others narrowly.
const LABELS: [Labels; 7] = [0b1, 0b10, 0b110, 0b0100_0100, 0b1000_0100, 0b0100_0011, 0b100];

/// One client at each member, which runs reads, filtered reads, conditional appends, fenced appends and appends without an
/// identity.
#[derive(Debug)]
pub struct Clients {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts a client for each socket, which waits `pause` between operations. The log must not be trimmed.
    ///
    /// # Panics
    /// [`Clients::stop`] panics if a path is too long for a socket.
    pub fn start(history: &History, sockets: &[PathBuf], pause: Duration) -> Clients {
        let stop = Arc::new(AtomicBool::new(false));
        let start = |(number, socket): (usize, &PathBuf)| {
            let (history, socket, stop) = (history.clone(), socket.clone(), stop.clone());
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime starts").block_on(run(&history, number, &socket, pause, &stop));
            })
        };
        let threads = sockets.iter().enumerate().map(start).collect();
        Clients { stop, threads }
    }

    /// Waits until every open operation is recorded.
    ///
    /// # Panics
    /// If a client panicked.
    pub fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a client does not panic");
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

async fn run(history: &History, number: usize, socket: &Path, pause: Duration, stop: &AtomicBool) {
    let client = Client::connect(socket).expect("the path fits a socket").timeout(TIMEOUT);
    let (mut read, mut epoch, mut stale_epoch) = (0, 0, None);
    let mut loaded = [0; QUERIES.len()];
    for step in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        tokio::time::sleep(pause).await;
        // Without an identity, an append depends on `NOT_APPENDED` being true: the SDK retries after it.
        let deduplication = if step % 2 == 0 { Deduplication::None } else { Deduplication::Session };
        let mut options = AppendOptions { timeout: Some(TIMEOUT), deduplication, ..AppendOptions::default() };
        let (mut labels, mut condition) = (0, None);
        match step % 9 {
            0 => {
                read = history.read(&client, read + 1).await.unwrap_or(read);
                continue;
            }
            1 => {
                // Other writers append meanwhile, so a guess beyond the tail matches now and then.
                let Ok(tail) = history.tail(&client).await else { continue };
                options.condition = Some(synod_client::Condition::last_index_is(tail + step % 7));
            }
            2 => {
                let newest = client.status().await.map_or(epoch, |status| status.fencing_epoch);
                if newest > epoch {
                    stale_epoch = Some(std::mem::replace(&mut epoch, newest));
                }
                options.fence = Some(epoch).filter(|epoch| *epoch > 0);
            }
            3 => options.fence = stale_epoch.filter(|epoch| *epoch > 0),
            4 => {}
            _ => {
                let turn = number + usize::try_from(step).unwrap_or_default();
                let (query, after) = (QUERIES[turn % QUERIES.len()], &mut loaded[turn % QUERIES.len()]);
                // Every other condition is based on an old read, so that the index decides it and not only the newest entries.
                if step % 4 < 2 {
                    let Ok(tail) = history.load(&client, query, *after + 1).await else { continue };
                    *after = tail;
                }
                labels = LABELS[turn % LABELS.len()];
                condition = Some(LabelCondition { query: query.to_vec(), after: *after });
            }
        }
        // The history has the outcome.
        drop(
            history
                .append_labeled(&client, format!("{PREFIX}{number} {step}"), labels, condition, options)
                .await,
        );
    }
}
