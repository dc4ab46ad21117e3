//! `queue`: work queues, for people and scripts.

mod jobs;
mod show;
mod work;

use super::filter::Filter;
use super::output::print_change;
use super::status::Options;
use super::units;
use anyhow::Context;
use clap::{ArgGroup, Args, Subcommand};
use std::time::Duration;
use synod_client::{OnDeadLetter, Query, Queue, QueueOptions, RequestError};
use synod_proto::v1;

/// Work queues. Each entry that matches a queue's filter is a job, which is delivered at least once to one of its workers. The
/// log is not trimmed past an unfinished job or a dead letter.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Create a queue, or add a filter and options to one that exists.
    Create(Box<Create>),
    /// Change the given options of a queue, its position, or its filter for the entries that are appended later.
    Update(Box<Update>),
    /// Stop delivering jobs; running ones can finish.
    Pause(Target),
    /// Deliver jobs again.
    Resume(Target),
    /// List the queues and their backlogs.
    List(Options),
    /// Show a queue's configuration and state.
    Get(Target),
    /// Delete a queue and its dead letters; the entries stay in the log.
    Delete(Target),
    /// Run a command for each job, until SIGTERM or Ctrl-C.
    Work(work::Options),
    /// List the unfinished jobs and dead letters, with their states, attempts, workers and errors.
    Jobs(jobs::List),
    /// Show one job, or how it has ended: done, dead or cancelled.
    Job(jobs::Get),
    /// Cancel jobs in any state, also dead letters; a running one is stopped.
    Cancel(jobs::Selection),
    /// Run scheduled, retrying or dead jobs now.
    Retry(jobs::Selection),
}

#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    #[command(flatten)]
    common: Options,
    /// The queue's name, 1 to 253 bytes, no control characters.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  synod queue create thumbnails --type uploaded")]
#[command(group = ArgGroup::new("jobs").args(Filter::OPTIONS).arg("all_entries").multiple(true).required(true))]
pub(super) struct Create {
    #[command(flatten)]
    settings: Settings,
    /// Only entries after this index are jobs; by default all that the log has. If the queue exists, it applies to what the filter
    /// adds. Required if the queue would repeat jobs of another queue, or if the log has entries of an added type.
    #[arg(long, value_name = "INDEX")]
    after: Option<u64>,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Update {
    #[command(flatten)]
    settings: Settings,
    /// Seek: the jobs become the matching entries after this index. Finished ones run again, earlier ones are dropped, and
    /// cancelled ones stay cancelled. Pause the queue first.
    #[arg(long, value_name = "INDEX")]
    after: Option<u64>,
    /// Continue without the jobs that were removed because the queue exceeded its grant's retention hold.
    #[arg(long, conflicts_with = "after")]
    skip_expired: bool,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Settings {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    filter: Filter,
    /// Every entry of the log is a job, also those that workers append.
    #[arg(long, conflicts_with_all = Filter::OPTIONS, help_heading = "Filter")]
    all_entries: bool,
    /// How long a job stays with a worker that has stopped responding, 1s to 24h. Default: 30s.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_timeout)]
    lease: Option<Duration>,
    /// A job becomes a dead letter when this many attempts have failed. Default: 30, which takes about three hours.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,
    /// The delay after the first failed attempt, doubled after each further one, such as 250ms. Default: 1s.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    backoff: Option<Duration>,
    /// The longest such delay, up to 24h. Default: 10m.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    max_backoff: Option<Duration>,
    /// Jobs with the same tag of this prefix, such as tenant:, are a group, and groups take turns. Default: '', for no groups.
    #[arg(long, value_name = "PREFIX")]
    order_by: Option<String>,
    /// With --order-by: how many jobs of a group run at once. Default: 1, which runs them in order.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_per_group: Option<u32>,
    /// When a job becomes dead, append an entry of this type to its streams. Default: '', which appends nothing.
    #[arg(long, value_name = "TYPE")]
    dead_letter_type: Option<String>,
    /// How many jobs are leased or prefetched at once. Default: 1000.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_in_flight: Option<u32>,
    /// With this many dead letters the queue takes no new jobs. Default: 65536.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_dead_letters: Option<u32>,
    /// Remove a dead letter at this age, 1s to 365d. Default: 0, which keeps it.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_wait)]
    dead_letter_ttl: Option<Duration>,
    /// The longest run of one attempt, 1s to 30d. Default: 1h.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_timeout)]
    job_timeout: Option<Duration>,
    /// How many jobs all workers together may run at once. Default: 0, which is no limit.
    #[arg(long, value_name = "N")]
    max_leased: Option<u32>,
    /// How many jobs start per second, such as 0.5 or 100. Default: 0, which is no limit.
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// With --order-by: whether the jobs after a dead letter run, or wait for it. Default: continue.
    #[arg(long, value_name = "POLICY", value_parser = ["continue", "block"])]
    on_dead_letter: Option<String>,
    /// Whether a job that an erasure has redacted runs without its payload. Default: false, which cancels it.
    #[arg(long, value_name = "BOOL")]
    run_redacted: Option<bool>,
}

impl Settings {
    /// The entries that are jobs; `None` if no option selects any.
    fn query(&self) -> Option<Query> {
        if self.all_entries { Some(Query::all()) } else { self.filter.query() }
    }

    fn options(&self) -> QueueOptions {
        let policy = |name| if name == "block" { OnDeadLetter::Block } else { OnDeadLetter::Continue };
        QueueOptions {
            lease: self.lease,
            max_attempts: self.max_attempts,
            backoff: self.backoff,
            max_backoff: self.max_backoff,
            order_by: self.order_by.clone(),
            max_in_flight: self.max_in_flight,
            max_dead_letters: self.max_dead_letters,
            dead_letter_ttl: self.dead_letter_ttl,
            after: None,
            max_per_group: self.max_per_group,
            dead_letter_type: self.dead_letter_type.clone(),
            timeout: self.job_timeout,
            max_leased: self.max_leased,
            rate: self.rate,
            on_dead_letter: self.on_dead_letter.as_deref().map(policy),
            run_redacted: self.run_redacted,
        }
    }
}

impl Target {
    async fn call<T>(
        &self,
        request: impl AsyncFnOnce(Queue) -> Result<T, RequestError>,
    ) -> anyhow::Result<T> {
        let member = &self.common.member;
        request(member.client()?.queue(&self.name)).await.map_err(|error| member.explain(error))
    }

    /// Prints what has become of the queue.
    fn print_state(&self, state: &str, response: &impl prost::Name) -> anyhow::Result<()> {
        print_change(self.common.output, format!("queue {} is {state}", self.name), response)
    }

    async fn change(
        &self,
        state: &str,
        request: impl AsyncFnOnce(Queue) -> Result<(), RequestError>,
    ) -> anyhow::Result<()> {
        self.call(request).await?;
        self.print_state(state, &v1::UpdateQueueResponse {})
    }
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create(options) => create(*options).await,
        Command::List(common) => common.with_client(show::list).await,
        Command::Get(Target { common, name }) => {
            common.with_client(async |client, output| show::one(client, name, output).await).await
        }
        Command::Update(options) => update(*options).await,
        Command::Pause(target) => target.change("paused", async |queue| queue.pause().await).await,
        Command::Resume(target) => target.change("resumed", async |queue| queue.resume().await).await,
        Command::Delete(target) => {
            target.call(async |queue| queue.delete().await).await?;
            target.print_state("deleted", &v1::DeleteQueueResponse {})
        }
        Command::Jobs(options) => jobs::list(options).await,
        Command::Job(options) => jobs::get(options).await,
        Command::Cancel(selection) => jobs::cancel(selection).await,
        Command::Retry(selection) => jobs::retry(selection).await,
        Command::Work(options) => work::run(options).await,
    }
}

async fn update(Update { settings, after, skip_expired }: Update) -> anyhow::Result<()> {
    let (query, options) = (settings.query(), QueueOptions { after, ..settings.options() });
    let has_changes = query.is_some() || options != QueueOptions::default();
    anyhow::ensure!(has_changes || skip_expired, "give an option to change: see `synod queue update --help`");
    let request = async |queue: Queue| {
        queue.update(query, options).await?;
        if skip_expired { queue.skip_expired().await } else { Ok(()) }
    };
    settings.target.change("updated", request).await
}

async fn create(Create { settings, after }: Create) -> anyhow::Result<()> {
    let options = QueueOptions { after, ..settings.options() };
    let query = settings.query().context("select the jobs with a filter, or pass --all-entries")?;
    let target = settings.target;
    let created = target.call(async |queue| queue.create_with(query, options).await).await?;
    target.print_state(if created { "created" } else { "updated" }, &v1::CreateQueueResponse { created })
}
