//! `machine`: shows replicated state machines and their replicas, and changes what the log stores about them.

use super::Format;
use super::connect::rpc;
use super::failure::print_line;
use super::filter::{Filter, describe_query, to_wire};
use super::output::{print_change, print_response};
use super::status::{Options, enum_word, print, table};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use comfy_table::{ContentArrangement, presets};
use std::time::{Duration, SystemTime};
use synod_client::{Client, Query};
use synod_proto::v1::machines_client::MachinesClient;
use synod_proto::v1::{
    ListMachinesRequest, MachineInfo, ReplicaInfo, TombstoneCategories, UpdateMachineRequest,
    UpdateMachineResponse,
};

/// Replicated state machines. An application runs replicas of a machine with an SDK, and each replica applies the same commands
/// to its own copy of the state. The members compare the replicas, and stop one whose state differs.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// List the machines, and the release, lag and state of each replica.
    ///
    /// A replica is `agreed` if its state was equal to another one at the last comparison, and `unverified` if it has not been
    /// compared. It `differs` if it agreed before, and nothing shows which replica is wrong. One that has `stopped` applies nothing.
    List(Options),
    /// Change the commands of a machine, or let a stopped release start.
    ///
    /// A filter replaces the machine's whole query, so name every type that is to remain a command. It applies to the entries that
    /// are appended later: earlier entries of an added type are skipped.
    Update(Box<Update>),
    /// Forget a machine, and keep its checkpoints.
    ///
    /// Any client may then save checkpoints under its name again. Stop its replicas first, because a running one registers the
    /// machine again.
    Unregister(Target),
}

#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    #[command(flatten)]
    common: Options,
    /// The machine's name, as `list` shows it. Default: `default`, and for a remote client `GRANT/default`.
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  synod machine update bank --type deposit --type withdrawal")]
#[command(group = ArgGroup::new("change").args(Filter::OPTIONS)
    .args(["all_entries", "tombstones", "accept_release", "clear_stops"]).multiple(true).required(true))]
pub(super) struct Update {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    filter: Filter,
    /// Make every later entry a command.
    #[arg(long, conflicts_with_all = Filter::OPTIONS, help_heading = "Filter")]
    all_entries: bool,
    /// Also deliver the later deletions and erasures of these categories, separated by commas. A machine that got those of all
    /// categories no longer does; for that effect alone, give no category.
    #[arg(long, value_name = "CATEGORY", num_args = 0..=1, value_delimiter = ',')]
    tombstones: Option<Vec<String>>,
    /// Let this release start although it was stopped, and no longer compare its digests with those of other releases. Use it only
    /// if the release computes another digest of the same state.
    #[arg(long, value_name = "RELEASE", value_parser = NonEmptyStringValueParser::new())]
    accept_release: Option<String>,
    /// Remove the stopped replicas from the list, which ends their alert. A blocked release stays blocked.
    #[arg(long)]
    clear_stops: bool,
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List(common) => common.with_client(list).await,
        Command::Update(options) => update(*options).await,
        Command::Unregister(target) => unregister(target).await,
    }
}

async fn list(client: &Client, output: Format) -> anyhow::Result<()> {
    let response = rpc!(client, MachinesClient::list_machines, ListMachinesRequest::default()).await?;
    if output == Format::Json {
        return print_response(&response);
    }
    for (position, machine) in response.machines.iter().enumerate() {
        if position > 0 {
            print_line("")?;
        }
        print_machine(machine)?;
    }
    if !response.unchecked.is_empty() {
        return print_line(&response.unchecked);
    }
    if response.machines.is_empty() {
        return print_line("There is no machine: an application registers one when it starts a replica.");
    }
    Ok(())
}

async fn update(options: Update) -> anyhow::Result<()> {
    let Update { target, filter, all_entries, tombstones, accept_release, clear_stops } = options;
    let query = if all_entries { Some(Query::all()) } else { filter.query() };
    let request = UpdateMachineRequest {
        query: query.as_ref().map(to_wire),
        tombstones: tombstones.map(|categories| TombstoneCategories { categories }),
        accept_release: accept_release.unwrap_or_default(),
        clear_stops,
        ..UpdateMachineRequest::default()
    };
    let response = target.send(request).await?;
    let machine = response.machine.clone().unwrap_or_default();
    // A filter replaces the query, so the user must see what has remained of it.
    let text = format!("machine {} is updated; its commands: {}", machine.name, describe_commands(&machine));
    print_change(target.common.output, text, &response)
}

async fn unregister(target: Target) -> anyhow::Result<()> {
    let response = target.send(UpdateMachineRequest { unregister: true, ..Default::default() }).await?;
    let name = target.name.as_deref().unwrap_or("default");
    let text = format!("machine {name} is unregistered; its checkpoints remain");
    print_change(target.common.output, text, &response)
}

impl Target {
    async fn send(&self, change: UpdateMachineRequest) -> anyhow::Result<UpdateMachineResponse> {
        let request = UpdateMachineRequest { name: self.name.clone().unwrap_or_default(), ..change };
        let member = &self.common.member;
        let response = rpc!(&member.client()?, MachinesClient::update_machine, request).await;
        response.map_err(|error| member.explain(error))
    }
}

fn print_machine(machine: &MachineInfo) -> anyhow::Result<()> {
    let rows = [
        ("machine", machine.name.clone()),
        ("commands", describe_commands(machine)),
        ("tombstones", describe_tombstones(machine)),
        ("checkpoint", describe_checkpoint(machine, SystemTime::now())),
        ("blocked releases", machine.blocked_releases.join(", ")),
        ("replicas", machine.replicas.len().to_string()),
    ];
    let mut fields = table(presets::NOTHING);
    let rows = rows.into_iter().filter(|(_, value)| !value.is_empty());
    fields.add_rows(rows.map(|(name, value)| [name.to_owned(), value]));
    print(&fields)?;
    if machine.replicas.is_empty() { Ok(()) } else { print_replicas(&machine.replicas) }
}

fn print_replicas(replicas: &[ReplicaInfo]) -> anyhow::Result<()> {
    let mut table = table(presets::NOTHING);
    // No cell is wrapped, so that a release can be copied into --accept-release.
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["POD", "RELEASE", "LAG", "STATE"]);
    for replica in replicas {
        let ReplicaInfo { pod, release, lag, .. } = replica;
        table.add_row([pod.clone(), release.clone(), lag.to_string(), enum_word(replica.state())]);
    }
    print_line("")?;
    print(&table)?;
    for replica in replicas.iter().filter(|replica| !replica.reason.is_empty()) {
        print_line(format_args!("{}: {}", replica.pod, replica.reason))?;
    }
    Ok(())
}

fn describe_commands(machine: &MachineInfo) -> String {
    describe_query(&machine.query.clone().unwrap_or_default())
}

/// The categories whose deletions and erasures the machine gets; empty if it gets none.
fn describe_tombstones(machine: &MachineInfo) -> String {
    if machine.all_tombstones {
        return "of all categories".to_owned();
    }
    let categories = machine.tombstones.iter().map(String::as_str);
    Vec::from_iter(categories.map(|name| if name.is_empty() { "tags without a category" } else { name }))
        .join(", ")
}

fn describe_checkpoint(machine: &MachineInfo, now: SystemTime) -> String {
    let Some(checkpoint) = &machine.checkpoint else { return "none".to_owned() };
    let mut text = format!("index {}, {} bytes", checkpoint.index, checkpoint.length);
    if let Some(saved) = machine.checkpoint_time.and_then(|time| SystemTime::try_from(time).ok()) {
        let age = Duration::from_secs(now.duration_since(saved).unwrap_or_default().as_secs());
        text.push_str(&format!(", {} old", humantime::format_duration(age)));
    }
    if machine.valid_through > checkpoint.index {
        text.push_str(&format!(", valid through index {}", machine.valid_through));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::v1::Checkpoint;

    #[test]
    fn checkpoint_has_its_age_and_the_index_through_which_it_is_valid() {
        let saved = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
        let mut machine = MachineInfo::default();
        assert_eq!(describe_checkpoint(&machine, saved), "none");
        machine.checkpoint = Some(Checkpoint { index: 7, length: 12, ..Checkpoint::default() });
        machine.valid_through = 7;
        assert_eq!(describe_checkpoint(&machine, saved), "index 7, 12 bytes");
        (machine.checkpoint_time, machine.valid_through) = (Some(saved.into()), 9);
        let later = saved + Duration::from_millis(90_500);
        assert_eq!(
            describe_checkpoint(&machine, later),
            "index 7, 12 bytes, 1m 30s old, valid through index 9"
        );
        // The clock of the user's computer may be behind that of the log.
        assert!(describe_checkpoint(&machine, SystemTime::UNIX_EPOCH).contains(", 0s old"));
    }
}
