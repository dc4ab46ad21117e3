//! Requests to the object store. An [`Archive`] can name only objects in the directory of its own cluster id.

use crate::error::{Error, Result};
use crate::limits::{BLOCK_BYTES, OBJECT_BYTES};
use crate::objects::format;
use crate::objects::keys::Keys;
use crate::objects::marker::TakeoverMarker;
use crate::objects::names::{BranchId, CheckpointPart, Name, PART_BYTES, SlotsName};
use crate::objects::records::{Heartbeat, Prefix, Slots, Verification};
use crate::provider::directory;
use crate::provider::foreign;
use crate::store::catalog::{Catalog, ObjectInfo};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_log::encoding::DecodeError;
use synod_log::value::Checkpoint;
use synod_log::{ClusterId, Genesis, Slot, SystemState, Time, limits};

/// Largest number of objects in an archive, which bounds the memory of a listing.
const MAX_OBJECTS: usize = 4_000_000;
/// A long listing logs its progress each time that it has this many more objects.
const PROGRESS_OBJECTS: usize = 50_000;
/// Number of deletions in flight.
const CONCURRENT_DELETES: usize = 8;
/// Number of cached log digests.
const MAX_CACHED_DIGESTS: usize = 4_096;

/// Counters of the use of a store.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Puts, gets, deletes and listings; a listing counts once, however many pages it has.
    pub requests: AtomicU64,
    /// Bytes of the objects that were put.
    pub uploaded_bytes: AtomicU64,
    /// Objects that listings have returned.
    pub listed_objects: AtomicU64,
}

/// A directory of archives in a store; clones share the client.
#[derive(Clone)]
pub struct Repository {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    keys: Arc<Keys>,
    traffic: Arc<Traffic>,
    /// The directory's URL, for messages.
    pub(crate) label: String,
    /// The server, if the URL does not name it.
    pub(crate) endpoint: Option<String>,
    /// Log digests that took a download, by a later prefix of their log and by their slot.
    digests: Arc<Mutex<BTreeMap<(Prefix, Slot), u64>>>,
    /// Credentials, which are removed from the store's errors.
    pub(crate) redactions: Vec<String>,
    /// A digest of the files that it was opened with.
    pub(crate) fingerprint: Vec<u8>,
    /// Whether the store is a file system, where an interrupted upload leaves a temporary file.
    pub(crate) is_file_system: bool,
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.label)
    }
}

impl Repository {
    /// The directory `prefix` of a store. [`Location::open`](crate::Location::open) creates one from settings.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path, keys: Keys) -> Repository {
        let (label, keys, traffic) = (prefix.to_string(), Arc::new(keys), Arc::default());
        let (endpoint, digests, redactions, fingerprint, is_file_system) = Default::default();
        Repository {
            store,
            prefix,
            keys,
            traffic,
            label,
            endpoint,
            digests,
            redactions,
            fingerprint,
            is_file_system,
        }
    }

    pub(crate) fn is_same_directory(&self, other: &Repository) -> bool {
        self.label == other.label && self.endpoint == other.endpoint
    }

    /// Counts the requests in `traffic`.
    #[must_use]
    pub fn with_traffic(self, traffic: Arc<Traffic>) -> Repository {
        Repository { traffic, ..self }
    }

    /// The archive of a cluster id, which need not exist.
    pub fn archive(&self, cluster: ClusterId) -> Archive {
        Archive {
            root: self.prefix.clone().join(cluster.to_string()),
            repository: self.clone(),
            cluster,
            branch: None,
            read_rate: None,
        }
    }

    /// The cluster ids that have a directory here, ascending.
    pub(crate) async fn clusters(&self) -> Result<Vec<ClusterId>> {
        let listing = self.request().list_with_delimiter(Some(&self.prefix)).await;
        // A failure must not pass for an empty directory, or an empty log would be created in place of a restore.
        inject!(
            ListErrorIsEmpty,
            if listing.is_err() {
                return Ok(Vec::new());
            }
        );
        let listing = listing.map_err(|error| self.explain(&error))?;
        let directories = listing.common_prefixes.iter();
        let mut clusters: Vec<ClusterId> =
            directories.filter_map(|path| path.filename()?.parse().ok()).collect();
        clusters.sort_unstable();
        clusters.dedup();
        Ok(clusters)
    }

    /// The names of the plain files in this directory, such as those of an export.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list_files(&self) -> Result<Vec<String>> {
        let listing = self.request().list_with_delimiter(Some(&self.prefix)).await;
        let objects = listing.map_err(|error| self.explain(&error))?.objects;
        Ok(objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect())
    }

    /// Stores a plain file in this directory atomically, without encryption.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn put_file(&self, name: &str, content: Bytes) -> Result<()> {
        let put = self.request().put(&self.prefix.clone().join(name), content.into()).await;
        put.map(drop).map_err(|error| self.explain(&error))
    }

    fn request(&self) -> &dyn ObjectStore {
        self.traffic.requests.fetch_add(1, Ordering::Relaxed);
        &*self.store
    }

    fn explain(&self, error: &object_store::Error) -> Error {
        let mut text = error.to_string();
        for secret in &self.redactions {
            text = text.replace(secret, "***");
        }
        // The query of a URL may hold a signature or a token.
        let words = text.split(' ').map(|word| word.split_once('?').map_or(word, |(url, _)| url));
        let text = words.collect::<Vec<_>>().join(" ");
        // The library classifies the errors of single objects, but not those of listings.
        if [": NoSuchBucket:", ": ContainerNotFound:"].iter().any(|code| text.contains(code)) {
            return Error::NoBucket(self.label.clone());
        }
        let is_denied = ["401 Unauthorized", "403 Forbidden"].iter().any(|status| text.contains(status));
        if is_denied { Error::Denied(text) } else { Error::Store(text) }
    }
}

/// The objects of one cluster id.
#[derive(Clone, Debug)]
pub struct Archive {
    repository: Repository,
    root: Path,
    cluster: ClusterId,
    pub(crate) branch: Option<BranchId>,
    read_rate: Option<u32>,
}

impl Archive {
    /// Chooses the branch that is restored and verified. A forked archive needs one.
    #[must_use]
    pub fn with_branch(self, branch: Option<BranchId>) -> Archive {
        Archive { branch, ..self }
    }

    /// Pauses after each download of a whole object, so that a reader stays below this many bytes per second, at least 1.
    #[must_use]
    pub fn with_read_rate(self, bytes_per_second: u32) -> Archive {
        Archive { read_rate: Some(bytes_per_second.max(1)), ..self }
    }

    /// The id of the archived log.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The directory that contains this archive.
    pub fn repository(&self) -> &Repository {
        &self.repository
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.repository.keys.current().is_some()
    }

    /// An object's path below the repository. It is authenticated with the object, so a repository can be moved.
    pub(crate) fn label(&self, name: Name) -> String {
        format!("{}/{name}", self.cluster)
    }

    fn path(&self, relative: &str) -> Path {
        relative.split('/').fold(self.root.clone(), Path::join)
    }

    /// Lists all objects.
    ///
    /// # Errors
    /// If the store fails: a partial listing is never returned.
    pub async fn list(&self) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        self.collect(self.repository.request().list(Some(&self.root)), &mut catalog).await?;
        Ok(catalog)
    }

    /// Updates a listing, except for the slots and history files before its last ones, which are the most.
    ///
    /// # Errors
    /// If the store fails; `catalog` is then unchanged.
    pub async fn refresh(&self, catalog: &mut Catalog) -> Result<()> {
        let Some(last) = catalog.last().map(|name| name.last) else {
            *catalog = self.list().await?;
            return Ok(());
        };
        let mut fresh = self.list_from(last).await?;
        self.collect(self.repository.request().list(Some(&self.path("checkpoints"))), &mut fresh).await?;
        // After the slots, because a file is uploaded before the slot that lists it.
        let newest = catalog.history_parts().next_back().map_or(0, |(version, _)| version);
        let (folder, offset) = (self.path("history"), self.path(&format!("history/{newest:020}")));
        self.collect(self.repository.request().list_with_offset(Some(&folder), &offset), &mut fresh).await?;
        // Keep what the three listings did not cover. The rest is replaced, so that deleted objects disappear.
        catalog.objects.retain(|name, _| match name {
            Name::History(version, _) => *version < newest,
            Name::Slots(slots) => slots.last < last,
            Name::CopyOf | Name::Ledger(_) | Name::InheritedLedger => true,
            other => matches!(other, Name::Origin(_) | Name::Heartbeat),
        });
        catalog.objects.extend(fresh.objects);
        // If the last object is gone, the whole archive may have expired, and the older names would pass for its end.
        let has_shrunk = catalog.last().is_none_or(|name| name.last < last);
        if has_shrunk || catalog.recoveries().is_none() {
            *catalog = self.list().await?;
        }
        Ok(())
    }

    /// Lists the slots from `last` on, and every name that sorts after `slots/`: snapshots, stop markers, successors and so on.
    async fn list_from(&self, last: Slot) -> Result<Catalog> {
        let (mut catalog, offset) = (Catalog::default(), self.path(&format!("slots/{:020}", last.0)));
        self.collect(self.repository.request().list_with_offset(Some(&self.root), &offset), &mut catalog)
            .await?;
        Ok(catalog)
    }

    /// Whether there are slots or markers that `known` lacks. It takes one short listing.
    pub(crate) async fn has_grown(&self, known: &Catalog) -> Result<bool> {
        let Some(last) = known.last() else { return Ok(true) };
        let fresh = self.list_from(last.last).await?;
        Ok(!fresh.contains(Name::Slots(last)) || fresh.objects.keys().any(|name| !known.contains(*name)))
    }

    /// Lists only the markers of successors.
    pub async fn list_markers(&self) -> Result<Catalog> {
        self.list_folder("successors").await
    }

    pub(crate) async fn list_folder(&self, folder: &str) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        self.collect(self.repository.request().list(Some(&self.path(folder))), &mut catalog).await?;
        Ok(catalog)
    }

    async fn collect(
        &self,
        mut listing: BoxStream<'static, object_store::Result<ObjectMeta>>,
        catalog: &mut Catalog,
    ) -> Result<()> {
        let root = format!("{}/", self.root);
        while let Some(object) = listing.try_next().await.map_err(|error| self.repository.explain(&error))? {
            self.repository.traffic.listed_objects.fetch_add(1, Ordering::Relaxed);
            let Some(name) = object.location.as_ref().strip_prefix(&root).and_then(Name::parse) else {
                foreign::warn(object.location.as_ref());
                continue;
            };
            // Not every store lists its keys in order.
            inject!(
                ListingAssumedSorted,
                if catalog.objects.keys().next_back() > Some(&name) {
                    continue;
                }
            );
            let modified = Time(u64::try_from(object.last_modified.timestamp_micros()).unwrap_or(0));
            catalog.objects.insert(name, ObjectInfo { bytes: object.size, modified });
            if catalog.objects.len().is_multiple_of(PROGRESS_OBJECTS) {
                tracing::info!(target: "synod::progress", objects = catalog.objects.len(), "listing the archive");
            }
            if catalog.objects.len() > MAX_OBJECTS {
                return Err(Error::Store(format!("the archive has more than {MAX_OBJECTS} objects")));
            }
        }
        Ok(())
    }

    /// The recovery count in the name of the origin, from one short listing.
    pub(crate) async fn recoveries(&self) -> Result<Option<u32>> {
        let listing = self.repository.request().list_with_delimiter(Some(&self.root)).await;
        let objects = listing.map_err(|error| self.repository.explain(&error))?.objects;
        let count = |object: &ObjectMeta| match Name::parse(object.location.filename()?)? {
            Name::Origin(count) => Some(count),
            _ => None,
        };
        Ok(objects.iter().filter_map(count).max())
    }

    pub(crate) async fn put_blocks(
        &self,
        name: Name,
        blocks: impl Iterator<Item = Bytes>,
    ) -> Result<ObjectInfo> {
        let payload = PutPayload::from_iter(format::seal(&self.repository.keys, &self.label(name), blocks)?);
        self.put_object(name, payload).await
    }

    pub(crate) async fn put_object(&self, name: Name, payload: PutPayload) -> Result<ObjectInfo> {
        let bytes = payload.content_length() as u64;
        let put = self.repository.request().put(&self.path(&name.to_string()), payload).await;
        put.map_err(|error| self.repository.explain(&error))?;
        self.repository.traffic.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(ObjectInfo { bytes, modified: Time::LATEST })
    }

    pub(crate) async fn put(&self, name: Name, content: Bytes) -> Result<ObjectInfo> {
        // Even an empty object has a block, which carries the flag that it is the last.
        let starts = (0..content.len().max(1)).step_by(BLOCK_BYTES);
        self.put_blocks(name, starts.map(|at| content.slice(at..content.len().min(at + BLOCK_BYTES)))).await
    }

    /// Deletes what interrupted uploads have left in a directory. It takes 15 s if an upload is unfinished. In a bucket,
    /// such an upload leaves nothing.
    ///
    /// # Errors
    /// If the directory cannot be listed, or a file cannot be deleted.
    pub async fn delete_abandoned_uploads(&self) -> Result<()> {
        if !self.repository.is_file_system {
            return Ok(());
        }
        let deleted = directory::delete_abandoned_uploads(self.root.clone()).await;
        deleted.map_err(|error| self.repository.explain(&error))
    }

    /// Deletes objects; one that is gone already is no error.
    ///
    /// # Errors
    /// If the store fails; some of the objects may have been deleted.
    pub async fn delete(&self, names: impl IntoIterator<Item = Name>) -> Result<()> {
        let delete =
            async |name: Name| match self.repository.request().delete(&self.path(&name.to_string())).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.repository.explain(&error)),
            };
        futures::stream::iter(names).map(delete).buffered(CONCURRENT_DELETES).try_collect().await
    }

    /// Downloads an object without checking it.
    pub(crate) async fn fetch(&self, name: Name) -> Result<Bytes> {
        let fetched =
            async { self.repository.request().get(&self.path(&name.to_string())).await?.bytes().await };
        let object = fetched.await.map_err(|error| self.read_error(name, &error))?;
        if let Some(rate) = self.read_rate {
            tokio::time::sleep(Duration::from_secs(object.len() as u64) / rate).await;
        }
        Ok(object)
    }

    pub(crate) async fn fetch_range(&self, name: Name, bytes: Range<u64>) -> Result<Bytes> {
        let fetched = self.repository.request().get_range(&self.path(&name.to_string()), bytes).await;
        fetched.map_err(|error| self.read_error(name, &error))
    }

    pub(crate) async fn size(&self, name: Name) -> Result<u64> {
        let found = self.repository.request().head(&self.path(&name.to_string())).await;
        found.map(|object| object.size).map_err(|error| self.read_error(name, &error))
    }

    fn read_error(&self, name: Name, error: &object_store::Error) -> Error {
        match error {
            object_store::Error::NotFound { .. } => Error::Missing(self.label(name)),
            error => self.repository.explain(error),
        }
    }

    pub(crate) fn damaged(&self, name: Name, why: impl ToString) -> Error {
        Error::Damaged { object: self.label(name), why: why.to_string() }
    }

    /// Downloads, checks and decrypts an object whose content has at most `limit` bytes. History files have another format.
    ///
    /// # Errors
    /// If the store fails, or the object is missing or damaged.
    pub async fn get(&self, name: Name, limit: u64) -> Result<Bytes> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let object = self.fetch(name).await?;
        let blocks = format::open(&self.repository.keys, &self.label(name), object, limit)?;
        Ok(blocks.concat().into())
    }

    pub(crate) async fn get_record<T>(
        &self,
        name: Name,
        decode: fn(Bytes) -> std::result::Result<T, DecodeError>,
    ) -> Result<T> {
        decode(self.get(name, BLOCK_BYTES as u64).await?).map_err(|error| self.damaged(name, error))
    }

    /// Checks and decodes a downloaded object of slots.
    pub(crate) fn open_slots(&self, name: SlotsName, object: Bytes) -> Result<Slots> {
        let blocks =
            format::open(&self.repository.keys, &self.label(Name::Slots(name)), object, 2 * OBJECT_BYTES)?;
        let slots = Slots::from_blocks(blocks).map_err(|error| self.damaged(Name::Slots(name), error))?;
        if slots.values.len() as u64 <= name.last.0 && SlotsName::of(&slots, name.is_final) == name {
            return Ok(slots);
        }
        Err(self.damaged(Name::Slots(name), "its content does not match its name"))
    }

    pub(crate) async fn get_slots(&self, name: SlotsName) -> Result<Slots> {
        self.open_slots(name, self.fetch(Name::Slots(name)).await?)
    }

    /// Reads the origin with the highest count that is intact, and returns its name, too.
    pub(crate) async fn get_origin(&self, catalog: &Catalog) -> Result<(Name, Genesis)> {
        let mut failure = Error::Missing(format!("{}/origin-*", self.cluster));
        for name in catalog.origins().map(Name::Origin) {
            match self.get_record(name, Genesis::decode).await {
                Err(error) if error.is_of_one_object() => failure = error,
                genesis => return Ok((name, genesis?)),
            }
        }
        Err(failure)
    }

    pub(crate) async fn get_genesis(&self, catalog: &Catalog) -> Result<Genesis> {
        Ok(self.get_origin(catalog).await?.1)
    }

    /// The log digest at `slot` in the branch that has these objects; `None` if no intact one has that slot.
    pub(crate) async fn digest_at(&self, objects: &[SlotsName], slot: Slot) -> Result<Option<u64>> {
        let has_slot = |name: &SlotsName| (name.first.previous()..=name.last).contains(&slot);
        let mut candidates: Vec<SlotsName> = objects.iter().copied().filter(has_slot).collect();
        for name in &candidates {
            // A name has the digests at both ends of its object.
            for prefix in [name.start(), name.end()] {
                if prefix.slot == slot {
                    return Ok(Some(prefix.digest));
                }
            }
            if let Some(cached) = self.repository.digests.lock().get(&(name.end(), slot)) {
                return Ok(Some(*cached));
            }
        }
        // A slot inside an object takes a download, so the object with the fewest slots goes first.
        candidates.sort_by_key(|name| name.last.0 - name.first.0);
        for name in candidates {
            let mut values = match self.get_slots(name).await {
                Err(error) if error.is_of_one_object() => continue,
                slots => slots?.values,
            };
            values.truncate(usize::try_from(slot.next().0 - name.first.0).unwrap_or(usize::MAX));
            let prefix = name.start().extend(&values);
            debug_assert_eq!(prefix.slot, slot, "`get_slots` has checked the content against the name");
            let digest = prefix.digest;
            let mut digests = self.repository.digests.lock();
            if digests.len() == MAX_CACHED_DIGESTS {
                digests.pop_first();
            }
            digests.insert((name.end(), slot), digest);
            return Ok(Some(digest));
        }
        Ok(None)
    }

    /// The snapshot that the branch `catalog` has at `slot`, if it has one. Another branch may have one there, too.
    pub(crate) async fn find_snapshot(&self, catalog: &Catalog, slot: Slot) -> Result<Option<Prefix>> {
        let digest = self.digest_at(&catalog.slots().collect::<Vec<_>>(), slot).await?;
        // Without an intact object to compare it with, no replay gets past the snapshot anyway.
        Ok(catalog
            .snapshots()
            .find(|found| found.slot == slot && digest.is_none_or(|own| own == found.digest)))
    }

    /// The state at one of the starts of a run of the branch `catalog`.
    pub(crate) async fn get_state(&self, catalog: &Catalog, start: Slot) -> Result<SystemState> {
        if start == Slot(0) {
            return Ok(SystemState::new(&self.get_genesis(catalog).await?));
        }
        let missing = || Error::Missing(format!("{}/snapshots/{:020}-*", self.cluster, start.0));
        self.get_snapshot(self.find_snapshot(catalog, start).await?.ok_or_else(missing)?).await
    }

    pub(crate) async fn get_marker(&self, successor: ClusterId) -> Result<TakeoverMarker> {
        self.get_record(Name::Successor(successor), TakeoverMarker::decode).await
    }

    pub(crate) async fn get_snapshot(&self, prefix: Prefix) -> Result<SystemState> {
        let name = Name::Snapshot(prefix);
        match SystemState::decode(self.get(name, limits::SNAPSHOT_BYTES).await?) {
            Ok(state) if Prefix::of(&state) == prefix => Ok(state),
            Ok(_) => Err(self.damaged(name, "it is the state of another slot")),
            Err(error) => Err(self.damaged(name, error)),
        }
    }

    /// Passes the parts of a checkpoint to `each` with their offsets; the last one only if the digest matches.
    ///
    /// # Errors
    /// If the store fails, a part is missing or damaged, or `each` fails.
    pub async fn get_checkpoint(
        &self,
        checkpoint: Checkpoint,
        each: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        self.get_parts(
            checkpoint,
            Name::Checkpoint,
            |part| self.get(Name::Checkpoint(part), PART_BYTES),
            each,
        )
        .await
    }

    pub(crate) async fn get_parts<F: Future<Output = Result<Bytes>>>(
        &self,
        checkpoint: Checkpoint,
        name_of: impl Fn(CheckpointPart) -> Name,
        get: impl Fn(CheckpointPart) -> F,
        mut each: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        for part in CheckpointPart::all(checkpoint) {
            let (name, range) = (name_of(part), part.bytes());
            let bytes = get(part).await?;
            digest.update(&bytes);
            let is_wrong =
                range.end == checkpoint.length && digest.clone().finish().as_ref() != checkpoint.digest.0;
            if bytes.len() as u64 != range.end - range.start || is_wrong {
                return Err(self.damaged(name, "the file does not match its digest"));
            }
            each(range.start, &bytes)?;
        }
        Ok(())
    }

    /// Reads the heartbeat or a stop marker; `None` if it does not exist.
    pub(crate) async fn get_heartbeat(&self, name: Name) -> Result<Option<Heartbeat>> {
        match self.get_record(name, Heartbeat::decode).await {
            Err(Error::Missing(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads the last verification; `None` if there is no readable one.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn verification(&self) -> Result<Option<Verification>> {
        match self.get_record(Name::Verification, Verification::decode).await {
            Err(error) if error.is_of_one_object() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Replaces the last verification.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn put_verification(&self, verification: &Verification) -> Result<()> {
        self.put(Name::Verification, verification.encode()).await.map(drop)
    }
}
