//! The encoding of an append without its entries, which are in an [`EntryList`](crate::encoding::EntryList). It is written by hand,
//! because appends are the hot path. The parts that few appends have are derived.

use super::preconditions::{FurtherCondition, Preconditions};
use crate::features::sessions::Identity;
use crate::model::conditions::{Condition, IndexCheck};
use crate::model::encoding::{DecodeError, Reader, Writer};
use crate::model::limits;
use crate::model::query::{Query, QueryItem};
use crate::model::terms::TermHash;
use crate::types::{Index, SessionId};
use alloc::vec::Vec;

// The kind of an identity.
const NO_IDENTITY: u8 = 0;
const SESSION: u8 = 1;
const KEY: u8 = 2;

impl Identity {
    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Identity::None => w.u8(NO_IDENTITY),
            Identity::Session { session, sequence, acknowledged } => {
                w.u8(SESSION);
                w.u64(session.0);
                w.varint(*sequence);
                w.varint(*acknowledged);
            }
            Identity::Key { key, minted_at } => {
                w.u8(KEY);
                w.short_bytes(key);
                w.option(*minted_at, |w, index| w.varint(index.0));
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Identity, DecodeError> {
        Ok(match r.u8()? {
            NO_IDENTITY => Identity::None,
            SESSION => Identity::Session {
                session: SessionId(r.u64()?),
                sequence: r.varint()?,
                acknowledged: r.varint()?,
            },
            KEY => Identity::Key {
                key: r.short_bytes("key", limits::KEY_BYTES)?,
                minted_at: r.option(|r| r.varint().map(Index))?,
            },
            found => return Err(DecodeError::Unknown { what: "identity", found: found.into() }),
        })
    }
}

impl Preconditions {
    /// Encodes the part that the client chose.
    pub(crate) fn write_request(&self, w: &mut Writer) {
        w.varint(self.conditions().count() as u64);
        self.conditions().for_each(|condition| condition.write(w));
        w.option(self.ack.as_ref(), Writer::derived);
        w.option(self.lock.as_ref(), Writer::derived);
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        self.write_request(w);
        w.option(self.tick.as_ref(), Writer::derived);
        w.varint(self.check.change_count);
        w.varint(self.check.through.0);
        w.option(self.check.conflict, |w, index| w.varint(index.0));
        for further in &self.further {
            w.option(further.conflict, |w, index| w.varint(index.0));
        }
        w.option(self.jobs.as_ref(), Writer::derived);
        w.option(self.dependencies.as_ref(), Writer::derived);
        w.option(self.first_checked, |w, index| w.varint(index.0));
        w.option(self.withdrawal.as_ref(), Writer::derived);
        w.option(self.stub.as_ref(), Writer::derived);
        w.option(self.deletion_share, Writer::u8);
        w.varint(self.queues.len() as u64);
        self.queues.iter().for_each(|name| w.short_bytes(name.as_bytes()));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Preconditions, DecodeError> {
        let index = |r: &mut Reader| Ok(Index(r.varint()?));
        let count = r.short_length("conditions", limits::CONDITIONS, 5)?;
        let condition = (count > 0).then(|| Condition::read(r)).transpose()?;
        let further: Vec<Condition> = (1..count).map(|_| Condition::read(r)).collect::<Result<_, _>>()?;
        Ok(Preconditions {
            condition,
            ack: r.option(Reader::derived)?,
            lock: r.option(Reader::derived)?,
            tick: r.option(Reader::derived)?,
            check: IndexCheck { change_count: r.varint()?, through: index(r)?, conflict: r.option(index)? },
            further: further
                .into_iter()
                .map(|condition| Ok(FurtherCondition { condition, names: None, conflict: r.option(index)? }))
                .collect::<Result<_, DecodeError>>()?,
            jobs: r.option(Reader::derived)?,
            dependencies: r.option(Reader::derived)?,
            first_checked: r.option(index)?,
            withdrawal: r.option(Reader::derived)?,
            stub: r.option(Reader::derived)?,
            deletion_share: r.option(Reader::u8)?,
            queues: (0..r.short_length("queues", limits::REQUIRED_QUEUES, 1)?)
                .map(|_| r.short_text("queue", limits::NAME_BYTES))
                .collect::<Result<_, _>>()?,
            names: None,
        })
    }
}

impl Condition {
    fn write(&self, w: &mut Writer) {
        w.varint(self.fail_if.items.len() as u64);
        for item in &self.fail_if.items {
            write_terms(w, &item.types);
            write_terms(w, &item.tags);
        }
        w.varint(self.categories.len() as u64);
        for terms in &self.categories {
            write_terms(w, terms);
        }
        w.varint(self.after.0);
        w.bool(self.retained_only);
        w.bool(self.exact);
        w.varint(self.state_token);
        w.varint(self.state_index.0);
    }

    fn read(r: &mut Reader) -> Result<Condition, DecodeError> {
        let mut items = Vec::new();
        for _ in 0..r.short_length("query items", limits::QUERY_ITEMS, 2)? {
            items.push(QueryItem { types: read_terms(r)?, tags: read_terms(r)? });
        }
        let mut categories = Vec::new();
        for _ in 0..r.short_length("query items", limits::QUERY_ITEMS, 1)? {
            categories.push(read_terms(r)?);
        }
        Ok(Condition {
            fail_if: Query { items },
            categories,
            after: Index(r.varint()?),
            retained_only: r.bool()?,
            exact: r.bool()?,
            state_token: r.varint()?,
            state_index: Index(r.varint()?),
        })
    }
}

fn write_terms(w: &mut Writer, terms: &[TermHash]) {
    w.varint(terms.len() as u64);
    terms.iter().for_each(|term| w.u64(term.0));
}

fn read_terms(r: &mut Reader) -> Result<Vec<TermHash>, DecodeError> {
    (0..r.short_length("terms", limits::QUERY_TERMS, 8)?).map(|_| r.u64().map(TermHash)).collect()
}
