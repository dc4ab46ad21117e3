//! The requests about the cluster and the server.

use super::endpoint::Endpoint;
use super::route::{ResponseKind, Route, route, schema_of};
use crate::http::info::Info;

const STATUS: &str =
    "The state of this member and its cluster, with the round trip and the lag of each peer.";
const HISTORY: &str = "The newest configurations and leaderships of the cluster.";
const ROLES: &str = "Whether this member leads, as server-sent events: now and after each change.";

pub(super) const ROUTES: &[Route] = &[
    route("GET", "/v1/status", Endpoint::Status, STATUS, ResponseKind::Object),
    route("GET", "/v1/history", Endpoint::History, HISTORY, ResponseKind::Object),
    route("GET", "/v1/role", Endpoint::Role, ROLES, ResponseKind::Events),
    route(
        "GET",
        "/v1/info",
        Endpoint::Info,
        "Version, features and limits.",
        ResponseKind::Json(schema_of::<Info>),
    ),
    route("GET", "/openapi.json", Endpoint::Openapi, "This document.", ResponseKind::Object),
];
