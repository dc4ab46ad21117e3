//! `queue work`: runs a command for each job.

use crate::connect::Member;
use crate::entries::{EntryFormat, write_entry};
use crate::failure::print_stderr;
use crate::logging::{LogFormat, start_logging};
use crate::{Format, child, stop_signal, units};
use anyhow::Context;
use clap::Args;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;
use synod_client::{Consistency, Job, JobError, WorkOptions};
use tokio::sync::mpsc;

/// The exit code with which a command gives up on a job: EX_DATAERR of sysexits.h.
const PERMANENT_FAILURE: i32 = 65;
/// The exit code with which a command snoozes its job: EX_TEMPFAIL.
const TEMPORARY_FAILURE: i32 = 75;

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "The command's exit code settles the job: 0 acknowledges it, 65 turns it into a dead letter, and any \
                        other fails the attempt: the job runs again after the queue's backoff, and keeps the end of standard error. The lease is extended while the command runs; if that \
                        fails, the job is cancelled or times out, or this program is killed, the command is killed. \
                        SIGTERM waits for the running commands.\n\nExample:\n  \
                        synod queue work thumbnails --concurrency 4 -- ./resize"
)]
pub(crate) struct Options {
    #[command(flatten)]
    member: Member,
    /// The queues. A queue supplies jobs only while those before it have none, unless there are weights.
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Choose among the queues that have jobs in this proportion, such as 3,1: a number for each queue.
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    weights: Vec<u32>,
    /// After the exit code 75, run the job again this much later, without using an attempt. Up to 24h.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    snooze: Option<Duration>,
    /// How many commands run at once.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// Pass the entry to the command as a line in this format, instead of its bare payload.
    #[arg(short, long, value_enum)]
    output: Option<Format>,
    /// Run this command for each job, with the payload as its standard input, and SYNOD_ENTRY_INDEX, SYNOD_ENTRY_TYPE,
    /// SYNOD_ENTRY_TAGS (one a line), SYNOD_ENTRY_REDACTED, SYNOD_ENTRY_LOG_ID, SYNOD_JOB_QUEUE, SYNOD_JOB_ATTEMPT
    /// and SYNOD_JOB_STREAM_ENDED set.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

struct Handler {
    options: Options,
    log_id: String,
    watchdog: child::Watchdog,
    /// Stops the worker. A command that cannot be started would otherwise turn every job into a dead letter.
    fatal_errors: mpsc::Sender<anyhow::Error>,
}

impl Handler {
    async fn execute(&self, job: &Job) -> anyhow::Result<child::Exit> {
        let mut command = child::command(&self.options.command, &job.entry, &self.log_id)?;
        command.env("SYNOD_JOB_QUEUE", &job.queue);
        command.env("SYNOD_JOB_ATTEMPT", job.attempt.to_string());
        command.env("SYNOD_JOB_STREAM_ENDED", if job.stream_ended { "true" } else { "" });
        let Some(format) = self.options.output else {
            return self.watchdog.run(command, &job.entry.payload).await;
        };
        let mut line = Vec::new();
        write_entry(&mut line, &job.entry, EntryFormat::As(format))?;
        self.watchdog.run(command, &line).await
    }

    async fn handle(self: Arc<Self>, job: Job) -> Result<(), JobError> {
        let status = tokio::select! {
            status = self.execute(&job) => status,
            () = job.lease_lost() => return Err("the lease is lost".into()),
        };
        let program =
            self.options.command.first().map(|program| program.display().to_string()).unwrap_or_default();
        match status.with_context(|| format!("{program} failed")) {
            Ok(child::Exit { status, .. }) if status.success() => Ok(()),
            Ok(child::Exit { status, last_errors }) => {
                if let Some(delay) = self.options.snooze.filter(|_| status.code() == Some(TEMPORARY_FAILURE))
                {
                    return Err(JobError::snooze(delay));
                }
                let why = format!("{program} ended with {status}");
                print_stderr(format_args!(
                    "synod: entry {}, attempt {}: {why}",
                    job.entry.index, job.attempt
                ));
                let why = format!("{why}\n{last_errors}").trim_end().to_owned();
                Err(if status.code() == Some(PERMANENT_FAILURE) {
                    JobError::permanent(why)
                } else {
                    why.into()
                })
            }
            Err(error) => {
                let failure = JobError::from(format!("{error:#}"));
                // One error is enough.
                drop(self.fatal_errors.try_send(error));
                Err(failure)
            }
        }
    }
}

pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    start_logging(LogFormat::Text, "warn")?;
    let member = options.member.clone();
    let client = member.client()?;
    let queues = if options.weights.is_empty() {
        client.queue_set(&options.names)
    } else {
        anyhow::ensure!(
            options.weights.len() == options.names.len(),
            "--weights needs one number for each queue"
        );
        client.weighted_queue_set(options.names.iter().zip(options.weights.iter().copied()))
    };
    let how = WorkOptions { concurrency: options.concurrency.into() };
    // The worker waits out any outage, so a wrong socket or name must fail here.
    for name in &options.names {
        client.queue(name).get(Consistency::Linearizable).await.map_err(|error| member.explain(error))?;
    }
    let log_id = client.log_id().await.map_err(|error| member.explain(error))?;
    let (fatal_errors, mut errors) = mpsc::channel(1);
    let watchdog = child::Watchdog::start().context("cannot start the watchdog process")?;
    let handler = Arc::new(Handler { options, log_id, watchdog, fatal_errors });
    let mut stopped = Ok(());
    let stop = async {
        stopped = tokio::select! {
            result = stop_signal() => result,
            Some(error) = errors.recv() => Err(error),
        };
    };
    queues
        .work_with(how, stop, move |job| handler.clone().handle(job))
        .await
        .map_err(|error| member.explain(error))?;
    stopped
}
