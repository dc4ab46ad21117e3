//! The loops that propose operations without a request, mostly at the leader.
//!
//! They are the counterpart of `synod_member::maintenance`, and live in this crate because they act as clients: what they
//! append passes the service's admission control, and is charged to the grant of its queue or schedule.
//!
//! | file | work |
//! |---|---|
//! | `follow_up` | raises floors, ends expired streams, and follows deletions |
//! | `queues` | moves idle queues, finds the next timer, and samples metrics |
//! | `catch_up` | takes grouped queues past large backlogs |
//! | `deaths` | reports dead letters |
//! | `widenings` | finishes interrupted changes of a queue's query |
//! | `ticker` | appends the ticks of schedules |
//! | `grants` | copies the limits of retention holds to the log |

mod catch_up;
mod deaths;
mod follow_up;
mod grants;
mod queues;
mod ticker;
mod widenings;

pub use queues::QueueStats;

use crate::service::Service;
use futures::FutureExt;
use std::sync::Arc;
use synod_member::transport::Context;
use synod_net::runtime::task::spawn;
use tokio::task::JoinHandle;
use tracing::Instrument;

/// Starts every loop, and the coordinator of this member's replicas. They run until they are aborted.
pub fn start(service: &Arc<Service>, context: &Context, stats: QueueStats) -> Vec<JoinHandle<()>> {
    let shared = &service.shared;
    let loops = [
        follow_up::run(shared.clone()).boxed(),
        queues::run(shared.clone(), stats).boxed(),
        catch_up::run(shared.clone()).boxed(),
        deaths::run(service.clone()).boxed(),
        widenings::run(service.clone()).boxed(),
        ticker::run(service.clone()).boxed(),
        grants::run(shared.clone()).boxed(),
        service.clone().coordinate_machines(context.clone()).boxed(),
    ];
    loops.into_iter().map(|task| spawn(task.in_current_span())).collect()
}
