//! Ranged reads of history files from the archive. They have a thread and connections of their own, at a lower priority, so that
//! their TLS, checksums and decryption never delay an append.

use super::state::{Job, State};
use crate::replica::files::tier::Tier;
use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use synod_archive::{Archive, Error, Result};
use synod_log::history::{HistoryFile, RemoteCopy};
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::task::spawn;
use tokio::sync::oneshot;

/// Time between two reads of the credentials.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Threads for name lookups and for an archive in a directory, which may hang.
const BLOCKING_THREADS: usize = 16;
/// What is added to the thread's nice value.
const NICE: i32 = 10;

/// The methods of [`Tier`].
#[derive(Debug)]
enum Action {
    Read(Range<u64>),
    Confirm,
    Repair,
}

#[derive(Debug)]
struct Request {
    file: HistoryFile,
    action: Action,
    reply: oneshot::Sender<Result<Bytes>>,
}

/// The queue of that thread. Its callers' permits bound it.
#[derive(Debug)]
pub(super) struct ArchiveTier(mpsc::UnboundedSender<Request>);

impl ArchiveTier {
    /// The thread starts with the first request, and ends when the member closes.
    pub(super) fn start(state: Arc<State>) -> ArchiveTier {
        let (sender, mut requests) = mpsc::unbounded();
        spawn(async move {
            let first = tokio::select! {
                first = requests.next() => first,
                () = state.shared().closed() => return,
            };
            let requests = futures::stream::iter(first).chain(requests);
            // Not a pooled thread, which would keep the priority.
            let thread =
                std::thread::Builder::new().name("tier".into()).spawn(move || serve(&state, requests));
            let ended =
                run_blocking(move || thread?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            if let Err(error) = ended.await {
                tracing::error!(%error, "history cannot be read from the archive: restart this member");
            }
        });
        ArchiveTier(sender)
    }

    fn request(&self, file: &HistoryFile, action: Action) -> BoxFuture<'static, Result<Bytes>> {
        let (reply, response) = oneshot::channel();
        // A request that is not queued drops its `reply`.
        drop(self.0.unbounded_send(Request { file: file.clone(), action, reply }));
        response.unwrap_or_else(|_| Err(Error::local("this member is stopping"))).boxed()
    }
}

impl Tier for ArchiveTier {
    fn read(&self, file: &HistoryFile, bytes: Range<u64>) -> BoxFuture<'static, Result<Bytes>> {
        self.request(file, Action::Read(bytes))
    }

    fn confirm(&self, file: &HistoryFile) -> BoxFuture<'static, Result<()>> {
        self.request(file, Action::Confirm).map_ok(drop).boxed()
    }

    fn repair(&self, file: &HistoryFile) -> BoxFuture<'static, Result<()>> {
        self.request(file, Action::Repair).map_ok(drop).boxed()
    }
}

fn serve(state: &Arc<State>, requests: impl Stream<Item = Request>) -> std::io::Result<()> {
    // Only on Linux does each thread have a priority of its own.
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(NICE)
    {
        tracing::debug!(%error, "cold reads run at the normal priority");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS)
        .build()?;
    let mut connection = None;
    let serving = requests.for_each_concurrent(None, |Request { file, action, mut reply }| {
        let archive = connect(state, &mut connection);
        async move {
            tokio::select! {
                outcome = async { read(state, &archive?, &file, action).await } => drop(reply.send(outcome)),
                () = reply.closed() => {}
            }
        }
    });
    runtime.block_on(async {
        tokio::select! {
            () = serving => {}
            () = state.shared().closed() => {}
        }
    });
    runtime.shutdown_background();
    Ok(())
}

struct Connection {
    job: Job,
    archive: Archive,
    reloaded: Instant,
}

/// The archive of the settings in force. Credentials or keys that cannot be read leave the previous ones in use.
fn connect(state: &Arc<State>, current: &mut Option<Connection>) -> Result<Archive> {
    let configured = state.config.borrow().clone().zip(state.shared().cluster());
    let (config, cluster) =
        configured.ok_or_else(|| Error::local("this member has no valid backup settings"))?;
    current.take_if(|open| open.job.cluster != cluster || open.job.config.location != config.location);
    let Some(Connection { job, archive, reloaded }) = current else {
        let job = Job { state: state.clone(), config, cluster };
        let archive = job.open()?;
        return Ok(current.insert(Connection { job, archive, reloaded: Instant::now() }).archive.clone());
    };
    if reloaded.elapsed() >= RELOAD_INTERVAL {
        *reloaded = Instant::now();
        if config.location.has_changed(archive.repository())
            && let Ok(reopened) = job.open()
        {
            *archive = reopened;
        }
    }
    Ok(archive.clone())
}

async fn read(state: &State, archive: &Archive, file: &HistoryFile, action: Action) -> Result<Bytes> {
    let outcome = match (action, file.remote) {
        (Action::Repair, _) => match state.rebuild(archive, file).await? {
            true => Ok(Bytes::new()),
            false => Err(Error::Missing(file.digest.to_string())),
        },
        (Action::Confirm, _) => archive.confirm_history(file).await.map(|()| Bytes::new()),
        (Action::Read(bytes), RemoteCopy::Inherited) => archive.find_history(file, bytes).await,
        (Action::Read(bytes), _) => archive.read_history(file, bytes).await,
    };
    if outcome.as_ref().is_err_and(Error::is_of_one_object) {
        state.suspect(file);
    }
    outcome
}
