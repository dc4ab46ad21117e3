//! Scales a dev cluster and replaces its members, through the configuration entries that the operator would propose.
//!
//! Each step is chosen from the leader's current configuration. A step whose outcome is unknown, as after a failover, can
//! therefore be repeated, and running a command again completes it (docs: design/tools.md, "The dev cluster").

use super::Target;
use super::cluster::{Cluster, MAX_MEMBERS};
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_client::Client;
use synod_client::wire::{channel, error};
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::admin::v1::{ChangeRequest, JoinRequest, TransferLeaderRequest};
use synod_proto::v1::{Configuration, HistoryRequest, MemberState, StatusRequest, StatusResponse};
use synod_server::ADMIN_SOCKET;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

/// How long the addition or removal of one member may take.
const CHANGE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long one step may take. A leader that is paused meanwhile would never respond.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Adds members, or removes those with the highest numbers. Returns a line for each new configuration.
pub(super) async fn scale(cluster: &Cluster, replicas: u8) -> anyhow::Result<String> {
    ensure!((1..=MAX_MEMBERS).contains(&replicas), "a dev cluster has 1 to {MAX_MEMBERS} members");
    cluster.check_size(replicas)?;
    let _exclusive = cluster.lock().await;
    let (current, desired) = (cluster.size(), usize::from(replicas));
    let healthy = cluster.healthy_members().await;
    // New members are healthy, so only the present size and those on the way down can lack a quorum.
    for size in desired.min(current)..=current {
        ensure!(
            is_quorum(&healthy, size),
            "members 0 to {} would have no quorum: start, resume or heal them first",
            size - 1
        );
    }
    let first_version = retry(|| Leader::find(cluster)).await?.configuration.version;
    let staying: Vec<usize> = healthy.into_iter().filter(|number| *number < desired).collect();
    // An interrupted command may have left one of them without a vote.
    for number in &staying {
        add(cluster, *number).await?;
    }
    for number in (desired..current).rev() {
        retry(|| check_files(cluster, &staying)).await?;
        retry(|| try_remove(cluster, number))
            .await
            .with_context(|| format!("cannot remove member {number}"))?;
        cluster.delete_member(number).await?;
        cluster.set_size(number)?;
    }
    for number in current..desired {
        cluster.set_size(number + 1)?;
        cluster.start_member(number).await?;
        add(cluster, number).await?;
    }
    retry(|| describe_changes(cluster, first_version)).await
}

/// Kills a member, deletes its data, and replaces it by a new member with the same number.
pub(super) async fn wipe(cluster: &Cluster, number: usize) -> anyhow::Result<()> {
    let _exclusive = cluster.lock().await;
    cluster.check_number(number)?;
    let mut others = cluster.healthy_members().await;
    others.retain(|other| *other != number);
    ensure!(
        is_quorum(&others, cluster.size()),
        "without member {number} there is no quorum to replace it: scale to at least 3 members, and start, resume or heal \
         the others first"
    );
    // A member that an interrupted command left without a vote would be no part of that quorum.
    for other in &others {
        add(cluster, *other).await?;
    }
    retry(|| check_files(cluster, &others)).await?;
    cluster.delete_member(number).await?;
    cluster.start_member(number).await?;
    add(cluster, number).await
}

/// Makes a running member a voter, in place of any former member with its number, and waits until it is ready.
pub(super) async fn add(cluster: &Cluster, number: usize) -> anyhow::Result<()> {
    retry(|| try_add(cluster, number)).await.with_context(|| format!("cannot add member {number}"))
}

/// Whether the healthy members include a majority of the first `size` members.
fn is_quorum(healthy: &[usize], size: usize) -> bool {
    healthy.iter().filter(|number| **number < size).count() > size / 2
}

/// The number of a configured member. A data directory from elsewhere keeps its name, and runs as member 0.
fn number_of(name: &str) -> usize {
    name.strip_prefix("dev-").and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Repeats an attempt until it succeeds. At the timeout, the last error says what it was waiting for.
async fn retry<T, F: Future<Output = anyhow::Result<T>>>(attempt: impl Fn() -> F) -> anyhow::Result<T> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let error = match timeout(STEP_TIMEOUT, attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        if Instant::now() > deadline {
            let seconds = CHANGE_TIMEOUT.as_secs();
            bail!("gave up after {seconds} s ({error:#}): end the faults in `synod dev show`, and try again");
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Fails while one of the members lacks a checkpoint or a history file. They fetch those in the background, also after they have
/// begun to vote, so a member that is about to be deleted may have the only copy.
async fn check_files(cluster: &Cluster, members: &[usize]) -> anyhow::Result<()> {
    for &number in members {
        let missing = missing_files(cluster, number).await?;
        if missing.is_empty() {
            continue;
        }
        // A file that every member has lost is no reason to wait.
        for other in 0..cluster.size() {
            let missing_there = missing_files(cluster, other).await.unwrap_or_default();
            ensure!(
                missing.is_subset(&missing_there),
                "member {number} lacks a checkpoint or a history file that member {other} may have"
            );
        }
    }
    Ok(())
}

/// Descriptions of the listed files that a member lacks, which are the same at every member.
async fn missing_files(cluster: &Cluster, number: usize) -> anyhow::Result<BTreeSet<String>> {
    let checkpoints = Client::connect(cluster.socket(number))?.checkpoints().list_all().await?;
    let (_, status) = connect(cluster, number).await?;
    let mut missing = BTreeSet::from_iter(
        checkpoints.iter().filter(|listed| !listed.here).map(|listed| format!("{listed:?}")),
    );
    missing.extend(status.history.unwrap_or_default().missing_files.iter().map(|file| format!("{file:?}")));
    Ok(missing)
}

/// Takes the next step of an addition. Fails until the addition is complete.
async fn try_add(cluster: &Cluster, number: usize) -> anyhow::Result<()> {
    let mut leader = Leader::find(cluster).await?;
    let (mut admin, status) = connect(cluster, number).await?;
    let configured = leader.configuration.members.iter().find(|member| number_of(&member.name) == number);
    let response = match configured {
        // An empty disk has forgotten its votes, so it has a new id, and the former id must leave.
        Some(former) if former.member != status.member => {
            let request = leader.change(former.member);
            leader.admin.remove_member(request).await.map(drop)
        }
        None if status.state() == MemberState::Uninitialized => {
            let StatusResponse { cluster_id, genesis_digest, .. } = leader.status;
            admin.join(JoinRequest { cluster_id, genesis_digest }).await.map(drop)
        }
        None => {
            let request = ChangeRequest { name: status.name, ..leader.change(status.member) };
            leader.admin.add_learner(request).await.map(drop)
        }
        Some(learner) if !learner.voter => {
            let request = leader.change(learner.member);
            leader.admin.promote(request).await.map(drop)
        }
        Some(_) => {
            ensure!(leader.status.configuration_in_force, "the configuration is not in force yet");
            ensure!(status.ready, "it is not ready: {}", status.reason);
            return Ok(());
        }
    };
    response.map_err(|status| error(&status))?;
    bail!("it does not vote yet")
}

/// Takes the next step of the removal of the last member. Fails until its data may be deleted.
async fn try_remove(cluster: &Cluster, number: usize) -> anyhow::Result<()> {
    let mut leader = Leader::find(cluster).await?;
    let members = &leader.configuration.members;
    let Some(leaving) = members.iter().find(|member| number_of(&member.name) == number) else {
        ensure!(leader.status.configuration_in_force, "the configuration is not in force yet");
        ensure!(leader.status.removed.iter().all(|removed| removed.retired), "its data is still needed");
        return Ok(());
    };
    let response = if leaving.member == leader.status.member {
        let request = TransferLeaderRequest { cluster_id: leader.status.cluster_id, to: None };
        leader.admin.transfer_leader(request).await.map(drop)
    } else {
        let request = leader.change(leaving.member);
        leader.admin.remove_member(request).await.map(drop)
    };
    response.map_err(|status| error(&status))?;
    bail!("it is still in the configuration")
}

/// Returns a line for each configuration after a version, from the log's own record.
async fn describe_changes(cluster: &Cluster, after_version: u64) -> anyhow::Result<String> {
    let history = Leader::find(cluster).await?.admin.history(HistoryRequest {}).await?.into_inner();
    let newer = history.configurations.iter().filter(|configuration| configuration.version > after_version);
    Ok(newer.map(describe).collect())
}

fn describe(configuration: &Configuration) -> String {
    let Configuration { version, slot, members, .. } = configuration;
    let numbers = |voter: bool| {
        let selected = members.iter().filter(|member| member.voter == voter);
        let mut numbers: Vec<usize> = selected.map(|member| number_of(&member.name)).collect();
        numbers.sort_unstable();
        numbers.iter().map(usize::to_string).collect::<Vec<_>>().join(" ")
    };
    let (voters, learners) = (numbers(true), numbers(false));
    let label = if learners.is_empty() { "" } else { ", learner " };
    format!("configuration {version}, chosen in slot {slot}: voters {voters}{label}{learners}\n")
}

async fn connect(cluster: &Cluster, number: usize) -> anyhow::Result<(AdminClient<Channel>, StatusResponse)> {
    let mut admin = AdminClient::new(channel(&cluster.data_dir(number).join(ADMIN_SOCKET))?);
    let status = admin.status(StatusRequest {}).await.map_err(|status| error(&status))?;
    Ok((admin, status.into_inner()))
}

/// The leader, and what it knew at the start of a step.
struct Leader {
    admin: AdminClient<Channel>,
    status: StatusResponse,
    configuration: Configuration,
}

impl Leader {
    async fn find(cluster: &Cluster) -> anyhow::Result<Leader> {
        let (admin, mut status) = connect(cluster, cluster.resolve(Target::Leader).await?).await?;
        let configuration = status.configuration.take().context("the leader has no configuration")?;
        Ok(Leader { admin, status, configuration })
    }

    /// A request that is rejected if the configuration has changed since the start of the step.
    fn change(&self, member: u64) -> ChangeRequest {
        ChangeRequest {
            cluster_id: self.status.cluster_id.clone(),
            expected_version: self.configuration.version,
            operation_id: Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes()),
            member,
            name: String::new(),
        }
    }
}
