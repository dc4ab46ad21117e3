//! Random client histories, checked against a model of the allowed responses.

use super::{append, apply, state};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::settings::Limits;
use synod_log::state_machine::Reply;
use synod_log::value::{Identity, Operation, SessionOperation};
use synod_log::{Index, SessionId, SystemState};

/// The next action of a simulated client.
#[derive(Clone, Debug)]
enum Step {
    Open,
    /// The next command of a session, or a retry of an earlier one, `back` commands ago.
    Command {
        client: usize,
        back: u64,
        acknowledge: bool,
    },
    Pass {
        seconds: u64,
    },
    /// The state is encoded as a snapshot and decoded again.
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => Just(Step::Open),
        6 => (0..4_usize, 0..4_u64, any::<bool>())
            .prop_map(|(client, back, acknowledge)| Step::Command { client, back, acknowledge }),
        1 => (0..8_u64).prop_map(|seconds| Step::Pass { seconds }),
        1 => Just(Step::Snapshot),
    ]
}

proptest! {
    /// Property: a command in a session adds its entries at most once; every later response to it is the first
    /// one or an explicit rejection; the table stays within its bounds. Source: docs: design/appends.md, "Sessions".
    #[test]
    fn append_with_an_identity_takes_effect_at_most_once(acts in prop::collection::vec(step(), 1..300)) {
        let mut state = state(Limits { session_rows: 16, session_idle: Duration::from_secs(9), ..Limits::default() });
        let mut sessions: Vec<(SessionId, u64)> = Vec::new();
        let mut first: BTreeMap<String, Index> = BTreeMap::new();
        let mut advance = Duration::ZERO;
        for step in acts {
            let (identity, text) = match step {
                Step::Open => {
                    if let (Ok(Reply::SessionOpened(id)), _) = apply(&mut state, advance, Operation::Session(SessionOperation::Open)) {
                        sessions.push((id, 0));
                    }
                    continue;
                }
                Step::Pass { seconds } => {
                    advance = Duration::from_secs(seconds);
                    continue;
                }
                Step::Snapshot => {
                    state = SystemState::decode(state.encode()).unwrap();
                    continue;
                }
                Step::Command { client, back, acknowledge } => {
                    let Some((session, last)) = sessions.iter_mut().rev().nth(client) else { continue };
                    let sequence = (*last + 1).saturating_sub(back).max(1);
                    *last = (*last).max(sequence);
                    let acknowledged = if acknowledge { sequence.saturating_sub(2) } else { 0 };
                    let text = format!("{session:?}/{sequence}");
                    (Identity::Session { session: *session, sequence, acknowledged }, text)
                }
            };
            let operation = append(identity, None, &text);
            let (reply, entries) = apply(&mut state, std::mem::take(&mut advance), operation);
            match reply {
                Ok(Reply::Appended { first: index, duplicate, .. }) => {
                    prop_assert_eq!(entries.is_empty(), duplicate);
                    let held = first.entry(text).or_insert(index);
                    prop_assert_eq!(*held, index, "appended twice");
                    prop_assert!(duplicate || index == state.last_index());
                }
                Ok(other) => prop_assert!(false, "{:?}", other),
                Err(_) => prop_assert!(entries.is_empty()),
            }
            prop_assert!(state.sessions().records() <= 2 * 16);
        }
        prop_assert_eq!(SystemState::decode(state.encode()), Ok(state));
    }
}
