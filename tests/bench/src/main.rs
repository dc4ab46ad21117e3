//! A load generator for a member's socket, and the benchmarks of docs/reference/benchmarks.
//!
//! By default the load is a closed loop: each client has one request at a time. The warm-up of a run is not counted.
//! Latencies are those of single requests, from the request to its response.
#![forbid(unsafe_code)]

mod all;
mod applications;
mod cluster;
mod compare;
mod disturbance;
mod fail_over;
mod fan_out;
mod figure;
mod jobs;
mod load;
mod measure;
mod page;
mod probe;
mod profile;
mod relay;
mod report;
mod scale;
mod streams;

use clap::{Parser, Subcommand};
use load::{AppendOptions, Format, ReadOptions};
use std::path::PathBuf;
use std::time::Duration;

/// Benchmark a cluster. To start one: `synod dev`.
#[derive(Debug, Parser)]
#[command(name = "synod-bench", version, max_term_width = 80)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// The file that collects the results.
    #[arg(long, global = true, env = "SYNOD_BENCH_REPORT", default_value = report::DEFAULT_PATH, value_name = "PATH")]
    report: PathBuf,
    /// The most time for repeating measurements that other load has disturbed [default: 60; 10 for `all --short`].
    #[arg(long, global = true, value_name = "SECONDS")]
    repeat_seconds: Option<u64>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare many workloads with etcd and NATS, and measure how costs grow, in about 20 minutes. Run it at the top of the repository.
    All(all::Options),
    /// Measure the page of results, in about 38 minutes. Run it at the top of the repository.
    Results(applications::Options),
    /// Measure the rows of `results` and many more, in more than an hour. Run it at the top of the repository.
    Applications(applications::Options),
    /// Append with concurrent clients.
    Append(AppendOptions),
    /// Read single entries with concurrent clients.
    Read(ReadOptions),
    /// Start etcd, NATS and Synod, three servers each, and compare them, one after the other in each round.
    Compare(compare::Options),
    /// Compare the proxy with a member's own socket and with NATS over TLS, and measure the effect of hostile connections.
    Remote(compare::remote::Options),
    /// Write the report into docs/reference/benchmarks, the README and the sizing guide.
    Page,
    /// Start three sidecars, kill the leader repeatedly, and measure how long writers wait.
    FailOver(fail_over::Options),
    /// Start sidecars and measure how an append's cost grows with clients, sizes, members, entries, subscribers and keys.
    Scale(scale::Options),
    /// Start three sidecars, append at full speed for an hour, and watch memory and files.
    Soak(scale::SoakOptions),
    /// Start three sidecars, and measure their CPU time for each entry that they deliver to 100 subscribers.
    FanOut(fan_out::Options),
    /// Measure streams, conditional appends, idempotency keys and work queues, beside NATS JetStream.
    Streams(streams::Options),
    /// Measure timers and blocked groups, jobs beside River, and locks and tables beside etcd.
    Jobs(jobs::Options),
    /// A worker process of `streams`.
    #[command(hide = true)]
    QueueWorker(streams::WorkerOptions),
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    report::initialize(cli.report);
    let budget = match &cli.command {
        Command::All(options) => options.repeat_budget(),
        _ => disturbance::DEFAULT_BUDGET,
    };
    disturbance::set_repeat_budget(cli.repeat_seconds.map_or(budget, Duration::from_secs));
    run(cli.command).await
}

async fn run_step(arguments: Vec<String>) -> anyhow::Result<()> {
    let cli = Cli::try_parse_from(std::iter::once("synod-bench".to_owned()).chain(arguments))?;
    Box::pin(run(cli.command)).await
}

async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::All(options) => all::run(options, run_step).await,
        Command::Results(options) => applications::run_for_page(options).await,
        Command::Applications(options) => applications::run(&options).await,
        Command::Append(options) => load::append(&options).await?.print(options.load.output),
        Command::Read(options) => load::read(&options).await?.print(options.load.output),
        Command::Compare(options) => compare::run(options).await,
        Command::Remote(options) => compare::remote::run(options).await,
        Command::Page => page::run(),
        Command::FailOver(options) => fail_over::run(options).await,
        Command::Scale(options) => scale::run(options).await,
        Command::Soak(options) => scale::soak(options).await,
        Command::FanOut(options) => fan_out::run(&options).await,
        Command::Streams(options) => streams::run(options).await,
        Command::Jobs(options) => jobs::run(options).await,
        Command::QueueWorker(options) => streams::work(options).await,
    }
}
