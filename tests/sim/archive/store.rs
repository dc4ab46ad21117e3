//! An object store in memory that fails, loses responses, writes late and lists in any order.

use bytes::Bytes;
use futures::executor::block_on;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::sync::Arc;
use synod_sim::random::Random;

#[derive(Debug)]
pub(super) struct Faults {
    random: Random,
    /// The share of requests that fail.
    pub(super) permille: u64,
    /// Puts to paths with this text fail.
    pub(super) rejected: Option<&'static str>,
    /// These objects are deleted right before the next get of slots.
    pub(super) vanishing: Vec<Path>,
    /// Puts that have failed, and may still take effect.
    late: Vec<(Path, PutPayload)>,
}

impl Faults {
    fn fail(&mut self) -> Result<()> {
        if self.random.chance(self.permille) { Err(failure()) } else { Ok(()) }
    }
}

fn failure() -> object_store::Error {
    object_store::Error::Generic { store: "simulated", source: "the request timed out".into() }
}

#[derive(Debug)]
pub(super) struct FaultyStore {
    objects: Arc<InMemory>,
    pub(super) faults: Arc<Mutex<Faults>>,
}

impl FaultyStore {
    pub(super) fn new(seed: u64) -> FaultyStore {
        let faults = Faults {
            random: Random::new(seed),
            permille: 0,
            rejected: None,
            vanishing: Vec::new(),
            late: Vec::new(),
        };
        FaultyStore { objects: Arc::default(), faults: Arc::new(Mutex::new(faults)) }
    }

    /// The same objects, as another machine reaches them: with faults of its own.
    pub(super) fn connect(&self, seed: u64) -> Arc<FaultyStore> {
        Arc::new(FaultyStore { objects: self.objects.clone(), ..FaultyStore::new(seed) })
    }

    /// Carries out one of the puts that had failed.
    pub(super) fn write_late(&self) {
        let mut faults = self.faults.lock();
        if let count @ 1.. = faults.late.len() as u64 {
            let at = faults.random.below(count);
            let (path, payload) = faults.late.swap_remove(at as usize);
            block_on(self.objects.put(&path, payload)).unwrap();
        }
    }

    pub(super) fn read(&self, path: &Path) -> Bytes {
        block_on(async { self.objects.get(path).await?.bytes().await }).unwrap()
    }

    /// Replaces or deletes an object.
    pub(super) fn write(&self, path: &Path, content: Option<Bytes>) {
        match content {
            Some(content) => drop(block_on(self.objects.put(path, content.into())).unwrap()),
            None => block_on(self.objects.delete(path)).unwrap(),
        }
    }
}

impl std::fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("simulated")
    }
}

#[async_trait::async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        {
            let mut faults = self.faults.lock();
            faults.rejected.filter(|text| path.as_ref().contains(text)).map_or(Ok(()), |_| Err(failure()))?;
            faults.fail()?;
            faults.fail().inspect_err(|_| faults.late.push((path.clone(), payload.clone())))?;
        }
        let result = self.objects.put_opts(path, payload, options).await;
        self.faults.lock().fail().and(result)
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("the archive needs no multipart uploads")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.faults.lock().fail()?;
        if path.as_ref().contains("slots/") {
            let vanishing = std::mem::take(&mut self.faults.lock().vanishing);
            for path in vanishing {
                self.objects.delete(&path).await?;
            }
        }
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let (before, after) = (self.faults.clone(), self.faults.clone());
        let deleted =
            self.objects.delete_stream(paths.map(move |path| before.lock().fail().and(path)).boxed());
        deleted.map(move |path| after.lock().fail().and(path)).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (listing, faults) = (self.objects.list(prefix), self.faults.clone());
        let shuffled = async move {
            let mut objects: Vec<Result<ObjectMeta>> = listing.collect().await;
            let mut faults = faults.lock();
            // A failure comes in the middle of the listing.
            objects.extend(faults.fail().err().map(Err));
            objects.sort_by_cached_key(|_| faults.random.bits());
            Ok::<_, object_store::Error>(stream::iter(objects))
        };
        stream::once(shuffled).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.faults.lock().fail()?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("the archive copies nothing")
    }
}
