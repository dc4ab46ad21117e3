//! Configurations, which say who votes in which slot (docs: design/protocol.md,
//! "Configurations").

use super::genesis::Genesis;
use crate::model::configuration::{Configuration, ConfiguredMember, OperationId};
use crate::model::names::NameError;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::model::{limits, names};
use crate::types::settings::Settings;
use crate::types::{MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// The change in a configuration entry, which concerns one member.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Change {
    /// Adds a new learner.
    #[n(0)]
    AddLearner {
        /// Its id, which was never used in this cluster.
        #[n(0)]
        member: MemberId,
        /// Its name.
        #[n(1)]
        name: String,
    },
    /// Makes a learner a voter.
    #[n(1)]
    Promote {
        /// The learner.
        #[n(0)]
        member: MemberId,
    },
    /// Removes a voter or learner permanently.
    #[n(2)]
    Remove {
        /// The member to remove.
        #[n(0)]
        member: MemberId,
    },
    /// Makes a voter a learner, which keeps serving its clients.
    #[n(3)]
    Demote {
        /// The voter.
        #[n(0)]
        member: MemberId,
    },
}

impl Change {
    /// The member that the change concerns.
    pub fn member(&self) -> MemberId {
        match self {
            Change::AddLearner { member, .. }
            | Change::Promote { member }
            | Change::Remove { member }
            | Change::Demote { member } => *member,
        }
    }
}

/// The content of a configuration entry.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ConfigurationEntry {
    /// The configuration version that the change is based on.
    #[n(0)]
    pub expected_version: u64,
    /// Identifies the change, so that a retry gets the outcome of the first attempt.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub operation: OperationId,
    /// The change to make.
    #[n(2)]
    pub change: Change,
}

impl ConfigurationEntry {
    /// Checks a requested change before it is proposed: a new member's name must follow the rule for names.
    ///
    /// # Errors
    /// Returns an error if the name is rejected.
    pub fn validate(&self) -> Result<(), ChangeRejected> {
        inject!(UndecodableProposed, return Ok(()));
        match &self.change {
            Change::AddLearner { name, .. } => Ok(names::check(name)?),
            Change::Promote { .. } | Change::Remove { .. } | Change::Demote { .. } => Ok(()),
        }
    }
}

/// Why a configuration entry has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRejected {
    /// The change is not based on the latest configuration.
    #[error("the configuration is at version {actual} now: read it again and retry")]
    VersionConflict {
        /// The latest version.
        actual: u64,
    },
    /// An earlier change is not in force yet.
    #[error("version {version} is chosen but not in force yet: retry when it is")]
    Pending {
        /// The pending version.
        version: u64,
    },
    /// No member has this id.
    #[error("{0} is not a member of this cluster: `members` lists them")]
    UnknownMember(MemberId),
    /// The id is or was in use; every id is used only once.
    #[error("{0} is or was a member already; ids are never reused: give it an empty volume")]
    UsedMember(MemberId),
    /// The member to promote is a voter already.
    #[error("{0} is a voter already")]
    AlreadyVoter(MemberId),
    /// The member to demote is a learner already.
    #[error("{0} is a learner already")]
    AlreadyLearner(MemberId),
    /// The member to remove or demote is the last voter.
    #[error("{0} is the last voter: a cluster keeps at least one")]
    LastVoter(MemberId),
    /// The new member's name breaks the rule for names.
    #[error("the member's name is invalid: {0}")]
    Name(#[from] NameError),
    /// The cluster has the maximum number of members.
    #[error("a cluster has at most {} members", limits::MEMBERS)]
    TooMany,
}

/// All configurations since the genesis, in the order of their versions; never empty.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Configurations {
    #[n(0)]
    alpha: u64,
    #[n(1)]
    all: Vec<Configuration>,
    /// Every removed id, with the slot of the entry that removed it.
    #[n(2)]
    removed: BTreeMap<MemberId, Slot>,
}

impl Configurations {
    /// Returns the list of a new cluster.
    pub fn new(genesis: &Genesis) -> Configurations {
        let members = genesis.members.iter();
        let members = members.map(|(&id, name)| (id, ConfiguredMember { name: name.clone(), voter: true }));
        let first = Configuration {
            version: 1,
            slot: Slot(0),
            effective_from: Slot(1),
            members: members.collect(),
            operation: [0; 16],
            removed: None,
        };
        Configurations { alpha: u64::from(genesis.alpha), all: Vec::from([first]), removed: BTreeMap::new() }
    }

    /// Number of slots between a configuration entry and its effect.
    pub fn alpha(&self) -> u64 {
        self.alpha
    }

    /// The newest configuration, in force or not.
    pub fn latest(&self) -> &Configuration {
        self.all.last().expect("a list is never empty")
    }

    /// conf(slot): the newest configuration that governs `slot`, as far as this list knows.
    pub fn at(&self, slot: Slot) -> &Configuration {
        let governing = self.all.iter().rev().find(|c| c.effective_from <= slot);
        governing.unwrap_or(&self.all[0])
    }

    /// Every configuration that governs a slot from `from` on: conf(from) and all later ones.
    pub fn from(&self, from: Slot) -> impl Iterator<Item = &Configuration> {
        self.since(self.at(from).version).iter()
    }

    /// The configurations from `version` on, oldest first.
    pub fn since(&self, version: u64) -> &[Configuration] {
        &self.all[self.all.partition_point(|c| c.version < version)..]
    }

    /// Whether `configuration` has made a voter a learner.
    pub fn is_demotion(&self, configuration: &Configuration) -> bool {
        let Some(previous) = self.since(configuration.version.saturating_sub(1)).first() else {
            return false;
        };
        configuration.members.iter().any(|(id, member)| !member.voter && previous.is_voter(*id))
    }

    /// All configurations, oldest first.
    pub fn all(&self) -> &[Configuration] {
        &self.all
    }

    /// The slot of the entry that removed `member`, if there is one.
    pub fn removal_slot(&self, member: MemberId) -> Option<Slot> {
        self.removed.get(&member).copied()
    }

    /// Every removed id, with the slot of the entry that removed it.
    pub fn removed(&self) -> &BTreeMap<MemberId, Slot> {
        &self.removed
    }

    /// The configuration that `operation` created, if it is in the list.
    pub fn find_by_operation(&self, operation: &OperationId) -> Option<&Configuration> {
        self.all.iter().rev().find(|c| c.version > 1 && c.operation == *operation)
    }

    /// Validates `entry`, chosen in `slot`, and adds the configuration that it creates.
    ///
    /// Validity is decided at apply, from replicated state: the entry must be based on the latest version,
    /// and no change may be pending (docs: design/protocol.md, "Configurations"). A change is pending while `slot <
    /// effective_from`.
    ///
    /// # Errors
    /// Returns why the entry has no effect; it is the same on every member.
    pub fn apply(
        &mut self,
        slot: Slot,
        entry: &ConfigurationEntry,
    ) -> Result<&Configuration, ChangeRejected> {
        let next = self.check_change(slot, entry)?;
        if let Some((member, _)) = &next.removed {
            self.removed.insert(*member, slot);
        }
        self.all.push(next);
        if self.all.len() > limits::CONFIGURATIONS {
            self.all.remove(0);
        }
        Ok(self.latest())
    }

    /// Starts a new cluster after `slot` with these voters. All previous members are removed, and a pending
    /// configuration never takes effect.
    pub(crate) fn recover(&mut self, slot: Slot, members: BTreeMap<MemberId, String>) -> &Configuration {
        let latest = self.latest();
        let old: Vec<MemberId> = latest.members.keys().copied().collect();
        let next = Configuration {
            version: latest.version + 1,
            slot,
            effective_from: slot.next(),
            members: members
                .into_iter()
                .map(|(id, name)| (id, ConfiguredMember { name, voter: true }))
                .collect(),
            operation: [0; 16],
            removed: None,
        };
        old.into_iter().for_each(|member| {
            self.removed.insert(member, slot);
        });
        self.all.push(next);
        if self.all.len() > limits::CONFIGURATIONS {
            self.all.remove(0);
        }
        self.latest()
    }

    /// Returns the configuration that `entry` would create in `slot`.
    ///
    /// # Errors
    /// Returns why it would have no effect.
    pub fn check_change(
        &self,
        slot: Slot,
        entry: &ConfigurationEntry,
    ) -> Result<Configuration, ChangeRejected> {
        let latest = self.latest();
        let is_stale = entry.expected_version != latest.version;
        inject!(InvalidBaseApplied, is_stale = false);
        if is_stale {
            return Err(ChangeRejected::VersionConflict { actual: latest.version });
        }
        if slot < latest.effective_from {
            return Err(ChangeRejected::Pending { version: latest.version });
        }
        let mut members = latest.members.clone();
        let mut removed = None;
        match &entry.change {
            Change::AddLearner { member, name } => {
                if members.contains_key(member)
                    || self.removed.contains_key(member)
                    || *member == MemberId::NONE
                {
                    return Err(ChangeRejected::UsedMember(*member));
                }
                if members.len() >= limits::MEMBERS {
                    return Err(ChangeRejected::TooMany);
                }
                members.insert(*member, ConfiguredMember { name: name.clone(), voter: false });
            }
            Change::Promote { member } => {
                let configured = members.get_mut(member).ok_or(ChangeRejected::UnknownMember(*member))?;
                if configured.voter {
                    return Err(ChangeRejected::AlreadyVoter(*member));
                }
                configured.voter = true;
            }
            Change::Remove { member } => {
                let gone = members.remove(member).ok_or(ChangeRejected::UnknownMember(*member))?;
                removed = Some((*member, gone.name));
            }
            Change::Demote { member } => {
                let configured = members.get_mut(member).ok_or(ChangeRejected::UnknownMember(*member))?;
                if !configured.voter {
                    return Err(ChangeRejected::AlreadyLearner(*member));
                }
                configured.voter = false;
            }
        }
        if !members.values().any(|m| m.voter) {
            return Err(ChangeRejected::LastVoter(entry.change.member()));
        }
        let effective_from = slot.plus(self.alpha);
        inject!(GovernsEarly, effective_from = effective_from.previous());
        Ok(Configuration {
            version: latest.version + 1,
            slot,
            effective_from,
            members,
            operation: entry.operation,
            removed,
        })
    }

    pub(crate) fn check_invariants(&self, applied: Slot) -> Result<(), Violation> {
        const PART: &str = "configurations";
        ensure!(PART, (1..=limits::CONFIGURATIONS).contains(&self.all.len()), "there are {}", self.all.len());
        let follows = |one: &Configuration, next: &Configuration| {
            one.version.checked_add(1) == Some(next.version) && one.slot < next.slot
        };
        ensure!(PART, self.all.is_sorted_by(follows), "their versions or slots are not in sequence");
        for configuration in &self.all {
            ensure_le!(PART, configuration.slot, applied);
            ensure_le!(PART, configuration.members.len(), limits::MEMBERS);
            let version = configuration.version;
            ensure!(PART, configuration.voters().next().is_some(), "version {version} has no voter");
            // An id that is not remembered could be added again, by a member that has forgotten its votes.
            if let Some((member, _)) = &configuration.removed {
                ensure!(PART, self.removed.contains_key(member), "the removal of {member} is not recorded");
            }
        }
        Ok(())
    }

    /// Only for a mutant: drops the configurations that are not in force at `slot` from a snapshot.
    pub fn forget_pending(&mut self, slot: Slot) {
        while self.all.len() > 1 && self.latest().effective_from > slot.next() {
            self.all.pop();
        }
    }
}

impl Change {
    /// The level that the log must have before this is proposed.
    pub fn level(&self) -> u32 {
        match self {
            Change::AddLearner { .. } | Change::Promote { .. } | Change::Remove { .. } => {
                Settings::MIN_FORMAT_LEVEL
            }
            Change::Demote { .. } => Settings::DEMOTE_VOTER_LEVEL,
        }
    }
}
