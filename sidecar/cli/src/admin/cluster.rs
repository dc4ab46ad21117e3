//! Changes of the membership and the settings without an operator, through the socket in a member's data directory.

use crate::connect::{DataDir, parse_cluster, parse_digest, parse_member};
use crate::failure::{OutputFailed, UnknownOutcome, print_done};
use crate::output::print_response;
use crate::units;
use anyhow::Context;
use bytes::Bytes;
use clap::{Args, Subcommand};
use std::time::Duration;
use synod_client::{MemberState, Reason, Resource};
use synod_paxos::{ClusterId, MemberId};
use synod_proto::admin::v1::{
    AbandonFileRequest, AcceptLossRequest, ChangeRequest, ChangeResponse, ChangeSettingsRequest,
    GenesisMember, InitializeRequest, JoinRequest, RenewRequest, ResetClockRequest, TransferLeaderRequest,
};
use synod_proto::v1::{Election, Reads, Settings, StatusRequest, StatusResponse};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Form a cluster: give every bootstrap member the same cluster id and list.
    Initialize(Initialize),
    /// Tell an empty member which cluster it will join.
    Join(Join),
    /// Add a member that has joined; it follows the log without a vote. Run it at the leader.
    AddLearner(AddLearner),
    /// Turn a learner that has caught up into a voter. Run it at the leader.
    AddVoter(Change),
    /// Remove a member permanently; returns when its vote is no longer needed. Run it at the leader.
    Remove(Change),
    /// Transfer leadership to another voter. Run it at the leader.
    TransferLeader(TransferLeader),
    /// Show the settings that all members share, or change them by an entry in the log.
    Settings(ChangeSettings),
    /// Give a member that was removed, or that has never been active, a new identity.
    Renew(Renew),
    /// For `kubectl synod plan`: compares the declarations on standard input with the log.
    #[command(hide = true)]
    CheckSpec(crate::admin_request::Options),
    /// Give up a history file that all members and the backup have lost. Its entries are gone permanently.
    ///
    /// Its tombstones are lost too: erasures are repeated, but delete again the streams that were not purged yet. Earlier entries stay, but
    /// any stream may now be incomplete: reads and conditions that begin before the end of the gap, and claims of queues that may
    /// have had jobs there, fail with COMPACTED until `admin accept-loss --lost-files`. `read --retained-only` prints what remains.
    AbandonFile {
        /// The file's name; `status -o json` shows it in history.missing_files or history.tiering.damaged_files.
        name: String,
        /// Give it up even if its erasures cannot be repeated, so that erased entries may come back.
        #[arg(long)]
        undo_erasures: bool,
        #[command(flatten)]
        data_dir: DataDir,
    },
    /// Let readers continue without entries that are gone. Streams that had such entries then load without them.
    AcceptLoss(AcceptLoss),
    /// Let schedules continue from now, after clocks that ran ahead were corrected.
    ///
    /// Ticks that were appended too early are appended again when their time comes.
    ResetClock {
        #[command(flatten)]
        data_dir: DataDir,
    },
}

#[derive(Clone, Debug, Args)]
#[command(group = clap::ArgGroup::new("losses").required(true).multiple(true))]
pub(crate) struct AcceptLoss {
    #[command(flatten)]
    data_dir: DataDir,
    /// What the default retention removed while a rule truncated this category; may be repeated.
    #[arg(long = "category", value_name = "NAME", group = "losses")]
    categories: Vec<String>,
    /// What the default retention removed before this type had a rule; may be repeated.
    #[arg(long = "type", value_name = "TYPE", group = "losses")]
    types: Vec<String>,
    /// The entries of the history files that were abandoned.
    #[arg(long, group = "losses")]
    lost_files: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Initialize {
    #[command(flatten)]
    data_dir: DataDir,
    /// The new cluster's id: one UUID for all members.
    #[arg(long, value_parser = parse_cluster, value_name = "UUID")]
    cluster_id: ClusterId,
    /// A bootstrap member, as its own `status` shows it; give each of them.
    #[arg(long = "member", required = true, value_parser = parse_bootstrap_member, value_name = "ID=NAME")]
    members: Vec<(u64, String)>,
    /// The time between two heartbeats; at least 20ms.
    #[arg(long, default_value = "100ms", value_name = "DURATION", value_parser = units::parse_duration)]
    heartbeat: Duration,
    /// How long members wait for a silent leader; ten heartbeats to 1m.
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = units::parse_duration)]
    election_timeout: Duration,
    /// Let the leader serve reads under a lease, without a round trip to its peers.
    #[arg(long)]
    leases: bool,
}

/// Relays what the operator would ask, for the plugin, which has no certificate. Each message is a line of protobuf in hex.
async fn check_spec(options: &crate::admin_request::Options) -> anyhow::Result<()> {
    use prost::Message;
    let input = hex::decode(std::io::read_to_string(std::io::stdin())?.trim())?;
    let declarations = synod_proto::admin::v1::JobDeclarations::decode(&input[..])?;
    let mut admin = options.member.admin()?;
    let results = options.send(declarations, async |request| admin.check_jobs(request).await).await?;
    let status = options.status().await?;
    print_done([status.encode_to_vec(), results.encode_to_vec()].map(hex::encode).join("\n"))
}

fn parse_bootstrap_member(text: &str) -> Result<(u64, String), String> {
    let (id, name) = text.split_once('=').ok_or("write it as ID=NAME")?;
    Ok((parse_member(id)?, name.to_owned()))
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Join {
    #[command(flatten)]
    data_dir: DataDir,
    /// The cluster's id.
    #[arg(long, value_parser = parse_cluster, value_name = "UUID")]
    cluster_id: ClusterId,
    /// The cluster's genesis digest; `status -o json` of a member shows it.
    #[arg(long, value_parser = parse_digest, value_name = "HEX")]
    genesis_digest: [u8; 32],
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    data_dir: DataDir,
    /// The member.
    #[arg(long, value_parser = parse_member, value_name = "ID")]
    member: u64,
    /// An id for the operation: a retry with the same id returns the first outcome.
    #[arg(long, value_name = "UUID")]
    operation: Option<uuid::Uuid>,
    /// The version of the configuration that the change was planned from; by default the newest.
    #[arg(long, value_name = "N")]
    expected_version: Option<u64>,
    /// How long to retry while the member has not caught up, or an earlier change is not in force yet, such
    /// as 30s or 5m.
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = units::parse_wait)]
    timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AddLearner {
    #[command(flatten)]
    change: Change,
    /// Its name, for people.
    #[arg(long)]
    name: String,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct TransferLeader {
    #[command(flatten)]
    data_dir: DataDir,
    /// The new leader; by default the most caught-up voter.
    #[arg(long, value_parser = parse_member, value_name = "ID")]
    to: Option<u64>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ChangeSettings {
    #[command(flatten)]
    data_dir: DataDir,
    /// Let the leader serve reads under a lease, without a round trip to its peers.
    #[arg(long, value_name = "true|false")]
    leases: Option<bool>,
    /// How far two members' clocks may differ in rate, in percent.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=20))]
    clock_drift_percent: Option<u32>,
    /// The time between two heartbeats; at least 20ms.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    heartbeat: Option<Duration>,
    /// How long members wait for a silent leader; ten heartbeats to 1m.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    election_timeout: Option<Duration>,
    /// Size of the session table: sessions and their responses together.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    session_rows: Option<u32>,
    /// How long a session may be idle before it expires, such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    session_idle: Option<Duration>,
    /// Retain this many of the newest entries; 0: all.
    #[arg(long, value_name = "N")]
    retain_entries: Option<u64>,
    /// Retain this many of the newest stored bytes, such as 10GiB; 0: all.
    #[arg(long, value_name = "SIZE", value_parser = units::parse_bytes)]
    retain_bytes: Option<u64>,
    /// Retain entries that are younger than this, such as 7d; 0: all.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    retain_age: Option<Duration>,
    /// Retain entries with an idempotency key for at least this long, such as 10m, so that retries are recognized.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    deduplication_window: Option<Duration>,
    /// Seal entries into a history file after this many stored bytes; 1KiB to 64MiB.
    #[arg(long, value_name = "SIZE", value_parser = units::parse_bytes)]
    seal_bytes: Option<u64>,
    /// Raise the format level by one, once every member runs a version that reads it. It never falls, and older versions
    /// can no longer start on the log. Run it at the leader.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    format_level: Option<u32>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Renew {
    #[command(flatten)]
    data_dir: DataDir,
    /// The id that the member has now: a guard against the wrong disk.
    #[arg(long, value_parser = parse_member, value_name = "ID")]
    member: u64,
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Initialize(options) => initialize(options).await,
        Command::Join(options) => join(options).await,
        Command::AddLearner(AddLearner { change, name }) => {
            change_members(change, Kind::AddLearner(name)).await
        }
        Command::AddVoter(options) => change_members(options, Kind::Promote).await,
        Command::Remove(options) => change_members(options, Kind::Remove).await,
        Command::TransferLeader(options) => transfer_leadership(options).await,
        Command::Settings(options) => show_or_change_settings(options).await,
        Command::CheckSpec(options) => check_spec(&options).await,
        Command::Renew(options) => renew(options).await,
        Command::AbandonFile { name, undo_erasures, data_dir } => {
            abandon_file(name, undo_erasures, &data_dir).await
        }
        Command::ResetClock { data_dir } => reset_clock(data_dir).await,
        Command::AcceptLoss(options) => accept_loss(options).await,
    }
}

async fn initialize(options: Initialize) -> anyhow::Result<()> {
    let members = options.members.into_iter().map(|(member, name)| GenesisMember { member, name });
    let (heartbeat_ms, timeout_ms) =
        (election_millis(options.heartbeat), election_millis(options.election_timeout));
    let request = InitializeRequest {
        cluster_id: Bytes::copy_from_slice(&options.cluster_id.0),
        members: members.collect(),
        alpha: 0,
        settings: Some(Settings {
            election: Some(Election { heartbeat_ms, timeout_ms }),
            reads: Some(Reads { leases: options.leases, ..Reads::default() }),
            ..Settings::default()
        }),
    };
    let response =
        options.data_dir.admin()?.initialize(request).await.map_err(|s| options.data_dir.explain(s))?;
    let digest = hex::encode(&response.into_inner().genesis_digest);
    print_done(format_args!("initialized, genesis {digest}"))
}

async fn join(options: Join) -> anyhow::Result<()> {
    let request = JoinRequest {
        cluster_id: Bytes::copy_from_slice(&options.cluster_id.0),
        genesis_digest: Bytes::copy_from_slice(&options.genesis_digest),
    };
    options.data_dir.admin()?.join(request).await.map_err(|status| options.data_dir.explain(status))?;
    print_done("joined: add this member as a learner now, through the leader")
}

async fn status(data_dir: &DataDir) -> anyhow::Result<StatusResponse> {
    Ok(data_dir
        .admin()?
        .status(StatusRequest {})
        .await
        .map_err(|status| data_dir.explain(status))?
        .into_inner())
}

enum Kind {
    AddLearner(String),
    Promote,
    Remove,
}

async fn propose(
    data_dir: &DataDir,
    kind: &Kind,
    request: ChangeRequest,
) -> anyhow::Result<Result<ChangeResponse, Status>> {
    let mut admin = data_dir.admin()?;
    let mut request = Request::new(request);
    request.set_timeout(Duration::from_secs(30));
    let response = match kind {
        Kind::AddLearner(_) => admin.add_learner(request).await,
        Kind::Promote => admin.promote(request).await,
        Kind::Remove => admin.remove_member(request).await,
    };
    Ok(response.map(tonic::Response::into_inner))
}

async fn change_members(options: Change, kind: Kind) -> anyhow::Result<()> {
    let deadline = Instant::now() + options.timeout;
    let current = status(&options.data_dir).await?;
    let version = current.configuration.as_ref().map(|configuration| configuration.version);
    let version = options.expected_version.or(version);
    let expected_version = version.context("this member belongs to no cluster yet")?;
    let operation = options.operation.unwrap_or_else(uuid::Uuid::new_v4);
    let name = match &kind {
        Kind::AddLearner(name) => name.clone(),
        Kind::Promote | Kind::Remove => String::new(),
    };
    let request = ChangeRequest {
        cluster_id: current.cluster_id.clone(),
        expected_version,
        operation_id: Bytes::copy_from_slice(operation.as_bytes()),
        member: options.member,
        name,
    };
    let mut decided = true;
    loop {
        let (waits_for, is_rejected) = match propose(&options.data_dir, &kind, request.clone()).await? {
            Ok(done) if !done.in_force => {
                ("the configuration is chosen, but not in force yet".to_owned(), false)
            }
            Ok(done) if matches!(kind, Kind::Remove) && !done.retired => {
                ("the member is removed, but its vote is still needed".to_owned(), false)
            }
            Ok(done) => {
                let made = done.configuration.context("the member returned no configuration")?;
                return print_done(format_args!("configuration {} is in force", made.version));
            }
            Err(rejected) => {
                let error = synod_client::wire::error(&rejected);
                let must_wait = error.reason == Reason::Conflict
                    && matches!(error.resource, Resource::Learner | Resource::PendingChange);
                // A retry of the same operation returns the first outcome.
                let is_transient = must_wait
                    || matches!(error.reason, Reason::NoLeader | Reason::OutcomeUnknown | Reason::Deadline);
                // A leader that removes itself responds as long as it leads, and is inactive after that.
                let is_self = current.member == options.member;
                if matches!(kind, Kind::Remove) && is_self && error.state == Some(MemberState::Removed) {
                    return print_done("this member is removed");
                }
                if !is_transient {
                    return Err(options.data_dir.explain(rejected));
                }
                (error.message, must_wait)
            }
        };
        // An earlier attempt may be in flight, and be the change that this one waits for.
        decided &= is_rejected;
        if Instant::now() + RETRY_DELAY >= deadline {
            let message = format!("gave up after {:?} (operation {operation}): {waits_for}", options.timeout);
            return Err(if decided { anyhow::anyhow!(message) } else { UnknownOutcome(message).into() });
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn transfer_leadership(options: TransferLeader) -> anyhow::Result<()> {
    let current = status(&options.data_dir).await?;
    let request = TransferLeaderRequest { cluster_id: current.cluster_id.clone(), to: options.to };
    let response =
        options.data_dir.admin()?.transfer_leader(request).await.map_err(|s| options.data_dir.explain(s))?;
    print_done(format_args!("{} leads", crate::status::name_of(&current, response.into_inner().leader)))
}

/// Shows what is in force; with anything to change, changes that first.
async fn show_or_change_settings(options: ChangeSettings) -> anyhow::Result<()> {
    let current = status(&options.data_dir).await?;
    let now = current.settings.context("this member knows no settings yet: it belongs to no cluster")?;
    let mut wanted = now;
    let election = wanted.election.get_or_insert_default();
    set(&mut election.heartbeat_ms, options.heartbeat.map(election_millis));
    set(&mut election.timeout_ms, options.election_timeout.map(election_millis));
    let reads = wanted.reads.get_or_insert_default();
    set(&mut reads.leases, options.leases);
    set(&mut reads.clock_drift_percent, options.clock_drift_percent.map(Some));
    let limits = wanted.limits.get_or_insert_default();
    set(&mut limits.session_rows, options.session_rows);
    set(&mut limits.session_idle_ms, options.session_idle.map(units::millis));
    let retention = wanted.retention.get_or_insert_default();
    let bound = |value: Option<u64>| value.map(|n| (n > 0).then_some(n));
    set(&mut retention.entries, bound(options.retain_entries));
    set(&mut retention.bytes, bound(options.retain_bytes));
    set(&mut retention.age_ms, bound(options.retain_age.map(units::millis)));
    set(&mut retention.deduplication_window_ms, options.deduplication_window.map(units::millis).map(Some));
    set(&mut wanted.seal_bytes, options.seal_bytes.map(Some));
    set(&mut wanted.format_level, options.format_level.map(Some));
    if wanted == now {
        return print_response(&now);
    }
    let request = ChangeSettingsRequest {
        cluster_id: current.cluster_id,
        expected_version: now.version,
        settings: Some(wanted),
    };
    let response =
        options.data_dir.admin()?.change_settings(request).await.map_err(|s| options.data_dir.explain(s))?;
    let changed = response.into_inner().settings.context("the member returned no settings")?;
    let done = || OutputFailed(format!("version {} of the settings is in force", changed.version));
    print_response(&changed).with_context(done)
}

/// Converts to milliseconds, saturating: the member rejects what is out of range.
fn election_millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

async fn renew(options: Renew) -> anyhow::Result<()> {
    let request = RenewRequest { member: options.member, ..RenewRequest::default() };
    let response =
        options.data_dir.admin()?.renew(request).await.map_err(|status| options.data_dir.explain(status))?;
    print_done(format_args!("this disk is member {} now", MemberId(response.into_inner().member)))
}

async fn abandon_file(name: String, undo_erasures: bool, data_dir: &DataDir) -> anyhow::Result<()> {
    let response = data_dir.admin()?.abandon_file(AbandonFileRequest { name, undo_erasures }).await;
    let entries = response.map_err(|status| data_dir.explain(status))?.into_inner().entries;
    eprintln!("warning: its tombstones are lost too: repeat the deletions that were not purged yet");
    eprintln!(
        "warning: reads, conditions and queues that may need its entries fail with COMPACTED until you run \
         `synod admin accept-loss --lost-files`"
    );
    print_done(format_args!("the file is abandoned, and {entries} entries are lost"))
}

async fn reset_clock(data_dir: DataDir) -> anyhow::Result<()> {
    let response = data_dir.admin()?.reset_clock(ResetClockRequest {}).await;
    match &response.map_err(|status| data_dir.explain(status))?.into_inner().schedules[..] {
        [] => print_done("no schedule is ahead of the clocks"),
        names => print_done(format_args!("these schedules continue from now: {}", names.join(", "))),
    }
}

async fn accept_loss(options: AcceptLoss) -> anyhow::Result<()> {
    let AcceptLoss { data_dir, categories, types, lost_files } = options;
    let request = AcceptLossRequest { categories, types, lost_files };
    data_dir.admin()?.accept_loss(request).await.map_err(|status| data_dir.explain(status))?;
    print_done("the loss is accepted: readers get the entries that remain")
}
