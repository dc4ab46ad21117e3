//! Discards messages that can no longer have an effect.

use crate::mail::Mail;
use crate::member::Event;
use crate::model::{Model, State, position};
use synod_paxos::messages::{Accept, Accepted, Heartbeat, HeartbeatReply, Nack, Prepare, Promise};
use synod_paxos::{MemberId, Message};

impl Model {
    /// Discards messages that can no longer have an effect. `actor` is the only member whose state changed,
    /// if it was only one.
    pub(crate) fn purge(&self, state: &mut State, actor: Option<MemberId>) {
        if !self.bounds.reductions.mail {
            return;
        }
        // Whether a message is dead depends on its receiver, and on what its sender would do with the response.
        let touched =
            |mail: &Mail| actor.is_none_or(|id| [mail.incoming().to, mail.incoming().from].contains(&id));
        let dead = |mail: &Mail| touched(mail) && self.is_discardable(state, mail);
        if state.mail.iter().any(dead) {
            let kept = state.mail.iter().filter(|mail| !dead(mail)).cloned().collect();
            state.mail = kept;
        }
    }

    fn is_discardable(&self, state: &State, mail: &Mail) -> bool {
        self.is_below_promise(state, mail)
            || self.stays_without_effect(state, mail) && self.has_no_effect(state, mail)
    }

    /// Whether the message is a Prepare or Accept below the promise on its receiver's disk (promises never
    /// decrease, which every search checks), or a response to a candidacy or leadership that is over (no
    /// ballot is resumed).
    fn is_below_promise(&self, state: &State, mail: &Mail) -> bool {
        let incoming = mail.incoming();
        let facts = &state.seats[position(incoming.to)].facts;
        match &incoming.message {
            Message::Prepare(Prepare { ballot, .. })
            | Message::Accept(Accept { ballot, .. })
            | Message::Heartbeat(Heartbeat { ballot, .. }) => *ballot < facts.promised,
            Message::Promise(Promise { ballot, .. })
            | Message::Accepted(Accepted { ballot, .. })
            | Message::HeartbeatReply(HeartbeatReply { ballot, .. })
            | Message::Nack(Nack { ballot, .. }) => facts.proposes != Some(*ballot),
            _ => false,
        }
    }

    /// Whether a message without an effect now will have none later.
    fn stays_without_effect(&self, state: &State, mail: &Mail) -> bool {
        let incoming = mail.incoming();
        let seat = &state.seats[position(incoming.to)];
        if self.bounds.recovery {
            // A member ignores Accepts during its handshake, and needs them afterwards.
            return false;
        }
        if self.bounds.promote {
            // A member may become a voter meanwhile.
            return matches!(incoming.message, Message::Accept(_)) && state.crashes == 0;
        }
        match &incoming.message {
            // The receiver has promised this ballot, so only the response matters.
            Message::Prepare(Prepare { ballot, .. }) => *ballot == seat.facts.promised,
            Message::Promise(_) => seat.settled,
            // The vote is counted, or its slot is no longer in flight.
            Message::Accepted(_) => true,
            // The receiver has accepted the value; a crash may make it forget.
            Message::Accept(_) => state.crashes == 0,
            _ => false,
        }
    }

    /// Whether a message changes nothing at its receiver, and causes only answers that are already in transit
    /// or dead.
    fn has_no_effect(&self, state: &State, mail: &Mail) -> bool {
        let incoming = mail.incoming();
        let seat = &state.seats[position(incoming.to)];
        if seat.facts.writes {
            return false;
        }
        let outcome = self.settled(seat, incoming.to, &Event::Message(mail.clone()));
        let after = &outcome.seat;
        let same = match &incoming.message {
            Message::Promise(_) | Message::Accepted(_) if !self.bounds.promote => after.late == seat.late,
            _ => after.number == seat.number,
        } || state.is_quiet(position(incoming.to), seat)
            && state.is_quiet(position(incoming.to), after)
            && after.quiet == seat.quiet;
        same && outcome.sent.iter().all(|answer| {
            !answer.is_explored(&self.bounds)
                || state.mail.contains(answer)
                || self.is_below_promise(state, answer)
                || matches!(answer.incoming().message, Message::Promise(_) | Message::Accepted(_))
                    && self.is_discardable(state, answer)
        })
    }
}
