//! Streamed snapshots in the Rust SDK. The conformance cases cover what all SDKs share.

use crate::synod_binary;
use parking_lot::Mutex;
use std::io::{self, Read};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use synod_client::machine::{
    ApplyError, Machine, MachineError, Replica, ReplicaError, ReplicaOptions, ReplicaStatus,
};
use synod_client::testing::Cluster;
use synod_client::{Client, Entry};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_mins(1);
/// The size of a snapshot after its count. It is several chunks, so a part has been sent before the end is read.
const PADDING_BYTES: u64 = 3 << 20;

/// A reader that follows the padding of the next snapshot.
type Ending = Arc<Mutex<Option<Box<dyn Read + Send>>>>;

/// Counts its commands, and can only stream its state.
#[derive(Default)]
struct Counter {
    count: u64,
    ending: Ending,
}

impl Machine for Counter {
    type Output = u64;

    fn apply(&mut self, _: &Entry) -> Result<u64, ApplyError> {
        self.count += 1;
        Ok(self.count)
    }

    fn snapshot(&self) -> Vec<u8> {
        panic!("a streamed machine was asked for bytes")
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), MachineError> {
        Err("a streamed machine was given bytes".into())
    }

    fn digest(&self) -> Option<Vec<u8>> {
        Some(self.count.to_be_bytes().into())
    }

    fn is_streamed(&self) -> bool {
        true
    }

    fn snapshot_stream(&self) -> Result<Box<dyn Read + Send>, MachineError> {
        let state = io::Cursor::new(self.count.to_be_bytes()).chain(io::repeat(0).take(PADDING_BYTES));
        Ok(Box::new(state.chain(self.ending.lock().take().unwrap_or_else(|| Box::new(io::empty())))))
    }

    fn restore_from(&mut self, state: &mut dyn Read) -> Result<(), MachineError> {
        let mut count = [0; 8];
        state.read_exact(&mut count)?;
        if io::copy(state, &mut io::sink())? != PADDING_BYTES {
            return Err("the state is incomplete".into());
        }
        self.count = u64::from_be_bytes(count);
        Ok(())
    }
}

/// Ends a snapshot only when the test drops the sender of `resumed`.
struct Paused {
    reached: Arc<Notify>,
    resumed: mpsc::Receiver<()>,
}

impl Read for Paused {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.reached.notify_one();
        self.resumed.recv().ok();
        Ok(0)
    }
}

struct Broken;

impl Read for Broken {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("the disk has failed"))
    }
}

/// Starts a replica that saves after every three commands, and gives the first of those snapshots the ending.
async fn start(ending: impl Read + Send + 'static) -> (Cluster, Client, Replica<Counter>) {
    let cluster = Cluster::start_with(synod_binary(), 1).await.expect("a cluster");
    let log = cluster.client(0).expect("a client");
    let machine = Counter::default();
    let slot = machine.ending.clone();
    let options = ReplicaOptions { checkpoint_every: Some(3), ..ReplicaOptions::default() };
    let replica = Replica::start_with(log.clone(), machine, options).await.expect("a replica");
    replica.wait_until_current(TIMEOUT).await.expect("it catches up");
    *slot.lock() = Some(Box::new(ending));
    (cluster, log, replica)
}

#[tokio::test]
#[ignore = "suite: sdk"]
async fn commands_are_applied_while_a_snapshot_is_read() {
    let reached = Arc::new(Notify::new());
    let (resume, resumed) = mpsc::channel();
    let (_cluster, log, replica) = start(Paused { reached: reached.clone(), resumed }).await;
    log.append_many(vec!["command".into(); 3]).await.unwrap();
    timeout(TIMEOUT, reached.notified()).await.expect("the snapshot is read");

    assert_eq!(replica.propose("d").await.unwrap(), 4);
    assert_eq!(replica.checkpoint(), 0);
    drop(resume);
    let saved = async {
        while replica.checkpoint() == 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, saved).await.expect("the snapshot is saved");

    let second = Replica::start(log, Counter::default()).await.unwrap();
    assert_eq!(second.started_at(), 3);
    assert_eq!(second.query(|counter| counter.count).await.unwrap(), 4);
}

#[tokio::test]
#[ignore = "suite: sdk"]
async fn a_snapshot_that_fails_midway_stops_the_replica_and_is_not_saved() {
    let (_cluster, log, replica) = start(Broken).await;
    log.append_many(vec!["command".into(); 3]).await.unwrap();

    let error = timeout(TIMEOUT, replica.stopped()).await.expect("the replica stops");
    assert!(matches!(error, ReplicaError::MachineFailed { method: "snapshot", index: 3, .. }), "{error}");
    assert!(error.to_string().contains("the disk has failed"), "{error}");
    assert_eq!(replica.status(), ReplicaStatus::CutOff);

    let second = Replica::start(log, Counter::default()).await.unwrap();
    assert_eq!(second.started_at(), 0);
    assert_eq!(second.query(|counter| counter.count).await.unwrap(), 3);
}
