//! The status of this member and its view of the cluster. The admin service serves the status and the history, too.

use super::{RequestContext, ResponseStream, Service};
use crate::failure::{self, Result, ensure_active};
use crate::{convert, log_id, retention_status};
use std::sync::Arc;
use std::time::Duration;
use synod_log::limits;
use synod_member::replica::driver::StatusSummary;
use synod_member::replica::shared::Shared;
use synod_paxos::status::Role;
use synod_proto::v1::{
    self, HistoryRequest, HistoryResponse, ServerInfoRequest, ServerInfoResponse, StatusRequest,
    StatusResponse, WatchRoleRequest, WatchRoleResponse,
};
use tokio::sync::watch;

/// Features that a client may rely on besides the requests themselves. Names are added and never removed.
const FEATURES: [&str; 20] = [
    "append-groups",
    "categories",
    "conditions",
    "consumers",
    "checkpoints",
    "deletion",
    "entry-time",
    "fence",
    "headers",
    "http",
    "job-policies",
    "key-lookup",
    "lock-prefix",
    "log-name",
    "read-reverse",
    "remote-access",
    "require-leader",
    "state-reads",
    "subscribe-time",
    "watch-role",
];
/// Time without a change after which a stream repeats its last message.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn status(shared: &Shared) -> Result<StatusResponse> {
    let report = shared.handle().status().await?;
    let identity = shared.identity().borrow().clone();
    let mut status = convert::status_to_proto(&report, &identity, shared);
    if status.state() == v1::MemberState::Recovering
        && let Some(duplicate) = shared.recent_duplicate()
    {
        status.reason = duplicate;
    }
    status.history = retention_status::status(shared).await?;
    if let Some(policy) = status.history.as_ref().and_then(|history| history.policy.as_ref()) {
        status.retention_rules.clone_from(&policy.rules);
    }
    Ok(status)
}

/// Removes the types and categories that are not named after a grant, as `shop` and `shop.mail` are after `shop`.
fn retain_own_rules(rules: &mut Vec<v1::RetentionRule>, grant: &str) {
    let is_own =
        |name: &str| name.strip_prefix(grant).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    rules.retain_mut(|rule| {
        if rule.types.is_empty() {
            return rule.category.as_deref().is_none_or(is_own);
        }
        rule.types.retain(|name| is_own(name));
        !rule.types.is_empty()
    });
}

pub(crate) async fn history(shared: &Shared) -> Result<HistoryResponse> {
    Ok(convert::history_to_proto(&shared.handle().history().await?))
}

/// A member's role, as applications use it.
fn role_response(summary: &StatusSummary, remote: bool) -> WatchRoleResponse {
    // Otherwise every pod that is connected to the leader would act as the leader.
    let role = if remote && summary.role == Role::Leader { Role::Follower } else { summary.role };
    WatchRoleResponse {
        role: convert::role_to_proto(role).into(),
        leads: summary.leads && !remote,
        remote,
        fencing_epoch: summary.epoch.0,
        leader: summary.leader.map(|leader| leader.0),
    }
}

/// Reports the current role and each change.
struct RoleWatcher {
    shared: Arc<Shared>,
    summary: watch::Receiver<StatusSummary>,
    last: Option<WatchRoleResponse>,
    is_remote: bool,
}

impl RoleWatcher {
    async fn next(&mut self) -> Result<WatchRoleResponse> {
        loop {
            let now = role_response(&self.summary.borrow_and_update(), self.is_remote);
            ensure_active(&self.shared)?;
            // Before it has applied any leadership, as after a start, the member knows neither its
            // own role nor another's.
            let is_known = now.fencing_epoch > 0;
            if is_known && self.last != Some(now) {
                self.last = Some(now);
                return Ok(now);
            }
            tokio::select! {
                changed = self.summary.changed() => {
                    changed.map_err(|_| failure::stopping())?;
                }
                () = self.shared.stopped() => return Err(failure::stopping().into()),
                () = tokio::time::sleep(RESEND_INTERVAL), if is_known => return Ok(now),
            }
        }
    }
}

impl Service {
    pub(crate) async fn status(&self, context: &RequestContext, _: StatusRequest) -> Result<StatusResponse> {
        let mut status = status(&self.shared).await?;
        if let Some(remote) = &context.remote
            && !remote.principal.grant.all_consumers
        {
            // It names the categories and the consumers of other grants.
            status.history = None;
            retain_own_rules(&mut status.retention_rules, &remote.principal.grant.name);
        }
        Ok(status)
    }

    pub(crate) async fn history(&self, _: &RequestContext, _: HistoryRequest) -> Result<HistoryResponse> {
        history(&self.shared).await
    }

    pub(crate) async fn server_info(
        &self,
        _: &RequestContext,
        _: ServerInfoRequest,
    ) -> Result<ServerInfoResponse> {
        let summary = self.shared.handle().summary().clone();
        let limits = v1::ServerLimits {
            entry_bytes: limits::ENTRY_BYTES as u64,
            request_bytes: limits::BATCH_BYTES as u64,
            request_entries: limits::BATCH_ENTRIES as u64,
            headers: limits::HEADERS as u64,
            request_headers: limits::REQUEST_HEADERS as u64,
            header_name_bytes: limits::HEADER_NAME_BYTES as u64,
            header_value_bytes: limits::HEADER_VALUE_BYTES as u64,
            key_bytes: limits::KEY_BYTES as u64,
            name_bytes: limits::NAME_BYTES as u64,
            consumers: limits::CONSUMERS as u64,
            checkpoints: limits::CHECKPOINTS as u64,
        };
        let succession =
            self.shared.cluster().map(|log| summary.succession.valid_in(log)).unwrap_or_default();
        Ok(ServerInfoResponse {
            succession: succession.iter().map(ToString::to_string).collect(),
            version: convert::VERSION.to_owned(),
            features: FEATURES.map(str::to_owned).into(),
            limits: Some(limits),
            reads_format_level: summary.readable_level,
            log: log_id::log_id(&self.shared).unwrap_or_default(),
            state: failure::state_to_proto(&summary.state).into(),
        })
    }

    pub(crate) async fn watch_role(
        &self,
        context: &RequestContext,
        _: WatchRoleRequest,
    ) -> Result<ResponseStream<WatchRoleResponse>> {
        ensure_active(&self.shared)?;
        let permit = self.subscriber_permit(context)?;
        let summary = self.shared.handle().watch_summary();
        let watcher = RoleWatcher {
            shared: self.shared.clone(),
            summary,
            last: None,
            is_remote: context.remote.is_some(),
        };
        let roles = futures::stream::try_unfold((watcher, permit), |(mut watcher, permit)| async move {
            Ok(Some((watcher.next().await?, (watcher, permit))))
        });
        Ok(Box::pin(roles))
    }
}
