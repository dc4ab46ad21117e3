//! Finishes the widenings of queues that no request is working on (docs: design/queues.md, "Widening a queue").

use crate::service::{RequestContext, Service};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use synod_log::SystemState;
use synod_proto::v1::Reason;

/// How often the leader looks for unfinished widenings.
const INTERVAL: Duration = Duration::from_secs(1);

/// Finishes, at the leader, the widenings whose requests were interrupted or ran out of records. Runs until it is aborted.
pub(super) async fn run(service: Arc<Service>) {
    let unfinished = |system: &SystemState| {
        let queues = system.queues().all().iter().filter(|(_, queue)| queue.config.widening.is_some());
        Vec::from_iter(queues.map(|(name, _)| name.clone()))
    };
    let mut warned = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !service.shared.handle().summary().leads {
            continue;
        }
        let names = service.shared.handle().inspect(unfinished).await.ok().flatten().unwrap_or_default();
        warned.retain(|name| names.contains(name));
        for name in names {
            let context = RequestContext::new(&tonic::Extensions::default(), None);
            let Err(failure) = service.widen(&context, &name).await else { continue };
            // Other failures pass without anybody's help.
            if failure.reason() == Reason::Invalid && warned.insert(name.clone()) {
                tracing::warn!(queue = name, error = failure.message, "the jobs of an added type wait");
            } else {
                tracing::debug!(queue = name, error = failure.message, "the query was not widened");
            }
        }
    }
}
