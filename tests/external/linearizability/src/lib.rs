//! Histories of client operations for [Porcupine](https://github.com/anishathalye/porcupine), a linearizability
//! checker (docs: design/testing.md, "Linearizability"). `checker/` has the model of the log, and `build` compiles it.

mod clients;
mod labels;

pub use clients::{Clients, PREFIX};
pub use labels::{LabelCondition, Labels};

use futures::TryStreamExt;
use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use synod_client::{
    AppendError, AppendOptions, Appended, Client, Condition, Consistency, LoadOptions, NewEntry, ReadOptions,
    Reason, RequestError,
};

/// Identifies a payload: the first eight bytes of its SHA-256, big-endian. Payloads of a run must be unique.
pub fn value_of(payload: &[u8]) -> u64 {
    Sha256::digest(payload).iter().take(8).fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// A request and its response.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Operation {
    /// An append of one entry.
    Append {
        /// See [`value_of`].
        value: u64,
        /// The last index that the log must have.
        #[serde(skip_serializing_if = "Option::is_none")]
        expected: Option<u64>,
        /// The fencing epoch that the log must have.
        #[serde(skip_serializing_if = "Option::is_none")]
        fence: Option<u64>,
        /// The entry's type and tags.
        labels: Labels,
        /// The condition on earlier entries.
        #[serde(flatten)]
        condition: Option<LabelCondition>,
        /// The response.
        #[serde(flatten)]
        outcome: Outcome,
    },
    /// A linearizable read up to the end of the log.
    Read {
        /// The index of the first value; the last index + 1 if there is none.
        from: u64,
        /// See [`value_of`].
        values: Vec<u64>,
    },
    /// A linearizable read of the entries that match a query, up to the end of the log.
    Load {
        /// The index at which the search began.
        from: u64,
        /// An entry matches if it has all labels of any item.
        query: Vec<Labels>,
        /// See [`value_of`].
        values: Vec<u64>,
        /// The last index.
        tail: u64,
    },
}

/// The response to an append.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    /// It was acknowledged.
    Appended {
        /// The entry's index.
        index: u64,
    },
    /// The log's last index was not the expected one.
    Mismatch {
        /// The last index.
        tail: u64,
    },
    /// An entry matched its condition.
    Conflict {
        /// That entry's index.
        index: u64,
    },
    /// The log's fencing epoch was not the append's.
    Fenced {
        /// The log's epoch.
        epoch: u64,
    },
    /// It was certainly not appended, for another reason.
    Rejected,
    /// It may have been appended, or may be later.
    Unknown,
}

/// One line of a history file. Times are nanoseconds since the history began.
#[derive(Debug, Serialize)]
struct Line {
    call: u128,
    #[serde(rename = "return")]
    returned: u128,
    #[serde(flatten)]
    operation: Operation,
}

/// The operations of a run, timed by one monotonic clock. Clones share them.
#[derive(Clone, Debug)]
pub struct History {
    began: Instant,
    lines: Arc<Mutex<Vec<Line>>>,
}

impl Default for History {
    fn default() -> History {
        History { began: Instant::now(), lines: Arc::default() }
    }
}

impl History {
    /// The time since the history began.
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records an operation that was invoked at `call`, or later, and has returned by now.
    pub fn record(&self, call: Duration, operation: Operation) {
        let line = Line { call: call.as_nanos(), returned: self.now().as_nanos(), operation };
        self.lines.lock().push(line);
    }

    /// Appends one entry and records the operation.
    ///
    /// # Errors
    /// Returns the client's error, which is recorded too.
    #[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
    pub async fn append(
        &self,
        client: &Client,
        payload: String,
        options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        self.append_labeled(client, payload, 0, None, options).await
    }

    /// Appends one entry with labels and a condition, and records the operation. Without that condition, `options` may
    /// have one from [`Condition::last_index_is`].
    ///
    /// # Errors
    /// As [`History::append`].
    #[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
    pub async fn append_labeled(
        &self,
        client: &Client,
        payload: String,
        labels: Labels,
        condition: Option<LabelCondition>,
        mut options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        let (value, fence) = (value_of(payload.as_bytes()), options.fence);
        let expected = options.condition.as_ref().map(|last_index| last_index.after);
        if let Some(LabelCondition { query, after }) = &condition {
            options.condition = Some(Condition::new(labels::query(query), *after));
        }
        let call = self.now();
        let result = client.append_entries(vec![labels::add(NewEntry::new(payload), labels)], options).await;
        let outcome = match &result {
            Ok(appended) => Outcome::Appended { index: appended.first_index },
            Err(AppendError::ConditionFailed { conflict }) if expected.is_some() => {
                Outcome::Mismatch { tail: *conflict }
            }
            Err(AppendError::ConditionFailed { conflict }) => Outcome::Conflict { index: *conflict },
            Err(AppendError::NotAppended(error)) => match (error.reason, error.fencing_epoch, error.tail) {
                (Reason::BeyondTail, _, Some(tail)) if expected.is_some() => Outcome::Mismatch { tail },
                (Reason::Fenced, Some(epoch), _) => Outcome::Fenced { epoch },
                _ => Outcome::Rejected,
            },
            Err(AppendError::OutcomeUnknown(_)) => Outcome::Unknown,
        };
        self.record(call, Operation::Append { value, expected, fence, labels, condition, outcome });
        result
    }

    /// Reads linearizably from index `from`, at least 1, to the end of the log. Returns the last index.
    ///
    /// # Errors
    /// Returns the client's error. A read that fails has no effect, and is not recorded.
    pub async fn read(&self, client: &Client, from: u64) -> Result<u64, RequestError> {
        let call = self.now();
        let options = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
        let values = client.read(from, options).map_ok(|entry| value_of(&entry.payload));
        let values: Vec<u64> = values.try_collect().await?;
        let tail = from - 1 + values.len() as u64;
        self.record(call, Operation::Read { from, values });
        Ok(tail)
    }

    /// Loads the entries that match `query` from index `from` on. Returns the last index of the log.
    ///
    /// # Errors
    /// As [`History::read`].
    pub async fn load(&self, client: &Client, query: &[Labels], from: u64) -> Result<u64, RequestError> {
        let call = self.now();
        let options = LoadOptions { start: from, consistency: Consistency::Linearizable };
        let (entries, tail) = client.load_with(labels::query(query), options).await?;
        let values = entries.iter().map(|entry| value_of(&entry.payload)).collect();
        self.record(call, Operation::Load { from, query: query.to_vec(), values, tail });
        Ok(tail)
    }

    /// Asks linearizably for the last index, and records that as a read without entries.
    ///
    /// # Errors
    /// As [`History::read`].
    pub async fn tail(&self, client: &Client) -> Result<u64, RequestError> {
        let call = self.now();
        let tail = client.tail(Consistency::Linearizable).await?;
        self.record(call, Operation::Read { from: tail + 1, values: Vec::new() });
        Ok(tail)
    }

    /// Writes the history to `path` as JSON lines, and has Porcupine check it. It must have a read from index 1
    /// that began after all other operations. Returns the checker's summary.
    ///
    /// # Errors
    /// Returns the reason if the history is not linearizable, the check is inconclusive, or Go is missing.
    pub fn check(&self, path: &Path) -> Result<String, String> {
        self.write(path).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        let checker = run(&mut Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("build")))?;
        run(Command::new(checker).arg(path))
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = BufWriter::new(File::create(path)?);
        for line in self.lines.lock().iter() {
            serde_json::to_writer(&mut file, line)?;
            writeln!(file)?;
        }
        file.flush()
    }
}

/// Checks the history of locks and rows in a file, whose lines `checker/objects.go` defines. Returns the checker's summary.
///
/// # Errors
/// If it is not linearizable, or the checker cannot be run.
pub fn check_objects(path: &Path) -> Result<String, String> {
    let checker = run(&mut Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("build")))?;
    run(Command::new(checker).arg("-objects").arg(path))
}

/// Returns the standard output of a command that succeeds.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if output.status.success() { Ok(out.trim().to_owned()) } else { Err(format!("{command:?}: {out}{err}")) }
}
