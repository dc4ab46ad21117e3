//! Trims, promotions and retirements wait for history files: docs: design/retention.md, "Safety".

use super::levels::{change, join};
use crate::common::lab::{Lab, m};
use synod_log::history::{Content, HistoryFile, Outcome, Progress, Report};
use synod_log::membership::Change;
use synod_log::value::{Append, HistoryOperation, Operation};
use synod_log::{Digest, Index, Settings, Slot};
use synod_paxos::Rejection;

fn apply(lab: &mut Lab, operation: impl Into<Operation>) {
    let request = lab.status(1).applied.0;
    lab.submit(1, request, operation.into());
    lab.run_heartbeat_intervals(5);
}

fn report_files(lab: &mut Lab, member: u64, has_damage: bool) {
    apply(
        lab,
        HistoryOperation::Progress(
            m(member),
            Progress { version: 1, has_damage, cleared_through: Index(0), epoch: 0 },
        ),
    );
}

/// Three voters, of which the first two have sealed the only entry.
fn sealed_by_two() -> Lab {
    let mut lab = Lab::with_settings(3, |settings| settings.seal_bytes = 1 << 10);
    apply(&mut lab, Operation::Append(Append::plain(vec![vec![7; 2 << 10].into()])));
    let work = lab.member(1).node.system().unwrap().due_tasks(0)[0];
    apply(&mut lab, HistoryOperation::Begin(work));
    let (task, mut outcome) =
        (lab.member(1).node.system().unwrap().history().task.clone().unwrap(), Outcome::default());
    outcome.file = Some(HistoryFile::new(
        task.range,
        Content { length: 100, digest: Digest([1; 32]) },
        Default::default(),
    ));
    for member in [m(1), m(2)] {
        assert_eq!(lab.status(1).trim_through, Slot(0));
        let report = Report {
            task: task.id,
            member,
            outcome: Some(outcome.clone()),
            peers: vec![m(2)],
            is_overdue: false,
        };
        apply(&mut lab, HistoryOperation::Report(report.into()));
    }
    lab
}

#[test]
fn sealed_slots_are_trimmed_and_the_first_index_stays() {
    let status = sealed_by_two().status(3);
    assert!(status.trim_through > Slot(0));
    assert_eq!(status.first_index, Index(1));
}

#[test]
fn learner_is_promoted_once_it_has_the_files() {
    let mut lab = sealed_by_two();
    join(&mut lab, m(4), Settings::FORMAT_LEVEL);
    assert_eq!(change(&mut lab, 1, Change::AddLearner { member: m(4), name: "log-3".into() }), Ok(()));
    lab.run_heartbeat_intervals(30);
    assert!(matches!(
        change(&mut lab, 2, Change::Promote { member: m(4) }),
        Err(Rejection::NotCaughtUp { .. })
    ));
    report_files(&mut lab, 4, false);
    assert_eq!(change(&mut lab, 3, Change::Promote { member: m(4) }), Ok(()));
}

#[test]
fn removed_voter_retires_once_the_new_quorum_has_intact_files() {
    let mut lab = sealed_by_two();
    assert_eq!(change(&mut lab, 1, Change::Remove { member: m(2) }), Ok(()));
    lab.run_heartbeat_intervals(30);
    for has_damage in [true, false] {
        assert!(!lab.status(1).removed[0].retired);
        report_files(&mut lab, 3, has_damage);
    }
    assert!(lab.status(1).removed[0].retired);
}
