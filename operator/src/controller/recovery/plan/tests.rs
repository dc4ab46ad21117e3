//! Tests of the recovery planner: its steps and its messages.

use super::*;
use crate::crd::ClusterRef;
use crate::model::report::ConfigMember;
use crate::plan::tests::fixture;

const OLD: ClusterId = ClusterId(7_u128.to_be_bytes());
const NEW: ClusterId = ClusterId(8_u128.to_be_bytes());
const DIGEST: &str = "00c0ffee00c0ffee";

/// A member of a log with three voters that knows no leader.
fn member(id: u64, chosen_through: u64) -> Report {
    let voter = |id: u64| ConfigMember { member: MemberId(id), name: format!("demo-{id}"), voter: true };
    let config = Some(Config { version: 1, members: (1..=3).map(voter).collect() });
    Report { config, chosen_through, ..fixture::report(MemberId(id), Some(OLD)) }
}

/// One of three members is left: number 1, in pod demo-0.
fn input() -> Input {
    let reports = BTreeMap::from([
        ("demo-0".to_owned(), member(1, 9)),
        ("demo-1".to_owned(), fixture::report(MemberId(50), None)),
    ]);
    let unreachable = BTreeMap::from([("demo-2".to_owned(), "its volume is gone".to_owned())]);
    Input {
        spec: PaxosRecoverySpec {
            cluster_ref: ClusterRef { name: "demo".into() },
            cluster_id: OLD.to_string(),
            survivors: vec![MemberId(1).to_string()],
            ..PaxosRecoverySpec::default()
        },
        generation: 1,
        status: PaxosRecoveryStatus::default(),
        cluster: Ok(Cluster { id: Some(OLD), reports, unreachable, ..Cluster::default() }),
        fresh_id: Uuid::from_bytes(NEW.0),
    }
}

fn lost_members() -> Vec<String> {
    vec![MemberId(2).to_string(), MemberId(3).to_string()]
}

fn input_with_report() -> Input {
    let mut input = input();
    input.status.observed_generation = Some(1);
    input.status.report = Some(RecoveryReport {
        digest: DIGEST.into(),
        pod: "demo-0".into(),
        last_index: 5,
        must_be_destroyed: lost_members(),
        ..RecoveryReport::default()
    });
    input
}

fn cluster(input: &mut Input) -> &mut Cluster {
    input.cluster.as_mut().unwrap()
}

fn assert_rejected(input: &Input, text: &str) {
    let plan = plan(input);
    assert!(plan.message.contains(text), "{text}: {plan:?}");
    assert_eq!((plan.phase, plan.step), (Phase::Rejected, None), "{text}");
}

#[test]
fn nothing_is_done_before_the_report_is_approved() {
    let mut input = input();
    assert_eq!(plan(&input).step, Some(Step::RequestReport { pod: "demo-0".into() }));
    input = input_with_report();
    let waits = plan(&input);
    assert_eq!((waits.phase, &waits.step), (Phase::Reported, &None));
    assert!(waits.message.contains(DIGEST) && waits.message.contains(&lost_members()[1]), "{waits:?}");
    // An approval is invalid if it names another plan, or other lost members.
    input.spec.approve = Some("0000000000000001".into());
    input.spec.acknowledged_loss = lost_members();
    assert!(plan(&input).message.contains("of plan 00c0ffee00c0ffee"), "{:?}", plan(&input));
    input.spec.approve = Some(DIGEST.into());
    input.spec.acknowledged_loss.pop();
    assert!(plan(&input).message.contains("spec.acknowledgedLoss"), "{:?}", plan(&input));
    assert_eq!(plan(&input).step, None);
    input.spec.acknowledged_loss = lost_members();
    assert_eq!(plan(&input).step, Some(Step::Begin(recovery_order())));
}

#[test]
fn changed_spec_gets_a_new_report() {
    let mut input = input_with_report();
    input.generation = 2;
    assert_eq!(plan(&input).step, Some(Step::RequestReport { pod: "demo-0".into() }));
    // The approval itself is such a change.
    (input.spec.approve, input.spec.acknowledged_loss) = (Some(DIGEST.into()), lost_members());
    assert_eq!(plan(&input).step, Some(Step::Begin(recovery_order())));
}

/// The approved recovery, as the PaxosCluster has it.
fn recovery_order() -> RecoveryOrder {
    RecoveryOrder {
        new_cluster_id: NEW.to_string(),
        pod: "demo-0".into(),
        digest: DIGEST.into(),
        survivors: vec![MemberId(1).to_string()],
        destroyed: lost_members(),
    }
}

#[test]
fn each_step_is_repeated_until_its_effect_is_seen() {
    // Another PaxosRecovery, without a report, also continues it if it approves the digest.
    for mut input in [input_with_report(), input()] {
        cluster(&mut input).order = Some(recovery_order());
        let withdrawn = plan(&input);
        assert_eq!((withdrawn.phase, &withdrawn.step), (Phase::Rejected, &None));
        assert!(withdrawn.message.contains(DIGEST), "{withdrawn:?}");
        input.spec.approve = Some(DIGEST.into());
        assert_eq!(plan(&input).step, Some(Step::Recover(recovery_order())));
        let unreachable = cluster(&mut input).reports.remove("demo-0").unwrap();
        let waits = plan(&input);
        assert_eq!((waits.phase, waits.step), (Phase::Recovering, None), "the pod restarts");
        let new = Report { cluster: Some(NEW), leads: true, ..unreachable };
        cluster(&mut input).reports.insert("demo-0".into(), new);
        // Withdrawing the approval is too late now.
        input.spec.approve = None;
        assert_eq!(plan(&input).step, Some(Step::SwitchLog { cluster: NEW }));
        (cluster(&mut input).id, cluster(&mut input).order) = (Some(NEW), None);
        input.status.new_cluster_id = Some(NEW.to_string());
        let done = plan(&input);
        assert_eq!((done.phase, done.step), (Phase::Recovered, None));
    }
}

/// The old log regains its quorum after the approval. If the approval stayed valid, entries appended now would be lost at
/// the next loss of the quorum.
#[test]
fn regained_quorum_ends_the_recovery() {
    for has_begun in [false, true] {
        let mut input = input_with_report();
        (input.spec.approve, input.spec.acknowledged_loss) = (Some(DIGEST.into()), lost_members());
        cluster(&mut input).order = Some(recovery_order());
        for id in [2, 3] {
            cluster(&mut input).reports.insert(format!("demo-{}", id - 1), member(id, 12));
        }
        if has_begun {
            let new = Report { cluster: Some(NEW), leads: true, ..member(1, 9) };
            cluster(&mut input).reports.insert("demo-0".into(), new);
        }
        let ends = plan(&input);
        assert_eq!((ends.phase, &ends.step), (Phase::Aborted, &Some(Step::GiveUp)));
        assert_eq!(ends.message.contains("demo-0 has begun the new log"), has_begun, "{}", ends.message);
        cluster(&mut input).order = None;
        cluster(&mut input).reports.retain(|pod, _| pod == "demo-0");
        // The operator may be killed before it writes that into the status.
        let killed = PaxosRecoveryStatus { phase: Some(Phase::Recovering), ..input.status.clone() };
        let written = crate::controller::recovery::compose_status(
            &input,
            &ends,
            &crate::controller::recovery::Outcome::Done,
        );
        for status in [written, killed] {
            input.status = status;
            assert_eq!((plan(&input).phase, plan(&input).step), (Phase::Aborted, None));
        }
        // It stays given up when another recovery is approved, and while the cluster is paused.
        cluster(&mut input).order = Some(recovery_order());
        input.status.phase = Some(Phase::Aborted);
        assert_eq!((plan(&input).phase, plan(&input).step), (Phase::Aborted, None));
        input.cluster = Err("PaxosCluster demo is paused".into());
        assert_eq!(plan(&input).phase, Phase::Aborted);
    }
}

/// The old log may also regain its quorum before the recovery has begun.
#[test]
fn approval_is_void_once_there_was_a_quorum() {
    let mut input = input_with_report();
    (input.spec.approve, input.spec.acknowledged_loss) = (Some(DIGEST.into()), lost_members());
    cluster(&mut input).reports.insert("demo-1".into(), member(2, 12));
    let ends = plan(&input);
    assert_eq!((ends.phase, &ends.step), (Phase::Aborted, &None));
    input.status = crate::controller::recovery::compose_status(
        &input,
        &ends,
        &crate::controller::recovery::Outcome::Nothing,
    );
    cluster(&mut input).reports.remove("demo-1");
    assert_eq!((plan(&input).phase, plan(&input).step), (Phase::Aborted, None));
}

#[test]
fn rejections_say_what_to_do() {
    let mut other = input();
    other.spec.cluster_id = NEW.to_string();
    assert_rejected(&other, &format!("has the log {OLD}, not {NEW}"));

    let mut missing = input();
    missing.cluster = Err("there is no PaxosCluster demo in this namespace".into());
    assert_rejected(&missing, "no PaxosCluster demo");

    let mut led = input();
    let leader = cluster(&mut led).reports.get_mut("demo-0").unwrap();
    (leader.leads, leader.state) = (true, MemberState::Active);
    assert_rejected(&led, "demo-0 leads the log");

    let mut quorum = input();
    cluster(&mut quorum).reports.insert("demo-1".into(), member(2, 9));
    assert_rejected(&quorum, "2 of 3 voters are reachable");

    let mut recovered = input();
    cluster(&mut recovered).reports.insert("west-0".into(), Report { cluster: Some(NEW), ..member(7, 9) });
    assert_rejected(&recovered, "west-0 has another log");
}

#[test]
fn every_survivor_counts() {
    // Two of five members survive, and one of them is not listed.
    let mut input = input();
    let five = |id: u64, chosen: u64| {
        let mut report = member(id, chosen);
        let members = &mut report.config.as_mut().unwrap().members;
        members.extend([4, 5].map(|id| ConfigMember { member: MemberId(id), name: "x".into(), voter: true }));
        report
    };
    cluster(&mut input).reports =
        BTreeMap::from([("demo-0".to_owned(), five(1, 9)), ("demo-3".to_owned(), five(4, 11))]);
    assert_rejected(&input, "add it to spec.survivors");
    input.spec.survivors.push(MemberId(4).to_string());
    assert_eq!(plan(&input).step, Some(Step::RequestReport { pod: "demo-3".into() }), "it knows the most");
    // A learner with entries counts too.
    let learner = five(9, 12);
    cluster(&mut input).reports.insert("demo-4".into(), learner);
    assert_rejected(&input, "add it to spec.survivors");
    cluster(&mut input).reports.remove("demo-4");
    // The recovery waits for a listed survivor that is unreachable.
    cluster(&mut input).reports.remove("demo-3");
    let waits = plan(&input);
    assert_eq!((waits.phase, waits.step), (Phase::Waiting, None));
    assert!(waits.message.contains(&MemberId(4).to_string()), "{}", waits.message);
    assert!(waits.message.contains("demo-2: its volume is gone"), "{}", waits.message);
}

/// A NetworkPolicy keeps the operator from two members that still form a quorum: nothing of theirs may be destroyed.
#[test]
fn active_but_unreachable_members_stop_the_recovery() {
    let mut input = input();
    cluster(&mut input).sidecar_ready.insert("demo-2".into());
    let plan = plan(&input);
    assert_eq!((plan.phase, plan.step), (Phase::Rejected, None));
    assert!(plan.message.contains("cannot reach demo-2"), "{}", plan.message);
}

/// A member that waits for space has its log. A recovery without it would lose what only it has.
#[test]
fn member_that_waits_for_space_stops_the_recovery() {
    let mut input = input();
    cluster(&mut input).disk_full.insert("demo-2".into());
    let plan = plan(&input);
    assert_eq!((plan.phase, plan.step), (Phase::Rejected, None));
    assert!(plan.message.contains("demo-2 only waits for space"), "{}", plan.message);
}
