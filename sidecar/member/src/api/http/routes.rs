//! The table of all requests. Both the server and /openapi.json use it.

use super::checkpoints::{Checkpoint, Checkpoints, CheckpointsDeleted, UploadProgress};
use super::consumers::{Consumer, Consumers, Position, Registered, Removed};
use super::entries::{Appended, Page, Tail};
use super::info::Info;
use super::input;
use super::locks::{Lock, LockAcquired, LockReleased, LockRenewed, Locks};
use super::parameters::*;
use super::problem::Problem;
use super::queues::{
    Claimed, Count, Created, DeadLetters, Deleted, JobList, JobLookup, Queue, Queues, Settled, Updated,
};
use super::schedules::{Schedule, Scheduled, Schedules};
use super::streams::{StreamPage, Streams, Types};
use super::tables::{Row, Rows};
use axum::http::Method;
use schemars::{Schema, SchemaGenerator};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    Append,
    Read,
    Follow,
    Tail,
    AppendToStream,
    ReadStream,
    DeleteStream,
    ListStreams,
    ListTypes,
    Status,
    History,
    Info,
    Role,
    ListConsumers,
    GetConsumer,
    RegisterConsumer,
    AdvanceConsumer,
    SeekConsumer,
    RemoveConsumer,
    ListQueues,
    GetQueue,
    CreateQueue,
    DeleteQueue,
    ClaimJobs,
    AckJobs,
    RetryJobs,
    ExtendJobs,
    DeadLetterJobs,
    ListDeadLetters,
    RequeueDeadLetters,
    DiscardDeadLetters,
    UpdateQueue,
    ReleaseJobs,
    ListJobs,
    GetJob,
    CancelJobs,
    RetryJobsNow,
    ListLocks,
    GetLock,
    AcquireLock,
    RenewLock,
    ReleaseLock,
    WatchLock,
    ListRows,
    GetRow,
    PutRow,
    DeleteRow,
    WatchTable,
    ListSchedules,
    GetSchedule,
    PutSchedule,
    DeleteSchedule,
    ListCheckpoints,
    FetchNewestCheckpoint,
    FetchCheckpoint,
    SaveCheckpoint,
    ResumeCheckpoint,
    DeleteCheckpoints,
    Openapi,
}

impl Endpoint {
    /// Whether the request appends entries, so that its failure has an outcome.
    pub(super) fn is_append(self) -> bool {
        matches!(
            self,
            Endpoint::Append
                | Endpoint::AppendToStream
                | Endpoint::DeleteStream
                | Endpoint::PutRow
                | Endpoint::DeleteRow
        )
    }

    /// The path of the RPC that returns or changes the same data.
    pub(super) fn rpc(self) -> &'static str {
        match self {
            Endpoint::Append | Endpoint::AppendToStream | Endpoint::DeleteStream => "/synod.v1.Log/Append",
            Endpoint::Read | Endpoint::ReadStream => "/synod.v1.Log/Read",
            Endpoint::Follow => "/synod.v1.Log/Subscribe",
            Endpoint::ListStreams => "/synod.v1.Log/ListStreams",
            Endpoint::ListTypes => "/synod.v1.Log/ListTypes",
            Endpoint::Tail => "/synod.v1.Log/Tail",
            Endpoint::Status => "/synod.v1.Cluster/Status",
            Endpoint::History => "/synod.v1.Cluster/History",
            Endpoint::Info | Endpoint::Openapi => "/synod.v1.Cluster/ServerInfo",
            Endpoint::Role => "/synod.v1.Cluster/WatchRole",
            Endpoint::ListConsumers => "/synod.v1.Consumers/List",
            Endpoint::GetConsumer => "/synod.v1.Consumers/Get",
            Endpoint::RegisterConsumer => "/synod.v1.Consumers/Register",
            Endpoint::AdvanceConsumer => "/synod.v1.Consumers/Advance",
            Endpoint::SeekConsumer => "/synod.v1.Consumers/Seek",
            Endpoint::RemoveConsumer => "/synod.v1.Consumers/Remove",
            Endpoint::ListQueues => "/synod.v1.Queues/List",
            Endpoint::GetQueue => "/synod.v1.Queues/Get",
            Endpoint::CreateQueue => "/synod.v1.Queues/Create",
            Endpoint::DeleteQueue => "/synod.v1.Queues/Delete",
            Endpoint::ClaimJobs => "/synod.v1.Queues/Claim",
            Endpoint::AckJobs | Endpoint::RetryJobs | Endpoint::ExtendJobs | Endpoint::DeadLetterJobs => {
                "/synod.v1.Queues/Settle"
            }
            Endpoint::ListDeadLetters => "/synod.v1.Queues/ListDeadLetters",
            Endpoint::RequeueDeadLetters => "/synod.v1.Queues/Requeue",
            Endpoint::DiscardDeadLetters => "/synod.v1.Queues/Discard",
            Endpoint::UpdateQueue => "/synod.v1.Queues/Update",
            Endpoint::ReleaseJobs => "/synod.v1.Queues/Settle",
            Endpoint::ListJobs => "/synod.v1.Queues/ListJobs",
            Endpoint::GetJob => "/synod.v1.Queues/GetJob",
            Endpoint::CancelJobs => "/synod.v1.Queues/Cancel",
            Endpoint::RetryJobsNow => "/synod.v1.Queues/RetryNow",
            Endpoint::ListLocks => "/synod.v1.Locks/List",
            Endpoint::GetLock => "/synod.v1.Locks/Get",
            Endpoint::AcquireLock => "/synod.v1.Locks/Acquire",
            Endpoint::RenewLock => "/synod.v1.Locks/Renew",
            Endpoint::ReleaseLock => "/synod.v1.Locks/Release",
            Endpoint::WatchLock => "/synod.v1.Locks/Watch",
            Endpoint::ListRows => "/synod.v1.Tables/List",
            Endpoint::GetRow => "/synod.v1.Tables/Get",
            Endpoint::PutRow => "/synod.v1.Log/Append",
            Endpoint::DeleteRow => "/synod.v1.Log/Append",
            Endpoint::WatchTable => "/synod.v1.Tables/Watch",
            Endpoint::ListSchedules => "/synod.v1.Schedules/List",
            Endpoint::GetSchedule => "/synod.v1.Schedules/Get",
            Endpoint::PutSchedule => "/synod.v1.Schedules/Put",
            Endpoint::DeleteSchedule => "/synod.v1.Schedules/Delete",
            Endpoint::ListCheckpoints => "/synod.v1.Checkpoints/List",
            Endpoint::FetchNewestCheckpoint | Endpoint::FetchCheckpoint => "/synod.v1.Checkpoints/Fetch",
            Endpoint::SaveCheckpoint => "/synod.v1.Checkpoints/Save",
            Endpoint::ResumeCheckpoint => "/synod.v1.Checkpoints/Resume",
            Endpoint::DeleteCheckpoints => "/synod.v1.Checkpoints/Delete",
        }
    }
}

/// The kind of a response.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResponseKind {
    /// JSON of this shape.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object.
    Object,
    /// Server-sent events.
    Events,
    /// Bytes, or a range of them.
    Bytes,
}

/// One request of the API.
#[derive(Debug)]
pub(super) struct Route {
    /// In capital letters.
    pub(super) method: &'static str,
    /// Path of the request; braces mark a variable part.
    pub(super) path: &'static str,
    pub(super) endpoint: Endpoint,
    pub(super) summary: &'static str,
    pub(super) query: &'static [&'static [Parameter]],
    pub(super) headers: &'static [Parameter],
    /// Required query parameters.
    pub(super) required: &'static [&'static str],
    pub(super) response_kind: ResponseKind,
}

fn schema_of<T: schemars::JsonSchema>(schemas: &mut SchemaGenerator) -> Schema {
    schemas.subschema_for::<T>()
}

const fn route(
    method: &'static str,
    path: &'static str,
    endpoint: Endpoint,
    summary: &'static str,
    response_kind: ResponseKind,
) -> Route {
    Route { method, path, endpoint, summary, query: &[], headers: &[], required: &[], response_kind }
}

const ENTRIES: &str = "/v1/entries";
const CONSUMER: &str = "/v1/consumers/{name}";
const CHECKPOINT: &str = "/v1/checkpoints/{index}";
const STREAM_PATH: &str = "/v1/streams/{tag}";
const QUEUE_PATH: &str = "/v1/queues/{name}";

/// All requests.
pub(super) const ROUTES: &[Route] = &[
    Route {
        query: &[EXPECTED, LABELS, DUE, APPEND, TIMEOUT],
        headers: KEY,
        ..route(
            "POST",
            ENTRIES,
            Endpoint::Append,
            "Append one or more entries: all of them or none.",
            APPENDED,
        )
    },
    Route {
        query: &[FILTER, RETAINED_ONLY, RAW, FROM, REVERSE, PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            ENTRIES,
            Endpoint::Read,
            "Read a page of entries.",
            ResponseKind::Json(schema_of::<Page>),
        )
    },
    Route {
        query: &[FILTER, RETAINED_ONLY, RAW, STREAM],
        headers: LAST_EVENT_ID,
        ..route("GET", "/v1/entries/stream", Endpoint::Follow, FOLLOWS, ResponseKind::Events)
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/tail",
            Endpoint::Tail,
            "The range of the log.",
            ResponseKind::Json(schema_of::<Tail>),
        )
    },
    Route {
        query: &[STREAM_FROM, RETAINED_ONLY, PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            STREAM_PATH,
            Endpoint::ReadStream,
            "The entries of a stream, and its version.",
            ResponseKind::Json(schema_of::<StreamPage>),
        )
    },
    Route {
        query: &[EXPECTED, RETAINED_ONLY, LABELS, DUE, APPEND, TIMEOUT],
        headers: KEY,
        ..route("POST", STREAM_PATH, Endpoint::AppendToStream, "Append entries to a stream.", APPENDED)
    },
    Route {
        query: &[ERASE, EXPECTED, RETAINED_ONLY, APPEND, TIMEOUT],
        headers: KEY,
        ..route("DELETE", STREAM_PATH, Endpoint::DeleteStream, "Delete a stream, by a tombstone.", APPENDED)
    },
    Route {
        query: &[CATEGORY, NAME_PAGE, CONSISTENCY, TIMEOUT],
        ..route("GET", "/v1/streams", Endpoint::ListStreams, "A page of the streams.", STREAMS)
    },
    Route {
        query: &[NAME_PAGE, CONSISTENCY, TIMEOUT],
        ..route("GET", "/v1/types", Endpoint::ListTypes, "A page of the types of entries.", TYPES)
    },
    route(
        "GET",
        "/v1/status",
        Endpoint::Status,
        "The state of this member and its cluster.",
        ResponseKind::Object,
    ),
    route("GET", "/v1/history", Endpoint::History, HISTORY, ResponseKind::Object),
    route("GET", "/v1/role", Endpoint::Role, ROLES, ResponseKind::Events),
    route(
        "GET",
        "/v1/info",
        Endpoint::Info,
        "Version, features and limits.",
        ResponseKind::Json(schema_of::<Info>),
    ),
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/consumers",
            Endpoint::ListConsumers,
            "All consumers.",
            ResponseKind::Json(schema_of::<Consumers>),
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            CONSUMER,
            Endpoint::GetConsumer,
            "One consumer.",
            ResponseKind::Json(schema_of::<Consumer>),
        )
    },
    Route {
        query: &[INDEX, EXPIRY, TIMEOUT],
        ..route(
            "PUT",
            CONSUMER,
            Endpoint::RegisterConsumer,
            "Register a consumer.",
            ResponseKind::Json(schema_of::<Registered>),
        )
    },
    Route {
        query: &[INDEX, TIMEOUT],
        required: &["index"],
        ..route("POST", CONSUMER, Endpoint::AdvanceConsumer, "Move a consumer forward.", POSITION)
    },
    Route {
        query: &[SEEK_INDEX, TIMEOUT],
        required: &["index"],
        ..route("PATCH", CONSUMER, Endpoint::SeekConsumer, "Move a consumer to any position.", POSITION)
    },
    Route {
        query: &[TIMEOUT],
        ..route(
            "DELETE",
            CONSUMER,
            Endpoint::RemoveConsumer,
            "Remove a consumer.",
            ResponseKind::Json(schema_of::<Removed>),
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/queues",
            Endpoint::ListQueues,
            "All queues.",
            ResponseKind::Json(schema_of::<Queues>),
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route("GET", QUEUE_PATH, Endpoint::GetQueue, "One queue.", ResponseKind::Json(schema_of::<Queue>))
    },
    Route {
        query: &[FILTER, QUEUE_START, QUEUE, TIMEOUT],
        ..route(
            "PUT",
            QUEUE_PATH,
            Endpoint::CreateQueue,
            "Create or update a queue.",
            ResponseKind::Json(schema_of::<Created>),
        )
    },
    Route {
        query: &[TIMEOUT],
        ..route(
            "DELETE",
            QUEUE_PATH,
            Endpoint::DeleteQueue,
            "Delete a queue and its dead letters.",
            ResponseKind::Json(schema_of::<Deleted>),
        )
    },
    Route {
        query: &[CLAIM, TIMEOUT],
        ..route(
            "POST",
            "/v1/queues/{name}/claim",
            Endpoint::ClaimJobs,
            "Lease jobs.",
            ResponseKind::Json(schema_of::<Claimed>),
        )
    },
    Route {
        query: &[RECEIPTS, TIMEOUT],
        required: &["receipt"],
        ..route("POST", "/v1/queues/{name}/ack", Endpoint::AckJobs, "Acknowledge jobs.", SETTLED)
    },
    Route {
        query: &[RECEIPTS, DELAY, ERROR, TIMEOUT],
        required: &["receipt"],
        ..route("POST", "/v1/queues/{name}/retry", Endpoint::RetryJobs, "Fail attempts.", SETTLED)
    },
    Route {
        query: &[RECEIPTS, LEASE, TIMEOUT],
        required: &["receipt"],
        ..route("POST", "/v1/queues/{name}/extend", Endpoint::ExtendJobs, "Restart leases.", SETTLED)
    },
    Route {
        query: &[RECEIPTS, ERROR, TIMEOUT],
        required: &["receipt"],
        ..route(
            "POST",
            "/v1/queues/{name}/dead-letters",
            Endpoint::DeadLetterJobs,
            "Turn jobs into dead letters.",
            SETTLED,
        )
    },
    Route {
        query: &[FILTER, QUEUE, PAUSED, TIMEOUT],
        ..route(
            "POST",
            "/v1/queues/{name}/update",
            Endpoint::UpdateQueue,
            "Change the given options or the query of a queue, or pause or resume it.",
            ResponseKind::Json(schema_of::<Updated>),
        )
    },
    Route {
        query: &[RECEIPTS, TIMEOUT],
        required: &["receipt"],
        ..route(
            "POST",
            "/v1/queues/{name}/release",
            Endpoint::ReleaseJobs,
            "Give jobs back without using their attempts.",
            SETTLED,
        )
    },
    Route {
        query: &[JOB_PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/queues/{name}/jobs",
            Endpoint::ListJobs,
            "A page of unfinished jobs.",
            ResponseKind::Json(schema_of::<JobList>),
        )
    },
    Route {
        query: &[JOB, CONSISTENCY, TIMEOUT],
        required: &["index"],
        ..route(
            "GET",
            "/v1/queues/{name}/job",
            Endpoint::GetJob,
            "One unfinished job.",
            ResponseKind::Json(schema_of::<JobLookup>),
        )
    },
    Route {
        query: &[JOBS, TIMEOUT],
        required: &["index"],
        ..route("POST", "/v1/queues/{name}/cancel", Endpoint::CancelJobs, "Cancel jobs.", COUNT)
    },
    Route {
        query: &[JOBS, TIMEOUT],
        required: &["index"],
        ..route(
            "POST",
            "/v1/queues/{name}/retry-now",
            Endpoint::RetryJobsNow,
            "End the wait of scheduled and retrying jobs, and requeue dead letters.",
            COUNT,
        )
    },
    Route {
        query: &[DEAD_LETTER_PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/queues/{name}/dead-letters",
            Endpoint::ListDeadLetters,
            "A page of dead letters.",
            ResponseKind::Json(schema_of::<DeadLetters>),
        )
    },
    Route {
        query: &[DEAD_LETTERS, TIMEOUT],
        ..route(
            "POST",
            "/v1/queues/{name}/requeue",
            Endpoint::RequeueDeadLetters,
            "Turn dead letters back into jobs.",
            COUNT,
        )
    },
    Route {
        query: &[DEAD_LETTERS, TIMEOUT],
        ..route(
            "POST",
            "/v1/queues/{name}/discard",
            Endpoint::DiscardDeadLetters,
            "Remove dead letters.",
            COUNT,
        )
    },
    Route {
        query: &[CHECKPOINT_NAME, ALL_NAMES, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/checkpoints",
            Endpoint::ListCheckpoints,
            "The newest checkpoints.",
            ResponseKind::Json(schema_of::<Checkpoints>),
        )
    },
    Route {
        query: &[CHECKPOINT_NAME, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/checkpoints/newest",
            Endpoint::FetchNewestCheckpoint,
            "The newest state.",
            ResponseKind::Bytes,
        )
    },
    Route {
        query: &[CHECKPOINT_NAME, CONSISTENCY, TIMEOUT],
        ..route("GET", CHECKPOINT, Endpoint::FetchCheckpoint, "The state at an index.", ResponseKind::Bytes)
    },
    Route {
        query: &[CHECKPOINT_NAME, TIMEOUT],
        ..route(
            "DELETE",
            "/v1/checkpoints",
            Endpoint::DeleteCheckpoints,
            "Delete all checkpoints of a name.",
            ResponseKind::Json(schema_of::<CheckpointsDeleted>),
        )
    },
    Route {
        query: &[CHECKPOINT_NAME, SAVE],
        ..route(
            "PUT",
            CHECKPOINT,
            Endpoint::SaveCheckpoint,
            "Save a state.",
            ResponseKind::Json(schema_of::<Checkpoint>),
        )
    },
    Route {
        query: &[STATE],
        required: &["digest", "length"],
        ..route(
            "GET",
            "/v1/checkpoints/{index}/upload",
            Endpoint::ResumeCheckpoint,
            "How much of a state this member has received, to continue an interrupted transfer.",
            ResponseKind::Json(schema_of::<UploadProgress>),
        )
    },
    Route {
        query: &[LOCK_PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/locks",
            Endpoint::ListLocks,
            "A page of the locks that are held.",
            ResponseKind::Json(schema_of::<Locks>),
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/locks/{name}",
            Endpoint::GetLock,
            "One lock, which may be free.",
            ResponseKind::Json(schema_of::<Lock>),
        )
    },
    Route {
        query: &[HOLDER, ACQUIRE, TIMEOUT],
        ..route(
            "POST",
            "/v1/locks/{name}/acquire",
            Endpoint::AcquireLock,
            "Acquire a lock, or wait for it.",
            ResponseKind::Json(schema_of::<LockAcquired>),
        )
    },
    Route {
        query: &[LOCK_TOKEN, TIMEOUT],
        required: &["token"],
        ..route(
            "POST",
            "/v1/locks/{name}/renew",
            Endpoint::RenewLock,
            "Restart a lock's TTL.",
            ResponseKind::Json(schema_of::<LockRenewed>),
        )
    },
    Route {
        query: &[LOCK_TOKEN, HOLDER, TIMEOUT],
        ..route(
            "POST",
            "/v1/locks/{name}/release",
            Endpoint::ReleaseLock,
            "Release a lock, by its token or its holder.",
            ResponseKind::Json(schema_of::<LockReleased>),
        )
    },
    route(
        "GET",
        "/v1/locks/{name}/watch",
        Endpoint::WatchLock,
        "A lock as server-sent events: now and with each new holder.",
        ResponseKind::Events,
    ),
    Route {
        query: &[PREFIX, NAME_PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/tables/{name}",
            Endpoint::ListRows,
            "A page of a table's rows.",
            ResponseKind::Json(schema_of::<Rows>),
        )
    },
    Route {
        query: &[ROW_KEY, CONSISTENCY, TIMEOUT],
        required: &["key"],
        ..route(
            "GET",
            "/v1/tables/{name}/row",
            Endpoint::GetRow,
            "One row; with version 0 if there is none.",
            ResponseKind::Json(schema_of::<Row>),
        )
    },
    Route {
        query: &[ROW_KEY, EXPECTED, APPEND, TIMEOUT],
        headers: KEY,
        required: &["key"],
        ..route("PUT", "/v1/tables/{name}/row", Endpoint::PutRow, "Set a row's value.", APPENDED)
    },
    Route {
        query: &[ROW_KEY, EXPECTED, APPEND, TIMEOUT],
        headers: KEY,
        required: &["key"],
        ..route("DELETE", "/v1/tables/{name}/row", Endpoint::DeleteRow, "Delete a row.", APPENDED)
    },
    Route {
        query: &[PREFIX, CHANGES_AFTER],
        headers: LAST_EVENT_ID,
        ..route(
            "GET",
            "/v1/tables/{name}/watch",
            Endpoint::WatchTable,
            "Rows, then changes, as server-sent events. The copy is complete at `progress`.",
            ResponseKind::Events,
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/schedules",
            Endpoint::ListSchedules,
            "All schedules.",
            ResponseKind::Json(schema_of::<Schedules>),
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/schedules/{name}",
            Endpoint::GetSchedule,
            "One schedule.",
            ResponseKind::Json(schema_of::<Schedule>),
        )
    },
    Route {
        query: &[SCHEDULE, LABELS, TIMEOUT],
        required: &["cron"],
        ..route(
            "PUT",
            "/v1/schedules/{name}",
            Endpoint::PutSchedule,
            "Create or replace a schedule.",
            ResponseKind::Json(schema_of::<Scheduled>),
        )
    },
    Route {
        query: &[TIMEOUT],
        ..route(
            "DELETE",
            "/v1/schedules/{name}",
            Endpoint::DeleteSchedule,
            "Delete a schedule.",
            ResponseKind::Object,
        )
    },
    route("GET", "/openapi.json", Endpoint::Openapi, "This document.", ResponseKind::Object),
];

const APPENDED: ResponseKind = ResponseKind::Json(schema_of::<Appended>);
const STREAMS: ResponseKind = ResponseKind::Json(schema_of::<Streams>);
const TYPES: ResponseKind = ResponseKind::Json(schema_of::<Types>);
const POSITION: ResponseKind = ResponseKind::Json(schema_of::<Position>);
const SETTLED: ResponseKind = ResponseKind::Json(schema_of::<Settled>);
const COUNT: ResponseKind = ResponseKind::Json(schema_of::<Count>);
const HISTORY: &str = "The newest configurations and leaderships of the cluster.";
const ROLES: &str = "Whether this member leads, as server-sent events: now and after each change.";
const FOLLOWS: &str =
    "Entries as server-sent events: from an index on, then new ones, in order and each once.";

impl Route {
    /// The query parameters.
    pub(super) fn parameters(&self) -> Vec<&'static Parameter> {
        self.query.iter().flat_map(|group| group.iter()).collect()
    }

    /// A required parameter that is missing, with its description.
    pub(super) fn missing_parameter(&self, query: &input::Query) -> Option<&'static Parameter> {
        self.parameters()
            .into_iter()
            .find(|known| self.required.contains(&known.name) && !query.has(known.name))
    }

    /// The variable part of `path` if it matches this route; empty if the route has none.
    fn path_variable<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, after)) = self.path.split_once('{') else {
            return (self.path == path).then_some("");
        };
        let (_, after) = after.split_once('}')?;
        let name = path.strip_prefix(before)?.strip_suffix(after)?;
        Some(name).filter(|name| !name.is_empty() && !name.contains('/'))
    }

    fn has_name(&self) -> bool {
        self.path.contains('{')
    }
}

/// The routes that match a path, and the name in it. A literal route takes precedence over one
/// with a variable part.
fn matching_routes(path: &str) -> Vec<(&'static Route, &str)> {
    let mut matching: Vec<_> =
        ROUTES.iter().filter_map(|route| Some((route, route.path_variable(path)?))).collect();
    if matching.iter().any(|(route, _)| !route.has_name()) {
        matching.retain(|(route, _)| !route.has_name());
    }
    matching
}

/// Name of a request in the metrics: its method and path as in the table.
pub(in crate::api) fn route_name(method: &Method, path: &str) -> Option<&'static str> {
    static NAMES: OnceLock<BTreeMap<(&str, &str), &'static str>> = OnceLock::new();
    let names = NAMES.get_or_init(|| {
        let name = |route: &Route| &*format!("{} {}", route.method, route.path).leak();
        ROUTES.iter().map(|route| ((route.method, route.path), name(route))).collect()
    });
    let (route, _) = matching_routes(path).into_iter().find(|(route, _)| route.method == method.as_str())?;
    names.get(&(route.method, route.path)).copied()
}

/// The route of a request, and the name in its path.
pub(super) fn find(method: &Method, path: &str) -> Result<(&'static Route, String), Problem> {
    let matching = matching_routes(path);
    let found = matching.iter().find(|(route, _)| route.method == method.as_str());
    match found {
        Some((route, name)) => match input::percent_decode(name, false) {
            Some(name) => Ok((route, name)),
            None => Err(Problem::invalid("the path is not percent-encoded UTF-8")),
        },
        None if matching.is_empty() => Err(Problem::no_such_path(path)),
        None => {
            let methods: Vec<_> = matching.iter().map(|(route, _)| route.method).collect();
            Err(Problem::no_such_method(methods.join(", ")))
        }
    }
}
