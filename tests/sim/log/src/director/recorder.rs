//! Records what a director does, as steps for a replay.

use crate::action::{Action, Step};
use crate::coverage::MessageKind;
use std::collections::BTreeMap;
use synod_paxos::Incoming;

/// A message in transit, and the number of its copies.
#[derive(Debug)]
struct Flight {
    number: u64,
    copies: usize,
}

/// The recorded steps, and the messages in transit, by whose order a step identifies a message.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    steps: Vec<Step>,
    flights: BTreeMap<(u64, u64, MessageKind), Vec<Flight>>,
    last: u64,
}

impl Recorder {
    /// Returns the steps.
    pub(super) fn into_steps(self) -> Vec<Step> {
        self.steps
    }

    /// Records an action.
    pub(super) fn note(&mut self, at: u64, action: Action) {
        self.steps.push(Step { at, action });
    }

    /// Records that a message was sent, with the number of copies that will arrive or be lost. Returns its
    /// number.
    pub(super) fn record_sent(&mut self, at: u64, incoming: &Incoming, copies: usize) -> u64 {
        self.last += 1;
        let key = (incoming.from.0, incoming.to.0, MessageKind::of(&incoming.message));
        let flights = self.flights.entry(key).or_default();
        if copies == 0 {
            let nth = flights.len();
            let (from, to, kind) = key;
            self.note(at, Action::Drop { from, to, kind, nth });
        } else {
            flights.push(Flight { number: self.last, copies });
        }
        self.last
    }

    /// Records that a copy arrived or was lost.
    pub(super) fn record_arrived_or_lost(
        &mut self,
        at: u64,
        incoming: &Incoming,
        number: u64,
        arrived: bool,
    ) {
        let (from, to, kind) = (incoming.from.0, incoming.to.0, MessageKind::of(&incoming.message));
        let Some(flights) = self.flights.get_mut(&(from, to, kind)) else { return };
        let Some(nth) = flights.iter().position(|flight| flight.number == number) else { return };
        flights[nth].copies -= 1;
        let again = flights[nth].copies > 0;
        if !again {
            flights.remove(nth);
        }
        match (arrived, again) {
            (true, _) => self.note(at, Action::Deliver { from, to, kind, nth, again }),
            (false, false) => self.note(at, Action::Drop { from, to, kind, nth }),
            (false, true) => {}
        }
    }
}
