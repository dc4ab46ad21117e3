//! Clients that add to a load the operations which only a linearizability checker can verify.

use crate::History;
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

/// One client at each member, which runs reads, conditional appends, fenced appends and appends without an identity.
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
    for step in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        tokio::time::sleep(pause).await;
        // Without an identity, an append depends on `NOT_APPENDED` being true: the SDK retries after it.
        let deduplication = if step % 2 == 0 { Deduplication::None } else { Deduplication::Session };
        let mut options = AppendOptions { timeout: Some(TIMEOUT), deduplication, ..AppendOptions::default() };
        match step % 5 {
            0 => {
                read = history.read(&client, read + 1).await.unwrap_or(read);
                continue;
            }
            1 => {
                // Other writers append meanwhile, so a guess beyond the tail matches now and then.
                let Ok(tail) = history.tail(&client).await else { continue };
                options.expected_index = Some(tail + step % 7);
            }
            2 => {
                let newest = client.status().await.map_or(epoch, |status| status.fencing_epoch);
                if newest > epoch {
                    stale_epoch = Some(std::mem::replace(&mut epoch, newest));
                }
                options.fence = Some(epoch).filter(|epoch| *epoch > 0);
            }
            3 => options.fence = stale_epoch.filter(|epoch| *epoch > 0),
            _ => {}
        }
        // The history has the outcome.
        drop(history.append(&client, format!("{PREFIX}{number} {step}"), options).await);
    }
}
