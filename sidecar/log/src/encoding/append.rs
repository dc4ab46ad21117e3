//! The encoding of an append. It is written by hand, because appends are the hot path and their payloads must not be copied. The
//! parts that few appends have are derived.

use super::primitives::{DecodeError, Reader, Writer};
use crate::appends::{Append, Condition, FurtherCondition, IndexCheck, Preconditions};
use crate::entry::Entry;
use crate::limits;
use crate::owner::GrantName;
use crate::query::{Query, QueryItem, TermHash};
use crate::sessions::Identity;
use crate::types::{Index, SessionId};
use alloc::boxed::Box;
use alloc::vec::Vec;

// The flags in the first byte of an encoded append.
const WITH_SESSION: u8 = 1;
const WITH_KEY: u8 = 2;
const MINTED_AT: u8 = 4;
const WITH_FIELDS: u8 = 8;
const WITH_PRECONDITIONS: u8 = 16;
const WITH_GRANT: u8 = 32;

impl Append {
    pub(crate) fn write(&self, w: &mut Writer) {
        let identity = match &self.identity {
            Identity::None => 0,
            Identity::Session { .. } => WITH_SESSION,
            Identity::Key { minted_at, .. } => WITH_KEY | if minted_at.is_some() { MINTED_AT } else { 0 },
        };
        let with_fields = self.has_fields();
        let preconditions = if self.preconditions.is_some() { WITH_PRECONDITIONS } else { 0 };
        let grant = if self.grant().is_some() { WITH_GRANT } else { 0 };
        w.u8(identity | preconditions | grant | if with_fields { WITH_FIELDS } else { 0 });
        if let Some(grant) = self.grant() {
            w.short_bytes(grant.as_bytes());
        }
        if let Some(preconditions) = &self.preconditions {
            preconditions.write(w);
        }
        match &self.identity {
            Identity::None => {}
            Identity::Session { session, sequence, acknowledged } => {
                w.u64(session.0);
                w.u64(*sequence);
                w.u64(*acknowledged);
            }
            Identity::Key { key, minted_at } => {
                w.bytes(key);
                if let Some(index) = minted_at {
                    w.u64(index.0);
                }
            }
        }
        w.length(self.entries.len());
        for entry in &self.entries {
            w.bytes(&entry.payload);
            if with_fields {
                entry.fields().write(w);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Append, DecodeError> {
        let flags = r.u8()?;
        let unknown = || DecodeError::Unknown { what: "append flags", found: u64::from(flags) };
        let grant = if flags & WITH_GRANT != 0 { Some(read_grant_name(r)?) } else { None };
        let preconditions =
            if flags & WITH_PRECONDITIONS != 0 { Some(Box::new(Preconditions::read(r)?)) } else { None };
        let with_fields = flags & WITH_FIELDS != 0;
        let identity = match flags & !(WITH_FIELDS | WITH_GRANT | WITH_PRECONDITIONS) {
            0 => Identity::None,
            WITH_SESSION => {
                Identity::Session { session: SessionId(r.u64()?), sequence: r.u64()?, acknowledged: r.u64()? }
            }
            WITH_KEY => Identity::Key { key: r.bytes("key", limits::KEY_BYTES)?, minted_at: None },
            other if other == WITH_KEY | MINTED_AT => {
                let key = r.bytes("key", limits::KEY_BYTES)?;
                Identity::Key { key, minted_at: Some(Index(r.u64()?)) }
            }
            _ => return Err(unknown()),
        };
        let count = r.length("entries", limits::BATCH_ENTRIES, 4)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            entries.push(Entry::read(r, with_fields)?);
        }
        Entry::link(&mut entries);
        let mut append = Append { identity, entries, preconditions };
        if let Some(grant) = &grant {
            append.set_grant(grant);
        }
        // Each append has only one valid encoding.
        if append.has_fields() == with_fields { Ok(append) } else { Err(unknown()) }
    }
}

fn read_grant_name(r: &mut Reader) -> Result<GrantName, DecodeError> {
    match r.short_text("grant", limits::GRANT_NAME_BYTES)? {
        name if name.is_empty() => Err(DecodeError::OutOfBounds { what: "grant", found: 0 }),
        name => Ok(name.into()),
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
