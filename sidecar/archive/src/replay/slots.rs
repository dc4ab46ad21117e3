//! Replays objects through the state machine, and checks each against the chain that it carries.

use crate::error::{Error, Result};
use crate::objects::names::{Name, SlotsName};
use crate::objects::records::{Position, Prefix, Slots};
use crate::replay::target::Target;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use synod_log::checkpoints::Checkpoints;
use synod_log::state_machine::{Effect, Reply};
use synod_log::value::{Checkpoint, Value};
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
    /// The end of the last object that it has read, which may be beyond `state`.
    pub(crate) read_through: Prefix,
    /// Whether it has reached its target. It cannot continue then.
    pub(crate) has_ended: bool,
    /// For each name, the newest archived checkpoint that this branch has listed and no longer lists. Any other in the
    /// archive may be the state of another branch or another application.
    pub(crate) substitutes: BTreeMap<String, Checkpoint>,
    /// The checkpoints that were listed before the last slot.
    checkpoints: Checkpoints,
    pending: Option<PendingSlots>,
}

/// Slots that are applied, but withheld from the observer until it is known whether the target includes them.
#[derive(Debug)]
struct PendingSlots {
    before: SystemState,
    values: Vec<Bytes>,
}

impl PendingSlots {
    /// Passes the slots to the observer, and returns the state after them.
    fn release(self, observer: &mut Observer<'_>) -> Result<SystemState> {
        let mut state = self.before;
        for value in &self.values {
            let effect = state.apply(state.applied().next(), value).map_err(Error::local)?;
            observer(value, &effect, &state)?;
        }
        Ok(state)
    }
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
        // The target lies inside the next object, which is read too.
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
                    // Plan the rest again without this object. Others may have the same slots, such as the inputs of a merge.
                    self.catalog.objects.remove(&Name::Slots(name));
                    self.failures.push((Name::Slots(name), error));
                    (self.pending, self.fetched) = (self.catalog.cover(applied).into(), VecDeque::new());
                }
                slots => return Ok(Some((name, slots?))),
            }
        }
    }

    async fn fetch(&mut self) {
        debug_assert!(self.fetched.is_empty(), "downloads would be dropped");
        let (mut names, mut bytes) = (Vec::new(), 0);
        while names.len() < FETCH_OBJECTS
            && let Some(&name) = self.pending.front()
        {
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
        Replay::resume(state.applied(), state)
    }

    /// Continues a replay that began after `start`.
    pub(crate) fn resume(start: Slot, state: SystemState) -> Replay {
        let (read_through, checkpoints) = (Prefix::of(&state), state.checkpoints().clone());
        Replay {
            start,
            state,
            read_through,
            checkpoints,
            substitutes: BTreeMap::new(),
            has_ended: false,
            pending: None,
        }
    }

    /// Whether the observer has exactly the slots of the objects so far.
    pub(crate) fn is_settled(&self) -> bool {
        !self.has_ended && self.pending.is_none()
    }

    /// Ends the replay before the slots that nothing has shown to be within the target, if there are any.
    pub(crate) fn discard_pending(&mut self) {
        if let Some(pending) = self.pending.take() {
            (self.state, self.has_ended) = (pending.before, true);
        }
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
        // The object may begin with slots that an earlier one has supplied.
        let known = self.state.applied().next().0 - name.first.0;
        inject!(OverlapAppliedTwice, known = 0);
        // Objects that this one overlaps are not downloaded, but their names must agree with it.
        let lowest = Name::Slots(SlotsName { last: self.state.applied().next(), first: Slot(0), ..name });
        let mut ends = reader.catalog.objects.range(lowest..).map(|(name, _)| *name).peekable();
        let mut at_target = None;
        for bytes in slots.values.iter().skip(usize::try_from(known).unwrap_or(usize::MAX)) {
            let value = Value::decode(bytes.clone()).map_err(undecodable)?;
            match at_target {
                None => at_target = self.apply_slot(bytes, value, target, observer)?,
                Some(_) => drop(self.state.apply_decoded(self.state.applied().next(), bytes, value)),
            }
            self.note_checkpoints(&reader.catalog);
            let is_here =
                |other: &Name| matches!(other, Name::Slots(other) if other.last == self.state.applied());
            while let Some(Name::Slots(other)) = ends.next_if(is_here) {
                if !other.ends_at(&Position::of(&self.state)) {
                    return Err(Error::Conflict(label(other)));
                }
            }
        }
        // The chain covers the outcomes too, so this proves that the replay has reached the state that the source had.
        let matches_source = Position::of(&self.state) == slots.end;
        inject!(ArchiveChainUnchecked, matches_source = true);
        if !matches_source {
            return Err(Error::Conflict(label(name)));
        }
        self.read_through = name.end();
        if let Some(state) = at_target {
            (self.state, self.has_ended) = (state, true);
        }
        Ok(())
    }

    /// Applies the next slot. Returns the state at the target if the slot has reached or passed it.
    fn apply_slot(
        &mut self,
        bytes: &Bytes,
        value: Value,
        target: Target,
        observer: &mut Observer<'_>,
    ) -> Result<Option<SystemState>> {
        let slot = self.state.applied().next();
        if target.includes(&self.state, &value) {
            // This slot is within the target, and so are those that were withheld before it.
            if let Some(pending) = self.pending.take() {
                pending.release(observer)?;
            }
            let effect = self.state.apply_decoded(slot, bytes, value);
            return observer(bytes, &effect, &self.state).map(|()| None);
        }
        // Only the apply shows on which side of the target this slot is, so the state before it is kept.
        let fresh = || PendingSlots { before: self.state.clone(), values: Vec::new() };
        let mut pending = self.pending.take().unwrap_or_else(fresh);
        let effect = self.state.apply_decoded(slot, bytes, value.clone());
        match target {
            Target::Index(index) if index <= pending.before.last_index() => Ok(Some(pending.before)),
            Target::Index(index) if index <= self.state.last_index() => {
                pending.values.push(cut_batch(value, &effect, index)?);
                pending.release(observer).map(Some)
            }
            // Some of its appends were rejected.
            Target::Index(_) => observer(bytes, &effect, &self.state).map(|()| None),
            _ if target.is_before_state(&self.state) => Ok(Some(pending.before)),
            _ => {
                // A trim or an election has no time. The next request decides whether it is restored.
                pending.values.push(bytes.clone());
                self.pending = Some(pending);
                Ok(None)
            }
        }
    }

    fn note_checkpoints(&mut self, catalog: &Catalog) {
        let listed = self.state.checkpoints();
        let before = std::mem::replace(&mut self.checkpoints, listed.clone());
        if before == *listed {
            return;
        }
        for (name, old) in before.by_name() {
            let is_substitute =
                |old: &&Checkpoint| !listed.get(name).contains(old) && catalog.missing_part(**old).is_none();
            let dropped = old.iter().filter(is_substitute).max();
            if let Some(&newest) = dropped.max(self.substitutes.get(name)) {
                self.substitutes.insert(name.to_owned(), newest);
            }
        }
        self.substitutes.retain(|name, _| !listed.get(name).is_empty());
    }
}

/// Encodes a batch without the commands after the one that appended `index`.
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
            Ok(Reply::Appended { last, duplicate: false, .. }) if index == last => {
                commands.truncate(position + 1)
            }
            _ => {}
        }
    }
    Ok(value.encode())
}
