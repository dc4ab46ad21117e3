//! Messages in transit, and which of them a search follows.

use crate::bounds::{Bounds, RECOVERING};
use crate::fingerprint::{Depth, Fingerprint};
use std::fmt;
use std::sync::Arc;
use synod_paxos::messages::{Accept, Accepted, Hello, Nack, Prepare, Promise, ViewId, Welcome};
use synod_paxos::{Incoming, Message};

/// A message in transit. The number of its view does not distinguish messages, and its counters only in a search of recovery.
#[derive(Clone)]
pub struct Mail(Arc<Interned>);

struct Interned {
    number: u32,
    incoming: Incoming,
}

impl PartialEq for Mail {
    fn eq(&self, other: &Mail) -> bool {
        self.number() == other.number()
    }
}

impl fmt::Debug for Mail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Incoming { from, to, message, .. } = &self.0.incoming;
        write!(f, "{}>{} ", from.0, to.0)?;
        match message {
            Message::Prepare(Prepare { ballot, .. }) => write!(f, "Prepare {ballot:?}"),
            Message::Promise(Promise { ballot, records, .. }) => write!(f, "Promise {ballot:?} {records:?}"),
            Message::Accept(Accept { ballot, slot, value, chosen_through, .. }) => {
                write!(f, "Accept {slot:?}@{ballot:?}({}B), chosen {chosen_through:?}", value.len())
            }
            Message::Accepted(Accepted { ballot, slots, .. }) => write!(f, "Accepted {ballot:?} {slots:?}"),
            Message::Nack(Nack { ballot, promised, .. }) => {
                write!(f, "Nack {ballot:?}, promised {promised:?}")
            }
            other => write!(f, "{other:?}"),
        }
    }
}

impl Mail {
    /// Returns a message with its number.
    pub(crate) fn new(number: u32, incoming: Incoming) -> Mail {
        Mail(Arc::new(Interned { number, incoming }))
    }

    /// Clears the fields of a message that no rule of agreement reads, and returns its fingerprint.
    pub(crate) fn normalize(incoming: &mut Incoming, has_counters: bool) -> u128 {
        let mut print = Fingerprint::with_depth(if has_counters { Depth::Counters } else { Depth::Traces });
        if has_counters {
            print.add_masked(&incoming.counters);
        }
        // Two views with the same records make the same promise.
        match &mut incoming.message {
            Message::Promise(Promise { view, records, .. }) => {
                *view = ViewId(0);
                records.iter().for_each(|record| print.bytes(&record.value));
            }
            Message::Accept(Accept { value, has_quorum, .. }) => {
                *has_quorum = true;
                print.bytes(value);
            }
            // The nonce assigns a response to its handshake.
            Message::Hello(Hello { nonce, .. }) | Message::Welcome(Welcome { nonce, .. }) => {
                print.bytes(&nonce.to_le_bytes())
            }
            _ => {}
        }
        print.add_masked(&(incoming.from, incoming.to, &incoming.message));
        print.finish()
    }

    /// Number that identifies the message in the search.
    pub(crate) fn number(&self) -> u32 {
        self.0.number
    }

    /// The message with its envelope.
    pub(crate) fn incoming(&self) -> &Incoming {
        &self.0.incoming
    }

    /// Whether a search follows it (see the crate's documentation).
    pub(crate) fn is_explored(&self, bounds: &Bounds) -> bool {
        match &self.incoming().message {
            Message::Accept(Accept { slot, .. }) => slot.0 <= bounds.slots,
            Message::Prepare(_) | Message::Promise(_) | Message::Accepted(_) => true,
            Message::Nack(_) => bounds.nacks,
            Message::Hello(_) | Message::Welcome(_) | Message::HeartbeatReply(_) => bounds.recovery,
            Message::Heartbeat(beat) => {
                bounds.recovery && self.incoming().to == RECOVERING && beat.last_proposed.is_some()
            }
            _ => false,
        }
    }
}
