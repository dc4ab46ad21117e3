//! Shares of tables, retention holds, and the grant of an entry.

use super::conditions::{query, run, tagged, trim_all};
use super::*;
use synod_log::Time;
use synod_log::grants::{GrantName, Share};
use synod_log::queues::{QueueAction, QueueConfig, QueueOperation, Scan, Settlement};
use synod_log::timers::due::{ClockReading, Due};
use synod_log::value::{Checkpoint, CheckpointOperation, ClockOperation, ConsumerOperation, GrantOperation};

fn name(grant: &str) -> GrantName {
    grant.to_owned().into()
}

pub(super) fn of(grant: &str, operation: Operation) -> Operation {
    operation.with_grant((!grant.is_empty()).then(|| Share { grant: name(grant), percent: 50 }))
}

fn consumer(name: String) -> Operation {
    Operation::Consumer(ConsumerOperation::Set { name, index: Index(0) })
}

fn queue(name: String) -> Operation {
    let action = QueueAction::Create { config: QueueConfig::new(query(&["job"])), after: None };
    Operation::Queue(Box::new(QueueOperation { name, action }))
}

#[test]
fn each_grant_gets_half_of_what_the_others_leave() {
    let session: fn(String) -> Operation = |_| Operation::Session(SessionOperation::Open);
    for (create, expected) in [(session, [16, 12, 36]), (consumer, [512, 256, 256]), (queue, [128, 64, 64])] {
        let mut state = state(Limits { session_rows: 64, ..Limits::default() });
        let fill = |state: &mut SystemState, grant, from| {
            (from..)
                .take_while(|n: &usize| command(state, of(grant, create(format!("{grant}/{n}")))).0.is_ok())
                .count()
        };
        assert_eq!(["a", "b", ""].map(|grant| fill(&mut state, grant, 0)), expected);
        assert_eq!(SystemState::decode(state.encode()).unwrap(), state);
        command(&mut state, Operation::Grants(GrantOperation::Release(name("a")))).0.unwrap();
        assert_eq!(Vec::from_iter(state.holdings().into_keys()), [name("b")]);
        assert_eq!(fill(&mut state, "", 9_000), expected[0]);
    }
}

#[test]
fn outcomes_that_are_never_acknowledged_lock_nobody_out() {
    for (grant, rows) in [("a", 27), ("", 56)] {
        let mut state = state(Limits { session_rows: 64, ..Limits::default() });
        let opening = of(grant, Operation::Session(SessionOperation::Open));
        let Ok(Reply::SessionOpened(session)) = command(&mut state, opening.clone()).0 else { panic!() };
        for sequence in 1..100 {
            command(&mut state, append(session_identity(session, sequence), None, "x")).0.unwrap();
        }
        assert_eq!(state.sessions().records(), rows);
        command(&mut state, opening).0.unwrap();
        assert_eq!(SystemState::decode(state.encode()).unwrap(), state);
    }
}

#[test]
fn hold_ends_after_its_limit_and_is_not_renewed_by_a_new_consumer() {
    let (mut state, hour) = (state(Limits::default()), Duration::from_secs(3_600));
    change_settings(&mut state, |settings| settings.retention.entries = Some(1));
    command(&mut state, of("a", consumer("a/1".into()))).0.unwrap();
    run(&mut state, tagged(&[])).unwrap();
    assert!(!trim_all(&mut state));
    assert_eq!(state.holdings()[&name("a")].retention_hold, None);
    run(&mut state, tagged(&[])).unwrap();
    let limit = Operation::Grants(GrantOperation::SetHoldLimits([(name("a"), 2 * hour)].into()));
    // The time before the limit was set does not count.
    apply(&mut state, 9 * hour, limit.clone()).0.unwrap();
    apply(&mut state, hour, of("a", consumer("a/2".into()))).0.unwrap();
    assert_eq!((state.trim_limit(), state.holdings()[&name("a")].retention_hold), (Index(0), Some(hour)));
    apply(&mut state, hour, limit).0.unwrap();
    assert_eq!(state.trim_limit(), Index(1));
    assert_eq!(SystemState::decode(state.encode()).unwrap(), state);
    command(&mut state, of("b", consumer("b/1".into()))).0.unwrap();
    assert_eq!(state.trim_limit(), Index(0));

    // A grant that starts behind another one's hold has its whole limit.
    let release = |grant| Operation::Grants(GrantOperation::Release(name(grant)));
    for operation in [release("a"), of("a", queue("a/jobs".into())), release("b")] {
        command(&mut state, operation).0.unwrap();
    }
    assert_eq!(state.trim_limit(), Index(0));
}

#[test]
fn restore_does_not_require_the_first_checkpoint_after_an_exceeded_hold() {
    let mut state = state(Limits::default());
    change_settings(&mut state, |settings| settings.retention.bytes = Some(0));
    let save = |index| {
        let checkpoint = Checkpoint { index: Index(index), length: 1, digest: synod_log::Digest([0; 32]) };
        of("a", Operation::Checkpoint(CheckpointOperation::Save { name: "a/state".into(), checkpoint }))
    };
    let limit = Operation::Grants(GrantOperation::SetHoldLimits([(name("a"), Duration::ZERO)].into()));
    for operation in [save(0), limit, Operation::Append(tagged(&[]))] {
        command(&mut state, operation).0.unwrap();
    }
    assert!(trim_all(&mut state));
    command(&mut state, save(1)).0.unwrap();
    assert_eq!(state.checkpoints().required(Index(1)).count(), 0);
}

#[test]
fn entries_of_a_compact_batch_keep_their_grants() {
    let grants = ["a", "a", "", "", "b", "a"];
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let commands = grants
        .map(|grant| Command { origin, operation: of(grant, append(Identity::None, None, "x")) })
        .into();
    let time = Some(synod_log::Time(1));
    let batch = Value::Batch { ballot: BALLOT, advance: Duration::ZERO, time, commands };
    let entries = synod_log::value::entries_added(batch.encode_checked().unwrap(), &[]).unwrap();
    assert!(entries.iter().map(|logged| logged.entry.grant.as_deref().map_or("", String::as_str)).eq(grants));
}

#[test]
fn dead_letter_beyond_the_hold_does_not_stop_its_queue() {
    let mut state = state(Limits::default());
    change_settings(&mut state, |settings| settings.retention.bytes = Some(0));
    let limit = Operation::Grants(GrantOperation::SetHoldLimits([(name("a"), Duration::ZERO)].into()));
    for operation in [of("a", queue("jobs".into())), limit, Operation::Append(tagged(&["job"]))] {
        command(&mut state, operation).0.unwrap();
    }
    let receipts = queues::claim(&mut state, 1, 1);
    queues::act(&mut state, "jobs", QueueAction::Settle(receipts, Settlement::DeadLetter("bad".into())))
        .unwrap();
    assert!(trim_all(&mut state));
    run(&mut state, tagged(&["job"])).unwrap();
    assert_eq!((state.trim_limit(), queues::claim(&mut state, 1, 1).len()), (Index(1), 1));
}

#[test]
fn hold_on_a_due_timer_runs_and_is_reported() {
    let (mut state, hour) = (state(Limits::default()), Duration::from_secs(3_600));
    change_settings(&mut state, |settings| settings.retention.entries = Some(1));
    command(&mut state, of("a", queue("a/jobs".into()))).0.unwrap();
    let entries = vec![tagged(&["job"]).entries.remove(0).with_due(Due::At(Time(1)))];
    let mut timer = Operation::Append(Append::of(entries));
    timer.resolve_times(ClockReading { reached: Time(0), delay_start: Time(0) });
    command(&mut state, timer).0.unwrap();
    assert!(!trim_all(&mut state));
    run(&mut state, tagged(&[])).unwrap();
    let mut scan = Scan::new(state.queues().all()["a/jobs"].id, Index(0), Index(2), Vec::new());
    let advance = |state: &mut SystemState, scan| {
        super::queues::act(
            state,
            "a/jobs",
            QueueAction::Claim { max: 0, scan, worker: String::new(), id: None },
        )
        .unwrap();
        (state.holdings()[&name("a")].retention_hold, state.next_wakeup().is_some())
    };
    assert_eq!(advance(&mut state, scan.clone()), (None, true));
    apply(&mut state, 9 * hour, Operation::Clock(ClockOperation::Advance(Time(3_600_000_000)))).0.unwrap();
    assert_eq!(advance(&mut state, scan.clone()), (Some(hour), true));
    scan.main.through = state.due_end();
    assert_eq!(advance(&mut state, scan), (None, false));
}
