//! The encoding of history's replicated types: their fields in order, with numbers of variable length.

use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::JobPosition;
use crate::jobs::{Backlog, Cursor, FiredTimers, JobFilter, Match, QueryVersion};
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

/// Writes a flag and an extension. Without the extension, these are the bytes of the flag alone, as version 0.2 wrote them.
pub(crate) fn write_extended<T: Stored + Default + PartialEq>(flag: bool, extension: &T, w: &mut Writer) {
    let is_extended = *extension != T::default();
    w.u8(u8::from(flag) | u8::from(is_extended) << 1);
    if is_extended {
        extension.write(w);
    }
}

/// Decodes the output of [`write_extended`].
pub(crate) fn read_extended<T: Stored + Default + PartialEq>(
    r: &mut Reader,
) -> Result<(bool, T), DecodeError> {
    let flags = r.u8()?;
    let is_extended = flags & 2 != 0;
    let extension = if is_extended { T::read(r)? } else { T::default() };
    if flags > 3 || is_extended == (extension == T::default()) {
        return Err(DecodeError::Unknown { what: "flags", found: flags.into() });
    }
    Ok((flags & 1 != 0, extension))
}

/// Implements [`Stored`] for a struct by its fields. `flag + extension` stands for [`write_extended`].
macro_rules! stored {
    ($name:ident: $($first:ident),+; $flag:ident + $extension:ident; $($last:ident),*) => {
        impl $crate::history::stored::Stored for $name {
            fn write(&self, w: &mut $crate::codec::Writer) {
                $($crate::history::stored::Stored::write(&self.$first, w);)+
                $crate::history::stored::write_extended(self.$flag, &self.$extension, w);
                $($crate::history::stored::Stored::write(&self.$last, w);)*
            }

            fn read(r: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                $(let $first = $crate::history::stored::Stored::read(r)?;)+
                let ($flag, $extension) = $crate::history::stored::read_extended(r)?;
                $(let $last = $crate::history::stored::Stored::read(r)?;)*
                Ok($name { $($first,)+ $flag, $extension, $($last),* })
            }
        }
    };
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

encoding!(type TermHasher, |hasher, w| w.array(&hasher.0.0), |r| r.array().map(TermKey).map(TermHasher));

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

/// A filter has at least one version, so an empty list can announce the fields that version 0.2 did not have.
impl Stored for JobFilter {
    fn write(&self, w: &mut Writer) {
        if self.runs_redacted || self.earlier_deletions > Index(0) || !self.fired.is_empty() {
            Vec::<QueryVersion>::new().write(w);
            write_extended(self.runs_redacted, &self.fired, w);
            self.earlier_deletions.write(w);
        }
        self.versions.write(w);
        self.order_by.write(w);
    }

    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        let mut versions = Vec::read(r)?;
        let (mut runs_redacted, mut fired, mut earlier_deletions) = (false, Vec::new(), Index(0));
        if versions.is_empty() {
            (runs_redacted, fired) = read_extended(r)?;
            earlier_deletions = Index::read(r)?;
            versions = Vec::read(r)?;
        }
        Ok(JobFilter { versions, order_by: String::read(r)?, runs_redacted, earlier_deletions, fired })
    }
}

stored!(JobPosition: tick, index);
stored!(Match: index, tick, group, bytes);
stored!(Cursor: index, timer);
stored!(Backlog: after, through, jobs);
stored!(FiredTimers: last_index, through, groups);
stored!(QueryVersion: after, query);
stored!(Rule: selector, lifetime);
stored!(Policy: rules, grace_period, purge_within);
stored!(Retention: entries, bytes, age);
