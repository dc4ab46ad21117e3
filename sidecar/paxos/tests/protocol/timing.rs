//! Election timing with which a log can make progress (docs: reference/limits.md), and log time in an idle log.

use super::append;
use crate::common::lab::{CLUSTER, Lab, m};
use std::time::Duration;
use synod_log::membership::GenesisError;
use synod_log::settings::SettingsError;
use synod_log::state_machine::{ApplyError, Effect};
use synod_log::value::{Command, ConsumerOperation, Operation, Origin, Value};
use synod_log::{ElectionSettings, Genesis, Settings, SystemState};
use synod_paxos::status::Role;
use synod_paxos::{AdminCommand, Ballot, Incarnation, Index, RequestId, Slot};

fn timing(heartbeat_ms: u64, timeout_ms: u64) -> ElectionSettings {
    let ms = Duration::from_millis;
    ElectionSettings { heartbeat: ms(heartbeat_ms), timeout: ms(timeout_ms) }
}

fn change(expected_version: u64, settings: Settings) -> Operation {
    Operation::ChangeSettings { expected_version, settings }
}

fn genesis(election: ElectionSettings) -> Genesis {
    let base = crate::common::lab::genesis(3);
    Genesis { settings: Settings { election, ..base.settings }, ..base }
}

#[test]
fn election_timing_is_bounded() {
    for (heartbeat, timeout, good) in [
        (19, 1_000, false),
        (20, 200, true),
        (20, 199, false),
        (100, 999, false),
        (100, 1_000, true),
        (6_000, 60_000, true),
        (6_000, 60_001, false),
        (1, 5, false),
    ] {
        let founding = genesis(timing(heartbeat, timeout));
        let rejected = Err(GenesisError::Settings(SettingsError::Election));
        assert_eq!(founding.validate(), if good { Ok(()) } else { rejected }, "{heartbeat} {timeout}");
        // Decoders have wider bounds than requests.
        assert_eq!(Genesis::decode(founding.encode()), Ok(founding));
    }
}

#[test]
fn election_bounds_are_checked_at_apply() {
    let mut state = SystemState::new(&genesis(ElectionSettings::default()));
    let settings = Settings { election: timing(1, 5), ..*state.settings() };
    let origin = Origin { member: m(1), incarnation: Incarnation(1), request: RequestId(1) };
    let commands = vec![Command { origin, operation: change(1, settings) }];
    let value = Value::Batch { ballot: Ballot::ZERO, advance: Duration::ZERO, time: None, commands };
    let Ok(Effect::Batch { commands, .. }) = state.apply(Slot(1), &value.encode()) else { panic!("a batch") };
    assert_eq!(commands[0].result, Err(ApplyError::Settings(SettingsError::Election)));
}

/// An idle log is still trimmed by age, also across a change of the leader.
#[test]
fn idle_log_is_trimmed_by_age() {
    let age = Duration::from_secs(16);
    let mut lab = Lab::with_settings(3, |settings| settings.retention.age = Some(age));
    for request in 1..=5 {
        lab.input(1, append(request, None, "x"));
        lab.settle();
    }
    lab.run_for(age / 2);
    lab.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(2)) });
    lab.settle();
    assert_eq!(lab.status(2).role, Role::Leader);
    // Nothing younger than the retention is trimmed; after three eighths more, everything is.
    lab.run_for(age / 2 - Duration::from_millis(200));
    assert_eq!(lab.status(2).first_index, Index(1));
    lab.run_for(age * 3 / 8 + Duration::from_secs(1));
    for n in 1..=3 {
        assert_eq!(lab.status(n).first_index, Index(6), "member {n}");
    }
    // Then the log stays idle.
    let slot = lab.status(2).chosen_through;
    lab.run_for(age);
    assert_eq!(lab.status(2).chosen_through, slot);
}

/// An inactive consumer expires although nothing is appended; then the log stays idle.
#[test]
fn consumer_expires_in_an_idle_log() {
    let expiry = Duration::from_secs(16);
    let mut lab = Lab::with_leader(3);
    let operation =
        Operation::Consumer(ConsumerOperation::Lease { name: "reader".into(), index: Index(0), expiry });
    lab.submit(2, 1, operation);
    lab.settle();
    let stands = |lab: &mut Lab, n: u64| {
        let system = lab.member(n).node.system().expect("it belongs to a cluster");
        system.consumers().positions().contains_key("reader")
    };
    lab.run_for(expiry - Duration::from_millis(200));
    assert!(stands(&mut lab, 1));
    lab.run_for(expiry / 4);
    for n in 1..=3 {
        assert!(!stands(&mut lab, n), "member {n}");
    }
    let slot = lab.status(1).chosen_through;
    lab.run_for(expiry);
    assert_eq!(lab.status(1).chosen_through, slot);
}

/// No consumer expires because of an outage of the log, during which it cannot show activity
/// (docs: design/state.md, "Log time").
#[test]
fn a_consumer_outlives_an_outage() {
    let expiry = Duration::from_secs(16);
    let mut lab = Lab::with_leader(3);
    let operation =
        Operation::Consumer(ConsumerOperation::Lease { name: "reader".into(), index: Index(0), expiry });
    lab.submit(1, 1, operation);
    lab.settle();
    lab.run_for(Duration::from_secs(1));
    for n in [2, 3] {
        lab.crash(n);
    }
    lab.run_for(10 * expiry);
    for n in [2, 3] {
        lab.restart(n);
    }
    let slot = lab.status(1).chosen_through;
    lab.run_for(expiry / 4);
    assert!(lab.status(1).chosen_through > slot, "the log continues");
    for n in 1..=3 {
        let system = lab.member(n).node.system().expect("it belongs to a cluster");
        assert!(system.consumers().positions().contains_key("reader"), "member {n}");
    }
}
