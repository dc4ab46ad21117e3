//! Each rule runs on a new cluster of three members. Its handles connect to different members.

use happenstance_testkit::{Capability, Fixture, block_on, rules};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use synod_client::testing::Cluster;
use synod_dcb::{Store, on_runtime};

const MEMBERS: usize = 3;

/// The rules that must fail, and a part of the error with which they do.
const DIFFERENCES: [(&str, &str); 2] = [
    // Such a position is from another log, or from before a restore. To admit the append would skip its condition.
    ("condition_after_beyond_head_admits_the_append", "BeyondTail"),
    // Several positions in one condition are happenstance's extension of the specification.
    ("condition_guards_carry_independent_boundaries", "a condition has one position"),
];

struct Members {
    cluster: Arc<Cluster>,
    connections: AtomicUsize,
}

async fn start() -> Members {
    let cluster = on_runtime(Cluster::start(MEMBERS)).await.expect("SYNOD names the program");
    Members { cluster: Arc::new(cluster), connections: AtomicUsize::new(0) }
}

impl Fixture for Members {
    type Store = Store;

    const SECOND_HANDLE: Capability = Capability::SUPPORTED;
    const REOPEN: Capability = Capability::SUPPORTED;
    const MID_BATCH_FAULT: Capability =
        Capability::declined("a batch is one value of the log, so it has no middle");
    const READ_FAULT: Capability = Capability::declined("the SDK retries a page that fails");
    const HELD_ABOVE_FRONTIER: Capability =
        Capability::declined("a linearizable read sees every appended entry");
    const MAX_TAGS_PER_EVENT: Option<usize> = Some(synod_dcb::ENTRY_TAGS);
    const MAX_EVENTS_PER_BATCH: Option<usize> = Some(synod_dcb::APPEND_ENTRIES);
    const MAX_METADATA_LEN: Option<usize> = Some(synod_dcb::METADATA_BYTES);
    const MAX_TAGS_PER_BATCH: Option<usize> = Some(synod_dcb::APPEND_TAGS);

    async fn connect(&self) -> Store {
        let (cluster, member) =
            (self.cluster.clone(), self.connections.fetch_add(1, Ordering::Relaxed) % MEMBERS);
        on_runtime(async move {
            Store::new(cluster.client(member).unwrap().timeout(Duration::from_secs(60))).await.unwrap()
        })
        .await
    }

    /// Kills all members, and starts them again.
    async fn reopen(&self) {
        let cluster = self.cluster.clone();
        on_runtime(async move {
            for member in 0..MEMBERS {
                cluster.kill(member).await.unwrap();
            }
            for member in 0..MEMBERS {
                cluster.restart(member).await.unwrap();
            }
        })
        .await;
    }
}

fn check(name: &'static str, rule: fn() -> happenstance_testkit::RuleOutcome) {
    let Some((_, expected)) = DIFFERENCES.iter().find(|(different, _)| *different == name) else {
        return rule().report(name);
    };
    let panic = std::panic::catch_unwind(rule).expect_err("the rule holds: remove it from DIFFERENCES");
    assert!(panic.downcast_ref::<String>().is_some_and(|message| message.contains(expected)));
}

macro_rules! emit {
    ($($name:ident),* $(,)?) => {$(
        #[test]
        fn $name() {
            check(stringify!($name), || block_on(rules::$name(start)));
        }
    )*};
}

happenstance_testkit::for_each_event_store_rule!(emit);

happenstance_testkit::event_store_concurrency_conformance!(
    mod_name = concurrency,
    emit = happenstance_testkit::emit_concurrency_blocking,
    fixture = start().await
);
