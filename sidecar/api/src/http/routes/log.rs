//! The requests about entries and streams.

use super::endpoint::Endpoint;
use super::route::{ResponseKind, Route, route, schema_of};
use crate::http::entries::{Appended, Page, Tail};
use crate::http::parameters::*;
use crate::http::streams::{StreamPage, Streams, Types};

const ENTRIES: &str = "/v1/entries";
const STREAM_PATH: &str = "/v1/streams/{tag}";
const APPENDED: ResponseKind = ResponseKind::Json(schema_of::<Appended>);
const STREAMS: ResponseKind = ResponseKind::Json(schema_of::<Streams>);
const TYPES: ResponseKind = ResponseKind::Json(schema_of::<Types>);
const FOLLOWS: &str =
    "Entries as server-sent events: from an index on, then new ones, in order and each once.";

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
        query: &[
            FILTER,
            RETAINED_ONLY,
            RAW,
            READ_STATE,
            FROM,
            CONTINUATION,
            REVERSE,
            PAGE,
            CONSISTENCY,
            TIMEOUT,
        ],
        ..route(
            "GET",
            ENTRIES,
            Endpoint::Read,
            "Read a page of entries.",
            ResponseKind::Json(schema_of::<Page>),
        )
    },
    Route {
        query: &[FILTER, RETAINED_ONLY, RAW, NOTICES, REQUIRE_LEADER, STREAM],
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
        query: &[STREAM_FROM, CONTINUATION, RETAINED_ONLY, PAGE, CONSISTENCY, TIMEOUT],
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
];
