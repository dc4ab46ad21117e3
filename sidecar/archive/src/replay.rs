//! Replays objects through the state machine, and checks each against the chain that it carries.

use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::names::{Name, SlotsName};
use crate::records::{Position, Slots};
use crate::store::Archive;
use crate::target::Target;
use bytes::Bytes;
use std::collections::VecDeque;
use synod_log::state_machine::{Effect, Reply};
use synod_log::value::Value;
use synod_log::{Index, Slot, SystemState};

/// Number of objects that are downloaded at once, and their largest total size in bytes unless it is only one.
const FETCH_OBJECTS: usize = 32;
const FETCH_BYTES: u64 = 8 << 20;

/// Receives each slot with its effect and the state after it. The slots of an object are verified only after the last.
pub(crate) type Observer<'a> = dyn FnMut(&Bytes, &Effect, &SystemState) -> Result<()> + 'a;

/// A replay in progress.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(crate) state: SystemState,
    /// The slot of the state that it began with.
    pub(crate) start: Slot,
    /// The target at which it ended, if an entry beyond it was met. It cannot continue then.
    pub(crate) ended_at: Option<Target>,
}

/// Downloads the objects that cover the slots after some slot, and replaces unusable ones by others that overlap them.
pub(crate) struct ObjectReader<'a> {
    archive: &'a Archive,
    /// The listing without the unusable objects.
    pub(crate) catalog: Catalog,
    pending: VecDeque<SlotsName>,
    fetched: VecDeque<(SlotsName, Result<Bytes>)>,
    /// The unusable objects, in the order in which they were met.
    pub(crate) failures: Vec<(Name, Error)>,
}

impl<'a> ObjectReader<'a> {
    pub(crate) fn new(archive: &'a Archive, catalog: &Catalog, applied: Slot) -> ObjectReader<'a> {
        let pending = catalog.cover(applied).into();
        ObjectReader {
            archive,
            catalog: catalog.clone(),
            pending,
            fetched: VecDeque::new(),
            failures: Vec::new(),
        }
    }

    /// The stored size of an object, in bytes.
    pub(crate) fn size(&self, name: SlotsName) -> u64 {
        self.catalog.objects.get(&Name::Slots(name)).map_or(0, |object| object.bytes)
    }

    /// The size of the objects that are still to be read for `target`, in bytes.
    pub(crate) fn bytes_to(&self, target: Target) -> u64 {
        let before = self.pending.iter().take_while(|name| !target.is_before_end_of(name)).count();
        self.pending.iter().take(before + 1).map(|name| self.size(*name)).sum()
    }

    /// The next intact object, which continues after `applied`; `None` at a gap or at the end.
    pub(crate) async fn next(&mut self, applied: Slot) -> Result<Option<(SlotsName, Slots)>> {
        loop {
            if self.fetched.is_empty() {
                self.fetch().await;
            }
            let Some((name, object)) = self.fetched.pop_front() else { return Ok(None) };
            match object.and_then(|object| self.archive.open_slots(name, object)) {
                Err(error) if error.is_of_one_object() => {
                    self.catalog.objects.remove(&Name::Slots(name));
                    self.failures.push((Name::Slots(name), error));
                    (self.pending, self.fetched) = (self.catalog.cover(applied).into(), VecDeque::new());
                }
                slots => return Ok(Some((name, slots?))),
            }
        }
    }

    async fn fetch(&mut self) {
        let (mut names, mut bytes) = (Vec::new(), 0);
        while let Some(name) = self.pending.front().copied().filter(|_| names.len() < FETCH_OBJECTS) {
            bytes += self.size(name);
            if bytes > FETCH_BYTES && !names.is_empty() {
                break;
            }
            names.extend(self.pending.pop_front());
        }
        let fetches = names.into_iter().map(async |name| (name, self.archive.fetch(Name::Slots(name)).await));
        self.fetched = futures::future::join_all(fetches).await.into();
    }
}

impl Replay {
    pub(crate) fn new(state: SystemState) -> Replay {
        Replay { start: state.applied, state, ended_at: None }
    }

    /// Applies what is new in an object, up to the target. After an error the replay is unusable.
    ///
    /// The slots beyond the target are applied to a copy of the state, since the chain is known only at the object's end.
    pub(crate) fn apply(
        &mut self,
        reader: &ObjectReader<'_>,
        name: SlotsName,
        slots: Slots,
        target: Target,
        observer: &mut Observer<'_>,
    ) -> Result<()> {
        let label = |name| reader.archive.label(Name::Slots(name));
        let undecodable = |error| {
            Error::Local(format!("object {} has a slot that this version cannot read: {error}", label(name)))
        };
        let known = if mutant!(OverlapAppliedTwice) { 0 } else { self.state.applied.next().0 - name.first.0 };
        // Objects that this one overlaps are not downloaded, but their names must agree with it.
        let lowest = Name::Slots(SlotsName { last: self.state.applied.next(), first: Slot(0), ..name });
        let mut ends = reader.catalog.objects.range(lowest..).map(|(name, _)| *name).peekable();
        let mut crossing = None;
        for value in slots.values.iter().skip(usize::try_from(known).unwrap_or(usize::MAX)) {
            let may_pass = crossing.is_none()
                && target.is_before_end_of(&name)
                && target.may_be_passed_by(&self.state, &Value::decode(value.clone()).map_err(undecodable)?);
            let before = may_pass.then(|| self.state.clone());
            let effect = self.state.apply(self.state.applied.next(), value).map_err(undecodable)?;
            match before.filter(|_| target.is_before_state(&self.state)) {
                Some(before) => crossing = Some((before, value, effect)),
                None if crossing.is_none() => observer(value, &effect, &self.state)?,
                None => {}
            }
            let is_here =
                |other: &Name| matches!(other, Name::Slots(other) if other.last == self.state.applied);
            while let Some(Name::Slots(other)) = ends.next_if(is_here) {
                if !other.ends_at(&Position::of(&self.state)) {
                    return Err(Error::Conflict(label(other)));
                }
            }
        }
        if Position::of(&self.state) != slots.end && !mutant!(ArchiveChainUnchecked) {
            return Err(Error::Conflict(label(name)));
        }
        let Some((before, value, effect)) = crossing else { return Ok(()) };
        (self.state, self.ended_at) = (before, Some(target));
        if let Target::Index(index) = target
            && index > self.state.last_index
        {
            let cut = cut_batch(Value::decode(value.clone()).map_err(undecodable)?, &effect, index)?;
            let effect = self.state.apply(self.state.applied.next(), &cut).map_err(undecodable)?;
            observer(&cut, &effect, &self.state)?;
        }
        Ok(())
    }
}

/// Encodes a batch without its commands from the first that added entries beyond `index`.
fn cut_batch(mut value: Value, effect: &Effect, index: Index) -> Result<Bytes> {
    let (Value::Batch { commands, .. }, Effect::Batch { commands: outcomes, .. }) = (&mut value, effect)
    else {
        return Err(Error::local("entries were added by a slot that is no batch"));
    };
    for (position, outcome) in outcomes.iter().enumerate() {
        match outcome.result {
            Ok(Reply::Appended { first, last, duplicate: false }) if first <= index && index < last => {
                return Err(Error::Target(format!(
                    "index {index} is inside a request that appended entries {first} to {last} atomically: restore to \
                     index {} or {last}",
                    first.previous()
                )));
            }
            Ok(Reply::Appended { last, duplicate: false, .. }) if index < last => commands.truncate(position),
            _ => {}
        }
    }
    Ok(value.encode())
}
