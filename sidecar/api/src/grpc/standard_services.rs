//! gRPC's standard services on the socket: health, and reflection for tools such as grpcurl.

use std::sync::Arc;
use synod_member::replica::shared::Shared;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tonic_reflection::server::v1::{ServerReflection, ServerReflectionServer};

/// The services whose health is reported; the empty name stands for the member as a whole.
const SERVICE_NAMES: [&str; 10] = [
    "",
    "synod.v1.Log",
    "synod.v1.Consumers",
    "synod.v1.Queues",
    "synod.v1.Locks",
    "synod.v1.Tables",
    "synod.v1.Schedules",
    "synod.v1.Checkpoints",
    "synod.v1.Machines",
    "synod.v1.Cluster",
];

/// The reflection service for every service of the socket and the details of failures; `None` if the
/// descriptors cannot be read, which is logged.
pub(crate) fn reflection_service() -> Option<ServerReflectionServer<impl ServerReflection>> {
    let descriptor_sets = [
        synod_proto::SOCKET_DESCRIPTORS,
        synod_proto::ERROR_DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
    ];
    let builder = tonic_reflection::server::Builder::configure();
    let builder = descriptor_sets
        .into_iter()
        .fold(builder, |builder, descriptors| builder.register_encoded_file_descriptor_set(descriptors));
    let built = builder.build_v1();
    built.inspect_err(|error| tracing::error!(%error, "cannot build the reflection service")).ok()
}

async fn set_status(reporter: &HealthReporter, status: ServingStatus) {
    for name in SERVICE_NAMES {
        reporter.set_service_status(name, status).await;
    }
}

/// Keeps the health service up to date: a member that is not active in its cluster is not serving. Ends
/// when the process stops.
pub async fn report_health(reporter: HealthReporter, shared: Arc<Shared>) {
    let mut identity = shared.identity();
    loop {
        identity.mark_unchanged();
        let mut summary = shared.handle().watch_summary();
        loop {
            let serves = summary.borrow_and_update().inactive_reason().is_none();
            set_status(&reporter, if serves { ServingStatus::Serving } else { ServingStatus::NotServing })
                .await;
            tokio::select! {
                changed = summary.changed() => if changed.is_err() { break },
                () = shared.stopped() => return set_status(&reporter, ServingStatus::NotServing).await,
            }
        }
        // The core has ended: it is being replaced, or the process stops.
        tokio::select! {
            changed = identity.changed() => if changed.is_err() { return },
            () = shared.stopped() => return set_status(&reporter, ServingStatus::NotServing).await,
        }
    }
}
