//! The erasure ledger: a record of each erasure that names no stream, and never expires (docs: design/backup.md, "The
//! erasure ledger").

use crate::error::{Error, Result};
use crate::objects::names::{LedgerName, Name, SlotsName};
use crate::objects::records::{Prefix, decode, encode};
use crate::store::archive::Archive;
use crate::store::catalog::{Catalog, ObjectInfo};
use crate::survey::listing::Listing;
use bytes::Bytes;
use futures::StreamExt;
use ring::hmac;
use synod_log::encoding::{DecodeError, Reader};
use synod_log::query::{NameDigest, TermHasher, erased_digests};
use synod_log::state_machine::Effect;
use synod_log::value::SystemEntryKind;
use synod_log::{ClusterId, Index, SystemState};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Largest object of a ledger, in bytes: about 29 million records.
const MAX_LEDGER_BYTES: u64 = 1 << 30;
const RECORD_BYTES: usize = 36;
/// Number of downloads in flight.
const CONCURRENT_READS: usize = 32;
/// A part of at least this size is not merged again.
const FULL_PART_BYTES: u64 = 1 << 20;
/// Number of recent merged parts that are left alone. A part belongs to one branch as a whole, so a rollback of the volumes
/// must not end inside one that has the records of years.
const RECENT_PARTS: usize = 256;

/// One erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerRecord {
    /// The same in every ledger that has inherited the record.
    pub id: u64,
    /// The salted hash of the digest of the stream's tag.
    pub stream: u128,
    /// The log whose ledger has the record reflects the erasure from this index on. It means nothing in another log.
    pub index: Index,
    /// The recovery count of the log in which the stream was erased. Each successor has a higher one.
    pub generation: u32,
}

/// A ledger, or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// The former logs whose records it has inherited.
    pub logs: Vec<ClusterId>,
    /// In no order, and perhaps repeated.
    pub records: Vec<LedgerRecord>,
}

/// What a log and all its descendants hash streams with. It is not stored in the ledger.
pub(crate) struct Salt(hmac::Key);

impl Salt {
    pub(crate) fn new(state: &SystemState) -> Salt {
        let TermHasher(key) = state.hasher();
        Salt(hmac::Key::new(hmac::HMAC_SHA256, &key.0))
    }

    pub(crate) fn hash(&self, stream: &NameDigest) -> u128 {
        let mut half = [0; 16];
        half.copy_from_slice(&hmac::sign(&self.0, stream).as_ref()[..16]);
        u128::from_le_bytes(half)
    }
}

/// The index and the tag of each erasure that a slot has appended.
pub(crate) fn erasures_in(effect: &Effect) -> Vec<(Index, &str)> {
    let Effect::Batch { first, entries, .. } = effect else { return Vec::new() };
    let mut erasures = Vec::new();
    for (index, entry) in (first.0..).zip(entries) {
        if entry.system_kind() == Some(SystemEntryKind::Erase)
            && let Some(tag) = entry.tags().next()
        {
            erasures.push((Index(index), tag));
        }
    }
    erasures
}

impl Ledger {
    /// Records the erasure at `index`, which is in the last slot of `state`.
    pub(crate) fn add(&mut self, salt: &Salt, state: &SystemState, index: Index, tag: &str) {
        // Every uploader derives the same id, and an erasure at the same index of another branch gets another one.
        let id = xxh3_64_with_seed(&index.0.to_le_bytes(), state.chain().digest);
        for digest in erased_digests(tag) {
            self.records.push(LedgerRecord {
                id,
                stream: salt.hash(&digest),
                index,
                generation: state.recoveries(),
            });
        }
    }

    pub(crate) fn append(&mut self, mut other: Ledger) {
        self.logs.append(&mut other.logs);
        self.records.append(&mut other.records);
    }

    /// Encodes it with a checksum, because a restored member keeps it in a plain file.
    pub fn encode(&self) -> Bytes {
        let content = encode(|w| {
            w.list(&self.logs, |w, log| w.array(&log.0));
            w.list(&self.records, |w, record| {
                w.u64(record.id);
                w.array(&record.stream.to_le_bytes());
                w.u64(record.index.0);
                w.u32(record.generation);
            });
        });
        [&xxh3_64(&content).to_le_bytes(), &content[..]].concat().into()
    }

    /// Decodes the output of [`Ledger::encode`].
    ///
    /// # Errors
    /// If the bytes are damaged.
    pub fn decode(bytes: Bytes) -> std::result::Result<Ledger, DecodeError> {
        let checksum = xxh3_64(bytes.get(8..).unwrap_or_default());
        let read_record = |r: &mut Reader| {
            let (id, stream) = (r.u64()?, u128::from_le_bytes(r.array()?));
            Ok(LedgerRecord { id, stream, index: Index(r.position("index")?), generation: r.u32()? })
        };
        decode(bytes, |r| {
            let found = r.u64()?;
            let logs = r.list("logs", usize::MAX, 16, |r| r.array().map(ClusterId))?;
            let records = r.list("records", usize::MAX, RECORD_BYTES, read_record)?;
            if found != checksum {
                return Err(DecodeError::OutOfBounds { what: "checksum", found });
            }
            Ok(Ledger { logs, records })
        })
    }

    pub(crate) async fn get(archive: &Archive, name: Name) -> Result<Ledger> {
        Ledger::decode(archive.get(name, MAX_LEDGER_BYTES).await?)
            .map_err(|error| archive.damaged(name, error))
    }

    pub(crate) async fn put(
        &self,
        archive: &Archive,
        end: Prefix,
        is_merged: bool,
    ) -> Result<(Name, ObjectInfo)> {
        let encoded = self.encode();
        let name = Name::Ledger(LedgerName { end, content: xxh3_64(&encoded), is_merged });
        Ok((name, archive.put(name, encoded).await?))
    }

    /// Checks an object, and encrypts it again. It never expires, so it would otherwise keep a rotated key in use.
    pub(crate) async fn renew(archive: &Archive, name: Name) -> Result<()> {
        let encoded = archive.get(name, MAX_LEDGER_BYTES).await?;
        if archive.is_encrypted() {
            archive.put(name, encoded).await?;
        }
        Ok(())
    }

    /// Reads these objects. Returns their union, and the unusable ones.
    async fn get_all(archive: &Archive, names: Vec<Name>) -> Result<(Ledger, Vec<(Name, Error)>)> {
        let read = async |name| (name, Ledger::get(archive, name).await);
        let mut reads = futures::stream::iter(names).map(read).buffered(CONCURRENT_READS);
        let (mut ledger, mut failures) = (Ledger::default(), Vec::new());
        while let Some((name, part)) = reads.next().await {
            match part {
                Err(error) if error.is_of_one_object() => failures.push((name, error)),
                part => ledger.append(part?),
            }
        }
        Ok((ledger, failures))
    }

    /// Reads the ledger of one branch of a full listing, and returns the unusable objects too.
    pub(crate) async fn load(
        archive: &Archive,
        listing: &Listing,
        branch: &Catalog,
    ) -> Result<(Ledger, Vec<(Name, Error)>)> {
        let mut names = Vec::new();
        if branch.contains(Name::InheritedLedger) {
            names.push(Name::InheritedLedger);
        }
        let objects = Vec::from_iter(branch.slots());
        for part in branch.ledger_parts() {
            // What a clone has erased, for example in a drill, must not be erased from this log.
            let is_own = is_in_branch(archive, listing, &objects, part).await? == Some(true);
            inject!(ClonesLedgerCounts, is_own = true);
            if is_own {
                names.push(Name::Ledger(part));
            }
        }
        Ledger::get_all(archive, names).await
    }
}

/// Whether a part belongs to the branch with these objects, and not to a clone of its volumes; `None` if it is beyond the end.
async fn is_in_branch(
    archive: &Archive,
    listing: &Listing,
    objects: &[SlotsName],
    part: LedgerName,
) -> Result<Option<bool>> {
    // Only the ledger is left of an archive that has expired.
    let Some(tip) = objects.last() else { return Ok(Some(true)) };
    let is_forked = !listing.branches.is_empty();
    if part.is_merged && !is_forked {
        return Ok(Some(true));
    }
    if part.end.slot > tip.last {
        if is_forked {
            return Ok(None);
        }
        // Its slots are either about to be uploaded, or lost.
        let are_slots_lost = part.end.slot <= listing.liveness.known_slot();
        // Or the log has moved its backup, and a user has copied the part from there.
        let is_copied = archive.explain_termination(&listing.catalog).await?.is_some();
        return Ok((are_slots_lost || is_copied).then_some(true));
    }
    if let Some(digest) = archive.digest_at(objects, part.end.slot).await? {
        return Ok(Some(digest == part.end.digest));
    }
    // Without the branch's own slots to compare with, the name of another branch's object may still claim the part.
    let is_claimed = listing.catalog.slots().any(|name| name.end() == part.end);
    Ok(Some(!is_claimed))
}

/// Merges the small parts of the ledger, and deletes those whose slots were never uploaded because another branch took their
/// place. Call it before slots expire, which are the evidence of that. It leaves a forked archive alone.
///
/// # Errors
/// If the store fails.
pub async fn compact_ledger(archive: &Archive) -> Result<()> {
    if archive.list_folder("erasures").await?.objects.is_empty() {
        return Ok(());
    }
    let listing = Listing::load(archive).await?;
    if !listing.branches.is_empty() {
        return Ok(());
    }
    let objects = Vec::from_iter(listing.catalog.slots());
    let (mut small, mut merged) = (Vec::new(), Vec::new());
    for part in listing.catalog.ledger_parts() {
        let bytes = listing.catalog.objects.get(&Name::Ledger(part)).map_or(0, |object| object.bytes);
        match is_in_branch(archive, &listing, &objects, part).await? {
            Some(true) if !part.is_merged => small.push(part),
            Some(true) if bytes < FULL_PART_BYTES => merged.push(part),
            Some(false) => archive.delete([Name::Ledger(part)]).await?,
            Some(true) | None => {}
        }
    }
    merge_parts(archive, &small).await?;
    if merged.len() >= 2 * RECENT_PARTS {
        merge_parts(archive, &merged[..RECENT_PARTS]).await?;
    }
    Ok(())
}

/// Replaces ascending parts by one. An unusable part stays, so that verifications and restores report it.
async fn merge_parts(archive: &Archive, parts: &[LedgerName]) -> Result<()> {
    debug_assert!(parts.is_sorted(), "the output is named after the last part");
    let mut inputs = Vec::from_iter(parts.iter().copied().map(Name::Ledger));
    let (ledger, failures) = Ledger::get_all(archive, inputs.clone()).await?;
    let Some(last) = parts.last() else { return Ok(()) };
    if ledger.records.is_empty() {
        return Ok(());
    }
    let (output, _) = ledger.put(archive, last.end, true).await?;
    // The inputs are deleted only after the output has been read back.
    Ledger::get(archive, output).await?;
    inputs.retain(|name| *name != output && failures.iter().all(|(failed, _)| failed != name));
    archive.delete(inputs).await
}
