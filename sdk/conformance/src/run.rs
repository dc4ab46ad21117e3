//! Runs cases, one after the other.

use crate::adapter::Adapter;
use crate::cases::{Call, Case, Expected, Step};
use crate::cluster::Cluster;
use crate::compare::{Bindings, abbreviate, first_difference, substitute_names};
use crate::expand::expand_shorthand;
use crate::remote::Transport;
use anyhow::{Context, bail};
use serde_json::Value;
use std::io::Write;
use std::time::{Duration, Instant};

/// How long a step with `until` is tried.
const UNTIL_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two tries.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Runs all cases on one cluster; the names of those that failed.
pub(crate) fn run_all_cases(
    cases: &[Case],
    command: &[String],
    transport: Transport,
    quiet: bool,
) -> anyhow::Result<Vec<String>> {
    let mut cluster = Cluster::start(transport)?;
    let mut adapter = Adapter::start(command, cluster.environment())?;
    let mut failed = Vec::new();
    let mut previous: Option<&Case> = None;
    for case in cases {
        let is_first_of_group = previous.is_none_or(|previous| previous.group != case.group);
        if is_first_of_group && !quiet {
            println!("\n{}", case.group);
        }
        let needs_cluster = case.is_alone || is_first_of_group && case.is_fresh;
        if previous.replace(case).is_some_and(|previous| previous.is_alone || needs_cluster) {
            adapter.stop();
            cluster = Cluster::start(transport)?;
            adapter = Adapter::start(command, cluster.environment())?;
        }
        let begin = Instant::now();
        let outcome = run_case(case, &mut cluster, &mut adapter);
        match &outcome {
            Ok(()) if quiet => {}
            Ok(()) => println!("  ok    {} ({} ms)", case.name, begin.elapsed().as_millis()),
            Err(error) => {
                println!(
                    "  FAIL  {}\n        {}",
                    case.name,
                    format!("{error:#}").replace('\n', "\n        ")
                );
                failed.push(case.name.clone());
            }
        }
        std::io::stdout().flush()?;
        cluster.restore()?;
        if outcome.is_err() {
            // What the case has left open shall not disturb the next one.
            adapter.stop();
            adapter = Adapter::start(command, cluster.environment())?;
        }
    }
    if let Err(error) = adapter.finish() {
        println!("  FAIL  the adapter ends with its input\n        {error:#}");
        failed.push("the adapter ends with its input".to_owned());
    }
    Ok(failed)
}

fn run_case(case: &Case, cluster: &mut Cluster, adapter: &mut Adapter) -> anyhow::Result<()> {
    if let Some(own) = case.own_leads {
        cluster.move_leadership(own)?;
    }
    let mut names = Bindings::default();
    for (number, step) in case.steps.iter().enumerate() {
        run_step(step, 0, cluster, adapter, &mut names).with_context(|| format!("step {}", number + 1))?;
    }
    Ok(())
}

/// A call that was sent, and what its response must be.
struct PendingRequest {
    id: u64,
    name: String,
    arguments: Value,
    wanted: Expected,
}

/// Runs a step; `tried` is how often it was tried before.
fn run_step(
    step: &Step,
    tried: u64,
    cluster: &mut Cluster,
    adapter: &mut Adapter,
    names: &mut Bindings,
) -> anyhow::Result<()> {
    match step {
        Step::Until(steps) => return retry_steps(steps, cluster, adapter, names),
        Step::Together(_) | Step::Call(_) => {}
        Step::Fault { fault, member } => return cluster.inject_fault(fault, member),
        Step::AtLeader(arguments) => return cluster.run_at_leader(arguments),
        Step::Retention(retention) => return cluster.set_retention(retention),
        Step::Settings(options) => return cluster.set(options),
        Step::Access(change) => return cluster.change_access(change),
        Step::Wait(time) => {
            std::thread::sleep(*time);
            return Ok(());
        }
    }
    let mut sent = Vec::new();
    send(step, tried, cluster, adapter, names, &mut sent)?;
    for sent in sent {
        let response = adapter.receive(sent.id);
        let response = response.with_context(|| format!("{} {}", sent.name, abbreviate(&sent.arguments)))?;
        check_response(&sent, &response, names)?;
    }
    Ok(())
}

fn send(
    step: &Step,
    tried: u64,
    cluster: &mut Cluster,
    adapter: &mut Adapter,
    names: &Bindings,
    sent: &mut Vec<PendingRequest>,
) -> anyhow::Result<()> {
    match step {
        Step::Call(call) => {
            for number in tried..tried + call.repeat {
                sent.push(send_one(call, number, adapter, names)?);
            }
            Ok(())
        }
        Step::Fault { fault, member } => cluster.inject_fault(fault, member),
        Step::AtLeader(arguments) => cluster.run_at_leader(arguments),
        Step::Retention(retention) => cluster.set_retention(retention),
        Step::Settings(options) => cluster.set(options),
        Step::Access(change) => cluster.change_access(change),
        Step::Wait(time) => {
            std::thread::sleep(*time);
            Ok(())
        }
        Step::Together(steps) => {
            steps.iter().try_for_each(|step| send(step, tried, cluster, adapter, names, sent))
        }
        Step::Until(_) => bail!("`until` cannot be in `together`"),
    }
}

fn send_one(
    call: &Call,
    number: u64,
    adapter: &mut Adapter,
    names: &Bindings,
) -> anyhow::Result<PendingRequest> {
    let arguments = substitute_names(&expand_shorthand(&call.arguments, number)?, names)?;
    let wanted = match &call.wanted {
        Expected::Gives(value) => Expected::Gives(expand_shorthand(value, number)?),
        Expected::Fails(value) => Expected::Fails(expand_shorthand(value, number)?),
    };
    let id = adapter.call(&call.name, &arguments)?;
    Ok(PendingRequest { id, name: call.name.clone(), arguments, wanted })
}

fn check_response(sent: &PendingRequest, response: &Value, names: &mut Bindings) -> anyhow::Result<()> {
    let (word, wanted) = match &sent.wanted {
        Expected::Gives(value) => ("ok", value),
        Expected::Fails(value) => ("error", value),
    };
    let difference = match response.get(word) {
        Some(got) => first_difference(wanted, got, names, "")?,
        None if word == "ok" => Some("it failed".to_owned()),
        None => Some("it did not fail".to_owned()),
    };
    let Some(difference) = difference else { return Ok(()) };
    let call = format!("{} {}", sent.name, abbreviate(&sent.arguments));
    bail!("{call}\n{difference}\nwanted  {word}: {}\nanswer  {}", abbreviate(wanted), abbreviate(response))
}

/// Retries steps until they succeed.
fn retry_steps(
    steps: &[Step],
    cluster: &mut Cluster,
    adapter: &mut Adapter,
    names: &mut Bindings,
) -> anyhow::Result<()> {
    let end = Instant::now() + UNTIL_TIMEOUT;
    for number in 0.. {
        let mut tried = names.clone();
        let outcome = steps.iter().try_for_each(|step| run_step(step, number, cluster, adapter, &mut tried));
        match outcome {
            Ok(()) => {
                *names = tried;
                break;
            }
            Err(error) if Instant::now() > end => {
                return Err(error.context(format!("not in {} s", UNTIL_TIMEOUT.as_secs())));
            }
            Err(_) => std::thread::sleep(RETRY_DELAY),
        }
    }
    Ok(())
}
