//! File operations off the hot path: preparing the next segment, closing the last one, removing trimmed ones.

use crate::files::Files;
use crate::segment::checksums::checksums_name;
use crate::segment::layout::OlderSegment;
use crate::segment::{Segment, file_name, prepare, remove_unfinished};
use crate::{Options, StorageError};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

/// Retry interval for files that are still being read.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between checks of a segment that is being prepared.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A file operation.
#[derive(Debug)]
pub(crate) enum Job {
    Prepare(u64),
    /// Close the segment, or repair it if a killed process left it open.
    Close(Arc<OlderSegment>),
    /// Remove the segment when it has no readers left. The newest segment no longer lists it.
    Remove(Arc<OlderSegment>),
}

/// State shared by the writer and the worker.
#[derive(Debug, Default)]
struct WorkerState {
    next: Option<Segment>,
    /// Whether the next segment was requested.
    requested: bool,
    /// Segments that may not be closed cleanly.
    unclosed: BTreeSet<u64>,
    failed: Option<StorageError>,
}

type Shared = Arc<Mutex<WorkerState>>;

/// Runs the jobs in a thread, or in [`SegmentWorker::run_pending_jobs`].
#[derive(Debug)]
pub(crate) struct SegmentWorker {
    state: Shared,
    runner: JobRunner,
    jobs: Option<Sender<Job>>,
    thread: Option<thread::JoinHandle<()>>,
}

/// The waiting jobs, in order.
#[derive(Debug)]
struct JobRunner {
    files: Arc<dyn Files>,
    cache_bytes: usize,
    state: Shared,
    waiting: Vec<Job>,
}

impl SegmentWorker {
    /// Starts a thread if [`Options::background`] is set; it ends when this is dropped.
    pub(crate) fn start(files: Arc<dyn Files>, options: Options) -> Result<SegmentWorker, StorageError> {
        let Options { background, cache_bytes, .. } = options;
        let state = Shared::default();
        let runner =
            || JobRunner { files: files.clone(), cache_bytes, state: state.clone(), waiting: Vec::new() };
        let (mut jobs, mut thread) = (None, None);
        if background {
            let (sender, receiver) = channel();
            let background_runner = runner();
            let started = thread::Builder::new()
                .name("synod-keeper".to_owned())
                .spawn(move || background_runner.run(&receiver));
            thread = Some(started.map_err(|error| StorageError::Database(redb::Error::Io(error)))?);
            jobs = Some(sender);
        }
        Ok(SegmentWorker { state: state.clone(), runner: runner(), jobs, thread })
    }

    pub(crate) fn submit(&mut self, job: Job) {
        match &job {
            Job::Prepare(_) => self.state.lock().requested = true,
            Job::Close(older) => drop(self.state.lock().unclosed.insert(older.summary.number)),
            Job::Remove(older) => drop(self.state.lock().unclosed.remove(&older.summary.number)),
        }
        match &self.jobs {
            // The thread ends before this sender only after it has failed and recorded the error.
            Some(jobs) => drop(jobs.send(job)),
            None => self.runner.add(job),
        }
    }

    /// Runs the waiting jobs, if there is no thread for them.
    pub(crate) fn run_pending_jobs(&mut self) {
        self.runner.run_ready();
    }

    /// Returns the error that ended the jobs, once.
    ///
    /// # Errors
    /// Returns that error.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.state.lock().failed.take().map_or(Ok(()), Err)
    }

    /// Returns the next segment, if it is ready.
    pub(crate) fn take_next(&self) -> Option<Segment> {
        let mut state = self.state.lock();
        let next = state.next.take()?;
        state.requested = false;
        Some(next)
    }

    /// Returns the next segment without delay, because the current one must no longer be written. Waits for
    /// one that is being prepared.
    ///
    /// # Errors
    /// Returns an error if the segment cannot be created.
    pub(crate) fn take_next_blocking(&mut self, number: u64) -> Result<Segment, StorageError> {
        loop {
            if let Some(next) = self.take_next() {
                return Ok(next);
            }
            self.check()?;
            if !self.is_next_requested() {
                return prepare(&self.runner.files, number, self.runner.cache_bytes);
            }
            match self.thread {
                Some(_) => thread::sleep(POLL_INTERVAL),
                None => self.run_pending_jobs(),
            }
        }
    }

    /// Whether the next segment was requested and not taken yet.
    pub(crate) fn is_next_requested(&self) -> bool {
        self.state.lock().requested
    }

    /// The number up to which all segments below `current` are closed cleanly.
    pub(crate) fn closed_through(&self, current: u64) -> u64 {
        self.state.lock().unclosed.first().copied().unwrap_or(current).min(current) - 1
    }
}

impl Drop for SegmentWorker {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic of the thread.
            drop(thread.join());
        }
    }
}

impl JobRunner {
    fn run(mut self, jobs: &Receiver<Job>) {
        loop {
            let next = match self.waiting.is_empty() {
                true => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
                false => jobs.recv_timeout(RETRY_INTERVAL),
            };
            match next {
                Ok(job) => self.add(job),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    self.run_ready();
                    return;
                }
            }
            self.run_ready();
            if self.state.lock().failed.is_some() {
                return;
            }
        }
    }

    fn add(&mut self, job: Job) {
        if let Job::Remove(gone) = &job {
            let number = gone.summary.number;
            // A segment that is removed need not be closed.
            self.waiting.retain(|job| !matches!(job, Job::Close(older) if older.summary.number == number));
        }
        self.waiting.push(job);
    }

    /// Runs every job that is possible now.
    fn run_ready(&mut self) {
        for job in std::mem::take(&mut self.waiting) {
            match self.try_run_job(job) {
                Ok(later) => self.waiting.extend(later),
                Err(error) => {
                    // Retry nothing on a disk that failed.
                    self.waiting.clear();
                    self.state.lock().failed = Some(error);
                    return;
                }
            }
        }
    }

    /// Runs a job, or returns it if it must wait for a reader.
    fn try_run_job(&self, job: Job) -> Result<Option<Job>, StorageError> {
        match job {
            Job::Prepare(number) => match prepare(&self.files, number, self.cache_bytes) {
                Ok(next) => self.state.lock().next = Some(next),
                Err(StorageError::Full { .. }) => {
                    remove_unfinished(&*self.files, number);
                    tracing::warn!("no space for the next segment of the log: the current one keeps growing");
                    self.state.lock().requested = false;
                }
                Err(error) => return Err(error),
            },
            Job::Close(older) => {
                match older.close_or_repair() {
                    Ok(true) => drop(self.state.lock().unclosed.remove(&older.summary.number)),
                    Ok(false) => return Ok(Some(Job::Close(older))),
                    // The segment stays unclosed, and only its readers get the error: nothing new depends on
                    // it.
                    Err(error) if error.is_damage() => {
                        tracing::error!(%error, "an older segment is damaged");
                    }
                    Err(error) => return Err(error),
                }
            }
            Job::Remove(older) => {
                let number = older.summary.number;
                // Every layout with this segment holds a reference, and no new layout will have it.
                if Arc::strong_count(&older) > 1 {
                    return Ok(Some(Job::Remove(older)));
                }
                drop(older);
                self.remove(number)?;
            }
        }
        Ok(None)
    }

    /// Removes a segment's files. This needs no sync: if a power cut undoes it, the next start repeats it.
    fn remove(&self, number: u64) -> Result<(), StorageError> {
        let file = file_name(number);
        for name in [checksums_name(&file), file] {
            match self.files.remove(&name) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(StorageError::Unusable { dir: self.files.path().to_owned(), error });
                }
                _ => {}
            }
        }
        Ok(())
    }
}
