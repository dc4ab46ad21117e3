//! What a seed selects: the kind of application, its log, and what happens to them.

use crate::random::Random;
use synod_log::Settings;

/// Which SDK a release is built with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sdk {
    /// That of 0.5.0, which follows a raw subscription and saves checkpoints by itself.
    Subscribing,
    /// One that executes the member's instructions.
    Instructed,
}

/// Which entries are the machine's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commands {
    /// Those of some types. They have no tags.
    Types,
    /// Those of some types. Each is in a stream.
    TaggedTypes,
    /// Those in the streams of one category.
    Category,
    /// All.
    WholeLog,
}

/// Something that happens to an application. Afterwards the faults end, and every pod must become ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Episode {
    /// Nothing but commands, other entries, deletions and faults.
    Traffic,
    /// A release adds a type to the query, and proposes it at once.
    AddedType,
    /// A release proposes a command that the older one rejects as invalid.
    AddedOperation,
    /// A release computes its digest in another way.
    NewDigest,
    /// A release changes or drops what a command does, and is rolled back.
    ChangedApply,
    /// A release cannot restore its snapshots, and is rolled back.
    BrokenSnapshot,
    /// Pods are away while streams are deleted and purged, and while the log is trimmed.
    Absence,
    /// The machine gets no input while the log grows.
    Idleness,
    /// The log is restored from a backup.
    Restore,
    /// The pods get the new SDK, and the format level is raised, in any order.
    Upgrade,
    /// The log gets no entries while the faults continue, so no input causes a comparison.
    Silence,
    /// The machine is unregistered, and its running replicas register it again. The log then gets no entries.
    Unregistration,
}

/// The conditions of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The source of all further choices.
    pub seed: u64,
    /// The level at which the log begins.
    pub format_level: u32,
    /// The SDK of the first release.
    pub sdk: Sdk,
    /// The machine's query.
    pub commands: Commands,
    /// Whether the machine has a digest.
    pub has_digest: bool,
    /// Whether a pod keeps its state and position on a volume. Such a machine has a scratch instance.
    pub stores_position: bool,
    /// Whether equal states have equal snapshots.
    pub has_stable_snapshots: bool,
    /// The number of pods beside a member, from 1 to 3.
    pub local_pods: usize,
    /// The number of other pods.
    pub remote_pods: usize,
    /// Whether one more pod has a grant that may not save checkpoints.
    pub has_reader: bool,
    /// The number of entries after which a replica saves.
    pub checkpoint_every: u64,
    /// The number of entries that the default retention keeps.
    pub retention: Option<u64>,
    /// Whether the default retention removes the entries of streams too.
    pub truncates_streams: bool,
    /// Whether other applications have streams, and delete them.
    pub has_foreign_streams: bool,
    /// Whether the machine rejects their entries as invalid, if its query includes them.
    pub skips_foreign_entries: bool,
    /// Scales the rate of all faults; 0 for none.
    pub faults: u64,
    /// What happens, in this order.
    pub episodes: Vec<Episode>,
}

impl Plan {
    /// The plan of a seed. One in four begins at the level of 0.5.0, and is upgraded.
    pub fn of(seed: u64) -> Plan {
        use Commands::{Category, TaggedTypes, Types, WholeLog};
        use Episode::{
            Absence, AddedOperation, AddedType, BrokenSnapshot, ChangedApply, Idleness, NewDigest, Restore,
            Traffic,
        };
        let mut random = Random::new(!seed);
        let is_upgraded = random.chance(250);
        let kinds = [
            Traffic,
            AddedType,
            AddedOperation,
            NewDigest,
            ChangedApply,
            BrokenSnapshot,
            Absence,
            Idleness,
            Restore,
        ];
        let mut episodes = Vec::from_iter(is_upgraded.then_some(Episode::Upgrade));
        episodes.extend([(); 4].map(|()| random.one_of(&kinds)));
        episodes.push(Episode::Silence);
        Plan {
            seed,
            format_level: Settings::MACHINES_LEVEL - u32::from(is_upgraded),
            sdk: if is_upgraded && random.chance(700) { Sdk::Subscribing } else { Sdk::Instructed },
            commands: random.one_of(&[Types, Types, TaggedTypes, TaggedTypes, Category, WholeLog]),
            has_digest: random.chance(650),
            stores_position: random.chance(500),
            has_stable_snapshots: random.chance(500),
            local_pods: random.one_of(&[1, 2, 3, 3, 3]),
            remote_pods: random.one_of(&[0, 0, 1, 2]),
            has_reader: random.chance(150),
            checkpoint_every: random.one_of(&[5, 20, 200]),
            retention: random.one_of(&[None, Some(8), Some(40)]),
            truncates_streams: random.chance(500),
            has_foreign_streams: random.chance(800),
            faults: random.one_of(&[0, 1, 1, 3]),
            skips_foreign_entries: random.chance(500),
            episodes,
        }
    }
}
