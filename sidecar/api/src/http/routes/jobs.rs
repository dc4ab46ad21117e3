//! The requests about queues and schedules.

use super::endpoint::Endpoint;
use super::route::{ResponseKind, Route, route, schema_of};
use crate::http::parameters::*;
use crate::http::queues::{
    Claimed, Count, Created, DeadLetters, Deleted, JobList, JobLookup, Queue, Queues, Settled, Updated,
};
use crate::http::schedules::{Schedule, Scheduled, Schedules};

const QUEUE_PATH: &str = "/v1/queues/{name}";
const SETTLED: ResponseKind = ResponseKind::Json(schema_of::<Settled>);
const COUNT: ResponseKind = ResponseKind::Json(schema_of::<Count>);

pub(super) const ROUTES: &[Route] = &[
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
        query: &[FILTER, QUEUE, PAUSED, SEEK, TIMEOUT],
        ..route(
            "POST",
            "/v1/queues/{name}/update",
            Endpoint::UpdateQueue,
            "Change the given options or the query of a queue, or pause or resume it.",
            ResponseKind::Json(schema_of::<Updated>),
        )
    },
    Route {
        query: &[RECEIPTS, SNOOZE, TIMEOUT],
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
            "One job, or how it has ended.",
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
];
