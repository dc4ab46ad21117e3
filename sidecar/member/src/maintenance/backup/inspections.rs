//! Lists directories of archives for the operator, however long that takes.
//!
//! The operator restores nothing until it has a listing, and a reconcile can wait for only some seconds. A store returns about
//! 5,000 objects a second, so the listing of a large archive continues after its request, and a later request gets the result.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use synod_archive::{Error, Location, Result, RetryPolicy, Summary, Traffic};
use synod_net::runtime::task::spawn;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a request waits for a listing, if there is no earlier result.
const WAIT: Duration = Duration::from_secs(15);
/// A result that came too late for its request answers those of this period. A later request starts another listing.
const FRESH_PERIOD: Duration = Duration::from_mins(1);
/// Until that ends, the result is still given, for this long. The operator may need those of two directories at once.
const USABLE_PERIOD: Duration = Duration::from_mins(30);
/// Largest number of directories whose listings are remembered.
const MAX_DIRECTORIES: usize = 4;

/// What is known about a directory.
#[derive(Clone, Debug)]
pub enum Inspection {
    /// Its archives, or why they cannot be listed.
    Done(Result<Vec<Summary>>),
    /// The listing continues, and has found this many objects so far.
    Listing(u64),
}

/// A listing's result, and when it ended.
type Outcome = (Result<Vec<Summary>>, Instant);

#[derive(Clone)]
struct RunningListing {
    outcome: watch::Receiver<Option<Outcome>>,
    traffic: Arc<Traffic>,
    began: Instant,
}

impl RunningListing {
    fn start(location: Location) -> RunningListing {
        let ((sender, outcome), traffic) = (watch::channel(None), Arc::<Traffic>::default());
        let counted = traffic.clone();
        spawn(async move {
            let list =
                async { location.open_with(RetryPolicy::Task)?.with_traffic(counted).summaries().await };
            tokio::select! {
                result = list => drop(sender.send_replace(Some((result, Instant::now())))),
                () = sender.closed() => {}
            }
        });
        RunningListing { outcome, traffic, began: Instant::now() }
    }

    /// Its result if that comes within [`WAIT`], and otherwise its progress.
    async fn wait(&self) -> Inspection {
        let mut outcome = self.outcome.clone();
        let Ok(ended) = tokio::time::timeout(WAIT, outcome.wait_for(Option::is_some)).await else {
            return self.progress();
        };
        let result = ended.ok().and_then(|outcome| outcome.clone()).map(|(result, _)| result);
        Inspection::Done(result.unwrap_or_else(|| Err(Error::local("this member is stopping"))))
    }

    fn progress(&self) -> Inspection {
        Inspection::Listing(self.traffic.listed_objects.load(Ordering::Relaxed))
    }
}

/// A directory whose listing has outlasted a request.
struct SlowDirectory {
    location: Location,
    listing: RunningListing,
    /// The result of the listing before that one.
    previous: Option<Outcome>,
}

impl SlowDirectory {
    /// `None` if its last result is too old to be of use.
    fn inspect(&mut self) -> Option<Inspection> {
        let outcome = self.listing.outcome.borrow().clone();
        match outcome {
            Some((_, at)) if at.elapsed() >= USABLE_PERIOD => return None,
            Some((Ok(archives), at)) if at.elapsed() < FRESH_PERIOD => {
                return Some(Inspection::Done(Ok(archives)));
            }
            Some(outcome) => {
                self.previous = Some(outcome);
                self.listing = RunningListing::start(self.location.clone());
            }
            None => {}
        }
        let progress = self.listing.progress();
        // An error no longer holds once the store sends pages again.
        let is_usable = |(result, at): &&Outcome| {
            at.elapsed() < USABLE_PERIOD && (result.is_ok() || matches!(progress, Inspection::Listing(0)))
        };
        let previous = self.previous.as_ref().filter(is_usable).map(|(result, _)| result.clone());
        Some(previous.map_or(progress, Inspection::Done))
    }

    /// Whether its last listing was quick, so that the next request can wait for one of its own again.
    fn has_become_quick(&self) -> bool {
        self.previous.is_some()
            && self.listing.outcome.borrow().as_ref().is_some_and(|(_, at)| *at - self.listing.began < WAIT)
    }
}

/// The listings of one member; clones share them.
#[derive(Clone, Default)]
pub struct Inspector(Arc<Mutex<Vec<SlowDirectory>>>);

impl Inspector {
    /// Lists the archives at `location`, or reports how far that is.
    pub async fn inspect(&self, location: Location) -> Inspection {
        match self.inspect_slow(&location) {
            Some((done @ Inspection::Done(_), _)) => return done,
            Some((Inspection::Listing(_), listing)) => return listing.wait().await,
            None => {}
        }
        let listing = RunningListing::start(location.clone());
        if let done @ Inspection::Done(_) = listing.wait().await {
            return done;
        }
        let (progress, mut slow) = (listing.progress(), self.0.lock());
        slow.retain(|directory| directory.location != location);
        if slow.len() == MAX_DIRECTORIES {
            slow.remove(0);
        }
        slow.push(SlowDirectory { location, listing, previous: None });
        progress
    }

    fn inspect_slow(&self, location: &Location) -> Option<(Inspection, RunningListing)> {
        let mut slow = self.0.lock();
        slow.retain(|directory| !directory.has_become_quick());
        let directory = slow.iter_mut().find(|directory| directory.location == *location)?;
        Some((directory.inspect()?, directory.listing.clone()))
    }
}
