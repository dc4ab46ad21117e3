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
            Endpoint::WatchLockPrefix => "/synod.v1.Locks/WatchPrefix",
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
