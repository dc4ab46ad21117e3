//! No leader proposes what a member of an older version cannot read (docs: design/compatibility.md, "Format levels").

use super::{append, payload_texts};
use crate::common::lab::{CLUSTER, Lab, m};
use std::time::Duration;
use synod_log::membership::Change;
use synod_log::settings::SettingsError;
use synod_log::value::Operation;
use synod_log::{Genesis, Reply, Settings, SystemState};
use synod_paxos::status::MemberState;
use synod_paxos::{AdminCommand, DurableState, MemberId, Output, Rejection, RequestId, Time};

const OLD_LEVEL: u32 = Settings::FORMAT_LEVEL;
const NEW_LEVEL: u32 = Settings::TEST_FORMAT_LEVEL;

/// Returns three members of a log at the released level. Those in `old` run a version that cannot read the test level.
fn lab(old: &[u64]) -> Lab {
    let mut lab = Lab::new(3, |_, _| {});
    old.iter().for_each(|n| lab.member(*n).node.set_readable_level(OLD_LEVEL));
    lab.elect(1);
    lab.run_heartbeat_intervals(3);
    lab
}

fn raise_level(lab: &mut Lab, n: u64, level: u32) -> Option<Result<u32, Rejection>> {
    let now = lab.status(n).settings.expect("it belongs to a cluster");
    let operation = Operation::ChangeSettings {
        expected_version: now.version,
        settings: Settings { format_level: level, ..now },
    };
    lab.member(n).outputs.clear();
    lab.submit(n, 700, operation);
    lab.settle();
    lab.member(n).outputs.iter().find_map(|output| match output {
        Output::CommandReply { request: RequestId(700), outcome } => Some(match outcome {
            Ok(Reply::SettingsChanged(settings)) => Ok(settings.format_level),
            Ok(other) => panic!("{other:?}"),
            Err(rejection) => Err(rejection.clone()),
        }),
        _ => None,
    })
}

fn level(lab: &mut Lab, n: u64) -> u32 {
    lab.status(n).settings.expect("it belongs to a cluster").format_level
}

#[test]
fn the_level_rises_when_every_member_reads_the_next() {
    let mut lab = lab(&[3]);
    let behind = Rejection::NotEveryMember { member: m(3), level: NEW_LEVEL };
    assert_eq!(raise_level(&mut lab, 1, NEW_LEVEL), Some(Err(behind.clone())));
    // A member that is down may return with its old version.
    lab.crash(3);
    assert_eq!(raise_level(&mut lab, 1, NEW_LEVEL), Some(Err(behind.clone())));
    lab.restart(3);
    lab.run_heartbeat_intervals(3);
    assert_eq!(raise_level(&mut lab, 2, NEW_LEVEL), Some(Err(Rejection::NotLeader { leader: m(1) })));
    assert_eq!(
        raise_level(&mut lab, 1, NEW_LEVEL + 1),
        Some(Err(Rejection::Invalid(SettingsError::FormatLevel { actual: Settings::FORMAT_LEVEL }.into())))
    );
    assert_eq!(raise_level(&mut lab, 1, NEW_LEVEL), Some(Ok(NEW_LEVEL)));
    lab.input(1, append(1, None, "after"));
    lab.run_heartbeat_intervals(3);
    for n in 1..=3 {
        assert_eq!((level(&mut lab, n), lab.status(n).state), (NEW_LEVEL, MemberState::Active));
        assert_eq!(payload_texts(&mut lab, n), ["after"]);
    }
    assert_eq!(
        raise_level(&mut lab, 1, OLD_LEVEL),
        Some(Err(Rejection::Settings(SettingsError::FormatLevel { actual: NEW_LEVEL })))
    );
}

#[test]
fn an_operation_above_the_level_is_rejected_until_it_is_raised() {
    let mut lab = lab(&[]);
    let submit = |lab: &mut Lab, request: u64| {
        lab.submit(2, request, Operation::TestOnly);
        lab.run_heartbeat_intervals(3);
        lab.member(2).outputs.iter().find_map(|output| match output {
            Output::CommandReply { request: id, outcome } if id.0 == request => Some(outcome.clone()),
            _ => None,
        })
    };
    assert_eq!(
        submit(&mut lab, 1),
        Some(Err(Rejection::FormatLevel { needed: NEW_LEVEL, actual: OLD_LEVEL }))
    );
    assert_eq!(raise_level(&mut lab, 1, NEW_LEVEL), Some(Ok(NEW_LEVEL)));
    lab.run_heartbeat_intervals(3);
    assert_eq!(submit(&mut lab, 2), Some(Ok(Reply::Done)));
}

/// The report of a member that has fallen silent no longer counts: it may run another version when it
/// returns.
#[test]
fn silent_member_blocks_a_level_increase() {
    let mut lab = lab(&[]);
    lab.crash(3);
    for _ in 0..12 {
        lab.advance(Duration::from_millis(100));
        lab.settle_without(3);
    }
    assert_eq!(
        raise_level(&mut lab, 1, NEW_LEVEL),
        Some(Err(Rejection::NotEveryMember { member: m(3), level: NEW_LEVEL }))
    );
    assert_eq!(level(&mut lab, 1), OLD_LEVEL);
}

pub(super) fn change(lab: &mut Lab, operation: u8, change: Change) -> Result<(), Rejection> {
    let version = lab.member(1).node.system().map(|s: &SystemState| s.configurations().latest().version);
    let expected_version = version.expect("it belongs to a cluster");
    lab.member(1).outputs.clear();
    let operation = [operation; 16];
    lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version, operation, change });
    lab.run_heartbeat_intervals(3);
    lab.admin_response(1)
}

pub(super) fn join(lab: &mut Lab, member: MemberId, reads: u32) {
    let digest = lab.member(1).disk.genesis.as_ref().expect("it is a bootstrap member").digest();
    let mut empty = DurableState::empty(member);
    empty.joined = Some((CLUSTER, digest));
    lab.start(empty);
    lab.member(member.0).node.set_readable_level(reads);
    lab.connect(member.0);
}

#[test]
fn a_level_below_the_oldest_is_rejected() {
    let mut genesis = crate::common::lab::genesis(3);
    genesis.settings.format_level = Settings::MIN_FORMAT_LEVEL - 1;
    assert!(genesis.validate().is_err());
    assert!(Genesis::decode(genesis.encode()).is_err());
}

/// Sets the wall clocks of three members, and lets the leader hear of them.
fn set_clocks(lab: &mut Lab, times: [u64; 3]) {
    for (n, time) in (1..).zip(times) {
        lab.member(n).node.set_wall_clock(Time(time));
    }
    lab.run_heartbeat_intervals(2);
}

#[test]
fn one_wrong_clock_does_not_change_entry_times() {
    const NOW: u64 = 1_800_000_000_000_000;
    const HOURS: u64 = 8 * 3_600_000_000;
    for clocks in [[NOW + HOURS, NOW, NOW], [NOW - HOURS, NOW, NOW], [NOW, NOW + HOURS, NOW]] {
        let mut lab = Lab::with_leader(3);
        set_clocks(&mut lab, clocks);
        lab.input(1, append(1, None, "timed"));
        lab.run_heartbeat_intervals(2);
        let time = lab.member(3).node.system().unwrap().entry_time();
        assert!((NOW..NOW + 1_000_000).contains(&time.0), "{clocks:?}: {time:?}");
    }
}

/// Times of entries never decrease, even if a clock is set back or the next leader's clock is behind.
#[test]
fn entry_times_are_monotonic() {
    let mut lab = Lab::with_leader(3);
    let times = |lab: &mut Lab| -> Vec<u64> {
        let applied = lab.member(3).applied.iter().filter(|a| !a.entries.is_empty());
        applied.map(|a| a.time.expect("the log has times").0).collect()
    };
    for (request, wall) in [(1, 5_000), (2, 4_000), (3, 6_000)] {
        set_clocks(&mut lab, [wall; 3]);
        lab.input(1, append(request, None, "of the first"));
        lab.run_heartbeat_intervals(3);
    }
    assert_eq!(times(&mut lab), [5_000, 5_000, 6_000]);
    lab.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(2)) });
    lab.run_heartbeat_intervals(3);
    assert_eq!(lab.status(3).leader.map(|ballot| ballot.member), Some(m(2)));
    for (request, wall) in [(4, 10), (5, 7_000)] {
        set_clocks(&mut lab, [wall; 3]);
        lab.input(2, append(request, None, "of the second"));
        lab.run_heartbeat_intervals(3);
    }
    assert_eq!(times(&mut lab), [5_000, 5_000, 6_000, 6_000, 7_000]);
}

/// A learner that has not reported its level prevents a higher one; a learner whose version is too old is not
/// promoted.
#[test]
fn a_learner_of_an_older_version_is_not_promoted() {
    let mut lab = Lab::new(3, |_, disk| {
        if let Some(genesis) = &mut disk.genesis {
            genesis.settings.format_level = NEW_LEVEL;
        }
    });
    lab.elect(1);
    lab.run_heartbeat_intervals(3);
    join(&mut lab, m(4), OLD_LEVEL);
    assert_eq!(change(&mut lab, 1, Change::AddLearner { member: m(4), name: "log-3".into() }), Ok(()));
    lab.run_heartbeat_intervals(30);
    let rejected = Err(Rejection::NotEveryMember { member: m(4), level: NEW_LEVEL });
    assert_eq!(change(&mut lab, 2, Change::Promote { member: m(4) }), rejected);
    lab.crash(4);
    lab.restart(4);
    lab.run_heartbeat_intervals(30);
    assert_eq!(change(&mut lab, 3, Change::Promote { member: m(4) }), Ok(()));
}

#[test]
fn old_learner_blocks_a_level_increase() {
    let mut lab = lab(&[]);
    join(&mut lab, m(4), OLD_LEVEL);
    assert_eq!(change(&mut lab, 1, Change::AddLearner { member: m(4), name: "log-3".into() }), Ok(()));
    lab.run_heartbeat_intervals(30);
    assert_eq!(
        raise_level(&mut lab, 1, NEW_LEVEL),
        Some(Err(Rejection::NotEveryMember { member: m(4), level: NEW_LEVEL }))
    );
    assert_eq!(lab.status(4).state, MemberState::Active);
}
