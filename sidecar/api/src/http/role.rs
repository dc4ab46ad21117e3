//! The member's role, as a stream of events.

use super::{ApiRequest, ApiResult, Service, events};
use crate::views;
use bytes::Bytes;
use serde::Serialize;
use synod_proto::v1::{WatchRoleRequest, WatchRoleResponse};

/// A member's role.
#[derive(Serialize)]
struct RoleEvent {
    /// Its role in the cluster.
    role: &'static str,
    /// Whether it may act as the leader.
    leads: bool,
    /// The newest leadership that it has applied, which is its own while it leads. It only grows.
    fencing_epoch: u64,
    /// The leader, if known.
    leader: Option<String>,
}

pub(super) async fn watch(service: &Service, incoming: ApiRequest) -> ApiResult {
    let roles = service.watch_role(&incoming.context, WatchRoleRequest {}).await?;
    Ok(events::response(roles, event_text))
}

fn event_text(now: WatchRoleResponse) -> Bytes {
    let role = RoleEvent {
        role: views::role(now.role()),
        leads: now.leads,
        fencing_epoch: now.fencing_epoch,
        leader: now.leader.map(views::member),
    };
    let data = serde_json::to_string(&role).unwrap_or_default();
    Bytes::from(format!("event: role\ndata: {data}\n\n"))
}
