//! Checkpoints are the saved states of applications, from which a replica can start without replaying the whole log.
//!
//! The bytes of a state are stored outside the log. This table lists the newest few for each name, with their indexes and digests. A
//! replica needs every entry after its checkpoint exactly as it was appended, so the newest checkpoint of each name holds back both
//! retention and purges. A checkpoint can be extended to stand for later indexes while its application has had no input, so that an
//! idle application holds back nothing.

mod command;
mod error;

pub use command::CheckpointOperation;
pub(crate) use command::CheckpointReply;
pub(crate) use error::CheckpointError;

use crate::model::checkpoint::Checkpoint;
use crate::model::context::Context;
use crate::model::encoding::is_default;
use crate::model::errors::PositionError;
use crate::model::grants::Owner;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The number of idle spans that a name remembers.
const IDLE_SPANS: usize = 16;

/// The checkpoints of one name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Series {
    /// Who saved the first one.
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    owner: Owner,
    /// Trims up to this index may not have waited for it.
    #[n(1)]
    trimmed_at_start: Index,
    /// Ascending by index; 1 to [`limits::CHECKPOINTS`].
    #[n(2)]
    checkpoints: Vec<Checkpoint>,
    /// The spans in which the name's machine had no input: from the index of a checkpoint to the last index for which it stands.
    /// A span outlasts its checkpoint in this list, because the archive may still need that checkpoint.
    #[cbor(n(3), skip_if = "is_default")]
    #[serde(default)]
    idle: BTreeMap<Index, Index>,
}

impl Series {
    fn valid_through(&self, index: Index) -> Index {
        self.idle.range(..=index).map(|(_, through)| *through).fold(index, Index::max)
    }

    fn usable(&self, removed: Index) -> &[Checkpoint] {
        let unusable = self.checkpoints.partition_point(|listed| self.valid_through(listed.index) < removed);
        &self.checkpoints[unusable..]
    }
}

/// The newest checkpoints of each name. It is copied on write, so a clone is cheap to make and to compare with its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct Checkpoints(#[cbor(n(0), with = "crate::model::encoding::shared")] Arc<BTreeMap<String, Series>>);

impl Checkpoints {
    /// The checkpoints of a name, ascending by index.
    pub fn get(&self, name: &str) -> &[Checkpoint] {
        self.0.get(name).map_or(&[], |series| &series.checkpoints)
    }

    /// Each name with its checkpoints.
    pub fn by_name(&self) -> impl Iterator<Item = (&str, &[Checkpoint])> {
        self.0.iter().map(|(name, series)| (name.as_str(), series.checkpoints.as_slice()))
    }

    /// The states that any name lists, each once, ascending by index.
    pub fn states(&self) -> Vec<Checkpoint> {
        let mut states: Vec<Checkpoint> = self.by_name().flat_map(|(_, listed)| listed).copied().collect();
        states.sort_unstable();
        states.dedup();
        states
    }

    /// The last index at which the name's state is known to be the same as at `index`.
    pub fn valid_through(&self, name: &str, index: Index) -> Index {
        self.0.get(name).map_or(index, |series| series.valid_through(index))
    }

    /// The same for a state that is listed under any name.
    pub fn reach(&self, checkpoint: &Checkpoint) -> Index {
        let listing = self.0.values().filter(|series| series.checkpoints.contains(checkpoint));
        listing.map(|series| series.valid_through(checkpoint.index)).fold(checkpoint.index, Index::max)
    }

    /// The indexes of the checkpoints, listed or not, that were extended to stand for `index` or a later one.
    pub fn extended_to(&self, index: Index) -> impl Iterator<Item = Index> {
        self.0.values().flat_map(move |series| {
            let listed = series.checkpoints.iter().map(|checkpoint| checkpoint.index);
            let known = series.idle.keys().copied().chain(listed);
            known.filter(move |own| *own < index && series.valid_through(*own) >= index)
        })
    }

    /// The checkpoints of a name after which no entry that it needs is among those up to `removed`.
    pub fn usable(&self, name: &str, removed: Index) -> &[Checkpoint] {
        self.0.get(name).map_or(&[], |series| series.usable(removed))
    }

    /// Each name with its owner and the last index for which its newest checkpoint stands.
    pub fn holds(&self) -> impl Iterator<Item = (&str, &Owner, Index)> {
        self.0.iter().filter_map(|(name, series)| {
            Some((name.as_str(), &series.owner, series.valid_through(series.checkpoints.last()?.index)))
        })
    }

    /// The index past which the checkpoints prevent a trim, if there are any.
    pub fn trim_limit(&self) -> Option<Index> {
        self.holds().map(|(_, _, newest)| newest).min()
    }

    /// Whether this is the newest checkpoint of some name.
    pub fn is_newest(&self, checkpoint: &Checkpoint) -> bool {
        self.by_name().any(|(_, listed)| listed.last() == Some(checkpoint))
    }

    /// The names that a log which is trimmed through `trimmed` must not lose: entries were trimmed since their first save,
    /// and they still have a checkpoint to start from. Each comes with those checkpoints.
    pub fn required(&self, trimmed: Index) -> impl Iterator<Item = (&str, &[Checkpoint])> {
        let relied_on = self.0.iter().filter(move |(_, series)| series.trimmed_at_start < trimmed);
        let usable = relied_on.map(move |(name, series)| (name.as_str(), series.usable(trimmed)));
        usable.filter(|(_, checkpoints)| !checkpoints.is_empty())
    }

    /// Lets the newest checkpoint of a name stand for every index up to `through`.
    pub(crate) fn extend_newest(&mut self, name: &str, through: Index) {
        let Some(series) = Arc::make_mut(&mut self.0).get_mut(name) else { return };
        series.idle.extend(series.checkpoints.last().map(|newest| (newest.index, through)));
        if series.idle.len() > IDLE_SPANS {
            series.idle.pop_first();
        }
    }

    /// Removes the checkpoints of a name that stand only for indexes before `index`.
    pub(crate) fn remove_before(&mut self, name: &str, index: Index) {
        let usable = self.usable(name, index).to_vec();
        self.retain(name, |checkpoint| usable.contains(checkpoint));
    }

    /// Removes the other checkpoints of a name, and the name if none is left.
    pub(crate) fn retain(&mut self, name: &str, is_kept: impl Fn(&Checkpoint) -> bool) {
        if self.get(name).iter().all(&is_kept) {
            return;
        }
        let all = Arc::make_mut(&mut self.0);
        all.entry(name.into()).and_modify(|series| series.checkpoints.retain(is_kept));
        all.retain(|_, series| !series.checkpoints.is_empty());
    }

    /// Removes a name and its checkpoints.
    pub fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.0).remove(name);
    }

    pub(crate) fn apply(
        &mut self,
        operation: CheckpointOperation,
        context: &Context,
    ) -> Result<CheckpointReply, CheckpointError> {
        match operation {
            CheckpointOperation::Save { name, checkpoint } => return self.save(name, checkpoint, context),
            CheckpointOperation::Replace { name, mut checkpoints } if !checkpoints.is_empty() => {
                checkpoints.sort_unstable();
                Arc::make_mut(&mut self.0).entry(name).and_modify(|series| series.checkpoints = checkpoints);
            }
            CheckpointOperation::Prune { name } => {
                Arc::make_mut(&mut self.0)
                    .entry(name)
                    .and_modify(|series| series.checkpoints = Vec::from_iter(series.checkpoints.pop()));
            }
            CheckpointOperation::Delete { name } | CheckpointOperation::Replace { name, .. } => {
                self.remove(&name)
            }
        }
        Ok(CheckpointReply::Done)
    }

    /// The response to an operation that is known to change nothing.
    pub(crate) fn no_op_outcome(
        &self,
        operation: &CheckpointOperation,
        context: &Context,
    ) -> Option<Result<CheckpointReply, CheckpointError>> {
        match operation {
            CheckpointOperation::Save { name, .. } => self.check_name(name, context).err().map(Err),
            _ => self.get(operation.name()).is_empty().then_some(Ok(CheckpointReply::Done)),
        }
    }

    /// Checks that the name exists, or that its owner's share of the names has room for it.
    pub(crate) fn check_name(&self, name: &str, context: &Context) -> Result<(), CheckpointError> {
        let owner = context.owner();
        let own = self.0.values().filter(|series| series.owner == owner).count();
        match self.0.contains_key(name)
            || context.admits(own + 1, self.0.len() - own, limits::CHECKPOINT_NAMES)
        {
            true => Ok(()),
            false => Err(CheckpointError::TooMany),
        }
    }

    fn save(
        &mut self,
        name: String,
        checkpoint: Checkpoint,
        context: &Context,
    ) -> Result<CheckpointReply, CheckpointError> {
        // A replica needs every entry after its checkpoint.
        if checkpoint.index < context.last_changed {
            return Err(PositionError::Compacted { first: context.last_changed.next() }.into());
        }
        context.check_retained(checkpoint.index)?;
        self.check_name(&name, context)?;
        // The log was trimmed past all of them, so the name starts again: no trim has relied on the new checkpoint.
        if !self.get(&name).is_empty() && self.usable(&name, context.last_changed).is_empty() {
            self.remove(&name);
        }
        let new = Series {
            owner: context.owner(),
            trimmed_at_start: context.archived,
            checkpoints: Vec::new(),
            idle: BTreeMap::new(),
        };
        let listed = &mut Arc::make_mut(&mut self.0).entry(name).or_insert(new).checkpoints;
        let differs = listed.iter().any(|stored| stored.index == checkpoint.index && *stored != checkpoint);
        listed.retain(|stored| stored.index != checkpoint.index);
        listed.push(checkpoint);
        listed.sort_unstable();
        if listed.len() > limits::CHECKPOINTS {
            listed.remove(0);
        }
        Ok(if differs { CheckpointReply::Replaced } else { CheckpointReply::Saved })
    }

    pub(crate) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "checkpoints";
        ensure_le!(PART, self.0.len(), limits::CHECKPOINT_NAMES);
        for (name, listed) in self.by_name() {
            ensure!(PART, (1..=limits::CHECKPOINTS).contains(&listed.len()), "{name} lists {}", listed.len());
            // The last one decides which entries are held.
            ensure!(PART, listed.is_sorted(), "those of {name} are out of order");
            for checkpoint in listed {
                ensure_le!(PART, checkpoint.index, last_index);
            }
        }
        Ok(())
    }
}
