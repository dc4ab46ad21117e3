//! What the stream cache keeps. Whether its hits are right is for the simulator's model to say.

use synod_log::Index;
use synod_log::history::History;
use synod_log::reads::stream_cache::{CachedStream, StreamCache};
use synod_log::value::{Entry, LogEntry};

fn encode(_: Index, logged: &LogEntry, out: &mut Vec<u8>) {
    out.extend(&logged.entry.payload);
}

/// Loads a stream with one entry of this size. Returns whether that was a hit.
fn load(cache: &mut StreamCache, tag: &str, bytes: usize) -> bool {
    let history = History::default();
    let is_hit = cache.get(tag, &history).is_some();
    if !is_hit && cache.reserve(tag) {
        let entries =
            [(Index(1), LogEntry { time: None, entry: Entry::from(bytes::Bytes::from(vec![0; bytes])) })];
        cache.fill(
            tag,
            CachedStream::new(tag, &entries, &history, synod_log::query::TermHasher::PLACEHOLDER, encode),
            Index(1),
        );
    }
    cache.check_invariants().unwrap();
    is_hit
}

fn new_cache() -> StreamCache {
    let mut cache = StreamCache::new(1 << 20, encode);
    cache.enable_for(&super::state(Default::default()));
    cache.reset(Index(1));
    cache
}

fn hits(cache: &mut StreamCache, category: &str, streams: usize) -> usize {
    (0..streams).filter(|id| load(cache, &format!("{category}:{id}"), 1_000)).count()
}

#[test]
fn scan_of_all_streams_evicts_nothing() {
    let mut cache = new_cache();
    assert_eq!(hits(&mut cache, "hot", 300), 0);
    assert_eq!(hits(&mut cache, "scanned", 5_000), 0);
    assert!(!load(&mut cache, "long:1", 900_000) && !load(&mut cache, "long:1", 900_000));
    assert_eq!(hits(&mut cache, "hot", 300), 300);
}

#[test]
fn full_cache_takes_a_new_working_set() {
    let mut cache = new_cache();
    hits(&mut cache, "old", 5_000);
    let rounds = Vec::from_iter((0..30).map(|_| hits(&mut cache, "new", 400)));
    assert!(rounds[29] >= 380, "{rounds:?}");
}

#[test]
fn apply_copies_an_entry_into_only_a_few_streams() {
    for (streams, copies) in [(8, 8), (9, 0), (64, 0)] {
        let mut cache = new_cache();
        hits(&mut cache, "wide", streams);
        let tags = Vec::from_iter((0..streams).map(|id| format!("wide:{id}")));
        let entry = Entry::from(bytes::Bytes::from_static(b"x")).with_tags("noted", &tags).unwrap();
        cache.apply(&[entry], None, &History::default());
        assert_eq!(hits(&mut cache, "wide", streams), copies);
    }
}
