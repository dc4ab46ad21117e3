//! Keeps a clone of a log's volumes from deleting what the original needs (docs: reference/backup.md, "Cloned volumes").
//!
//! A clone has every id of the original, and while the original is stopped, their branches do not fork. So each member registers
//! a *fingerprint* of its volume, made of what a copy does not take along. A member with two fingerprints was copied. The archive
//! cannot know which of the two its user wants to keep, so neither may delete until one claims it.

use crate::error::{Error, Result};
use crate::objects::names::Name;
use crate::store::archive::Archive;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_log::MemberId;

impl Archive {
    /// Records that the member runs on the volume with this fingerprint.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn register_volume(&self, member: MemberId, fingerprint: u64) -> Result<()> {
        self.put(Name::Volume(member, fingerprint), Bytes::new()).await.map(drop)
    }

    /// Checks that the member on this volume may delete objects.
    ///
    /// # Errors
    /// If any member has run on two volumes, or the store fails.
    pub async fn check_ownership(&self, member: MemberId, fingerprint: u64) -> Result<()> {
        // Members that have left count too, because a clone can replace all of its own.
        let Some((copied, _)) = self.copied_volumes(member, fingerprint).await?.pop_first() else {
            return Ok(());
        };
        Err(Error::local(format!(
            "nothing expires in the archive, because member {copied} has run on two volumes: it was cloned or moved, or its \
             PaxosCluster was created again. The other log may need what this one would delete. If it will never run again, use \
             `synod admin backup claim` or `kubectl synod admin backup NAME --claim` on the log that stays"
        )))
    }

    /// Forgets the other volumes of all members that were copied. Those that still run register again.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn claim(&self, member: MemberId, fingerprint: u64) -> Result<()> {
        let mut names =
            Vec::from_iter(self.copied_volumes(member, fingerprint).await?.into_values().flatten());
        names.retain(|name| *name != Name::Volume(member, fingerprint));
        self.delete(names).await
    }

    /// Registers this volume, and returns the registrations of each member that has several.
    async fn copied_volumes(
        &self,
        member: MemberId,
        fingerprint: u64,
    ) -> Result<BTreeMap<MemberId, Vec<Name>>> {
        let own = Name::Volume(member, fingerprint);
        let catalog = self.list_folder("volumes").await?;
        if !catalog.contains(own) {
            self.register_volume(member, fingerprint).await?;
        }
        let mut by_member = BTreeMap::from([(member, vec![own])]);
        for name in catalog.objects.into_keys().filter(|name| *name != own) {
            if let Name::Volume(member, _) = name {
                by_member.entry(member).or_default().push(name);
            }
        }
        by_member.retain(|_, names| names.len() > 1);
        Ok(by_member)
    }
}
