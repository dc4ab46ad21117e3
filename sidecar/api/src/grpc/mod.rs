//! The client API over gRPC: an adapter that turns each RPC into a request of the [`Service`].

pub(crate) mod append_stream;
mod checkpoint_upload;
mod deadline;
pub(crate) mod direct;
mod middleware;
mod read_stream;
pub mod standard_services;
mod unbuffered;

use super::log_id;
use super::service::read::pages::Page;
use super::service::{RequestContext, Service};
use bytes::Bytes;
pub use middleware::WithErrorDetails;
use std::sync::Arc;
use synod_net::connections::{PagePermitExtension, RequestMetrics};
use synod_proto::v1::checkpoints_server::{Checkpoints, CheckpointsServer};
use synod_proto::v1::cluster_server::{Cluster, ClusterServer};
use synod_proto::v1::consumers_server::{Consumers, ConsumersServer};
use synod_proto::v1::locks_server::{Locks, LocksServer};
use synod_proto::v1::log_server::{Log, LogServer};
use synod_proto::v1::machines_server::{Machines, MachinesServer};
use synod_proto::v1::queues_server::{Queues, QueuesServer};
use synod_proto::v1::schedules_server::{Schedules, SchedulesServer};
use synod_proto::v1::tables_server::{Tables, TablesServer};
use synod_proto::v1::*;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use unbuffered::{RpcStream, streaming_response};

/// Largest message of the log service, in bytes: more than a valid request can have.
const MAX_LOG_MESSAGE_BYTES: usize = 4 << 20;
/// Largest message of the checkpoints service, in bytes: more than a chunk, so that an oversized chunk gets its own error.
const MAX_CHECKPOINT_MESSAGE_BYTES: usize = 2 << 20;
/// Largest message of the queues and machines services, in bytes: more than the largest query or list of receipts.
const MAX_QUEUE_MESSAGE_BYTES: usize = 128 << 10;
/// Largest message of the tables service, in bytes: more than the longest list of keys.
const MAX_TABLE_MESSAGE_BYTES: usize = 128 << 10;
/// Largest message of the locks and schedules services, in bytes: enough for an oversized value to get its own error.
const MAX_VALUE_MESSAGE_BYTES: usize = 32 << 10;
/// Largest message of the other services, in bytes: they carry a name and a number at most.
const MAX_SMALL_MESSAGE_BYTES: usize = 4 << 10;

type RpcResult<T> = Result<Response<T>, Status>;

/// Implements the generated service traits.
#[derive(Clone)]
struct Adapter {
    service: Arc<Service>,
    /// Counts the appends of a stream, which are not RPCs of their own.
    metrics: RequestMetrics,
}

/// The routes of `synod.v1`, and of the reflection service.
pub fn routes(service: &Arc<Service>, metrics: &RequestMetrics) -> Routes {
    let adapter = Adapter { service: service.clone(), metrics: metrics.clone() };
    let log = LogServer::new(adapter.clone()).max_decoding_message_size(MAX_LOG_MESSAGE_BYTES);
    let checkpoints =
        CheckpointsServer::new(adapter.clone()).max_decoding_message_size(MAX_CHECKPOINT_MESSAGE_BYTES);
    let consumers = ConsumersServer::new(adapter.clone()).max_decoding_message_size(MAX_SMALL_MESSAGE_BYTES);
    let queues = QueuesServer::new(adapter.clone()).max_decoding_message_size(MAX_QUEUE_MESSAGE_BYTES);
    let machines = MachinesServer::new(adapter.clone()).max_decoding_message_size(MAX_QUEUE_MESSAGE_BYTES);
    let locks = LocksServer::new(adapter.clone()).max_decoding_message_size(MAX_VALUE_MESSAGE_BYTES);
    let tables = TablesServer::new(adapter.clone()).max_decoding_message_size(MAX_TABLE_MESSAGE_BYTES);
    let schedules = SchedulesServer::new(adapter.clone()).max_decoding_message_size(MAX_VALUE_MESSAGE_BYTES);
    let cluster = ClusterServer::new(adapter).max_decoding_message_size(MAX_SMALL_MESSAGE_BYTES);
    let shared = || service.shared.clone();
    let routes = Routes::new(WithErrorDetails::new(log, shared()))
        .add_service(WithErrorDetails::new(consumers, shared()))
        .add_service(WithErrorDetails::new(queues, shared()))
        .add_service(WithErrorDetails::new(locks, shared()))
        .add_service(WithErrorDetails::new(tables, shared()))
        .add_service(WithErrorDetails::new(schedules, shared()))
        .add_service(WithErrorDetails::new(checkpoints, shared()))
        .add_service(WithErrorDetails::new(machines, shared()))
        .add_service(WithErrorDetails::new(cluster, shared()));
    standard_services::reflection_service().into_iter().fold(routes, Routes::add_service)
}

/// The unary RPC whose request has this name, such as `ReadRequest`.
pub(crate) fn direct_rpc(request_name: &str) -> Option<direct::Rpc> {
    let services = [
        (LOG, MAX_LOG_MESSAGE_BYTES),
        (CHECKPOINTS, MAX_CHECKPOINT_MESSAGE_BYTES),
        (CONSUMERS, MAX_SMALL_MESSAGE_BYTES),
        (QUEUES, MAX_QUEUE_MESSAGE_BYTES),
        (LOCKS, MAX_VALUE_MESSAGE_BYTES),
        (TABLES, MAX_TABLE_MESSAGE_BYTES),
        (SCHEDULES, MAX_VALUE_MESSAGE_BYTES),
        (MACHINES, MAX_QUEUE_MESSAGE_BYTES),
        (CLUSTER, MAX_SMALL_MESSAGE_BYTES),
    ];
    services.into_iter().find_map(|(calls, max_request_bytes)| {
        let (_, call) = *calls.iter().find(|(name, _)| *name == request_name)?;
        Some(direct::Rpc { call: call?, max_request_bytes })
    })
}

/// Splits a request into its context and its message.
pub(crate) fn split_request<T>(request: Request<T>) -> (RequestContext, T) {
    let timeout = deadline::requested_timeout(request.metadata().as_ref());
    (RequestContext::new(request.extensions(), timeout), request.into_inner())
}

fn page_response<T>(page: Page<T>) -> Response<T> {
    let mut response = Response::new(page.response);
    response.extensions_mut().insert(page.memory);
    if let Some(permit) = page.permit {
        response.extensions_mut().insert(PagePermitExtension(Arc::new(permit)));
    }
    response
}

/// Implements a service trait. A line `rpc(Request) -> Response = method;` implements an RPC by that method of [`Service`],
/// and `= method, convert;` also names the function that makes a response of its result. Other items follow as written.
/// The constant after `as` lists the same RPCs for [`direct_rpc`], by the names of their requests.
macro_rules! adapt {
    (@convert) => { Response::new };
    (@convert $convert:ident) => { $convert };
    (@direct $method:ident streaming_response) => { None };
    (@direct $method:ident $($convert:ident)?) => {{
        fn call<'a>(service: &'a Arc<Service>, context: &'a RequestContext, request: Bytes) -> direct::Pending<'a> {
            Box::pin(async move {
                let convert = adapt!(@convert $($convert)?);
                direct::encode(convert(service.$method(context, direct::decode(request)?).await?)).await
            })
        }
        Some(call as direct::Call)
    }};
    ($service:ident as $calls:ident { $($rpc:ident($request:ty) -> $response:ty = $method:ident $(, $convert:ident)?;)* } $($others:tt)*) => {
        const $calls: &[(&str, Option<direct::Call>)] = &[$((stringify!($request), adapt!(@direct $method $($convert)?))),*];

        #[tonic::async_trait]
        impl $service for Adapter {
            $(async fn $rpc(&self, request: Request<$request>) -> RpcResult<$response> {
                let (context, request) = split_request(request);
                let convert = adapt!(@convert $($convert)?);
                Ok(convert(self.service.$method(&context, request).await?))
            })*
            $($others)*
        }
    };
}

adapt! {
    Log as LOG {
        append(AppendRequest) -> AppendResponse = append;
        open_session(OpenSessionRequest) -> OpenSessionResponse = open_session;
        close_session(CloseSessionRequest) -> CloseSessionResponse = close_session;
        lookup_key(LookupKeyRequest) -> LookupKeyResponse = lookup_key;
        tail(TailRequest) -> TailResponse = tail;
        list_types(ListTypesRequest) -> ListTypesResponse = list_types;
        list_streams(ListStreamsRequest) -> ListStreamsResponse = list_streams;
        read(ReadRequest) -> ReadResponse = read_encoded, page_response;
        subscribe(SubscribeRequest) -> RpcStream<SubscribeResponse> = subscribe_encoded, streaming_response;
    }
    type AppendStreamStream = append_stream::Responses;
    type ReadStreamStream = RpcStream<ReadStreamResponse>;
    type SubscribeStream = RpcStream<SubscribeResponse>;

    async fn append_stream(&self, request: Request<Streaming<AppendStreamRequest>>) -> RpcResult<append_stream::Responses> {
        // The response's headers would name no log, and the stream's later appends would go to an unknown one.
        if self.service.shared.cluster().is_none() {
            return Err(log_id::no_log_failure(&self.service.shared).into_failure().of_append().into());
        }
        let (context, requests) = split_request(request);
        Ok(Response::new(append_stream::serve(self.clone(), context, requests)))
    }

    async fn read_stream(&self, request: Request<Streaming<ReadStreamRequest>>) -> RpcResult<Self::ReadStreamStream> {
        Ok(unbuffered::encoded_response(read_stream::serve(self, request)?))
    }
}

adapt! {
    Consumers as CONSUMERS {
        register_consumer(RegisterConsumerRequest) -> RegisterConsumerResponse = register_consumer;
        advance_consumer(AdvanceConsumerRequest) -> AdvanceConsumerResponse = advance_consumer;
        seek_consumer(SeekConsumerRequest) -> SeekConsumerResponse = seek_consumer;
        delete_consumer(DeleteConsumerRequest) -> DeleteConsumerResponse = delete_consumer;
        list_consumers(ListConsumersRequest) -> ListConsumersResponse = list_consumers;
        get_consumer(GetConsumerRequest) -> GetConsumerResponse = get_consumer;
    }
}

adapt! {
    Queues as QUEUES {
        create_queue(CreateQueueRequest) -> CreateQueueResponse = create_queue;
        claim(ClaimRequest) -> ClaimResponse = claim;
        settle(SettleRequest) -> SettleResponse = settle;
        get_queue(GetQueueRequest) -> GetQueueResponse = get_queue;
        list_queues(ListQueuesRequest) -> ListQueuesResponse = list_queues;
        delete_queue(DeleteQueueRequest) -> DeleteQueueResponse = delete_queue;
        update_queue(UpdateQueueRequest) -> UpdateQueueResponse = update_queue;
        list_jobs(ListJobsRequest) -> ListJobsResponse = list_jobs;
        get_job(GetJobRequest) -> GetJobResponse = get_job;
        cancel_jobs(CancelJobsRequest) -> CancelJobsResponse = cancel_jobs;
        retry_jobs(RetryJobsRequest) -> RetryJobsResponse = retry_jobs;
    }
}

adapt! {
    Locks as LOCKS {
        acquire_lock(AcquireLockRequest) -> AcquireLockResponse = acquire_lock;
        renew_lock(RenewLockRequest) -> RenewLockResponse = renew_lock;
        release_lock(ReleaseLockRequest) -> ReleaseLockResponse = release_lock;
        get_lock(GetLockRequest) -> GetLockResponse = get_lock;
        list_locks(ListLocksRequest) -> ListLocksResponse = list_locks;
        watch_lock(WatchLockRequest) -> RpcStream<WatchLockResponse> = watch_lock, streaming_response;
        watch_locks(WatchLocksRequest) -> RpcStream<WatchLocksResponse> = watch_locks, streaming_response;
    }
    type WatchLockStream = RpcStream<WatchLockResponse>;
    type WatchLocksStream = RpcStream<WatchLocksResponse>;
}

adapt! {
    Tables as TABLES {
        get_rows(GetRowsRequest) -> GetRowsResponse = get_rows, page_response;
        list_rows(ListRowsRequest) -> ListRowsResponse = list_rows, page_response;
        watch_table(WatchTableRequest) -> RpcStream<WatchTableResponse> = watch_table, streaming_response;
    }
    type WatchTableStream = RpcStream<WatchTableResponse>;
}

adapt! {
    Schedules as SCHEDULES {
        put_schedule(PutScheduleRequest) -> PutScheduleResponse = put_schedule;
        get_schedule(GetScheduleRequest) -> GetScheduleResponse = get_schedule;
        list_schedules(ListSchedulesRequest) -> ListSchedulesResponse = list_schedules;
        delete_schedule(DeleteScheduleRequest) -> DeleteScheduleResponse = delete_schedule;
    }
}

adapt! {
    Checkpoints as CHECKPOINTS {
        get_upload(GetUploadRequest) -> GetUploadResponse = get_upload;
        list_checkpoints(ListCheckpointsRequest) -> ListCheckpointsResponse = list_checkpoints;
        delete_checkpoints(DeleteCheckpointsRequest) -> DeleteCheckpointsResponse = delete_checkpoints;
        fetch_checkpoint(FetchCheckpointRequest) -> RpcStream<FetchCheckpointResponse> = fetch_checkpoint, streaming_response;
    }
    type FetchCheckpointStream = RpcStream<FetchCheckpointResponse>;

    async fn save_checkpoint(&self, request: Request<Streaming<SaveCheckpointRequest>>) -> RpcResult<SaveCheckpointResponse> {
        let (context, parts) = split_request(request);
        checkpoint_upload::receive(&self.service, &context, parts).await.map(Response::new)
    }
}

adapt! {
    Machines as MACHINES {
        follow_machine(FollowMachineRequest) -> RpcStream<FollowMachineResponse> = follow_machine, streaming_response;
        report_replica(ReportReplicaRequest) -> ReportReplicaResponse = report_replica;
        sync_replica(SyncReplicaRequest) -> SyncReplicaResponse = sync_replica;
        admit_command(AdmitCommandRequest) -> AdmitCommandResponse = admit_command;
        list_machines(ListMachinesRequest) -> ListMachinesResponse = list_machines;
        update_machine(UpdateMachineRequest) -> UpdateMachineResponse = update_machine;
    }
    type FollowMachineStream = RpcStream<FollowMachineResponse>;
}

adapt! {
    Cluster as CLUSTER {
        status(StatusRequest) -> StatusResponse = status;
        history(HistoryRequest) -> HistoryResponse = history;
        server_info(ServerInfoRequest) -> ServerInfoResponse = server_info;
        watch_role(WatchRoleRequest) -> RpcStream<WatchRoleResponse> = watch_role, streaming_response;
    }
    type WatchRoleStream = RpcStream<WatchRoleResponse>;
}
