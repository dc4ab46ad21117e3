//! The encoding of history's replicated types: their fields in order, with numbers of variable length.

use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::JobPosition;
use crate::jobs::{Backlog, Cursor, JobFilter, Match, QueryVersion};
use crate::limits;
use crate::query::{Query, TermHash, TermHasher, TermKey};
use crate::settings::{Retention, nanos};
use crate::types::retention::{Lifetime, Policy, Rule, Selector};
use crate::types::{Digest, Index, MemberId, Slot, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// No list is longer than that of all jobs, expedited timers and dead letters.
const MAX_ITEMS: usize = 3 * limits::QUEUE_ROWS;

pub(crate) trait Stored: Sized {
    fn write(&self, w: &mut Writer);
    fn read(r: &mut Reader) -> Result<Self, DecodeError>;
}

/// Implements [`Stored`] for a struct by its fields.
macro_rules! stored {
    ($name:ident: $($field:ident),+) => {
        impl $crate::history::stored::Stored for $name {
            fn write(&self, w: &mut $crate::codec::Writer) {
                $($crate::history::stored::Stored::write(&self.$field, w);)+
            }

            fn read(r: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                Ok($name { $($field: $crate::history::stored::Stored::read(r)?),+ })
            }
        }
    };
}
pub(crate) use stored;

/// Implements [`Stored`] by an expression for each direction.
macro_rules! encoding {
    ($(for[$($param:ident),+])? type $type:ty, |$value:ident, $w:ident| $write:expr, |$r:ident| $read:expr) => {
        impl$(<$($param: Stored),+>)? Stored for $type {
            fn write(&self, $w: &mut Writer) {
                let $value = self;
                $write;
            }

            fn read($r: &mut Reader) -> Result<Self, DecodeError> {
                $read
            }
        }
    };
}

/// As [`Reader::position`].
fn read_position(r: &mut Reader) -> Result<u64, DecodeError> {
    let found = r.varint()?;
    if found > 1 << 62 { Err(DecodeError::OutOfBounds { what: "position", found }) } else { Ok(found) }
}

encoding!(type bool, |flag, w| w.bool(*flag), |r| r.bool());
encoding!(type u64, |number, w| w.varint(*number), |r| r.varint());
encoding!(type u32, |number, w| w.varint((*number).into()), |r| {
    let found = r.varint()?;
    u32::try_from(found).map_err(|_| DecodeError::OutOfBounds { what: "number", found })
});
encoding!(type Time, |time, w| w.varint(time.0), |r| r.varint().map(Time));
encoding!(type TermHash, |term, w| w.u64(term.0), |r| r.u64().map(TermHash));
encoding!(type Index, |index, w| w.varint(index.0), |r| read_position(r).map(Index));
encoding!(type Slot, |slot, w| w.varint(slot.0), |r| read_position(r).map(Slot));
encoding!(type MemberId, |member, w| w.u64(member.0), |r| r.u64().map(MemberId));
encoding!(type Digest, |digest, w| w.array(&digest.0), |r| r.array().map(Digest));
encoding!(type Duration, |span, w| w.varint(nanos(*span)), |r| r.varint().map(Duration::from_nanos));
encoding!(type String, |name, w| w.short_bytes(name.as_bytes()), |r| r.short_text("name", limits::TAG_BYTES));
encoding!(type Query, |query, w| query.write(w, |w, name| name.write(w)), |r| Query::read(r, String::read));
encoding!(for[T] type Arc<T>, |value, w| T::write(value, w), |r| T::read(r).map(Arc::new));
encoding!(for[T] type Option<T>, |value, w| w.option(value.as_ref(), |w, value| value.write(w)), |r| r.option(T::read));
encoding!(for[T] type Vec<T>, |items, w| w.list(items, |w, item| item.write(w)), |r| r.list("items", MAX_ITEMS, 1, T::read));

impl<K: Stored + Ord, V: Stored> Stored for BTreeMap<K, V> {
    fn write(&self, w: &mut Writer) {
        w.list(self, |w, (key, value)| {
            key.write(w);
            value.write(w);
        });
    }

    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        let rows: Vec<(K, V)> = r.list("rows", MAX_ITEMS, 2, |r| Ok((K::read(r)?, V::read(r)?)))?;
        let is_sorted = rows.is_sorted_by(|(one, _), (next, _)| one < next);
        is_sorted.then(|| rows.into_iter().collect()).ok_or(DecodeError::OutOfOrder)
    }
}

impl Stored for TermHasher {
    fn write(&self, w: &mut Writer) {
        w.bool(*self != TermHasher::Unkeyed);
        if let TermHasher::Keyed(key) = self {
            w.array(&key.0);
        }
    }

    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(if r.bool()? { TermHasher::Keyed(TermKey(r.array()?)) } else { TermHasher::Unkeyed })
    }
}

impl Stored for Selector {
    fn write(&self, w: &mut Writer) {
        w.bool(matches!(self, Selector::Types(_)));
        match self {
            Selector::Types(types) => types.write(w),
            Selector::Category(category) => category.write(w),
        }
    }

    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        if r.bool()? { Vec::read(r).map(Selector::Types) } else { String::read(r).map(Selector::Category) }
    }
}

impl Stored for Lifetime {
    fn write(&self, w: &mut Writer) {
        let (kind, number) = match *self {
            Lifetime::Forever => (0, 0),
            Lifetime::MaxAge(age) => (1, nanos(age)),
            Lifetime::MaxIdle(idle) => (2, nanos(idle)),
            Lifetime::KeepLast(count) => (3, count),
        };
        w.u8(kind);
        w.varint(number);
    }

    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match (r.u8()?, r.varint()?) {
            (0, 0) => Lifetime::Forever,
            (1, age) => Lifetime::MaxAge(Duration::from_nanos(age)),
            (2, idle) => Lifetime::MaxIdle(Duration::from_nanos(idle)),
            (3, count) => Lifetime::KeepLast(count),
            (kind, _) => return Err(DecodeError::Unknown { what: "lifetime", found: kind.into() }),
        })
    }
}

stored!(JobPosition: tick, index);
stored!(Match: index, tick, group, bytes);
stored!(Cursor: index, timer);
stored!(Backlog: after, through, jobs);
stored!(QueryVersion: after, query);
stored!(JobFilter: versions, order_by);
stored!(Rule: selector, lifetime);
stored!(Policy: rules, grace_period, purge_within);
stored!(Retention: entries, bytes, age);
