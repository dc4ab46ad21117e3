//! The operations of the HTTP API, and the RPCs whose permissions they have.

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http) enum Endpoint {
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
    WatchLockPrefix,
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
    pub(in crate::http) fn is_append(self) -> bool {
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
    pub(in crate::http) fn rpc(self) -> &'static str {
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
            Endpoint::ListConsumers => "/synod.v1.Consumers/ListConsumers",
            Endpoint::GetConsumer => "/synod.v1.Consumers/GetConsumer",
            Endpoint::RegisterConsumer => "/synod.v1.Consumers/RegisterConsumer",
            Endpoint::AdvanceConsumer => "/synod.v1.Consumers/AdvanceConsumer",
            Endpoint::SeekConsumer => "/synod.v1.Consumers/SeekConsumer",
            Endpoint::RemoveConsumer => "/synod.v1.Consumers/DeleteConsumer",
            Endpoint::ListQueues => "/synod.v1.Queues/ListQueues",
            Endpoint::GetQueue => "/synod.v1.Queues/GetQueue",
            Endpoint::CreateQueue => "/synod.v1.Queues/CreateQueue",
            Endpoint::DeleteQueue => "/synod.v1.Queues/DeleteQueue",
            Endpoint::ClaimJobs => "/synod.v1.Queues/Claim",
            Endpoint::AckJobs | Endpoint::RetryJobs | Endpoint::ExtendJobs | Endpoint::DeadLetterJobs => {
                "/synod.v1.Queues/Settle"
            }
            Endpoint::ListDeadLetters => "/synod.v1.Queues/ListJobs",
            Endpoint::RequeueDeadLetters => "/synod.v1.Queues/RetryJobs",
            Endpoint::DiscardDeadLetters => "/synod.v1.Queues/CancelJobs",
            Endpoint::UpdateQueue => "/synod.v1.Queues/UpdateQueue",
            Endpoint::ReleaseJobs => "/synod.v1.Queues/Settle",
            Endpoint::ListJobs => "/synod.v1.Queues/ListJobs",
            Endpoint::GetJob => "/synod.v1.Queues/GetJob",
            Endpoint::CancelJobs => "/synod.v1.Queues/CancelJobs",
            Endpoint::RetryJobsNow => "/synod.v1.Queues/RetryJobs",
            Endpoint::ListLocks => "/synod.v1.Locks/ListLocks",
            Endpoint::GetLock => "/synod.v1.Locks/GetLock",
            Endpoint::AcquireLock => "/synod.v1.Locks/AcquireLock",
            Endpoint::RenewLock => "/synod.v1.Locks/RenewLock",
            Endpoint::ReleaseLock => "/synod.v1.Locks/ReleaseLock",
            Endpoint::WatchLockPrefix => "/synod.v1.Locks/WatchLocks",
            Endpoint::WatchLock => "/synod.v1.Locks/WatchLock",
            Endpoint::ListRows => "/synod.v1.Tables/ListRows",
            Endpoint::GetRow => "/synod.v1.Tables/GetRows",
            Endpoint::PutRow => "/synod.v1.Log/Append",
            Endpoint::DeleteRow => "/synod.v1.Log/Append",
            Endpoint::WatchTable => "/synod.v1.Tables/WatchTable",
            Endpoint::ListSchedules => "/synod.v1.Schedules/ListSchedules",
            Endpoint::GetSchedule => "/synod.v1.Schedules/GetSchedule",
            Endpoint::PutSchedule => "/synod.v1.Schedules/PutSchedule",
            Endpoint::DeleteSchedule => "/synod.v1.Schedules/DeleteSchedule",
            Endpoint::ListCheckpoints => "/synod.v1.Checkpoints/ListCheckpoints",
            Endpoint::FetchNewestCheckpoint | Endpoint::FetchCheckpoint => {
                "/synod.v1.Checkpoints/FetchCheckpoint"
            }
            Endpoint::SaveCheckpoint => "/synod.v1.Checkpoints/SaveCheckpoint",
            Endpoint::ResumeCheckpoint => "/synod.v1.Checkpoints/GetUpload",
            Endpoint::DeleteCheckpoints => "/synod.v1.Checkpoints/DeleteCheckpoints",
        }
    }
}
