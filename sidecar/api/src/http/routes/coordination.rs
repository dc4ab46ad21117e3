//! The requests about locks and tables.

use super::endpoint::Endpoint;
use super::route::{ResponseKind, Route, route, schema_of};
use crate::http::entries::Appended;
use crate::http::locks::{Lock, LockAcquired, LockReleased, LockRenewed, Locks};
use crate::http::parameters::*;
use crate::http::tables::{Row, Rows};

const APPENDED: ResponseKind = ResponseKind::Json(schema_of::<Appended>);

pub(super) const ROUTES: &[Route] = &[
    Route {
        query: &[LOCK_PREFIX, LOCK_PAGE, CONSISTENCY, TIMEOUT],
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
        query: &[LOCK_PREFIX],
        ..route(
            "GET",
            "/v1/lock-changes",
            Endpoint::WatchLockPrefix,
            "The holders of locks, then each arrival and end, as server-sent events.",
            ResponseKind::Events,
        )
    },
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
];
