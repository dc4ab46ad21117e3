//! The replicated state alone, with a module for each of its machines.

mod archive;
mod backfills;
mod checkpoints;
mod conditions;
mod consumers;
mod coordination;
mod demotion;
mod dry_run;
mod encoding;
mod grants;
mod history;
mod invariants;
mod leaders;
mod machines;
mod model;
mod queues;
mod resolver;
mod sessions;
mod settings;
mod stream_cache;
mod tenants;

use bytes::Bytes;
use std::time::Duration;
use synod_log::query::{TermHasher, TermKey};
use synod_log::sessions::IdentityRejected;
use synod_log::settings::{Limits, SettingsError};
use synod_log::state_machine::{ApplyError, Effect, Reply};
use synod_log::value::{
    Append, Command, CommandError, Condition, Entry, Identity, Operation, Origin, SessionOperation, Value,
};
use synod_log::{
    Ballot, ClusterId, Genesis, Incarnation, Index, MemberId, RequestId, SessionId, Settings, Slot,
    SystemState,
};

const BALLOT: Ballot = Ballot { round: 1, member: MemberId(1) };

const TERM_KEY: TermKey = TermKey([1; 16]);
const HASHER: TermHasher = TermHasher(TERM_KEY);

fn genesis() -> Genesis {
    Genesis::new(ClusterId([1; 16]), [(MemberId(1), "log-0".to_owned())].into())
}

/// A log whose first leader has started in slot 1.
fn state(limits: Limits) -> SystemState {
    crate::mutants::enable();
    let mut genesis = genesis();
    genesis.settings.limits = limits;
    let mut state = SystemState::new(&genesis);
    state.apply(Slot(1), &Value::LeaderStart { ballot: BALLOT, key: TERM_KEY }.encode()).unwrap();
    state
}

fn change_settings(state: &mut SystemState, change: impl FnOnce(&mut Settings)) {
    let mut settings = *state.settings();
    change(&mut settings);
    command(state, Operation::ChangeSettings { expected_version: settings.version, settings }).0.unwrap();
}

/// Applies a batch with one command. Returns the response and the entries that it added.
fn apply(
    state: &mut SystemState,
    advance: Duration,
    operation: Operation,
) -> (Result<Reply, ApplyError>, Vec<Entry>) {
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let value =
        Value::Batch { ballot: BALLOT, advance, time: None, commands: vec![Command { origin, operation }] };
    let slot = state.applied().next();
    let effect = state.apply(slot, &value.encode());
    // Checking each slot would make the tests that fill a table quadratic.
    if slot.0 < 256 || slot.0.is_power_of_two() {
        assert_eq!(state.check_invariants(), Ok(()), "after {value:?}");
    }
    match effect {
        Ok(Effect::Batch { entries, mut commands, .. }) => (commands.remove(0).result, entries),
        other => panic!("a batch is applied as one: {other:?}"),
    }
}

fn command(state: &mut SystemState, operation: Operation) -> (Result<Reply, ApplyError>, usize) {
    let (reply, entries) = apply(state, Duration::ZERO, operation);
    (reply, entries.len())
}

fn recover(state: &mut SystemState) {
    let members = [(MemberId(100 + state.applied().0), "new".to_owned())].into();
    state.apply(state.applied().next(), &Value::Recovered { members }.encode()).unwrap();
}

fn open(state: &mut SystemState) -> SessionId {
    match command(state, Operation::Session(SessionOperation::Open)).0 {
        Ok(Reply::SessionOpened(session)) => session,
        other => panic!("{other:?}"),
    }
}

fn append(identity: Identity, tail: Option<u64>, text: &str) -> Operation {
    let append = Append { identity, ..Append::plain(vec![Bytes::from(text.to_owned())]) };
    let mut append = append.with_condition(tail.map(Index).map(Condition::at_tail));
    append.index_key();
    Operation::Append(append)
}

fn session_identity(session: SessionId, sequence: u64) -> Identity {
    Identity::Session { session, sequence, acknowledged: 0 }
}

fn key_identity(key: &str, minted_at: Option<u64>) -> Identity {
    Identity::Key { key: Bytes::from(key.to_owned()), minted_at: minted_at.map(Index) }
}

fn appended_at(index: u64, duplicate: bool) -> Result<Reply, ApplyError> {
    Ok(Reply::Appended { first: Index(index), last: Index(index), duplicate })
}

fn rejected(why: IdentityRejected) -> Result<Reply, ApplyError> {
    Err(ApplyError::Identity(why))
}
