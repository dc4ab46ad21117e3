//! The table of all requests. Both the server and /openapi.json use it.

use super::checkpoints::{Checkpoint, Checkpoints, UploadProgress};
use super::consumers::{Consumer, Consumers, Position, Registered, Removed};
use super::entries::{Appended, Page, Tail};
use super::info::Info;
use super::input;
use super::problem::Problem;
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
    ListCheckpoints,
    FetchNewestCheckpoint,
    FetchCheckpoint,
    SaveCheckpoint,
    ResumeCheckpoint,
    Openapi,
}

impl Endpoint {
    /// The path of the RPC that returns or changes the same data.
    pub(super) fn rpc(self) -> &'static str {
        match self {
            Endpoint::Append => "/synod.v1.Log/Append",
            Endpoint::Read => "/synod.v1.Log/Read",
            Endpoint::Follow => "/synod.v1.Log/Subscribe",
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
            Endpoint::ListCheckpoints => "/synod.v1.Checkpoints/List",
            Endpoint::FetchNewestCheckpoint | Endpoint::FetchCheckpoint => "/synod.v1.Checkpoints/Fetch",
            Endpoint::SaveCheckpoint => "/synod.v1.Checkpoints/Save",
            Endpoint::ResumeCheckpoint => "/synod.v1.Checkpoints/Resume",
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

/// The type of a parameter's value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value {
    /// A number in this range.
    Number(u64, u64),
    /// An index of at least this value, or this keyword.
    IndexOrKeyword(u64, &'static str),
    /// One of these words.
    Word(&'static [&'static str]),
    /// One to this many characters.
    Text(usize),
    /// A time in the format of RFC 3339.
    Time,
    /// A SHA-256 in hexadecimal.
    Digest,
}

/// A parameter: its name, its type, and its description.
pub(super) type Parameter = (&'static str, Value, &'static str);

const INDEXES: Value = Value::Number(0, u64::MAX);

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

const TIMEOUT: &[Parameter] =
    &[("timeout_ms", Value::Number(1, 600_000), "Timeout in milliseconds, 1 to 600000; 30000 by default.")];
const CONSISTENCY: &[Parameter] = &[
    (
        "consistency",
        Value::Word(&["linearizable", "sequential", "stale-bounded"]),
        "linearizable (the default), sequential or stale-bounded.",
    ),
    ("at_least", INDEXES, "With sequential: wait until this member has applied this index."),
    (
        "max_staleness_ms",
        Value::Number(0, u32::MAX as u64),
        "With stale-bounded: the maximum staleness, in milliseconds.",
    ),
];
const APPEND: &[Parameter] = &[
    (
        "expected_index",
        INDEXES,
        "Append only if this is the last index of the log; otherwise the request fails with EXPECTED_INDEX.",
    ),
    ("fence", INDEXES, "A fencing epoch. The request fails with FENCED if a later leadership has started."),
    ("minted_at", INDEXES, "An index that the log had when the idempotency key was made."),
];
const FROM: &[Parameter] = &[(
    "from",
    Value::Number(1, u64::MAX),
    "The index of the first entry, from 1; by default the first that can be read.",
)];
const STREAM: &[Parameter] = &[
    (
        "from",
        Value::IndexOrKeyword(1, "now"),
        "The index of the first entry, from 1, or `now` for new entries only; by default the first that can be read.",
    ),
    (
        "time",
        Value::Time,
        "Start at the first entry with this time (RFC 3339) or a later one, instead of `from`.",
    ),
    (
        "consumer",
        Value::Text(253),
        "Start after the position of this registered consumer, instead of `from`.",
    ),
    (
        "until",
        Value::IndexOrKeyword(0, "tail"),
        "End after this index, or with `tail` after the last entry that is acknowledged now; by default never.",
    ),
];
const PAGE: &[Parameter] = &[
    ("limit", Value::Number(1, 4_096), "Maximum number of entries, 1 to 4096; 1024 by default."),
    (
        "max_bytes",
        Value::Number(1, 1 << 20),
        "Approximate maximum size of all payloads in bytes, 1 to 1048576; 262144 by default. At least one entry is returned.",
    ),
];
const REVERSE: &[Parameter] = &[(
    "reverse",
    Value::Word(&["true", "false"]),
    "true: return the newest entries first, from `from` or the end of the log backwards.",
)];
const INDEX: &[Parameter] = &[("index", INDEXES, "The last index that the consumer has processed.")];
const SEEK_INDEX: &[Parameter] =
    &[("index", INDEXES, "The last index that counts as processed; 0 to start before the first entry.")];
const KEY: &[Parameter] =
    &[("Idempotency-Key", Value::Text(64), "1 to 64 bytes: retries with the same key are appended once.")];
const EXPIRY: &[Parameter] = &[(
    "expiry_ms",
    Value::Number(0, u64::MAX),
    "Milliseconds that the consumer may be inactive before it is removed: 10000 or more; 0 for no limit.",
)];
const STATE: &[Parameter] = &[
    ("digest", Value::Digest, "SHA-256 of the whole state, in hexadecimal."),
    ("length", INDEXES, "Length of the whole state in bytes."),
];
const SAVE: &[Parameter] = &[
    ("digest", Value::Digest, "SHA-256 of the whole state, in hexadecimal. The received state must have it."),
    (
        "offset",
        INDEXES,
        "With digest: the number of bytes that the member already has. The body continues after them.",
    ),
];
const LAST_EVENT_ID: &[Parameter] = &[(
    "Last-Event-ID",
    Value::Text(64),
    "The id of the last received event, `INDEX@LOG`, or an index. It takes precedence over `from`, `time` and `consumer`.",
)];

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

/// All requests.
pub(super) const ROUTES: &[Route] = &[
    Route {
        query: &[APPEND, TIMEOUT],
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
        query: &[FROM, REVERSE, PAGE, CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            ENTRIES,
            Endpoint::Read,
            "Read a page of entries.",
            ResponseKind::Json(schema_of::<Page>),
        )
    },
    Route {
        query: &[STREAM],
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
            "/v1/checkpoints",
            Endpoint::ListCheckpoints,
            "The newest checkpoints.",
            ResponseKind::Json(schema_of::<Checkpoints>),
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route(
            "GET",
            "/v1/checkpoints/newest",
            Endpoint::FetchNewestCheckpoint,
            "The newest state.",
            ResponseKind::Bytes,
        )
    },
    Route {
        query: &[CONSISTENCY, TIMEOUT],
        ..route("GET", CHECKPOINT, Endpoint::FetchCheckpoint, "The state at an index.", ResponseKind::Bytes)
    },
    Route {
        query: &[SAVE],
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
            "/v1/checkpoints/{index}/standing",
            Endpoint::ResumeCheckpoint,
            "How much of a state this member has received, to continue an interrupted transfer.",
            ResponseKind::Json(schema_of::<UploadProgress>),
        )
    },
    route("GET", "/openapi.json", Endpoint::Openapi, "This document.", ResponseKind::Object),
];

const APPENDED: ResponseKind = ResponseKind::Json(schema_of::<Appended>);
const POSITION: ResponseKind = ResponseKind::Json(schema_of::<Position>);
const HISTORY: &str = "The newest configurations and leaderships of the cluster.";
const ROLES: &str = "Whether this member leads, as server-sent events: now and after each change.";
const FOLLOWS: &str =
    "Entries as server-sent events: from an index on, then new ones, without gaps or duplicates.";

impl Route {
    /// The names of the query parameters.
    pub(super) fn parameters(&self) -> Vec<&'static str> {
        self.query.iter().flat_map(|group| group.iter()).map(|(name, ..)| *name).collect()
    }

    /// A required parameter that is missing, with its description.
    pub(super) fn missing_parameter(&self, query: &input::Query) -> Option<&'static Parameter> {
        let mut specs = self.query.iter().flat_map(|group| group.iter());
        specs.find(|(name, ..)| self.required.contains(name) && !query.has(name))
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
pub(in crate::server) fn route_name(method: &Method, path: &str) -> Option<&'static str> {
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
