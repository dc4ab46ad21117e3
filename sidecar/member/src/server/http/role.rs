//! The member's role, as a stream of events.

use super::{Api, ApiResult, events};
use crate::views;
use bytes::Bytes;
use serde::Serialize;
use synod_proto::v1::cluster_server::Cluster;
use synod_proto::v1::{WatchRoleRequest, WatchRoleResponse};

/// A member's role.
#[derive(Serialize)]
struct RoleNow {
    /// Its role in the cluster.
    role: &'static str,
    /// Whether it may act as the leader.
    leads: bool,
    /// The newest leadership that it has applied, which is its own while it leads. It only grows.
    fencing_epoch: u64,
    /// The leader, if known.
    leader: Option<String>,
}

pub(super) async fn watch(api: &Api) -> ApiResult {
    let roles = api.cluster.watch_role(tonic::Request::new(WatchRoleRequest {})).await?.into_inner();
    Ok(events::response(roles, text))
}

fn text(now: WatchRoleResponse) -> Bytes {
    let role = RoleNow {
        role: views::role(now.role()),
        leads: now.leads,
        fencing_epoch: now.fencing_epoch,
        leader: now.leader.map(views::member),
    };
    let data = serde_json::to_string(&role).unwrap_or_default();
    Bytes::from(format!("event: role\ndata: {data}\n\n"))
}
