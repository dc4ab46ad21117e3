//! The audit log: who connected, was denied or changed something (docs: reference/remote-access.md, "Audit log").
//!
//! Its events are lines of the process's log, so their rate limits belong to the process, too.

use crate::log_queue;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The target of the audit log's events.
pub const TARGET: &str = "synod::audit";
/// The fixed window of the rate limits.
const WINDOW: Duration = Duration::from_secs(10);
/// Longest subject or detail, in bytes. Clients choose parts of both.
const MAX_TEXT_BYTES: usize = 1_024;
/// The result of what has succeeded.
pub const OK: &str = "OK";

/// The events of the current window, by kind and grant.
static COUNTS: Mutex<BTreeMap<(Event, Option<String>), Counts>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Counts {
    logged: u64,
    suppressed: u64,
}

/// The kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Event {
    /// A remote client has authenticated.
    Connection,
    /// A request or a tunnel was denied.
    Denial,
    /// A client has created, changed or deleted a named object.
    Change,
    /// An admin request, or a new access file.
    Admin,
}

impl Event {
    /// Largest number of lines for one grant in a window. No client can cause an event of the kind that has no limit.
    fn limit(self) -> u64 {
        match self {
            Event::Denial => 50,
            Event::Connection | Event::Change => 1_024,
            Event::Admin => u64::MAX,
        }
    }

    /// The bytes that may wait for a blocked standard error before such events are only counted. The limits differ, so that
    /// denials cannot hide a change.
    fn backlog_limit(self) -> usize {
        match self {
            Event::Denial | Event::Connection => 4 << 20,
            Event::Change => 16 << 20,
            Event::Admin => usize::MAX,
        }
    }
}

/// Who caused an event, as far as that is known.
#[derive(Clone, Debug, Default)]
pub struct Actor {
    /// The grant of a remote client.
    pub grant: Option<String>,
    /// `ISSUER/SUB` of a token, or `operator`.
    pub subject: Option<String>,
    /// The client's network address.
    pub address: Option<SocketAddr>,
    /// The user at a Unix socket.
    pub uid: Option<u32>,
}

impl Actor {
    /// Logs an event. `result` is [`OK`] or the reason of an error; `detail` must have no payload and no credential.
    pub fn record(&self, event: Event, action: &str, result: &str, detail: &str) {
        if !is_within_limit(event, self.grant.clone()) {
            return;
        }
        macro_rules! log {
            ($level:ident) => {
                tracing::$level!(
                    target: TARGET,
                    %event,
                    action,
                    result,
                    grant = self.grant.as_deref(),
                    subject = self.subject.as_deref().map(truncate),
                    address = self.address.map(|at| SocketAddr::new(at.ip().to_canonical(), at.port()).to_string()),
                    uid = self.uid,
                    detail = truncate(detail),
                    "audit"
                )
            };
        }
        if event == Event::Denial { log!(warn) } else { log!(info) }
    }

    /// Starts an event whose result is not known yet.
    pub fn begin(self, event: Event, action: &'static str, detail: String) -> PendingEvent {
        PendingEvent { actor: self, event, action, detail, result: "OUTCOME_UNKNOWN" }
    }
}

/// Logs its event when it is dropped, so that a client cannot hide a change by cancelling the request.
pub struct PendingEvent {
    actor: Actor,
    event: Event,
    action: &'static str,
    detail: String,
    result: &'static str,
}

impl PendingEvent {
    /// Logs the event with this result.
    pub fn finish(mut self, result: &'static str) {
        self.result = result;
    }
}

impl Drop for PendingEvent {
    fn drop(&mut self) {
        self.actor.record(self.event, self.action, self.result, &self.detail);
    }
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

/// Counts an event. The first one begins a window, so an idle member has no timer.
fn is_within_limit(event: Event, grant: Option<String>) -> bool {
    let mut counts = COUNTS.lock();
    if counts.is_empty() {
        // There is no runtime while the process ends.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return true };
        runtime.spawn(end_window());
    }
    let count = counts.entry((event, grant)).or_default();
    let is_logged = count.logged < event.limit() && log_queue::backlog_bytes() < event.backlog_limit();
    if is_logged {
        count.logged += 1;
    } else {
        count.suppressed += 1;
    }
    is_logged
}

async fn end_window() {
    tokio::time::sleep(WINDOW).await;
    let counts = std::mem::take(&mut *COUNTS.lock());
    for ((event, grant), count) in counts.into_iter().filter(|(_, count)| count.suppressed > 0) {
        tracing::warn!(target: TARGET, %event, grant, suppressed = count.suppressed, "audit");
    }
}
