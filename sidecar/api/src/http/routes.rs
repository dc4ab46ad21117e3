//! The method and the path of each RPC. Both the server and /openapi.json use this table.

use super::handler::Handler::{self, *};
use super::parameters::{self, Parameter};
use super::problem::Problem;
use crate::grpc::{direct, direct_rpc};
use axum::http::Method;
use prost_reflect::MethodDescriptor;
use std::sync::LazyLock;
use synod_proto::json::{self, Shape};
use synod_proto::v1::SaveBegin;

/// A request needs the permission of its RPC. Braces name a parameter, of which a path has at most one. The first path that
/// matches wins.
const TABLE: &[(&str, &str, Handler)] = &[
    ("POST /v1/entries", "Log/Append", Append),
    ("GET /v1/entries", "Log/Read", Unary),
    ("GET /v1/entries/stream", "Log/Subscribe", Subscribe),
    ("GET /v1/tail", "Log/Tail", Unary),
    ("GET /v1/types", "Log/ListTypes", Unary),
    ("GET /v1/streams", "Log/ListStreams", Unary),
    ("GET /v1/streams/{stream}", "Log/Read", Unary),
    ("POST /v1/streams/{stream}", "Log/Append", Append),
    ("DELETE /v1/streams/{stream}", "Log/Append", DeleteStream),
    ("GET /v1/keys", "Log/LookupKey", UnaryWith("key")),
    ("POST /v1/sessions", "Log/OpenSession", Unary),
    ("DELETE /v1/sessions/{session}", "Log/CloseSession", Unary),
    ("GET /v1/queues", "Queues/ListQueues", Unary),
    ("GET /v1/queues/{name}", "Queues/GetQueue", Unary),
    ("PUT /v1/queues/{name}", "Queues/CreateQueue", Unary),
    ("DELETE /v1/queues/{name}", "Queues/DeleteQueue", Unary),
    ("POST /v1/queues/{name}/update", "Queues/UpdateQueue", Unary),
    ("POST /v1/queues/{queues}/claim", "Queues/Claim", Unary),
    ("POST /v1/queues/{queue}/ack", "Queues/Settle", UnaryWith("ack")),
    ("POST /v1/queues/{queue}/fail", "Queues/Settle", UnaryWith("fail")),
    ("POST /v1/queues/{queue}/extend", "Queues/Settle", UnaryWith("extend")),
    ("POST /v1/queues/{queue}/release", "Queues/Settle", UnaryWith("release")),
    ("POST /v1/queues/{queue}/dead-letter", "Queues/Settle", UnaryWith("dead_letter")),
    ("GET /v1/queues/{queue}/jobs", "Queues/ListJobs", Unary),
    ("GET /v1/queues/{queue}/job", "Queues/GetJob", Unary),
    ("POST /v1/queues/{queue}/cancel", "Queues/CancelJobs", Unary),
    ("POST /v1/queues/{queue}/retry", "Queues/RetryJobs", Unary),
    ("GET /v1/schedules", "Schedules/ListSchedules", Unary),
    ("GET /v1/schedules/{name}", "Schedules/GetSchedule", Unary),
    ("PUT /v1/schedules/{name}", "Schedules/PutSchedule", Unary),
    ("DELETE /v1/schedules/{name}", "Schedules/DeleteSchedule", Unary),
    ("GET /v1/locks", "Locks/ListLocks", Unary),
    ("GET /v1/locks/{name}", "Locks/GetLock", Unary),
    ("POST /v1/locks/{name}/acquire", "Locks/AcquireLock", Unary),
    ("POST /v1/locks/{name}/renew", "Locks/RenewLock", Unary),
    ("POST /v1/locks/{name}/release", "Locks/ReleaseLock", Unary),
    ("GET /v1/locks/{name}/watch", "Locks/WatchLock", WatchLock),
    ("GET /v1/lock-changes", "Locks/WatchLocks", WatchLocks),
    ("GET /v1/tables/{table}", "Tables/ListRows", Unary),
    ("GET /v1/tables/{table}/rows", "Tables/GetRows", Unary),
    ("PUT /v1/tables/{table}/row", "Log/Append", PutRow),
    ("DELETE /v1/tables/{table}/row", "Log/Append", DeleteRow),
    ("GET /v1/tables/{table}/watch", "Tables/WatchTable", WatchTable),
    ("GET /v1/consumers", "Consumers/ListConsumers", Unary),
    ("GET /v1/consumers/{name}", "Consumers/GetConsumer", Unary),
    ("PUT /v1/consumers/{name}", "Consumers/RegisterConsumer", Unary),
    ("DELETE /v1/consumers/{name}", "Consumers/DeleteConsumer", Unary),
    ("POST /v1/consumers/{name}/advance", "Consumers/AdvanceConsumer", Unary),
    ("POST /v1/consumers/{name}/seek", "Consumers/SeekConsumer", Unary),
    ("GET /v1/checkpoints", "Checkpoints/ListCheckpoints", Unary),
    ("DELETE /v1/checkpoints", "Checkpoints/DeleteCheckpoints", Unary),
    ("GET /v1/checkpoints/newest", "Checkpoints/FetchCheckpoint", FetchCheckpoint),
    ("GET /v1/checkpoints/{index}", "Checkpoints/FetchCheckpoint", FetchCheckpoint),
    ("PUT /v1/checkpoints/{index}", "Checkpoints/SaveCheckpoint", SaveCheckpoint),
    ("GET /v1/checkpoints/{index}/upload", "Checkpoints/GetUpload", UnaryWith("checkpoint")),
    ("GET /v1/machines", "Machines/ListMachines", Unary),
    ("GET /v1/machines/follow", "Machines/FollowMachine", FollowMachine),
    ("POST /v1/machines/report", "Machines/ReportReplica", Unary),
    ("POST /v1/machines/sync", "Machines/SyncReplica", Unary),
    ("POST /v1/machines/admit", "Machines/AdmitCommand", Unary),
    ("POST /v1/machines/update", "Machines/UpdateMachine", Unary),
    ("GET /v1/status", "Cluster/Status", Unary),
    ("GET /v1/history", "Cluster/History", Unary),
    ("GET /v1/role", "Cluster/WatchRole", WatchRole),
    ("GET /v1/info", "Cluster/ServerInfo", Unary),
    ("GET /openapi.json", "Cluster/ServerInfo", Openapi),
];

/// A line of the table, with what the descriptors say about it.
#[derive(Debug)]
pub(super) struct Route {
    /// The method and the path.
    pub(super) name: &'static str,
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) variable: Option<Variable>,
    pub(super) handler: Handler,
    pub(super) rpc: MethodDescriptor,
    pub(super) rpc_path: String,
    /// Unset for a streaming RPC.
    pub(super) direct: Option<direct::Rpc>,
    pub(super) request: &'static Shape,
    pub(super) response: &'static Shape,
    pub(super) parameters: Vec<Parameter>,
}

/// The parameter in a path, and the text around it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Variable {
    before: &'static str,
    pub(super) name: &'static str,
    after: &'static str,
}

impl Variable {
    fn of(template: &'static str) -> Option<Variable> {
        let (before, rest) = template.split_once('{')?;
        let (name, after) = rest.split_once('}')?;
        Some(Variable { before, name, after })
    }

    /// Its percent-encoded value, if the path matches.
    pub(super) fn value(self, path: &str) -> Option<&str> {
        let value = path.strip_prefix(self.before)?.strip_suffix(self.after)?;
        (!value.is_empty() && !value.contains('/')).then_some(value)
    }
}

impl Route {
    fn new(name: &'static str, rpc_name: &str, handler: Handler) -> Option<Route> {
        let (method, path) = name.split_once(' ')?;
        let (service, method_name) = rpc_name.split_once('/')?;
        let service = json::descriptors().get_service_by_name(&format!("synod.v1.{service}"))?;
        let rpc = service.methods().find(|rpc| rpc.name() == method_name)?;
        let request = match handler {
            SaveCheckpoint => Shape::of::<SaveBegin>(),
            _ => Shape::named(rpc.input().full_name()),
        };
        let variable = Variable::of(path);
        Some(Route {
            name,
            method,
            path,
            variable,
            handler,
            rpc_path: format!("/synod.v1.{rpc_name}"),
            direct: direct_rpc(rpc.input().name()),
            request,
            response: Shape::named(rpc.output().full_name()),
            parameters: parameters::of_route(request, handler, variable.map(|variable| variable.name)),
            rpc,
        })
    }

    pub(super) fn has_body(&self) -> bool {
        matches!(self.method, "POST" | "PUT")
    }

    fn matches(&self, path: &str) -> bool {
        self.variable.map_or(self.path == path, |variable| variable.value(path).is_some())
    }
}

/// All routes.
pub(super) fn all() -> &'static [Route] {
    static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
        let resolve = |&(name, rpc, handler)| {
            Route::new(name, rpc, handler).unwrap_or_else(|| panic!("there is no RPC {rpc}"))
        };
        TABLE.iter().map(resolve).collect()
    });
    &ROUTES
}

/// Name of a request in the metrics: its method and path as in the table.
pub(crate) fn route_name(method: &Method, path: &str) -> Option<&'static str> {
    find(method, path).ok().map(|route| route.name)
}

/// The route of a request.
pub(super) fn find(method: &Method, path: &str) -> Result<&'static Route, Problem> {
    let first = all().iter().find(|route| route.matches(path)).ok_or_else(|| Problem::no_such_path(path))?;
    let with_path = || all().iter().filter(|route| route.path == first.path);
    with_path().find(|route| route.method == method.as_str()).ok_or_else(|| {
        Problem::no_such_method(Vec::from_iter(with_path().map(|route| route.method)).join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_rpc_has_a_route() {
        for service in json::descriptors().services().filter(|service| service.package_name() == "synod.v1") {
            // Over HTTP, concurrent appends and reads are separate requests.
            for rpc in service.methods().filter(|rpc| !matches!(rpc.name(), "AppendStream" | "ReadStream")) {
                assert!(all().iter().any(|route| route.rpc == rpc), "add a route for {}", rpc.full_name());
            }
        }
        for action in Shape::named("synod.v1.SettleRequest")
            .fields
            .iter()
            .filter(|field| field.descriptor.containing_oneof().is_some())
        {
            assert!(
                all().iter().any(|route| route.handler == UnaryWith(&action.name)),
                "add a route for {}",
                action.name
            );
        }
    }

    #[test]
    fn no_route_or_parameter_hides_another() {
        for route in all() {
            assert_eq!(route_name(&route.method.parse().unwrap(), route.path), Some(route.name));
            assert!(
                route.direct.is_some() || !matches!(route.handler, Unary | UnaryWith(_)),
                "{}",
                route.name
            );
            let names = BTreeSet::from_iter(route.parameters.iter().map(|parameter| parameter.name.as_str()));
            assert_eq!(names.len(), route.parameters.len(), "{}: {names:?}", route.name);
            assert!(route.variable.is_none_or(|variable| names.contains(variable.name)), "{}", route.name);
        }
    }
}
