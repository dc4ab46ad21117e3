//! The requests about consumers and checkpoints.

use super::endpoint::Endpoint;
use super::route::{ResponseKind, Route, route, schema_of};
use crate::http::checkpoints::{Checkpoint, Checkpoints, CheckpointsDeleted, UploadProgress};
use crate::http::consumers::{Consumer, Consumers, Position, Registered, Removed};
use crate::http::parameters::*;

const CONSUMER: &str = "/v1/consumers/{name}";
const CHECKPOINT: &str = "/v1/checkpoints/{index}";
const POSITION: ResponseKind = ResponseKind::Json(schema_of::<Position>);

pub(super) const ROUTES: &[Route] = &[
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
];
