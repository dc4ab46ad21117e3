//! The application whose replicas are simulated: its releases, its commands and its state.
//!
//! Like a dispenser of tickets, it counts everything that `apply` gets. A surplus tombstone therefore changes its state as much as
//! a missing command does.

use super::plan::{Commands, Sdk};
use crate::random::Random;
use synod_log::query::{Query, QueryItem};
use synod_log::value::Entry;
use synod_log::{Digest, Index};
use xxhash_rust::xxh3::xxh3_128;

/// The category of the streams that commands are in, if they have tags.
pub(super) const OWN_CATEGORY: &str = "account";
/// The operation of a command that every release rejects as invalid.
pub(super) const MALFORMED: u8 = u8::MAX;

/// A bug in a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// It rounds odd amounts differently.
    ChangedApply,
    /// It rejects odd amounts as invalid.
    DroppedCommand,
    /// No release can restore its snapshots.
    UnreadableSnapshot,
    /// Its snapshots silently lose a part of the state.
    LossySnapshot,
}

/// One build of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) number: u32,
    pub(super) sdk: Sdk,
    /// The number of types in its query.
    pub(super) types: u8,
    /// The number of operations that it knows. It rejects a command with another one as invalid.
    pub(super) operations: u8,
    /// Releases with different schemes have different digests of one state.
    pub(super) digest_scheme: u64,
    pub(super) flaw: Option<Flaw>,
}

impl Release {
    pub(super) fn first(sdk: Sdk) -> Release {
        Release { number: 0, sdk, types: 1, operations: 1, digest_scheme: 0, flaw: None }
    }

    pub(super) fn id(&self) -> String {
        format!("release{}", self.number)
    }

    pub(super) fn query(&self, commands: Commands) -> Query {
        let item = match commands {
            Commands::WholeLog => return Query { items: Vec::new() },
            Commands::Category => QueryItem { types: Vec::new(), tags: vec![format!("{OWN_CATEGORY}:*")] },
            Commands::Types | Commands::TaggedTypes => {
                QueryItem { types: (0..self.types).map(command_type).collect(), tags: Vec::new() }
            }
        };
        Query { items: vec![item] }
    }

    /// A command that a replica of this release proposes.
    pub(super) fn command(&self, commands: Commands, random: &mut Random) -> Entry {
        let mut recent = |count: u8| if random.chance(300) { count - 1 } else { 0 };
        let (event_type, operation) = (command_type(recent(self.types)), recent(self.operations));
        let operation = if random.chance(15) { MALFORMED } else { operation };
        let tags = Vec::from_iter((commands != Commands::Types).then(|| stream(OWN_CATEGORY, random)));
        let entry = Entry::from(bytes::Bytes::from(vec![operation, random.bits() as u8]));
        entry.with_tags(&event_type, &tags).expect("the names are valid")
    }

    /// Whether a replica of this release can continue past the entry, if that is a command.
    pub(super) fn knows(&self, entry: &Entry) -> bool {
        let operation = entry.payload.first().copied().unwrap_or(0);
        let has_type = (0..self.types).any(|number| entry.event_type() == Some(&command_type(number)));
        has_type && (operation < self.operations || operation == MALFORMED)
    }

    pub(super) fn changes_commands(&self) -> bool {
        matches!(self.flaw, Some(Flaw::ChangedApply | Flaw::DroppedCommand))
    }

    pub(super) fn breaks_snapshots(&self) -> bool {
        matches!(self.flaw, Some(Flaw::UnreadableSnapshot | Flaw::LossySnapshot))
    }
}

fn command_type(number: u8) -> String {
    format!("command{number}")
}

/// Whether some release of the application has proposed this entry.
pub(super) fn is_command(entry: &Entry) -> bool {
    entry.event_type().is_some_and(|name| name.starts_with("command"))
}

pub(super) fn stream(category: &str, random: &mut Random) -> String {
    format!("{category}:{}", random.below(6))
}

/// Stands for the SHA-256 of these numbers.
pub(super) fn hash(parts: &[u64]) -> Digest {
    let bytes = Vec::from_iter(parts.iter().flat_map(|part| part.to_le_bytes()));
    let mut digest = Digest([0; 32]);
    digest.0[..16].copy_from_slice(&xxh3_128(&bytes).to_le_bytes());
    digest
}

/// An entry that a state includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Included {
    pub(super) index: Index,
    pub(super) was_skipped: bool,
    /// The application's value after it.
    value: u64,
}

/// A replica's state. The application has only the last value, and the rest is for the checks.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    pub(super) included: Vec<Included>,
    /// Whether a [`Flaw`] has affected it.
    pub(super) is_flawed: bool,
}

impl Ledger {
    /// Returns false, and changes nothing, if the release rejects the entry as invalid.
    pub(super) fn apply(&mut self, release: &Release, index: Index, entry: &Entry) -> bool {
        let (operation, mut amount) = match entry.payload[..] {
            [operation, amount] => (operation, amount),
            _ => (0, 0),
        };
        if operation >= release.operations {
            return false;
        }
        if amount % 2 == 1 && release.flaw == Some(Flaw::DroppedCommand) {
            return false;
        }
        if amount % 2 == 1 && release.flaw == Some(Flaw::ChangedApply) {
            (amount, self.is_flawed) = (amount - 1, true);
        }
        let value = Random::new(self.value() ^ (index.0 << 8 | u64::from(amount))).bits();
        self.included.push(Included { index, was_skipped: false, value });
        true
    }

    pub(super) fn skip(&mut self, index: Index) {
        self.included.push(Included { index, was_skipped: true, value: self.value() });
    }

    /// The entries up to an index.
    pub(super) fn through(&self, index: Index) -> &[Included] {
        &self.included[..self.included.partition_point(|included| included.index <= index)]
    }

    pub(super) fn get(&self, index: Index) -> Option<Included> {
        self.through(index).last().filter(|included| included.index == index).copied()
    }

    pub(super) fn value_at(&self, index: Index) -> u64 {
        self.through(index).last().map_or(0, |included| included.value)
    }

    pub(super) fn value(&self) -> u64 {
        self.value_at(Index(u64::MAX))
    }

    pub(super) fn digest(&self, release: &Release) -> Digest {
        hash(&[self.value(), release.digest_scheme])
    }

    /// What the application stores on its volume: the state, and the last entry that has changed it.
    pub(super) fn into_stored(mut self) -> Option<(Ledger, Index)> {
        let last = self.included.iter().rposition(|included| !included.was_skipped)?;
        self.included.truncate(last + 1);
        let position = self.included[last].index;
        Some((self, position))
    }

    /// What a restore gets from a snapshot by this release; `None` if it fails.
    pub(super) fn snapshot(&self, release: &Release) -> Option<Ledger> {
        let mut copy = self.clone();
        match (release.flaw, copy.included.last_mut()) {
            (Some(Flaw::UnreadableSnapshot), _) => return None,
            (Some(Flaw::LossySnapshot), Some(last)) => (last.value, copy.is_flawed) = (!last.value, true),
            _ => {}
        }
        Some(copy)
    }
}
