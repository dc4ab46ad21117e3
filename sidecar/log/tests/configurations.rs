//! Rules of docs: design/protocol.md, "Configurations": one change per entry, validated at apply, in force alpha
//! slots later.

use std::collections::BTreeMap;
use synod_log::membership::{Change, ChangeRejected, ConfigurationEntry, Configurations};
use synod_log::value::Value;
use synod_log::{ClusterId, Genesis, MemberId, Slot, SystemState};

fn history() -> Configurations {
    crate::mutants::enable();
    let members = (1..=3).map(|m| (MemberId(m), format!("log-{m}"))).collect();
    let mut genesis = Genesis::new(ClusterId([1; 16]), members);
    genesis.alpha = 8;
    Configurations::new(&genesis)
}

fn entry(expected_version: u64, change: Change) -> ConfigurationEntry {
    ConfigurationEntry { expected_version, operation: [expected_version as u8; 16], change }
}

fn add(member: u64) -> Change {
    Change::AddLearner { member: MemberId(member), name: format!("log-{member}") }
}

#[test]
fn an_entry_chosen_in_slot_i_governs_from_i_plus_alpha() {
    let mut history = history();
    history.apply(Slot(10), &entry(1, Change::Remove { member: MemberId(3) })).unwrap();
    assert_eq!(history.at(Slot(17)).version, 1);
    assert_eq!(history.at(Slot(18)).version, 2);
    assert_eq!(history.from(Slot(17)).count(), 2);
    assert_eq!(history.from(Slot(18)).count(), 1);
}

#[test]
fn a_change_on_a_stale_base_has_no_effect() {
    let mut history = history();
    history.apply(Slot(10), &entry(1, add(4))).unwrap();
    let rejected = history.apply(Slot(30), &entry(1, add(5)));
    assert_eq!(rejected.unwrap_err(), ChangeRejected::VersionConflict { actual: 2 });
    assert_eq!(history.latest().version, 2);
}

#[test]
fn a_change_while_one_is_pending_has_no_effect() {
    let mut history = history();
    history.apply(Slot(10), &entry(1, add(4))).unwrap();
    assert_eq!(
        history.apply(Slot(17), &entry(2, add(5))).unwrap_err(),
        ChangeRejected::Pending { version: 2 }
    );
    history.apply(Slot(18), &entry(2, add(5))).unwrap();
}

#[test]
fn member_id_is_never_reused() {
    let mut history = history();
    history.apply(Slot(1), &entry(1, Change::Remove { member: MemberId(3) })).unwrap();
    assert_eq!(
        history.apply(Slot(20), &entry(2, add(3))).unwrap_err(),
        ChangeRejected::UsedMember(MemberId(3))
    );
    assert_eq!(history.removal_slot(MemberId(3)), Some(Slot(1)));
}

#[test]
fn last_voter_cannot_be_removed() {
    let mut history = history();
    history.apply(Slot(1), &entry(1, Change::Remove { member: MemberId(1) })).unwrap();
    history.apply(Slot(20), &entry(2, Change::Remove { member: MemberId(2) })).unwrap();
    let last = history.apply(Slot(40), &entry(3, Change::Remove { member: MemberId(3) }));
    assert_eq!(last.unwrap_err(), ChangeRejected::LastVoter(MemberId(3)));
}

#[test]
fn learners_do_not_count_toward_a_quorum() {
    let mut history = history();
    history.apply(Slot(1), &entry(1, add(4))).unwrap();
    let configuration = history.latest();
    assert_eq!(configuration.quorum(), 2);
    assert!(!configuration.has_quorum(&[MemberId(1), MemberId(4)].into()));
    assert!(configuration.has_quorum(&[MemberId(1), MemberId(2)].into()));
}

#[test]
fn retried_change_finds_its_configuration() {
    let mut history = history();
    history.apply(Slot(1), &entry(1, add(4))).unwrap();
    assert_eq!(history.find_by_operation(&[1; 16]).map(|c| c.version), Some(2));
    assert_eq!(history.find_by_operation(&[9; 16]), None);
    assert_eq!(history.find_by_operation(&[0; 16]), None, "no operation created the genesis");
}

/// After a recovery, the state of a log whose history of configurations is full can still be decoded.
#[test]
fn history_stays_bounded_across_a_recovery() {
    crate::mutants::enable();
    let members = (1..=3).map(|m| (MemberId(m), format!("log-{m}"))).collect();
    let genesis = Genesis { alpha: 1, ..Genesis::new(ClusterId([1; 16]), members) };
    let mut state = SystemState::new(&genesis);
    let retained = synod_log::limits::CONFIGURATIONS as u64;
    for n in 0..retained {
        let change = match n % 2 {
            0 => add(100 + n),
            _ => Change::Remove { member: MemberId(100 + n - 1) },
        };
        let value = Value::Configuration(entry(n + 1, change)).encode();
        state.apply(Slot(n + 1), &value).unwrap();
    }
    assert_eq!(state.configurations().all().len() as u64, retained);
    let members = BTreeMap::from([(MemberId(7), "new".to_owned())]);
    state.apply(Slot(retained + 1), &Value::Recovered { members }.encode()).unwrap();
    assert_eq!(state.configurations().all().len() as u64, retained);
    assert_eq!(SystemState::decode(state.encode()).as_ref(), Ok(&state));
}
