//! The decoded blocks and open descriptors of all files, each evicted by least recent use.

use lru::LruCache;
use parking_lot::Mutex;
use std::any::Any;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

const DEFAULT_BYTES: usize = 16 << 20;
/// Descriptors that stay open. A read in progress keeps its own until it returns.
const OPEN_FILES: usize = 16;
/// Approximate memory of a cached block beside its content.
const OVERHEAD_BYTES: usize = 256;
/// Requests that [`Cache::admits`] remembers. With more, random loads would often meet a block twice by chance, and cache it in vain.
const RECENT_REQUESTS: usize = 251;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BlockKey {
    pub(crate) file: u64,
    pub(crate) offset: u64,
}

/// A descriptor, and the length of its file when it was opened.
#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) file: File,
    pub(crate) length: u64,
}

struct CachedBlock {
    value: Arc<dyn Any + Send + Sync>,
    bytes: usize,
}

/// Random loads pass far more blocks of entries through the cache than it holds. They must not evict the tables, which every
/// load needs, so they are evicted first while they take more than a quarter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pool {
    Tables,
    Entries,
}

#[derive(Debug)]
struct Blocks {
    blocks: LruCache<BlockKey, CachedBlock>,
    bytes: usize,
}

#[derive(Debug)]
struct State {
    /// By [`Pool`].
    pools: [Blocks; 2],
    files: LruCache<u64, Arc<OpenFile>>,
    /// A direct-mapped set of the blocks that were requested last.
    requested: Vec<Option<BlockKey>>,
    max_bytes: usize,
    last_file: u64,
}

/// A cache for any number of files, of 16 MiB by default; clones share it.
#[derive(Clone, Debug)]
pub struct Cache(Arc<Mutex<State>>);

impl Default for Cache {
    fn default() -> Cache {
        Cache::new(DEFAULT_BYTES)
    }
}

impl Cache {
    /// A cache of about `max_bytes`.
    pub fn new(max_bytes: usize) -> Cache {
        let pools = std::array::from_fn(|_| Blocks { blocks: LruCache::unbounded(), bytes: 0 });
        let (files, requested) = (LruCache::unbounded(), vec![None; RECENT_REQUESTS]);
        Cache(Arc::new(Mutex::new(State { pools, files, requested, max_bytes, last_file: 0 })))
    }

    /// Approximate memory in use, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.lock().pools.iter().map(|pool| pool.bytes).sum()
    }

    pub(crate) fn new_file_id(&self) -> u64 {
        let mut state = self.0.lock();
        state.last_file += 1;
        state.last_file
    }

    pub(crate) fn get<T: Any + Send + Sync>(&self, pool: Pool, key: BlockKey) -> Option<Arc<T>> {
        self.0.lock().pools[pool as usize].blocks.get(&key)?.value.clone().downcast().ok()
    }

    /// Records a request for a block of entries, and returns whether it is cached or was requested recently.
    pub(crate) fn admits(&self, key: BlockKey) -> bool {
        let mut state = self.0.lock();
        let position = (key.offset ^ key.file) as usize % RECENT_REQUESTS;
        state.pools[Pool::Entries as usize].blocks.contains(&key)
            || state.requested[position].replace(key) == Some(key)
    }

    pub(crate) fn insert(&self, pool: Pool, key: BlockKey, value: Arc<dyn Any + Send + Sync>, bytes: usize) {
        let State { pools, max_bytes, .. } = &mut *self.0.lock();
        let (pool, bytes) = (&mut pools[pool as usize], bytes + OVERHEAD_BYTES);
        let replaced = pool.blocks.put(key, CachedBlock { value, bytes });
        pool.bytes = pool.bytes + bytes - replaced.map_or(0, |block| block.bytes);
        let [tables, entries] = pools;
        while tables.bytes + entries.bytes > *max_bytes {
            let pool = if entries.bytes > *max_bytes / 4 { &mut *entries } else { &mut *tables };
            let Some((_, evicted)) = pool.blocks.pop_lru() else { break };
            pool.bytes -= evicted.bytes;
        }
    }

    pub(crate) fn open(&self, id: u64, path: &Path) -> io::Result<Arc<OpenFile>> {
        if let Some(file) = self.0.lock().files.get(&id) {
            return Ok(file.clone());
        }
        let file = File::open(path)?;
        let file = Arc::new(OpenFile { length: file.metadata()?.len(), file });
        let mut state = self.0.lock();
        state.files.put(id, file.clone());
        let _evicted = (state.files.len() > OPEN_FILES).then(|| state.files.pop_lru());
        drop(state);
        Ok(file)
    }

    pub(crate) fn close(&self, id: u64) {
        // Not under the lock: closing a removed file frees its space, which takes a while.
        let _file = self.0.lock().files.pop(&id);
    }
}
