//! The admin requests that set and plan retention, set tiering, purge, and give up a lost file. They work on a full disk too.

use super::lost_erasures;
use crate::convert::changed_settings;
use crate::copy_status;
use crate::failure::{self, Result, ensure_active};
use crate::retention_status::policy_from_proto;
use crate::service::read::pages::PAGE;
use std::fmt::Display;
use std::time::Duration;
use synod_files::index::Direction;
use synod_log::history::{AcceptedLoss, HistoryFile, HistoryOperation, Range};
use synod_log::retention::{Count, Policy};
use synod_log::settings::{Retention, Settings};
use synod_log::state_machine::SystemState;
use synod_log::types::retention::SELECTORS;
use synod_log::value::{LogEntry, Operation};
use synod_log::{Index, retention};
use synod_member::maintenance::sealing::confirm_no_copy;
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{Page, with_view};
use synod_member::replica::shared::Shared;
use synod_member::transport::Context;
use synod_net::access::is_category;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::clock;
use synod_paxos::{ClusterId, Consistency, Rejection};
use synod_proto::admin::v1::{
    AcceptLossRequest, EntryCount, PlanRetentionRequest, PlanRetentionResponse, SetRetentionRequest,
    SetTieringRequest,
};
use synod_proto::v1;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// How long a plan waits for a page that cannot be read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes of one read of a file that is to be given up.
const CHECK_BYTES: u64 = 8 << 20;

/// One plan at a time, because each takes a thread and tens of MiB.
static PLAN_PERMIT: Semaphore = Semaphore::const_new(1);

/// A linearizable read of the replicated state.
async fn read_state<T: Send + 'static>(
    shared: &Shared,
    deadline: Instant,
    read: impl FnOnce(&SystemState) -> T + Send + 'static,
) -> Result<T> {
    ensure_active(shared)?;
    shared.handle().read_point(Consistency::Linearizable, deadline).await?;
    Ok(shared.handle().inspect(read).await?.ok_or_else(failure::stopping)?)
}

async fn propose(shared: &Shared, operation: impl Into<Operation>, deadline: Instant) -> Result<()> {
    Ok(shared.handle().propose_and_wait(operation.into(), Some(deadline)).await.map(drop)?)
}

pub(super) async fn ensure_cluster(shared: &Shared, cluster: ClusterId) -> Result<()> {
    match shared.handle().status().await?.status.cluster.filter(|actual| *actual != cluster) {
        Some(actual) => Err(failure::rejection(&Rejection::OtherCluster { actual }).into()),
        None => Ok(()),
    }
}

fn valid_policy(policy: Option<v1::RetentionPolicy>) -> Result<Policy> {
    let policy =
        policy.ok_or_else(|| failure::invalid("policy is required: send an empty one for no rules"))?;
    policy_from_proto(policy).map_err(failure::invalid)
}

fn with_retention(base: Settings, retention: Option<v1::Retention>) -> Result<Settings> {
    let settings = changed_settings(base, &v1::Settings { retention, ..v1::Settings::default() });
    settings.validate().map(|()| settings).map_err(failure::invalid)
}

/// The retention that keeps whatever either keeps.
fn union(a: Retention, b: Retention) -> Retention {
    fn higher<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
        Some(a?.max(b?))
    }
    Retention {
        entries: higher(a.entries, b.entries),
        bytes: higher(a.bytes, b.bytes),
        age: higher(a.age, b.age),
    }
}

/// The rules and the default are two operations. The default is raised before the rules change and lowered afterwards, so
/// that an entry which moves from one to the other is never without protection.
pub(super) async fn set(
    shared: &Shared,
    cluster: ClusterId,
    request: SetRetentionRequest,
    deadline: Instant,
) -> Result<()> {
    let policy = valid_policy(request.policy)?;
    let mut current = read_state(shared, deadline, |state| *state.settings()).await?;
    ensure_cluster(shared, cluster).await?;
    let wanted = with_retention(current, request.retention)?;
    let between = Settings { retention: union(current.retention, wanted.retention), ..current };
    change_settings(shared, &mut current, between, deadline).await?;
    propose(shared, HistoryOperation::SetPolicy(policy), deadline).await?;
    change_settings(shared, &mut current, wanted, deadline).await
}

async fn change_settings(
    shared: &Shared,
    current: &mut Settings,
    next: Settings,
    deadline: Instant,
) -> Result<()> {
    let settings = Settings { version: current.version, ..next };
    if settings != *current {
        propose(shared, Operation::ChangeSettings { expected_version: current.version, settings }, deadline)
            .await?;
        *current = Settings { version: current.version + 1, ..next };
    }
    Ok(())
}

/// Reads page by page as a client does, so that seals, trims and rewrites may continue meanwhile.
pub(super) async fn plan(
    shared: &Shared,
    request: PlanRetentionRequest,
    deadline: Instant,
) -> Result<PlanRetentionResponse> {
    let (policy, retention) = (valid_policy(request.policy)?, request.retention);
    let _permit = PLAN_PERMIT.acquire().await;
    let preview = move |state: &SystemState| {
        with_retention(*state.settings(), retention)
            .map(|settings| state.preview(policy, &settings.retention, clock::wall_time()))
    };
    let preview = read_state(shared, deadline, preview).await??;
    let handle = shared.handle();
    let through = handle.read_point(Consistency::Linearizable, deadline).await?;
    // If this request is dropped, the channel closes and the thread ends.
    let (requests, mut requested) = mpsc::channel(1);
    let scan = move |visit: &mut dyn FnMut(Index, &LogEntry)| -> Result<()> {
        let mut after = Index(0);
        while after < through {
            let (reply, response) = oneshot::channel::<Result<Page>>();
            requests.blocking_send((Range { after, through }, reply)).map_err(|_| failure::stopping())?;
            let page = response.blocking_recv().map_err(|_| failure::stopping())??;
            page.entries.iter().for_each(|(index, logged)| visit(*index, logged));
            after = page.through;
        }
        Ok(())
    };
    let serve = async {
        while let Some((range, reply)) = requested.recv().await {
            drop(reply.send(read_page(&handle, range).await));
        }
    };
    let plan = tokio::join!(run_blocking(move || retention::plan(&preview, scan)), serve).0?;
    let count = |Count { entries, bytes }| EntryCount { entries, bytes };
    Ok(PlanRetentionResponse {
        kept: Some(count(plan.kept)),
        by_rule: plan.by_rule.into_iter().map(count).collect(),
        by_default: Some(count(plan.by_default)),
        lower_bound: plan.is_lower_bound,
    })
}

async fn read_page(handle: &Handle, range: Range) -> Result<Page> {
    let page = with_view(handle, Instant::now() + PAGE_TIMEOUT, |view| async move {
        let Page { entries, through } = view.read_range(range, Direction::Forward, PAGE).await?;
        Ok(Page { entries: view.hide_deleted(entries)?, through })
    });
    Ok(page.await?)
}

/// Starts a purge, and returns the newest deletion that it is sure to cover.
pub(super) async fn purge(shared: &Shared, deadline: Instant) -> Result<Index> {
    let through = read_state(shared, deadline, |state| state.history().deletions.last).await?;
    propose(shared, HistoryOperation::Purge, deadline).await?;
    Ok(through)
}

/// Records that a copy which no purge reaches was destroyed.
pub(super) async fn forget_copy(shared: &Shared, name: String, deadline: Instant) -> Result<()> {
    let copies = read_state(shared, deadline, |state| copy_status::copies(state, "")).await?;
    let is_out_of_reach =
        |copy: &v1::CopyStatus| copy.kind == "standby" || copy.unknown && copy.kind != "unlisted";
    if !copies.iter().any(|copy| copy.name == name && is_out_of_reach(copy)) {
        return Err(failure::invalid(
            "`synod admin erasure status` lists no standby or unknown copy of that name",
        ));
    }
    propose(shared, HistoryOperation::ForgetCopy(name), deadline).await
}

/// The check for a backup only gives an early error: without one, no file is ever verified or evicted.
pub(super) async fn set_tiering(
    shared: &Shared,
    cluster: ClusterId,
    SetTieringRequest { enabled: is_enabled, local_bytes, .. }: SetTieringRequest,
    deadline: Instant,
) -> Result<()> {
    if local_bytes.is_some() && !is_enabled {
        return Err(failure::invalid("local_bytes needs enabled: without tiering, all files are local"));
    }
    let has_backup = read_state(shared, deadline, |state| state.archive().is_some()).await?;
    ensure_cluster(shared, cluster).await?;
    if is_enabled && !has_backup {
        return Err(failure::invalid(
            "tiering needs a backup: configure the same one at every member, and try again",
        ));
    }
    propose(shared, HistoryOperation::SetTiering { is_enabled, local_bytes }, deadline).await
}

pub(super) async fn accept_loss(
    shared: &Shared,
    request: AcceptLossRequest,
    deadline: Instant,
) -> Result<()> {
    let AcceptLossRequest { mut categories, mut types, lost_files } = request;
    if categories.is_empty() && types.is_empty() && !lost_files {
        return Err(failure::invalid("name the loss to accept: a category, a type, or the lost files"));
    }
    for names in [&mut categories, &mut types] {
        names.sort_unstable();
        names.dedup();
    }
    if categories.len() > SELECTORS || !categories.iter().all(|name| is_category(name)) {
        return Err(failure::invalid("give at most 256 categories, each the part of a tag before its colon"));
    }
    let floors = read_state(shared, deadline, |state| state.history().removals.floors.clone()).await?;
    if let Some(name) = categories.iter().find(|name| floors.is_truncated(&format!("{name}:"))) {
        return Err(failure::invalid(format!(
            "a retention rule still truncates the category {name:?}: change that rule first"
        )));
    }
    if let Some(name) =
        types.iter().find(|name| floors.types.get(*name).is_none_or(|floor| floor.rule.is_none()))
    {
        return Err(failure::invalid(format!(
            "the type {name:?} has no retention rule, so the default retention would go on removing its entries: add the rule first"
        )));
    }
    propose(shared, HistoryOperation::AcceptLoss(AcceptedLoss { categories, types, lost_files }), deadline)
        .await
}

/// Returns the number of entries that are lost.
pub(super) async fn abandon_file(
    peers: &Context,
    name: &str,
    undoes_erasures: bool,
    deadline: Instant,
) -> Result<u64> {
    let (shared, me) = (&peers.shared, peers.shared.identity().borrow().member);
    let read =
        |state: &SystemState| (state.history().clone(), state.configurations().latest().members.clone());
    let (history, members) = read_state(shared, deadline, read).await?;
    let file = history.manifest.files.iter().find(|file| hex::encode(file.digest.0) == name);
    let Some(file) = file.filter(|file| !shared.handle().history_store().has(file)) else {
        return Err(failure::invalid(
            "this member misses no file of that name: see history.missing_files and history.tiering.damaged_files of its status",
        ));
    };
    for (id, member) in members {
        let progress = history.progress_of(id);
        let has_no_copy = match file.is_remote() {
            // Members do not report what they have evicted.
            true => id == me || timeout_at(deadline, confirm_no_copy(peers, id, file)).await == Ok(true),
            false => progress.version < file.version || progress.has_damage,
        };
        if !has_no_copy {
            let name = member.name;
            return Err(failure::invalid(format!(
                "member {id} ({name}) may have a copy: wait for the repair, start that member, or remove it"
            )));
        }
    }
    // After the members, because one of them may have repaired the archive and then evicted its copy.
    if file.is_remote() {
        ensure_lost_in_archive(shared, file, deadline).await?;
    }
    if file.remote == synod_log::history::RemoteCopy::Inherited {
        return Err(failure::invalid(
            "the file may be at the URL of the former log: see `synod admin backup status`",
        ));
    }
    if read_state(shared, deadline, |state| state.archive().is_some()).await? {
        ensure_beyond_repair(shared, file, deadline).await?;
    }
    if let Err(why) = lost_erasures::repeat(&shared.handle(), &history, file, deadline).await
        && !undoes_erasures
    {
        return Err(failure::invalid(format!(
            "giving up this file may bring erased entries back, because {why}. Erase the streams of all recent erasures \
             again, and repeat this with --undo-erasures"
        )));
    }
    propose(shared, HistoryOperation::Abandon(file.range()), deadline).await?;
    Ok(file.entries)
}

/// Entries are given up only if no object of the archive has them.
async fn ensure_beyond_repair(shared: &Shared, file: &HistoryFile, deadline: Instant) -> Result<()> {
    let unknown = |why: &dyn Display| {
        failure::invalid(format!("the archive may have its entries, so try again: {why}"))
    };
    let tier = shared.handle().history_store().cold().tier().map_err(|error| unknown(&error))?;
    match timeout_at(deadline, tier.repair(file)).await.map_err(|elapsed| unknown(&elapsed))? {
        Ok(()) => Err(failure::invalid("the archive has an intact copy now, so the file is not lost")),
        Err(synod_archive::Error::Missing(_)) => Ok(()),
        Err(error) => Err(unknown(&error)),
    }
}

/// Reads the file again, because the replicated mark may be older than a repair of the bucket.
async fn ensure_lost_in_archive(shared: &Shared, file: &HistoryFile, deadline: Instant) -> Result<()> {
    let unknown =
        |why: &dyn Display| failure::invalid(format!("the archive may have a copy, so try again: {why}"));
    let tier = shared.handle().history_store().cold().tier().map_err(|error| unknown(&error))?;
    for start in (0..file.length).step_by(CHECK_BYTES as usize) {
        let read = tier.read(file, start..file.length.min(start + CHECK_BYTES));
        match timeout_at(deadline, read).await.map_err(|elapsed| unknown(&elapsed))? {
            Err(synod_archive::Error::Missing(_) | synod_archive::Error::Damaged { .. }) => return Ok(()),
            read => drop(read.map_err(|error| unknown(&error))?),
        }
    }
    Err(failure::invalid("the archive has an intact copy, so the file is not lost"))
}
