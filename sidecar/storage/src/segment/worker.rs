//! File operations off the hot path: preparing the next segment, closing the last one, removing trimmed ones.

use crate::StorageError;
use crate::files::Files;
use crate::segment::checksums::checksums_name;
use crate::segment::layout::Older;
use crate::segment::{Segment, file_name, give_up, prepare};
use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// Interval between attempts at files that are still being read.
const RETRY: Duration = Duration::from_millis(200);
/// Interval between checks of a segment that is being prepared.
const LOOK: Duration = Duration::from_millis(2);

/// A file operation.
#[derive(Debug)]
pub(crate) enum Job {
    Prepare(u64),
    /// Close the segment, or repair it if a killed process left it open.
    Settle(Arc<Older>),
    /// Remove the segment when it has no readers left. The newest segment no longer lists it.
    Remove(Arc<Older>),
}

/// State shared by the writer and the worker.
#[derive(Debug, Default)]
struct House {
    next: Option<Segment>,
    /// Whether the next segment was requested.
    asked: bool,
    /// Segments that may not be closed cleanly.
    unsettled: BTreeSet<u64>,
    failed: Option<StorageError>,
}

type Shared = Arc<Mutex<House>>;

fn locked(house: &Shared) -> MutexGuard<'_, House> {
    // Each change under the lock is a single assignment.
    house.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the jobs in a thread, or in [`Keeper::work`].
#[derive(Debug)]
pub(crate) struct Keeper {
    house: Shared,
    worker: Worker,
    jobs: Option<Sender<Job>>,
    thread: Option<thread::JoinHandle<()>>,
}

/// The waiting jobs, in order.
#[derive(Debug)]
struct Worker {
    files: Arc<dyn Files>,
    house: Shared,
    waiting: Vec<Job>,
}

impl Keeper {
    /// Starts a thread if `background` is set; it ends with the keeper.
    pub(crate) fn start(files: Arc<dyn Files>, background: bool) -> Result<Keeper, StorageError> {
        let house = Shared::default();
        let worker = || Worker { files: files.clone(), house: house.clone(), waiting: Vec::new() };
        let (mut jobs, mut thread) = (None, None);
        if background {
            let (sender, receiver) = channel();
            let keeping = worker();
            let started =
                thread::Builder::new().name("synod-keeper".to_owned()).spawn(move || keeping.run(&receiver));
            thread = Some(started.map_err(|error| StorageError::Database(redb::Error::Io(error)))?);
            jobs = Some(sender);
        }
        Ok(Keeper { house: house.clone(), worker: worker(), jobs, thread })
    }

    pub(crate) fn post(&mut self, job: Job) {
        match &job {
            Job::Prepare(_) => locked(&self.house).asked = true,
            Job::Settle(older) => drop(locked(&self.house).unsettled.insert(older.summary.number)),
            Job::Remove(older) => drop(locked(&self.house).unsettled.remove(&older.summary.number)),
        }
        match &self.jobs {
            // The thread ends before this sender only after it has failed and recorded the error.
            Some(jobs) => drop(jobs.send(job)),
            None => self.worker.add(job),
        }
    }

    /// Runs the waiting jobs, if there is no thread for them.
    pub(crate) fn work(&mut self) {
        self.worker.turn();
    }

    /// Returns the error that ended the jobs, once.
    ///
    /// # Errors
    /// Returns that error.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        locked(&self.house).failed.take().map_or(Ok(()), Err)
    }

    /// Returns the next segment, if it is ready.
    pub(crate) fn take_next(&self) -> Option<Segment> {
        let mut house = locked(&self.house);
        let next = house.next.take()?;
        house.asked = false;
        Some(next)
    }

    /// Returns the next segment without delay, because the current one must no longer be written. Waits for
    /// one that is being prepared.
    ///
    /// # Errors
    /// Returns an error if the segment cannot be created.
    pub(crate) fn next_now(&mut self, number: u64) -> Result<Segment, StorageError> {
        loop {
            if let Some(next) = self.take_next() {
                return Ok(next);
            }
            self.check()?;
            if !self.is_asked() {
                return prepare(&self.worker.files, number);
            }
            match self.thread {
                Some(_) => thread::sleep(LOOK),
                None => self.work(),
            }
        }
    }

    /// Whether the next segment was requested and not taken yet.
    pub(crate) fn is_asked(&self) -> bool {
        locked(&self.house).asked
    }

    /// The number up to which all segments below `current` are closed cleanly.
    pub(crate) fn closed_through(&self, current: u64) -> u64 {
        locked(&self.house).unsettled.first().copied().unwrap_or(current).min(current) - 1
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic of the thread.
            drop(thread.join());
        }
    }
}

impl Worker {
    fn run(mut self, jobs: &Receiver<Job>) {
        loop {
            let next = match self.waiting.is_empty() {
                true => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
                false => jobs.recv_timeout(RETRY),
            };
            match next {
                Ok(job) => self.add(job),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    self.turn();
                    return;
                }
            }
            self.turn();
            if locked(&self.house).failed.is_some() {
                return;
            }
        }
    }

    fn add(&mut self, job: Job) {
        if let Job::Remove(gone) = &job {
            let number = gone.summary.number;
            // A segment that is removed need not be closed.
            self.waiting.retain(|job| !matches!(job, Job::Settle(older) if older.summary.number == number));
        }
        self.waiting.push(job);
    }

    /// Runs every job that is possible now.
    fn turn(&mut self) {
        for job in std::mem::take(&mut self.waiting) {
            match self.attempt(job) {
                Ok(later) => self.waiting.extend(later),
                Err(error) => {
                    // Retry nothing on a disk that failed.
                    self.waiting.clear();
                    locked(&self.house).failed = Some(error);
                    return;
                }
            }
        }
    }

    /// Runs a job, or returns it if it must wait for a reader.
    fn attempt(&self, job: Job) -> Result<Option<Job>, StorageError> {
        match job {
            Job::Prepare(number) => match prepare(&self.files, number) {
                Ok(next) => locked(&self.house).next = Some(next),
                Err(StorageError::Full { .. }) => {
                    give_up(&*self.files, number);
                    tracing::warn!(
                        "no space for the next segment of the log: the one that is written grows on"
                    );
                    locked(&self.house).asked = false;
                }
                Err(error) => return Err(error),
            },
            Job::Settle(older) => {
                match older.settle() {
                    Ok(true) => drop(locked(&self.house).unsettled.remove(&older.summary.number)),
                    Ok(false) => return Ok(Some(Job::Settle(older))),
                    // The segment stays unsettled, and only its readers get the error: nothing new depends on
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
                    return Err(StorageError::Unusable { dir: self.files.place().to_owned(), error });
                }
                _ => {}
            }
        }
        Ok(())
    }
}
