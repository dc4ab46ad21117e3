//! Data in, data out: what a person is told, and which step follows.

use super::*;
use crate::crd::ClusterRef;
use crate::model::observed::ConfigMember;
use crate::plan::tests::fixture;

const OLD: ClusterId = ClusterId(7_u128.to_be_bytes());
const NEW: ClusterId = ClusterId(8_u128.to_be_bytes());
const DIGEST: &str = "00c0ffee00c0ffee";

/// A member of the log with three voters, of which it has heard nothing lately.
fn member(id: u64, chosen_through: u64) -> Report {
    let voter = |id: u64| ConfigMember { member: MemberId(id), name: format!("demo-{id}"), voter: true };
    let config = Some(Config { version: 1, members: (1..=3).map(voter).collect() });
    Report { config, chosen_through, ..fixture::report(MemberId(id), Some(OLD)) }
}

/// One of three members is left: number 1, in pod demo-0.
fn facts() -> Facts {
    let reports = BTreeMap::from([
        ("demo-0".to_owned(), member(1, 9)),
        ("demo-1".to_owned(), fixture::report(MemberId(50), None)),
    ]);
    let silent = BTreeMap::from([("demo-2".to_owned(), "its volume is gone".to_owned())]);
    Facts {
        spec: PaxosRecoverySpec {
            cluster_ref: ClusterRef { name: "demo".into() },
            cluster_id: OLD.to_string(),
            survivors: vec![MemberId(1).to_string()],
            ..PaxosRecoverySpec::default()
        },
        generation: 1,
        status: PaxosRecoveryStatus::default(),
        cluster: Ok(Cluster { id: Some(OLD), reports, silent, ..Cluster::default() }),
        fresh_id: Uuid::from_bytes(NEW.0),
    }
}

fn lost() -> Vec<String> {
    vec![MemberId(2).to_string(), MemberId(3).to_string()]
}

fn reported() -> Facts {
    let mut facts = facts();
    facts.status.observed_generation = Some(1);
    facts.status.report = Some(RecoveryReport {
        digest: DIGEST.into(),
        pod: "demo-0".into(),
        last_index: 5,
        must_be_destroyed: lost(),
        ..RecoveryReport::default()
    });
    facts
}

fn cluster(facts: &mut Facts) -> &mut Cluster {
    facts.cluster.as_mut().unwrap()
}

fn rejected(facts: &Facts, words: &str) {
    let plan = plan(facts);
    assert!(plan.message.contains(words), "{words}: {plan:?}");
    assert_eq!((plan.phase, plan.step), (Phase::Refused, None), "{words}");
}

#[test]
fn nothing_is_done_before_the_report_is_approved() {
    let mut facts = facts();
    assert_eq!(plan(&facts).step, Some(Step::Survey { pod: "demo-0".into() }));
    facts = reported();
    let waits = plan(&facts);
    assert_eq!((waits.phase, &waits.step), (Phase::Reported, &None));
    assert!(waits.message.contains(DIGEST) && waits.message.contains(&lost()[1]), "{waits:?}");
    // An approval of another plan, or without exactly the loss that it has, is none.
    facts.spec.approve = Some("0000000000000001".into());
    facts.spec.acknowledged_loss = lost();
    assert!(plan(&facts).message.contains("of plan 00c0ffee00c0ffee"), "{:?}", plan(&facts));
    facts.spec.approve = Some(DIGEST.into());
    facts.spec.acknowledged_loss.pop();
    assert!(plan(&facts).message.contains("spec.acknowledgedLoss"), "{:?}", plan(&facts));
    assert_eq!(plan(&facts).step, None);
    facts.spec.acknowledged_loss = lost();
    assert_eq!(plan(&facts).step, Some(Step::Begin(order())));
}

#[test]
fn a_changed_spec_gets_a_new_report() {
    let mut facts = reported();
    facts.generation = 2;
    assert_eq!(plan(&facts).step, Some(Step::Survey { pod: "demo-0".into() }));
    // The approval itself is such a change.
    (facts.spec.approve, facts.spec.acknowledged_loss) = (Some(DIGEST.into()), lost());
    assert_eq!(plan(&facts).step, Some(Step::Begin(order())));
}

/// The approved recovery, as the PaxosCluster has it.
fn order() -> RecoveryOrder {
    RecoveryOrder {
        new_cluster_id: NEW.to_string(),
        pod: "demo-0".into(),
        digest: DIGEST.into(),
        survivors: vec![MemberId(1).to_string()],
        destroyed: lost(),
    }
}

#[test]
fn each_step_is_repeated_until_its_effect_is_seen() {
    // Another PaxosRecovery, which has no report, continues with it as well if it approves it.
    for mut facts in [reported(), facts()] {
        cluster(&mut facts).order = Some(order());
        let withdrawn = plan(&facts);
        assert_eq!((withdrawn.phase, &withdrawn.step), (Phase::Refused, &None));
        assert!(withdrawn.message.contains(DIGEST), "{withdrawn:?}");
        facts.spec.approve = Some(DIGEST.into());
        assert_eq!(plan(&facts).step, Some(Step::Recover(order())));
        let silent = cluster(&mut facts).reports.remove("demo-0").unwrap();
        let waits = plan(&facts);
        assert_eq!((waits.phase, waits.step), (Phase::Recovering, None), "the pod restarts");
        let new = Report { cluster: Some(NEW), leads: true, ..silent };
        cluster(&mut facts).reports.insert("demo-0".into(), new);
        // Withdrawing the approval is too late now.
        facts.spec.approve = None;
        assert_eq!(plan(&facts).step, Some(Step::HandOver { cluster: NEW }));
        (cluster(&mut facts).id, cluster(&mut facts).order) = (Some(NEW), None);
        facts.status.new_cluster_id = Some(NEW.to_string());
        let done = plan(&facts);
        assert_eq!((done.phase, done.step), (Phase::Recovered, None));
    }
}

/// The old log comes back between the approval and the new log, or after it. What is appended then would be lost if the
/// approval were still good once the quorum is lost again.
#[test]
fn an_old_log_that_has_a_quorum_again_ends_the_recovery() {
    for begun in [false, true] {
        let mut facts = reported();
        (facts.spec.approve, facts.spec.acknowledged_loss) = (Some(DIGEST.into()), lost());
        cluster(&mut facts).order = Some(order());
        for id in [2, 3] {
            cluster(&mut facts).reports.insert(format!("demo-{}", id - 1), member(id, 12));
        }
        if begun {
            let new = Report { cluster: Some(NEW), leads: true, ..member(1, 9) };
            cluster(&mut facts).reports.insert("demo-0".into(), new);
        }
        let ends = plan(&facts);
        assert_eq!((ends.phase, &ends.step), (Phase::GivenUp, &Some(Step::GiveUp)));
        assert_eq!(ends.message.contains("demo-0 has begun the new log"), begun, "{}", ends.message);
        cluster(&mut facts).order = None;
        cluster(&mut facts).reports.retain(|pod, _| pod == "demo-0");
        // The operator may be killed before it writes that into the status.
        let killed = PaxosRecoveryStatus { phase: Some(Phase::Recovering), ..facts.status.clone() };
        let written =
            crate::controller::recovery::compose(&facts, &ends, &crate::controller::recovery::Outcome::Done);
        for status in [written, killed] {
            facts.status = status;
            assert_eq!((plan(&facts).phase, plan(&facts).step), (Phase::GivenUp, None));
        }
        // It has no part in the recovery that is approved next, nor is it forgotten while the cluster is paused.
        cluster(&mut facts).order = Some(order());
        facts.status.phase = Some(Phase::GivenUp);
        assert_eq!((plan(&facts).phase, plan(&facts).step), (Phase::GivenUp, None));
        facts.cluster = Err("PaxosCluster demo is paused".into());
        assert_eq!(plan(&facts).phase, Phase::GivenUp);
    }
}

/// The approval may also come before the old log, or before the survivor that is to carry it out.
#[test]
fn an_approval_is_void_once_there_was_a_quorum() {
    let mut facts = reported();
    (facts.spec.approve, facts.spec.acknowledged_loss) = (Some(DIGEST.into()), lost());
    cluster(&mut facts).reports.insert("demo-1".into(), member(2, 12));
    let ends = plan(&facts);
    assert_eq!((ends.phase, &ends.step), (Phase::GivenUp, &None));
    facts.status =
        crate::controller::recovery::compose(&facts, &ends, &crate::controller::recovery::Outcome::Nothing);
    cluster(&mut facts).reports.remove("demo-1");
    assert_eq!((plan(&facts).phase, plan(&facts).step), (Phase::GivenUp, None));
}

#[test]
fn rejections_say_what_to_do() {
    let mut other = facts();
    other.spec.cluster_id = NEW.to_string();
    rejected(&other, &format!("has the log {OLD}, not {NEW}"));

    let mut missing = facts();
    missing.cluster = Err("there is no PaxosCluster demo in this namespace".into());
    rejected(&missing, "no PaxosCluster demo");

    let mut led = facts();
    let leader = cluster(&mut led).reports.get_mut("demo-0").unwrap();
    (leader.leads, leader.state) = (true, MemberState::Active);
    rejected(&led, "demo-0 leads the log");

    let mut quorum = facts();
    cluster(&mut quorum).reports.insert("demo-1".into(), member(2, 9));
    rejected(&quorum, "2 of 3 voters answer");
}

#[test]
fn every_survivor_counts() {
    // Two of five are left, and one of them is not named.
    let mut facts = facts();
    let five = |id: u64, chosen: u64| {
        let mut report = member(id, chosen);
        let members = &mut report.config.as_mut().unwrap().members;
        members.extend([4, 5].map(|id| ConfigMember { member: MemberId(id), name: "x".into(), voter: true }));
        report
    };
    cluster(&mut facts).reports =
        BTreeMap::from([("demo-0".to_owned(), five(1, 9)), ("demo-3".to_owned(), five(4, 11))]);
    rejected(&facts, "add it to spec.survivors");
    facts.spec.survivors.push(MemberId(4).to_string());
    assert_eq!(plan(&facts).step, Some(Step::Survey { pod: "demo-3".into() }), "it knows the most");
    // So does a learner that has something.
    let learner = five(9, 12);
    cluster(&mut facts).reports.insert("demo-4".into(), learner);
    rejected(&facts, "add it to spec.survivors");
    cluster(&mut facts).reports.remove("demo-4");
    // A named one that does not answer is waited for.
    cluster(&mut facts).reports.remove("demo-3");
    let waits = plan(&facts);
    assert_eq!((waits.phase, waits.step), (Phase::Waiting, None));
    assert!(waits.message.contains(&MemberId(4).to_string()), "{}", waits.message);
    assert!(waits.message.contains("demo-2: its volume is gone"), "{}", waits.message);
}

/// A NetworkPolicy keeps the operator from two members that continue without the third: nothing of theirs is destroyed.
#[test]
fn members_that_take_part_out_of_reach_stop_the_recovery() {
    let mut facts = facts();
    cluster(&mut facts).serving.insert("demo-2".into());
    let plan = plan(&facts);
    assert_eq!((plan.phase, plan.step), (Phase::Refused, None));
    assert!(plan.message.contains("demo-2 does not answer the operator"), "{}", plan.message);
}

/// A member that waits for space has its log. A recovery without it would lose what only it has.
#[test]
fn a_member_that_waits_for_space_stops_the_recovery() {
    let mut facts = facts();
    cluster(&mut facts).without_space.insert("demo-2".into());
    let plan = plan(&facts);
    assert_eq!((plan.phase, plan.step), (Phase::Refused, None));
    assert!(plan.message.contains("demo-2 only waits for space"), "{}", plan.message);
}
