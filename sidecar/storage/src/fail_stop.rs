//! Fail-stop behaviour for a data directory: after one failed write or sync, all later ones fail too (docs:
//! reference/reliability.md, fault 8).
//!
//! Not every error reaches a caller that can end the process. redb discards the error when a database is dropped
//! instead of closed, and a reader that repairs a segment reports only to its client. So the rule is enforced below
//! all of them, and the next commit ends the member.

use crate::files::{Files, RandomAccessFile, is_shortage};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// The description of the first failure.
#[derive(Clone, Debug, Default)]
struct Failure(Arc<OnceLock<String>>);

impl Failure {
    /// Runs an operation that changes the file `name`, unless an earlier one has failed.
    fn run_unless_failed<T>(&self, name: &str, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if let Some(first) = self.0.get() {
            return Err(io::Error::other(first.clone()));
        }
        change().inspect_err(|error| {
            // These say nothing about the device, and their callers handle them.
            let kinds = [ErrorKind::NotFound, ErrorKind::StorageFull, ErrorKind::QuotaExceeded];
            if !kinds.contains(&error.kind()) && !is_shortage(error) {
                self.0.get_or_init(|| format!("an earlier write or sync of {name} failed: {error}"));
            }
        })
    }
}

/// A directory that rejects all changes after a failed one. Reads continue.
#[derive(Debug)]
pub(crate) struct FailStop {
    inner: Arc<dyn Files>,
    failure: Failure,
}

impl FailStop {
    pub(crate) fn wrap(inner: Arc<dyn Files>) -> Arc<dyn Files> {
        Arc::new(FailStop { inner, failure: Failure::default() })
    }

    fn file(&self, name: &str, inner: Box<dyn RandomAccessFile>) -> Box<dyn RandomAccessFile> {
        Box::new(FailStopFile { inner, name: name.to_owned(), failure: self.failure.clone() })
    }
}

impl Files for FailStop {
    fn path(&self) -> &Path {
        self.inner.path()
    }

    fn free_bytes(&self) -> u64 {
        self.inner.free_bytes()
    }

    fn drop_cached(&self, name: &str) {
        self.inner.drop_cached(name);
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn open(&self, name: &str, write: bool) -> io::Result<Box<dyn RandomAccessFile>> {
        Ok(self.file(name, self.inner.open(name, write)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn RandomAccessFile>> {
        Ok(self.file(name, self.failure.run_unless_failed(name, || self.inner.create(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.failure.run_unless_failed(from, || self.inner.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.failure.run_unless_failed(name, || self.inner.remove(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.failure.run_unless_failed("the directory", || self.inner.sync())
    }
}

#[derive(Debug)]
struct FailStopFile {
    inner: Box<dyn RandomAccessFile>,
    name: String,
    failure: Failure,
}

impl RandomAccessFile for FailStopFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.failure.run_unless_failed(&self.name, || self.inner.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.failure.run_unless_failed(&self.name, || self.inner.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.failure.run_unless_failed(&self.name, || self.inner.write(offset, data))
    }

    fn close(&self) -> io::Result<()> {
        self.inner.close()
    }
}
