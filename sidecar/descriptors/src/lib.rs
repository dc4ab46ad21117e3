//! Open files: the limit of this process, and how to handle a shortage.
//!
//! Connections get a fixed share of the limit, and the rest is for the disk. If a file still cannot be opened
//! for lack of a descriptor, the caller waits. The shortage is temporary, and a member that exited because of it would
//! leave its cluster for no reason.
#![forbid(unsafe_code)]

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Number of descriptors that are reserved for the disk, outgoing connections and the runtime, if the limit
/// allows it.
const RESERVED_DESCRIPTORS: u64 = 192;
/// Older segments may take the reserved descriptors divided by this: 32, unless the limit is very low.
const SEGMENT_DIVISOR: u64 = 6;
/// Interval between attempts to open a file while no descriptor is free.
pub const PAUSE: Duration = Duration::from_millis(50);

/// Number of times that something waited for a descriptor.
static WAITED: AtomicU64 = AtomicU64::new(0);

/// Raises the soft limit of open files to the hard limit, and returns the limit in force.
pub fn raise() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let wanted = rustix::process::Rlimit { current: limit.maximum, maximum: limit.maximum };
        match setrlimit(Resource::Nofile, wanted) {
            Ok(()) => limit.current = limit.maximum,
            Err(error) => tracing::warn!(%error, "the limit of open files cannot be raised"),
        }
    }
    // `None` means unlimited.
    limit.current.unwrap_or(u64::MAX)
}

/// The limit of open files in force.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Number of descriptors that connections may use, of `limit`.
pub fn connection_budget(limit: u64) -> usize {
    usize::try_from(limit - reserved(limit)).unwrap_or(usize::MAX)
}

fn reserved(limit: u64) -> u64 {
    RESERVED_DESCRIPTORS.min(limit / 2)
}

/// Number of older segments that are kept open, in addition to those that are being read. The entries of a stream are
/// spread over many, and opening one costs several times as much as reading an entry.
pub fn segment_budget() -> usize {
    static BUDGET: LazyLock<usize> = LazyLock::new(|| (reserved(limit()) / SEGMENT_DIVISOR) as usize);
    *BUDGET
}

/// Whether an operation failed because this process or the machine has no free descriptor.
pub fn is_shortage(error: &io::Error) -> bool {
    let code = error.raw_os_error();
    code == Some(Errno::MFILE.raw_os_error()) || code == Some(Errno::NFILE.raw_os_error())
}

/// Number of times that something waited for a descriptor since the process started.
pub fn wait_count() -> u64 {
    WAITED.load(Ordering::Relaxed)
}

/// Counts a wait for a descriptor.
pub fn count_wait() {
    WAITED.fetch_add(1, Ordering::Relaxed);
}

/// Calls `open` until it does not fail for lack of a descriptor. Blocks the thread meanwhile.
///
/// # Errors
/// Returns any other error of `open`.
pub fn wait<T>(what: &str, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut waited = false;
    loop {
        match log_shortage(what, open(), &mut waited) {
            Some(opened) => return opened,
            None => std::thread::sleep(PAUSE),
        }
    }
}

/// Logs the beginning and the end of a wait for a descriptor. Returns `None` if there was no free descriptor.
pub fn log_shortage<T>(what: &str, opened: io::Result<T>, waited: &mut bool) -> Option<io::Result<T>> {
    let is_short = opened.as_ref().is_err_and(is_shortage);
    if is_short && !*waited {
        count_wait();
        let limit = limit();
        tracing::warn!(
            what,
            limit,
            "no descriptor is left: waiting; close connections or raise the limit of open files"
        );
    } else if !is_short && *waited {
        tracing::warn!(what, "a descriptor was free again");
    }
    *waited = is_short;
    (!is_short).then_some(opened)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shortage_is_retried() {
        let mut results = vec![
            Ok(7),
            Err(io::Error::from_raw_os_error(Errno::NFILE.raw_os_error())),
            Err(io::Error::from_raw_os_error(Errno::MFILE.raw_os_error())),
        ];
        assert_eq!(wait("a file", || results.pop().expect("no more attempts")).ok(), Some(7));
        let missing = wait("a file", || Err::<(), _>(io::Error::from(io::ErrorKind::NotFound)));
        assert_eq!(missing.map_err(|error| error.kind()), Err(io::ErrorKind::NotFound));
    }

    #[test]
    fn part_of_any_limit_is_reserved() {
        for (limit, connections) in [(0, 0), (64, 32), (256, 128), (1_024, 832), (65_536, 65_344)] {
            assert_eq!(connection_budget(limit), connections, "{limit}");
        }
    }
}
