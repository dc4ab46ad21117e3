//! `queue`: work queues, for people and scripts.

mod show;
mod work;

use super::connect::{Member, print_json};
use super::failure::{OutputFailed, print_done};
use super::filter::Filter;
use super::{Format, units};
use anyhow::Context;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::time::Duration;
use synod_client::{Consistency, Query, Queue, QueueOptions, RequestError, Selection};

/// Work queues. Each entry that matches a queue's filter is a job, which is delivered at least once to one of its workers. The
/// log is not trimmed past an unfinished job or a dead letter.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Create a queue, or update one; an option that is not given gets its default.
    Create(Box<Create>),
    /// List the queues and their backlogs.
    List(CommonOptions),
    /// Show a queue's configuration and state.
    Get(Target),
    /// Delete a queue and its dead letters; the entries stay in the log.
    Delete(Target),
    /// Run a command for each job, until SIGTERM or Ctrl-C.
    Work(work::Options),
    /// List the dead letters: the jobs that have failed permanently.
    Dead(Target),
    /// Turn dead letters back into jobs.
    Requeue(DeadLetters),
    /// Remove dead letters, so that they no longer hold back trimming.
    Discard(DeadLetters),
}

#[derive(Clone, Debug, Args)]
pub(super) struct CommonOptions {
    #[command(flatten)]
    member: Member,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    #[command(flatten)]
    common: CommonOptions,
    /// The queue's name, 1 to 253 bytes, no control characters.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Without --stream, --tag and --type, every entry is a job.\n\nExample:\n  \
                        synod queue create thumbnails --type uploaded")]
pub(super) struct Create {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    filter: Filter,
    /// Only entries after this index are jobs; by default all that the log has. Ignored if the queue exists.
    #[arg(long, value_name = "INDEX")]
    after: Option<u64>,
    /// How long a job stays with a worker that has stopped responding, 1s to 24h. Default: 30s.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_timeout)]
    lease: Option<Duration>,
    /// A job becomes a dead letter when this many attempts have failed. Default: 5.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,
    /// The delay after the first failed attempt, doubled after each further one, such as 250ms. Default: 1s.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    backoff: Option<Duration>,
    /// The longest such delay, up to 24h. Default: 10m.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    max_backoff: Option<Duration>,
    /// Run the jobs that have the same tag with this prefix one at a time, oldest first. It cannot be changed.
    #[arg(long, value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    order_by: Option<String>,
    /// How many jobs the queue tracks at once. It can only be raised. Default: 1000.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_in_flight: Option<u32>,
    /// With this many dead letters the queue takes no new jobs. It can only be raised. Default: 1000.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_dead_letters: Option<u32>,
}

#[derive(Clone, Debug, Args)]
pub(super) struct DeadLetters {
    #[command(flatten)]
    target: Target,
    /// The indexes of the dead letters, as `synod queue dead` shows them.
    #[arg(value_name = "INDEX", required_unless_present = "all")]
    indexes: Vec<u64>,
    /// All dead letters of the queue.
    #[arg(long, conflicts_with = "indexes")]
    all: bool,
}

impl DeadLetters {
    fn selection(&self) -> Selection {
        if self.all { Selection::All } else { Selection::Indexes(self.indexes.clone()) }
    }

    fn print_count(&self, verb: &str, count: u32) -> anyhow::Result<()> {
        let plural = if count == 1 { "" } else { "s" };
        self.target.print_result(format!("{verb} {count} dead letter{plural}"), &json!({"count": count}))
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

    fn print_result(&self, text: String, json: &Value) -> anyhow::Result<()> {
        match self.common.output {
            Format::Text => print_done(text),
            Format::Json => print_json(json).context(OutputFailed(text)),
        }
    }
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create(options) => create(*options).await,
        Command::List(CommonOptions { member, output }) => {
            let queues = member.client()?.queues(Consistency::Linearizable).await;
            show::list(&queues.map_err(|error| member.explain(error))?, output)
        }
        Command::Get(target) => {
            let queue = target.call(async |queue| queue.get(Consistency::Linearizable).await).await?;
            show::one(&queue, target.common.output)
        }
        Command::Delete(target) => {
            target.call(async |queue| queue.delete().await).await?;
            target.print_result(format!("queue {} is deleted", target.name), &json!({}))
        }
        Command::Work(options) => work::run(options).await,
        Command::Dead(Target { common: CommonOptions { member, output }, name }) => {
            show::dead_letters(&member.client()?.queue(name), output)
                .await
                .map_err(|error| member.explain(error))
        }
        Command::Requeue(letters) => {
            let count = letters.target.call(async |queue| queue.requeue(letters.selection()).await).await?;
            letters.print_count("requeued", count)
        }
        Command::Discard(letters) => {
            let count = letters.target.call(async |queue| queue.discard(letters.selection()).await).await?;
            letters.print_count("discarded", count)
        }
    }
}

async fn create(create: Create) -> anyhow::Result<()> {
    let Create { target, filter, after, max_attempts, order_by, max_in_flight, max_dead_letters, .. } =
        create;
    let options = QueueOptions {
        lease: create.lease,
        max_attempts,
        backoff: create.backoff,
        max_backoff: create.max_backoff,
        order_by,
        max_in_flight,
        max_dead_letters,
        after,
    };
    let query = filter.query().unwrap_or_else(Query::all);
    let created = target.call(async |queue| queue.create_with(query, options).await).await?;
    let text = format!("queue {} is {}", target.name, if created { "created" } else { "updated" });
    target.print_result(text, &json!({"created": created}))
}
