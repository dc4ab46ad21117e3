//! The permission that each request needs, for gRPC and HTTP alike. A request without a rule is denied.

use synod_net::access::Permission::{self, Append, Checkpoint, Consume, Lock, Read, Schedule};
use synod_net::access::RateClass;

/// How a response is delivered, which decides how it is ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// One message.
    Unary,
    /// A stream that ends by itself when its connection drains.
    Transfer,
    /// A stream that may never end, and that clients resume.
    Watch,
}

/// The rule of one RPC, and of the HTTP routes that correspond to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    /// The RPC's path.
    pub(super) rpc: &'static str,
    /// `None`: any grant is enough.
    pub(super) permission: Option<Permission>,
    pub(super) delivery: Delivery,
}

impl Rule {
    /// The class in which a request is charged; `None` if the service charges it.
    pub(super) fn rate_class(&self) -> Option<RateClass> {
        match self.rpc.trim_start_matches("/synod.v1.") {
            // A stream has many appends or batches, and only its message tells a heartbeat from a settlement.
            "Log/Append" | "Log/AppendStream" | "Log/ReadStream" | "Queues/Settle" => None,
            "Locks/RenewLock" => Some(RateClass::LockRenewal),
            "Locks/AcquireLock" | "Locks/ReleaseLock" => Some(RateClass::Settlement),
            "Consumers/RegisterConsumer" | "Consumers/AdvanceConsumer" | "Consumers/SeekConsumer" => {
                Some(RateClass::Consumer)
            }
            // Like a consumer's position, a replica's answers must not wait behind its own appends.
            "Machines/ReportReplica" => Some(RateClass::Consumer),
            _ => Some(RateClass::General),
        }
    }
}

const fn rule(rpc: &'static str, permission: Option<Permission>, delivery: Delivery) -> Rule {
    Rule { rpc, permission, delivery }
}

/// Checks that depend on the message are in `service/scope.rs`.
const RULES: &[Rule] = &[
    rule("/synod.v1.Log/Append", Some(Append), Delivery::Unary),
    rule("/synod.v1.Log/AppendStream", Some(Append), Delivery::Transfer),
    rule("/synod.v1.Log/LookupKey", Some(Append), Delivery::Unary),
    rule("/synod.v1.Log/OpenSession", Some(Append), Delivery::Unary),
    rule("/synod.v1.Log/CloseSession", Some(Append), Delivery::Unary),
    rule("/synod.v1.Log/Read", Some(Read), Delivery::Unary),
    rule("/synod.v1.Log/ReadStream", Some(Read), Delivery::Transfer),
    rule("/synod.v1.Log/Subscribe", Some(Read), Delivery::Watch),
    rule("/synod.v1.Log/Tail", Some(Read), Delivery::Unary),
    rule("/synod.v1.Log/ListStreams", Some(Read), Delivery::Unary),
    rule("/synod.v1.Log/ListTypes", Some(Read), Delivery::Unary),
    rule("/synod.v1.Consumers/RegisterConsumer", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Consumers/AdvanceConsumer", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Consumers/SeekConsumer", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Consumers/DeleteConsumer", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Consumers/GetConsumer", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Consumers/ListConsumers", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/CreateQueue", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/Claim", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/Settle", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/GetQueue", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/ListQueues", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/DeleteQueue", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/UpdateQueue", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/ListJobs", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/GetJob", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/CancelJobs", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Queues/RetryJobs", Some(Consume), Delivery::Unary),
    rule("/synod.v1.Locks/AcquireLock", Some(Lock), Delivery::Unary),
    rule("/synod.v1.Locks/RenewLock", Some(Lock), Delivery::Unary),
    rule("/synod.v1.Locks/ReleaseLock", Some(Lock), Delivery::Unary),
    rule("/synod.v1.Locks/GetLock", Some(Lock), Delivery::Unary),
    rule("/synod.v1.Locks/ListLocks", Some(Lock), Delivery::Unary),
    rule("/synod.v1.Locks/WatchLock", Some(Lock), Delivery::Watch),
    rule("/synod.v1.Locks/WatchLocks", Some(Lock), Delivery::Watch),
    rule("/synod.v1.Tables/GetRows", Some(Read), Delivery::Unary),
    rule("/synod.v1.Tables/ListRows", Some(Read), Delivery::Unary),
    rule("/synod.v1.Tables/WatchTable", Some(Read), Delivery::Watch),
    rule("/synod.v1.Schedules/PutSchedule", Some(Schedule), Delivery::Unary),
    rule("/synod.v1.Schedules/GetSchedule", Some(Schedule), Delivery::Unary),
    rule("/synod.v1.Schedules/ListSchedules", Some(Schedule), Delivery::Unary),
    rule("/synod.v1.Schedules/DeleteSchedule", Some(Schedule), Delivery::Unary),
    rule("/synod.v1.Checkpoints/SaveCheckpoint", Some(Checkpoint), Delivery::Unary),
    rule("/synod.v1.Checkpoints/GetUpload", Some(Checkpoint), Delivery::Unary),
    rule("/synod.v1.Checkpoints/DeleteCheckpoints", Some(Checkpoint), Delivery::Unary),
    rule("/synod.v1.Checkpoints/FetchCheckpoint", Some(Read), Delivery::Transfer),
    rule("/synod.v1.Checkpoints/ListCheckpoints", Some(Read), Delivery::Unary),
    rule("/synod.v1.Machines/FollowMachine", Some(Read), Delivery::Watch),
    rule("/synod.v1.Machines/ReportReplica", Some(Read), Delivery::Unary),
    rule("/synod.v1.Machines/SyncReplica", Some(Read), Delivery::Unary),
    rule("/synod.v1.Machines/AdmitCommand", Some(Append), Delivery::Unary),
    rule("/synod.v1.Machines/ListMachines", Some(Read), Delivery::Unary),
    rule("/synod.v1.Machines/UpdateMachine", Some(Checkpoint), Delivery::Unary),
    rule("/synod.v1.Cluster/Status", Some(Read), Delivery::Unary),
    rule("/synod.v1.Cluster/History", Some(Read), Delivery::Unary),
    rule("/synod.v1.Cluster/WatchRole", Some(Read), Delivery::Watch),
    rule("/synod.v1.Cluster/ServerInfo", None, Delivery::Unary),
    rule("/synod.admin.v1.Export/DescribeLog", Some(Read), Delivery::Unary),
    rule("/synod.admin.v1.Export/ReadSlots", Some(Read), Delivery::Unary),
    rule("/synod.admin.v1.Export/ReadSnapshot", Some(Read), Delivery::Transfer),
    rule("/synod.admin.v1.Export/ReadCheckpoint", Some(Read), Delivery::Unary),
    rule("/grpc.health.v1.Health/Check", None, Delivery::Unary),
    rule("/grpc.health.v1.Health/Watch", None, Delivery::Watch),
    rule("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", None, Delivery::Watch),
];

/// The rule of the RPC with this path.
pub(super) fn find(rpc: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.rpc == rpc)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn exactly_the_client_api_has_rules() {
        let files = prost_types::FileDescriptorSet::decode(synod_proto::DESCRIPTORS).unwrap().file;
        for (file, service) in
            files.iter().flat_map(|file| file.service.iter().map(move |service| (file, service)))
        {
            for method in &service.method {
                let rpc = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let is_streaming = find(&rpc).map(|rule| rule.delivery != Delivery::Unary);
                assert_eq!(
                    is_streaming,
                    (file.package() == "synod.v1" || service.name() == "Export")
                        .then(|| method.server_streaming()),
                    "{rpc}"
                );
            }
        }
    }
}
