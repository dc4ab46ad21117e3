//! The applications' checkpoints, by name. The log is not trimmed past the newest one of any name.

use crate::grants::Owner;
use crate::state_machine::{ApplyError, CommandError, Context, Reply};
use crate::types::{Digest, Index};
use crate::violation::{Violation, ensure, ensure_le};
use crate::{limits, names};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// An application's state at an index, as the log lists it. Its bytes are stored outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Checkpoint {
    /// The last entry that the state includes.
    #[n(0)]
    pub index: Index,
    /// Length of the state, in bytes.
    #[n(1)]
    pub length: u64,
    /// The SHA-256 of the state.
    #[n(2)]
    pub digest: Digest,
}

/// An operation on the checkpoints of one name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum CheckpointOperation {
    /// Lists a state that an application has saved, in place of any at its index.
    #[n(0)]
    Save {
        /// 1 to [`limits::NAME_BYTES`] bytes.
        #[n(0)]
        name: String,
        /// Its index must be in the log.
        #[n(1)]
        checkpoint: Checkpoint,
    },
    /// Removes the name and its checkpoints.
    #[n(1)]
    Delete {
        /// The name.
        #[n(0)]
        name: String,
    },
    /// Removes all but the newest checkpoint of the name, to make room for the next.
    #[n(2)]
    Prune {
        /// The name.
        #[n(0)]
        name: String,
    },
    /// Corrects the list of an existing name after states were lost. Only a restore writes this.
    #[n(3)]
    Replace {
        /// The name.
        #[n(0)]
        name: String,
        /// The states that exist. Without any, the name is removed.
        #[n(1)]
        checkpoints: Vec<Checkpoint>,
    },
}

impl CheckpointOperation {
    /// The name that it changes.
    fn name(&self) -> &str {
        let (Self::Save { name, .. }
        | Self::Delete { name }
        | Self::Prune { name }
        | Self::Replace { name, .. }) = self;
        name
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        if matches!(self, Self::Replace { checkpoints, .. } if checkpoints.len() > limits::CHECKPOINTS) {
            return Err(CommandError::Field("a name has at most 8 checkpoints"));
        }
        Ok(names::check(self.name())?)
    }
}

/// The checkpoints of one name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
struct Series {
    /// Who saved the first one.
    #[cbor(n(0), with = "crate::encoding::shared")]
    owner: Owner,
    /// Trims up to this index may not have waited for it.
    #[n(1)]
    trimmed_at_start: Index,
    /// Ascending by index; 1 to [`limits::CHECKPOINTS`].
    #[n(2)]
    checkpoints: Vec<Checkpoint>,
}

/// The newest checkpoints of each name. It is copied on write, so a clone is cheap to make and to compare with its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Checkpoints(#[cbor(n(0), with = "crate::encoding::shared")] Arc<BTreeMap<String, Series>>);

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

    /// Each name with its owner and the index of its newest checkpoint.
    pub fn holds(&self) -> impl Iterator<Item = (&str, &Owner, Index)> {
        self.0.iter().filter_map(|(name, series)| {
            Some((name.as_str(), &series.owner, series.checkpoints.last()?.index))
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
    /// and they still have a checkpoint to start from.
    pub fn required(&self, trimmed: Index) -> impl Iterator<Item = (&str, &[Checkpoint])> {
        let required = self.0.iter().filter(move |(_, series)| {
            series.trimmed_at_start < trimmed
                && series.checkpoints.iter().any(|checkpoint| checkpoint.index >= trimmed)
        });
        required.map(|(name, series)| (name.as_str(), series.checkpoints.as_slice()))
    }

    /// Removes a name and its checkpoints.
    pub fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.0).remove(name);
    }

    pub(crate) fn apply(
        &mut self,
        operation: CheckpointOperation,
        context: &Context,
    ) -> Result<Reply, ApplyError> {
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
        Ok(Reply::Done)
    }

    /// The response to an operation that is known to change nothing.
    pub(crate) fn no_op_outcome(
        &self,
        operation: &CheckpointOperation,
        context: &Context,
    ) -> Option<Result<Reply, ApplyError>> {
        match operation {
            CheckpointOperation::Save { name, .. } => self.check_name(name, context).err().map(Err),
            _ => self.get(operation.name()).is_empty().then_some(Ok(Reply::Done)),
        }
    }

    /// Checks that the name exists, or that its owner's share of the names has room for it.
    fn check_name(&self, name: &str, context: &Context) -> Result<(), ApplyError> {
        let owner = context.owner();
        let own = self.0.values().filter(|series| series.owner == owner).count();
        match self.0.contains_key(name)
            || context.admits(own + 1, self.0.len() - own, limits::CHECKPOINT_NAMES)
        {
            true => Ok(()),
            false => Err(ApplyError::TooManyCheckpoints),
        }
    }

    fn save(&mut self, name: String, checkpoint: Checkpoint, context: &Context) -> Result<Reply, ApplyError> {
        // A replica needs every entry after its checkpoint.
        if checkpoint.index < context.last_changed {
            return Err(ApplyError::Compacted { first: context.last_changed.next() });
        }
        context.check_retained(checkpoint.index)?;
        self.check_name(&name, context)?;
        // The log was trimmed past all of them, so the name starts again: no trim has relied on the new checkpoint.
        if self.get(&name).last().is_some_and(|newest| newest.index < context.last_changed) {
            self.remove(&name);
        }
        let new =
            Series { owner: context.owner(), trimmed_at_start: context.archived, checkpoints: Vec::new() };
        let listed = &mut Arc::make_mut(&mut self.0).entry(name).or_insert(new).checkpoints;
        let differs = listed.iter().any(|stored| stored.index == checkpoint.index && *stored != checkpoint);
        listed.retain(|stored| stored.index != checkpoint.index);
        listed.push(checkpoint);
        listed.sort_unstable();
        if listed.len() > limits::CHECKPOINTS {
            listed.remove(0);
        }
        Ok(if differs { Reply::CheckpointReplaced } else { Reply::CheckpointSaved })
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
