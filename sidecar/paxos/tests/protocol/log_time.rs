//! Every user of log time ends within its bound, and never early (docs: reference/limits.md, "Log time").

use crate::common::lab::Lab;
use std::time::Duration;
use synod_log::grants::{GrantOperation, Share};
use synod_log::locks::{LockAction, LockOperation, LockRequest};
use synod_log::query::Query;
use synod_log::queues::{
    Match, QueueAction, QueueConfig, QueueOperation, QueueReply, Receipt, Scan, Settlement,
};
use synod_log::value::{Append, ConsumerOperation, Identity, Operation, SessionOperation};
use synod_log::{Index, Reply, Settings, SystemState};
use synod_paxos::status::Role;

const SPAN: Duration = Duration::from_secs(64);
const TIME_STEP: Duration = Duration::from_secs(8);
/// The heartbeat intervals between the moment when a batch is due and when the test sees it applied.
const SLACK: Duration = Duration::from_millis(500);

fn run(lab: &mut Lab, operation: Operation) -> Reply {
    let request = lab.status(1).applied.0;
    lab.submit(1, request, operation);
    lab.settle();
    lab.response(1, request).unwrap().unwrap()
}

fn on_queue(lab: &mut Lab, action: QueueAction) -> Reply {
    run(lab, Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action })))
}

fn append(lab: &mut Lab) {
    run(lab, Operation::Append(Append::plain(vec!["job".into()])));
}

fn claim(lab: &mut Lab) -> Receipt {
    append(lab);
    let config = QueueConfig { lease: SPAN, ..QueueConfig::new(Query { items: Vec::new() }) };
    on_queue(lab, QueueAction::Create { config, after: None });
    let matches = vec![Match { index: Index(1), jiffy: 0, group: None, bytes: 3 }];
    let scan = Scan::new(1, Index(0), Index(1), matches);
    match on_queue(lab, QueueAction::Claim { max: 1, scan, worker: String::new(), id: None }) {
        Reply::Queue(QueueReply::Claimed(leases, _)) => leases[0].receipt,
        other => panic!("{other:?}"),
    }
}

fn leader(lab: &mut Lab) -> Option<u64> {
    (1..=3).find(|n| lab.status(*n).role == Role::Leader)
}

/// Restarts the followers and then the leader, so that no member remembers when the last batch was applied. Returns the time
/// without a leader.
fn rolling_restart(lab: &mut Lab) -> Duration {
    let last = leader(lab).unwrap();
    for n in (1..=3).filter(|n| *n != last).chain([last]) {
        lab.crash(n);
        lab.restart(n);
        lab.settle();
    }
    let began = lab.now;
    while leader(lab).is_none() {
        lab.run_heartbeat_intervals(1);
    }
    lab.now.since(began)
}

/// Checks that what `start` begins ends after [`SPAN`], at most `late` later, with up to two rolling restarts of an idle log.
fn check<T>(
    settings: fn(&mut Settings),
    start: fn(&mut Lab) -> T,
    is_pending: fn(&SystemState) -> bool,
    late: Duration,
) {
    for restarts in [&[][..], &[47], &[23, 55]] {
        let mut lab = Lab::with_settings(3, settings);
        // Time before the start must not count.
        lab.run_for(TIME_STEP / 2);
        let (began, mut bound) = (lab.now, SPAN + late + SLACK);
        start(&mut lab);
        for second in restarts {
            lab.run_for(Duration::from_secs(*second).saturating_sub(lab.now.since(began)));
            bound += TIME_STEP + rolling_restart(&mut lab);
        }
        let leader = leader(&mut lab).unwrap();
        while is_pending(lab.member(leader).node.system().unwrap()) {
            assert!(
                lab.now.since(began) < bound,
                "still pending after {bound:?}, with restarts at {restarts:?}"
            );
            lab.run_heartbeat_intervals(1);
        }
        assert!(lab.now.since(began) >= SPAN, "early, with restarts at {restarts:?}");
        lab.run_for(2 * TIME_STEP);
        let idle = lab.status(leader).chosen_through;
        lab.run_for(2 * TIME_STEP);
        assert_eq!(lab.status(leader).chosen_through, idle, "nothing waits for log time any more");
    }
}

#[test]
fn a_delay_ends_within_its_bound() {
    let delay = |lab: &mut Lab| {
        let receipts = vec![claim(lab)];
        on_queue(
            lab,
            QueueAction::Settle(receipts, Settlement::Retry { delay: Some(SPAN), error: String::new() }),
        )
    };
    check(|_| {}, delay, |state| state.queues().all()["jobs"].jobs.retrying() > 0, Duration::ZERO);
}

#[test]
fn a_lease_ends_within_its_bound() {
    check(|_| {}, claim, |state| state.queues().all()["jobs"].jobs.leased() > 0, Duration::ZERO);
}

#[test]
fn a_lock_expires_within_its_bound() {
    let acquire = |lab: &mut Lab| {
        let request = LockRequest { holder: "holder".into(), value: "".into(), ttl: TIME_STEP };
        let action = LockAction::Acquire { request, wait: Duration::ZERO };
        run(lab, Operation::Lock(Box::new(LockOperation { name: "lock".into(), action })));
        let action = LockAction::Renew { token: 1, ttl: Some(SPAN), value: None };
        run(lab, Operation::Lock(Box::new(LockOperation { name: "lock".into(), action })))
    };
    check(|_| {}, acquire, |state| state.locks().held() > 0, Duration::ZERO);
}

#[test]
fn a_consumer_expires_within_its_bound() {
    let register = |lab: &mut Lab| {
        run(
            lab,
            Operation::Consumer(ConsumerOperation::Lease {
                name: "reader".into(),
                index: Index(0),
                expiry: SPAN,
            }),
        )
    };
    check(|_| {}, register, |state| !state.consumers().positions().is_empty(), TIME_STEP);
}

#[test]
fn a_session_expires_within_its_bound() {
    let open = |lab: &mut Lab| run(lab, Operation::Session(SessionOperation::Open));
    check(
        |settings| settings.limits.session_idle = SPAN,
        open,
        |state| state.sessions().open_session_count() > 0,
        TIME_STEP,
    );
}

#[test]
fn a_deduplication_window_ends_within_its_bound() {
    let keyed = |lab: &mut Lab| {
        let identity = Identity::Key { key: "key".into(), minted_at: None };
        let mut append = Append { identity, ..Append::plain(vec!["entry".into()]) };
        append.index_key();
        run(lab, Operation::Append(append))
    };
    check(
        |settings| settings.deduplication_window = SPAN,
        keyed,
        |state| state.keys().has_recent(state.log_time(), SPAN),
        TIME_STEP,
    );
}

#[test]
fn retention_by_age_trims_within_its_bound() {
    check(
        |settings| settings.retention.age = Some(SPAN),
        append,
        |state| state.trimming().base.index == Index(0),
        SPAN / 8 + 2 * TIME_STEP,
    );
}

#[test]
fn a_retention_hold_ends_within_its_bound() {
    let hold = |lab: &mut Lab| {
        run(lab, Operation::Grants(GrantOperation::SetHoldLimits([("app".to_owned().into(), SPAN)].into())));
        let register =
            Operation::Consumer(ConsumerOperation::Set { name: "app/reader".into(), index: Index(0) });
        run(lab, register.with_grant(Some(Share { grant: "app".to_owned().into(), percent: 50 })));
        append(lab);
        lab.run_heartbeat_intervals(1);
        append(lab);
    };
    check(
        |settings| settings.retention.entries = Some(1),
        hold,
        |state| state.trimming().base.index == Index(0),
        TIME_STEP,
    );
}

#[test]
fn a_long_span_has_a_batch_each_minute() {
    let mut lab = Lab::with_settings(1, |settings| settings.retention.age = Some(Duration::from_hours(24)));
    append(&mut lab);
    lab.run_for(Duration::from_secs(61));
    assert!(lab.member(1).node.system().unwrap().log_time() >= Duration::from_secs(60));
}
