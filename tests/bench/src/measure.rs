//! Measures a request that many clients repeat.
//!
//! In a closed loop, each client sends again as soon as it has a response. In an open loop, requests are due at
//! fixed times, whether or not earlier ones were completed, and a latency is counted from the time at which
//! its request was due. This avoids coordinated omission.

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The reported latency quantiles.
pub(crate) const QUANTILES: [f64; 10] = [0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 1.0];

/// How long a load runs before it is measured. The load program of the other systems has the same default.
pub(crate) const WARM_UP: Duration = Duration::from_millis(500);

/// The shortest sleep of the schedule: shorter ones would cost more than they are worth.
const MIN_SLEEP: Duration = Duration::from_micros(100);

/// A request that can be repeated.
pub(crate) trait Call: Clone + Send + 'static {
    /// Makes the request and waits for its response.
    fn once(&mut self) -> impl Future<Output = Result<(), String>> + Send;
}

/// How long requests are made, and when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) warm_up: Duration,
    pub(crate) measured: Duration,
    /// Offered requests per second; `None` for a closed loop.
    pub(crate) rate: Option<f64>,
}

/// What all clients saw together. The load program of the other systems prints the same.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct LoadStats {
    /// Requests that were completed within the measured time.
    #[serde(rename = "answered")]
    pub(crate) completed: u64,
    /// Requests that were completed at all, those of the warm-up too.
    pub(crate) all: u64,
    pub(crate) failed: u64,
    pub(crate) seconds: f64,
    /// Requests that were due within the measured time, completed then or later.
    pub(crate) due: u64,
    /// Of the requests that were due within the measured time, in microseconds, at each of [`QUANTILES`].
    pub(crate) latencies_us: Vec<u64>,
    /// User and system time of the clients' process, in microseconds.
    pub(crate) cpu_us: u64,
    /// The median latency of the appends of a probe, in microseconds.
    #[serde(default)]
    pub(crate) append_p50_us: u64,
    /// When responses came, in microseconds since 1970. The other systems' program prints them only with `--times`.
    #[serde(default)]
    pub(crate) times_us: Option<Vec<u64>>,
}

impl LoadStats {
    /// Completed requests a second.
    pub(crate) fn rate(&self) -> f64 {
        self.completed as f64 / self.seconds
    }

    /// A latency in milliseconds.
    pub(crate) fn millis(&self, quantile: f64) -> f64 {
        let index = QUANTILES.iter().position(|one| *one >= quantile);
        index.and_then(|index| self.latencies_us.get(index)).map_or(0.0, |micros| *micros as f64 / 1_000.0)
    }
}

/// What one client saw.
#[derive(Default)]
struct ClientStats {
    completed: u64,
    failed: u64,
    /// In microseconds.
    latencies: Vec<u32>,
    times: Vec<u64>,
}

/// Microseconds since 1970.
pub(crate) fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
}

fn micros(span: Duration) -> u32 {
    u32::try_from(span.as_micros()).unwrap_or(u32::MAX)
}

/// The latencies at each of [`QUANTILES`]; none without latencies.
pub(crate) fn quantiles(mut latencies: Vec<u32>) -> Vec<u64> {
    latencies.sort_unstable();
    let at =
        |quantile: &f64| latencies.get((latencies.len() as f64 * quantile) as usize).or(latencies.last());
    QUANTILES.iter().filter_map(at).map(|latency| u64::from(*latency)).collect()
}

/// [`QUANTILES`] as an argument of the load programs.
pub(crate) fn quantiles_argument() -> String {
    QUANTILES.map(|quantile| quantile.to_string()).join(",")
}

/// Times at which requests are due, for all clients.
type Schedule = Arc<Mutex<mpsc::UnboundedReceiver<Instant>>>;

/// Produces the scheduled send times. It has a thread of its own, because the runtime's timers are
/// only precise to a millisecond.
fn schedule(rate: f64, start: Instant, end: Instant) -> Schedule {
    let (due, calls) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for number in 0_u64.. {
            let at = start + Duration::from_secs_f64(number as f64 / rate);
            if at >= end {
                return;
            }
            if let Some(wait) = at.checked_duration_since(Instant::now()).filter(|wait| !wait.is_zero()) {
                std::thread::sleep(wait.max(MIN_SLEEP));
            }
            if due.send(at).is_err() {
                return;
            }
        }
    });
    Arc::new(Mutex::new(calls))
}

async fn run_client<C: Call>(
    mut call: C,
    begin: Instant,
    end: Instant,
    due: Option<Schedule>,
) -> ClientStats {
    let mut record = ClientStats::default();
    loop {
        let sent = match &due {
            None => Instant::now(),
            Some(due) => match due.lock().await.recv().await {
                Some(at) => at,
                None => return record,
            },
        };
        let now = Instant::now();
        if now >= end {
            if due.is_none() {
                return record;
            }
            // No client was free for it until the end. It would have taken longer still.
            record.latencies.push(micros(now - sent));
            continue;
        }
        if let Err(error) = call.once().await {
            record.failed += 1;
            if record.failed == 1 {
                eprintln!("a request failed: {error}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        }
        let now = Instant::now();
        record.times.push(now_us());
        record.completed += u64::from((begin..end).contains(&now));
        if sent >= begin {
            record.latencies.push(micros(now - sent));
        }
    }
}

/// Has this many clients repeat the requests, which are distributed over them.
///
/// # Errors
/// If no request was acknowledged.
pub(crate) async fn measure<C: Call>(calls: Vec<C>, clients: u32, span: Span) -> anyhow::Result<LoadStats> {
    let cpu = crate::cluster::usage("self").cpu;
    let start = Instant::now();
    let begin = start + span.warm_up;
    let end = begin + span.measured;
    let due = span.rate.map(|rate| schedule(rate, start, end));
    let mut all = JoinSet::new();
    for call in calls.iter().cycle().take(clients as usize) {
        all.spawn(run_client(call.clone(), begin, end, due.clone()));
    }
    drop(calls);
    let records = all.join_all().await;
    let latencies: Vec<u32> = records.iter().flat_map(|record| &record.latencies).copied().collect();
    let mut times: Vec<u64> = records.iter().flat_map(|record| &record.times).copied().collect();
    let failed = records.iter().map(|record| record.failed).sum();
    ensure!(!latencies.is_empty(), "no call was acknowledged; {failed} failed");
    times.sort_unstable();
    Ok(LoadStats {
        completed: records.iter().map(|record| record.completed).sum(),
        all: times.len() as u64,
        due: latencies.len() as u64,
        failed,
        seconds: span.measured.as_secs_f64(),
        latencies_us: quantiles(latencies),
        append_p50_us: 0,
        cpu_us: ((crate::cluster::usage("self").cpu - cpu) * 1e6) as u64,
        times_us: Some(times),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEASURED: Duration = Duration::from_millis(100);

    /// Responds only when the measured time is over.
    #[derive(Clone)]
    struct Stalls;

    impl Call for Stalls {
        async fn once(&mut self) -> Result<(), String> {
            tokio::time::sleep(MEASURED).await;
            Ok(())
        }
    }

    #[tokio::test]
    async fn open_loop_counts_requests_delayed_by_a_stall() -> anyhow::Result<()> {
        let span = |rate| Span { warm_up: Duration::ZERO, measured: MEASURED, rate };
        assert_eq!(measure(vec![Stalls], 1, span(None)).await?.due, 1);
        assert_eq!(measure(vec![Stalls], 1, span(Some(1_000.0))).await?.due, 100);
        Ok(())
    }
}
