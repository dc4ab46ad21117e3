//! `retention`: shows, tries out and sets the rules and the default retention.

pub(crate) mod file;

use crate::admin_request::{Options, long_timeout};
use crate::connect::{OrDataDir, print_json};
use crate::failure::{print_done, print_line};
use crate::output::print_response;
use crate::{Format, status};
use anyhow::{Context, bail};
use clap::Subcommand;
use comfy_table::presets;
use file::{Document, Retention};
use indicatif::HumanBytes;
use serde_json::json;
use std::path::PathBuf;
use synod_proto::admin::v1::{PlanRetentionRequest, PlanRetentionResponse, SetRetentionRequest};

const EXAMPLE: &str = "Example of a file:
  rules:
  - {types: [send-mail], maxAge: 7d}
  - {category: metric, truncate: true}
  - {category: chat, maxIdle: 24h}
  - {category: config, keepLast: 1}
  maxAge: 30d  # entries without tags, and truncated streams; other streams are kept";

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the retention, in the format that `set` reads.
    Get(OrDataDir<status::Options>),
    /// Count the entries that a file's retention would remove now. It reads the whole log, and changes nothing.
    #[command(mut_arg("timeout", long_timeout), after_help = EXAMPLE)]
    Plan {
        /// YAML or JSON with the fields of spec.retention; - for standard input.
        file: PathBuf,
        #[command(flatten)]
        options: Options,
    },
    /// Replace the rules and the default retention. On Kubernetes, edit spec.retention instead.
    #[command(mut_arg("timeout", long_timeout), after_help = EXAMPLE)]
    Set {
        /// YAML or JSON with the fields of spec.retention; - for standard input.
        file: PathBuf,
        /// Set it even if it removes entries that the log has now.
        #[arg(long)]
        yes: bool,
        /// Accept that a lower default retention has no grace period in a log without rules.
        #[arg(long)]
        allow_immediate: bool,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Get(options) => show(&options.resolve()).await,
        Command::Plan { file, options } => {
            let retention = file::read(&file)?;
            print_plan(&plan(&retention, &options).await?, &retention, options.output)
        }
        Command::Set { file, yes, allow_immediate, options } => {
            let retention = file::read(&file)?;
            if !yes {
                let plan = plan(&retention, &options).await?;
                let removed: u64 =
                    plan.by_rule.iter().chain(&plan.by_default).map(|count| count.entries).sum();
                if removed > 0 || plan.lower_bound {
                    bail!(
                        "not set: it would remove entries ({removed} or more). See `synod admin retention plan`, then add --yes"
                    );
                }
            }
            if !allow_immediate && lacks_grace_period(&retention, &options).await? {
                bail!(
                    "not set: a log without rules has no grace period, so this lower default retention could not be undone. \
                     To apply it at once, add --allow-immediate"
                );
            }
            set(retention, &options).await?;
            let history = options.status().await?.history.unwrap_or_default();
            match (options.output, status::describe_grace(&history)) {
                (Format::Json, _) => print_done(json!({"grace_left_ms": history.grace_left_ms})),
                (Format::Text, Some(grace)) => print_done(format_args!("the retention is set; {grace}")),
                (Format::Text, None) => print_done("the retention is set"),
            }
        }
    }
}

/// Whether the log would keep less at once, although the file asks for a grace period.
async fn lacks_grace_period(wanted: &Retention, options: &Options) -> anyhow::Result<bool> {
    if !wanted.policy.rules.is_empty() || wanted.policy.grace_period_ms == Some(0) {
        return Ok(false);
    }
    let status = options.status().await?;
    let has_rules =
        status.history.and_then(|history| history.policy).is_some_and(|policy| !policy.rules.is_empty());
    let (old, new) =
        (status.settings.and_then(|settings| settings.retention).unwrap_or_default(), wanted.default);
    let limits = [(old.entries, new.entries), (old.bytes, new.bytes), (old.age_ms, new.age_ms)];
    let is_lower = limits.iter().any(|(old, new)| new.unwrap_or(u64::MAX) < old.unwrap_or(u64::MAX));
    Ok(is_lower && !has_rules && status.last_index > 0)
}

async fn show(options: &status::Options) -> anyhow::Result<()> {
    let status = status::fetch_status(options).await?;
    let settings = status.settings.context("this member belongs to no cluster yet")?;
    let history = status.history.context("this member has no log yet, or the grant lacks allConsumers")?;
    let grace = status::describe_grace(&history);
    let (policy, default) = (history.policy.unwrap_or_default(), settings.retention.unwrap_or_default());
    let document = Document::from(Retention { policy, default });
    if options.output == Format::Json {
        return print_json(&document);
    }
    print_line(serde_yaml::to_string(&document)?.trim_end())?;
    grace.map_or(Ok(()), |grace| print_line(format_args!("# {grace}")))
}

pub(crate) async fn set(Retention { policy, default }: Retention, options: &Options) -> anyhow::Result<()> {
    let (mut admin, cluster_id) = (options.member.admin()?, options.status().await?.cluster_id);
    anyhow::ensure!(!cluster_id.is_empty(), "this member belongs to no cluster yet");
    let request = SetRetentionRequest { cluster_id, policy: Some(policy), retention: Some(default) };
    options.send(request, async |request| admin.set_retention(request).await).await.map(drop)
}

async fn plan(retention: &Retention, options: &Options) -> anyhow::Result<PlanRetentionResponse> {
    let mut admin = options.member.admin()?;
    let request =
        PlanRetentionRequest { policy: Some(retention.policy.clone()), retention: Some(retention.default) };
    options.send(request, async |request| admin.plan_retention(request).await).await
}

fn print_plan(plan: &PlanRetentionResponse, retention: &Retention, output: Format) -> anyhow::Result<()> {
    let (kept, by_default) = (plan.kept.unwrap_or_default(), plan.by_default.unwrap_or_default());
    if output == Format::Json {
        return print_response(plan);
    }
    let mut table = status::table(presets::NOTHING);
    table.set_header(["RESULT", "ENTRIES", "SIZE"]);
    let rules = retention.policy.rules.iter().map(|rule| match &rule.category {
        Some(category) => format!("removed: category {category}"),
        None if rule.truncate => "removed: other streams".to_owned(),
        None => format!("removed: types {}", rule.types.join(", ")),
    });
    let others = [("removed: default".to_owned(), &by_default), ("kept".to_owned(), &kept)];
    for (result, count) in rules.zip(&plan.by_rule).chain(others) {
        table.add_row([result, count.entries.to_string(), HumanBytes(count.bytes).to_string()]);
    }
    status::print(&table)?;
    if plan.lower_bound {
        print_line("keepLast and maxIdle may remove more: they have too many streams to count.")?;
    }
    Ok(())
}
