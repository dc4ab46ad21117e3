//! Calls the methods of a machine, and turns their errors and panics into faults. Everything here may block.

use super::{ApplyError, Machine, MachineError, ReplicaError};
use crate::Entry;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};
use synod_proto::v1::{Fingerprint, ReplicaFailure, ReportReplicaRequest};

/// The number of bytes that are read from a stream at once.
pub(super) const CHUNK_BYTES: usize = 512 << 10;

/// A method of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Apply,
    Snapshot,
    Restore,
    Digest,
    Scratch,
}

/// A failure of the machine, as opposed to one of the log or the connection.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) method: Method,
    pub(super) index: u64,
    pub(super) message: String,
}

impl Fault {
    /// Returns the report of this fault, as the answer to the instruction `id`.
    pub(super) fn report(&self, id: u64) -> ReportReplicaRequest {
        let failure = match self.method {
            Method::Apply => ReplicaFailure::Apply,
            Method::Snapshot => ReplicaFailure::Snapshot,
            Method::Restore | Method::Scratch => ReplicaFailure::Restore,
            Method::Digest => ReplicaFailure::Digest,
        };
        ReportReplicaRequest { id, failure: failure.into(), failed_at: self.index, ..Default::default() }
    }

    pub(super) fn into_error(self) -> ReplicaError {
        let method = match self.method {
            Method::Apply => "apply",
            Method::Snapshot => "snapshot",
            Method::Restore => "restore",
            Method::Digest => "digest",
            Method::Scratch => "scratch",
        };
        ReplicaError::MachineFailed { method, index: self.index, message: self.message }
    }
}

/// Runs the application's code, and turns its error or panic into a fault of `method` at `index`.
pub(super) fn guarded<T>(
    method: Method,
    index: u64,
    run: impl FnOnce() -> Result<T, MachineError>,
) -> Result<T, Fault> {
    let message = match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            format!(
                "panic: {}",
                text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
            )
        }
    };
    Err(Fault { method, index, message })
}

/// The optional methods that a machine has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Abilities {
    pub(super) has_digest: bool,
    pub(super) has_scratch: bool,
    pub(super) is_streamed: bool,
}

impl Abilities {
    /// Calls the optional methods, because nothing else shows whether a trait's method was implemented. A method that fails
    /// counts as present. It fails again when the member asks for it, and the member then learns why the replica has stopped.
    pub(super) fn probe<M: Machine>(machine: &M) -> Abilities {
        Abilities {
            has_digest: guarded(Method::Digest, 0, || Ok(machine.digest().is_some())).unwrap_or(true),
            has_scratch: guarded(Method::Scratch, 0, || Ok(machine.scratch()?.is_some())).unwrap_or(true),
            is_streamed: machine.is_streamed(),
        }
    }

    /// The fingerprint that goes with a save or a test.
    pub(super) fn fingerprint(self) -> Fingerprint {
        if self.has_digest { Fingerprint::Digest } else { Fingerprint::Unspecified }
    }
}

/// The result of a command. An error is the explanation of an invalid entry.
pub(super) type Applied<M> = Result<<M as Machine>::Output, String>;

pub(super) fn apply<M: Machine>(machine: &mut M, entry: &Entry) -> Result<Applied<M>, Fault> {
    guarded(Method::Apply, entry.index, || match machine.apply(entry) {
        Ok(output) => Ok(Ok(output)),
        Err(ApplyError::InvalidEntry(message)) => Ok(Err(message)),
        Err(ApplyError::Fatal(error)) => Err(error),
    })
}

pub(super) fn scratch<M: Machine>(machine: &M, index: u64) -> Result<M, Fault> {
    guarded(Method::Scratch, index, || Ok(machine.scratch()?.ok_or("it no longer returns an instance")?))
}

/// A copy of the state, which later commands do not change.
pub(super) enum Snapshot {
    Bytes(Vec<u8>),
    Stream(Box<dyn Read + Send>),
}

impl Snapshot {
    pub(super) fn take<M: Machine>(machine: &M, index: u64) -> Result<Snapshot, Fault> {
        guarded(Method::Snapshot, index, || match machine.is_streamed() {
            true => Ok(Snapshot::Stream(machine.snapshot_stream()?)),
            false => Ok(Snapshot::Bytes(machine.snapshot())),
        })
    }

    pub(super) fn restore_into<M: Machine>(self, machine: &mut M, index: u64) -> Result<(), Fault> {
        guarded(Method::Restore, index, || match self {
            Snapshot::Bytes(bytes) => machine.restore(&bytes),
            Snapshot::Stream(mut stream) => machine.restore_from(&mut stream),
        })
    }

    fn hash(self, index: u64) -> Result<Vec<u8>, Fault> {
        guarded(Method::Snapshot, index, || match self {
            Snapshot::Bytes(bytes) => Ok(Sha256::digest(bytes).to_vec()),
            Snapshot::Stream(mut stream) => Ok(hash_stream(&mut stream)?),
        })
    }
}

/// Returns the next bytes of a stream, which are empty only at its end.
pub(super) fn read_chunk(stream: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    stream.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
    Ok(chunk)
}

pub(super) fn hash_stream(stream: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut hash = Sha256::new();
    loop {
        let chunk = read_chunk(stream)?;
        if chunk.is_empty() {
            return Ok(hash.finalize().to_vec());
        }
        hash.update(&chunk);
    }
}

/// What a fingerprint is computed from. Only taking the sample needs the machine, so the replica's lock is free while it is hashed.
pub(super) struct Sample {
    content: Option<Snapshot>,
    index: u64,
    began: Instant,
}

/// The fingerprint of a state, which is empty if none was asked for.
pub(super) struct Measurement {
    pub(super) fingerprint: Bytes,
    took: Duration,
}

impl Sample {
    pub(super) fn take<M: Machine>(machine: &M, index: u64, kind: Fingerprint) -> Result<Sample, Fault> {
        let began = Instant::now();
        let content = match kind {
            Fingerprint::Unspecified => None,
            Fingerprint::Snapshot => Some(Snapshot::take(machine, index)?),
            Fingerprint::Digest => {
                let digest = || Ok(machine.digest().ok_or("it no longer returns a digest")?);
                Some(Snapshot::Bytes(guarded(Method::Digest, index, digest)?))
            }
        };
        Ok(Sample { content, index, began })
    }

    pub(super) fn measure(self) -> Result<Measurement, Fault> {
        let hash = self.content.map(|content| content.hash(self.index)).transpose()?;
        Ok(Measurement { fingerprint: hash.unwrap_or_default().into(), took: self.began.elapsed() })
    }
}

impl Measurement {
    pub(super) fn report(self, id: u64) -> ReportReplicaRequest {
        let took = Some(synod_proto::duration(self.took));
        ReportReplicaRequest { id, fingerprint: self.fingerprint, took, ..Default::default() }
    }
}

/// Runs work that may block, without blocking the runtime.
pub(super) async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // Only a runtime that is shutting down cancels blocking work, and that runtime drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
