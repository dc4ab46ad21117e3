//! The queue between the process's log lines and its standard error.
//!
//! A write to standard error blocks when nobody drains it, as when the container runtime hangs. If the thread that runs
//! consensus made that write, the member would freeze. So one thread of its own writes all lines, in order. While that thread
//! is blocked, diagnostics beyond a limit are dropped and counted. Audit lines are never dropped here: [`crate::audit`] limits
//! them itself.

use parking_lot::{Condvar, Mutex};
use prometheus_client::metrics::counter::Counter;
use std::io::{self, Write};
use std::sync::LazyLock;
use std::time::Duration;

/// Diagnostics are dropped while this many bytes wait.
const MAX_DIAGNOSTIC_BYTES: usize = 1 << 20;
/// How long an audit line is waited for, so that it normally precedes the response to its request.
const AUDIT_WAIT: Duration = Duration::from_millis(100);
/// How long a process that ends waits for its last lines.
const EXIT_WAIT: Duration = Duration::from_secs(2);

static QUEUE: LazyLock<Queue> = LazyLock::new(Queue::default);

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
    has_written: Condvar,
    dropped_total: Counter,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    /// The bytes that were ever queued, and those of them that were written.
    queued: usize,
    written: usize,
    /// The lines that were dropped since the last report.
    dropped: u64,
    /// True from a wait that timed out until the queue is empty. Nobody waits meanwhile.
    is_blocked: bool,
}

impl Queue {
    fn push(&self, line: &[u8], is_audit: bool) {
        let mut state = self.state.lock();
        if !is_audit && state.queued - state.written >= MAX_DIAGNOSTIC_BYTES {
            state.dropped += 1;
            self.dropped_total.inc();
            return;
        }
        state.lines.extend_from_slice(line);
        state.queued += line.len();
        self.has_lines.notify_one();
        if is_audit && !state.is_blocked {
            let end = state.queued;
            let wait = self.has_written.wait_while_for(&mut state, |state| state.written < end, AUDIT_WAIT);
            state.is_blocked |= wait.timed_out() && state.written < end;
        }
    }

    /// Waits for lines and writes them. Returns the number of dropped lines that is now to be reported.
    fn write_next(&self, output: &mut impl Write) -> u64 {
        let mut state = self.state.lock();
        self.has_lines.wait_while(&mut state, |state| state.lines.is_empty());
        let lines = std::mem::take(&mut state.lines);
        drop(state);
        // Several processes may share a pipe, which keeps only small writes whole.
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            // A line that cannot be written is lost: there is nowhere else to report that.
            let _ = output.write_all(line);
        }
        let mut state = self.state.lock();
        state.written += lines.len();
        self.has_written.notify_all();
        if !state.lines.is_empty() {
            return 0;
        }
        state.is_blocked = false;
        std::mem::take(&mut state.dropped)
    }
}

/// Queues the lines of one event.
pub struct LineWriter {
    /// Whether it is an event of the audit log.
    pub is_audit: bool,
}

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line, self.is_audit);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread that writes the queue to standard error.
///
/// # Errors
/// If the system cannot start a thread.
pub fn start() -> io::Result<()> {
    let write = || {
        loop {
            let lines = QUEUE.write_next(&mut io::stderr());
            if lines > 0 {
                tracing::warn!(lines, "log lines were dropped, because nobody read standard error");
            }
        }
    };
    std::thread::Builder::new().name("synod-log".into()).spawn(write).map(drop)
}

/// Waits a limited time until the queued lines are written. A process calls it before it ends.
pub fn flush() {
    let mut state = QUEUE.state.lock();
    let end = state.queued;
    QUEUE.has_written.wait_while_for(&mut state, |state| state.written < end, EXIT_WAIT);
}

/// The number of bytes that wait for standard error.
pub(crate) fn backlog_bytes() -> usize {
    let state = QUEUE.state.lock();
    state.queued - state.written
}

/// The number of diagnostic lines that this process has dropped.
pub fn dropped_lines() -> Counter {
    QUEUE.dropped_total.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_output_drops_and_counts_diagnostics_but_keeps_audit_lines() {
        let (queue, mut output) = (Queue::default(), Vec::new());
        let filler = vec![b'.'; MAX_DIAGNOSTIC_BYTES];
        queue.push(&filler, false);
        for _ in 0..1_000 {
            queue.push(b"diagnostic\n", false);
            queue.push(b"audit\n", true);
        }
        assert_eq!(queue.write_next(&mut output), 1_000);
        assert_eq!(output[filler.len()..], b"audit\n".repeat(1_000));
        queue.push(b"again\n", false);
        assert_eq!(queue.write_next(&mut output), 0);
        assert!(output.ends_with(b"audit\nagain\n"));
    }
}
