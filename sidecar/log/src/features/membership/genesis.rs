//! The first configuration, which `Initialize` sends to every bootstrap member.

use crate::model::encoding::DecodeError;
use crate::model::names::NameError;
use crate::model::terms::TermKey;
use crate::model::{encoding, limits, names, settings};
use crate::types::settings::{Settings, SettingsError};
use crate::types::{ClusterId, Digest, MemberId};
use alloc::collections::BTreeMap;
use alloc::string::String;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};

/// The cluster id, its bootstrap members, alpha, and the first settings: format level, limits, election timing
/// (docs: design/protocol.md, "Configurations").
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Genesis {
    /// The id of the new cluster.
    #[n(0)]
    pub cluster: ClusterId,
    /// The bootstrap voters and their names, between 1 and [`limits::MEMBERS`].
    #[n(1)]
    pub members: BTreeMap<MemberId, String>,
    /// A configuration entry chosen in slot i governs the slots from i + alpha on.
    #[n(2)]
    pub alpha: u32,
    /// The settings in force until a log entry changes them.
    #[n(3)]
    pub settings: Settings,
}

/// Why a genesis is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    /// No member, too many members, or a member with the id 0.
    #[error("a cluster needs between 1 and {} members, each with an id other than 0", limits::MEMBERS)]
    Members,
    /// Alpha is out of range.
    #[error("alpha must be between {} and {}", limits::ALPHA.start(), limits::ALPHA.end())]
    Alpha,
    /// The settings are out of bounds.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A member's name that breaks the rule for names.
    #[error("a member's name is invalid: {0}")]
    Name(#[from] NameError),
}

impl Genesis {
    /// The default alpha, in slots.
    pub const DEFAULT_ALPHA: u32 = 64;

    /// Returns a genesis with the default alpha and settings.
    pub fn new(cluster: ClusterId, members: BTreeMap<MemberId, String>) -> Genesis {
        Genesis { cluster, members, alpha: Self::DEFAULT_ALPHA, settings: Settings::default() }
    }

    /// Checks a requested genesis against every bound and the rule for names.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    pub fn validate(&self) -> Result<(), GenesisError> {
        self.check_readable()?;
        self.members.values().try_for_each(|name| names::check(name))?;
        Ok(self.settings.validate()?)
    }

    /// Checks the bounds that all versions have in common: every version can read back a genesis within them.
    fn check_readable(&self) -> Result<(), GenesisError> {
        let count = self.members.len();
        if count == 0 || count > limits::MEMBERS || self.members.contains_key(&MemberId::NONE) {
            return Err(GenesisError::Members);
        }
        if let Some(name) = self.members.values().find(|name| name.len() > limits::NAME_BYTES) {
            return Err(NameError::TooLong { bytes: name.len() }.into());
        }
        if !limits::ALPHA.contains(&self.alpha) {
            return Err(GenesisError::Alpha);
        }
        Ok(self.settings.check_readable()?)
    }

    /// Whether both genesis values describe the same cluster. Format levels are not compared: the program
    /// that takes the request chooses the first one, and a retry may reach a newer version.
    pub fn is_same_cluster(&self, other: &Genesis) -> bool {
        let settings = Settings { format_level: other.settings.format_level, ..self.settings };
        Genesis { settings, ..self.clone() } == *other
    }

    /// Encodes the genesis for storage, transfer and digest.
    pub fn encode(&self) -> Bytes {
        encoding::encode(self)
    }

    /// Decodes the output of [`Genesis::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not a genesis, or one beyond the bounds.
    pub fn decode(bytes: Bytes) -> Result<Genesis, DecodeError> {
        let genesis: Genesis = encoding::decode(bytes)?;
        settings::check_decoded(&genesis.settings)?;
        genesis.check_readable().map_err(DecodeError::malformed)?;
        Ok(genesis)
    }

    /// The log's key until its first leader brings a random one. It stays in use only if a disaster recovery keeps entries, but loses
    /// the slot with that key. Member ids are random too, although administrators can see them.
    pub(crate) fn fallback_key(&self) -> TermKey {
        let mut hash = Sha256::new();
        for member in self.members.keys() {
            hash.update(member.0.to_le_bytes());
        }
        let digest = hash.finalize();
        TermKey(core::array::from_fn(|position| digest[position]))
    }

    /// The digest that members compare in every handshake.
    pub fn digest(&self) -> Digest {
        Digest(Sha256::digest(self.encode()).into())
    }
}
