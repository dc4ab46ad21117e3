//! Structured logs.

use synod_net::audit;
use synod_net::log_queue::{self, LineWriter};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// A line for people.
    Text,
    /// A JSON object a line.
    Json,
}

/// Sends each event to the queue in front of standard error.
struct Queued;

impl MakeWriter<'_> for Queued {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter { is_audit: false }
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> LineWriter {
        LineWriter { is_audit: event.target() == audit::TARGET }
    }
}

/// Starts logging to standard error. `filter` is a level or a list of targets and levels.
///
/// # Errors
/// If the filter is invalid, or logging was already started.
pub(crate) fn start_logging(format: LogFormat, filter: &str) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(filter)?;
    let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(Queued).with_ansi(colours);
    // The library would report its own errors on standard error, which may be blocked or closed.
    let builder = builder.log_internal_errors(false);
    let started = match format {
        LogFormat::Text => builder.with_target(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    started.map_err(|error| anyhow::anyhow!("cannot start logging: {error}"))?;
    // A panic aborts the process, and the lines before it often explain it.
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        log_queue::flush();
        report_panic(panic);
    }));
    Ok(log_queue::start()?)
}
