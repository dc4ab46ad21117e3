//! What the stream cache keeps. Whether its hits are right is for the simulator's model to say.

use synod_log::Index;
use synod_log::history::{History, Range};
use synod_log::reads::stream_cache::{CachedStream, LoadedPage, StreamCache};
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
        let stream =
            CachedStream::new(tag, &entries, &history, synod_log::query::TermHasher::PLACEHOLDER, encode);
        cache.fill(tag, LoadedPage::whole(stream, Index(1)));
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

/// The entries of a stream in this range, each with ten bytes that are its index.
fn page_of(after: u8, through: u8) -> LoadedPage {
    let entry = |n| {
        (Index(u64::from(n)), LogEntry { time: None, entry: Entry::from(bytes::Bytes::from(vec![n; 10])) })
    };
    let entries = Vec::from_iter((after + 1..=through).map(entry));
    let hasher = synod_log::query::TermHasher::PLACEHOLDER;
    LoadedPage {
        entries: CachedStream::new("a:1", &entries, &History::default(), hasher, encode),
        range: Range { after: Index(after.into()), through: Index(through.into()) },
        read_at: Index(9),
    }
}

#[test]
fn overlapping_pages_of_concurrent_loads_fill_the_cache() {
    let (mut cache, history) = (new_cache(), History::default());
    cache.reset(Index(9));
    assert!(cache.reserve("a:1"));
    for (after, through) in [(0, 3), (6, 9), (3, 6), (0, 2), (4, 8)] {
        cache.fill("a:1", page_of(after, through));
        assert!(cache.get("a:1", &history).is_none(), "it lacks the end after ({after}, {through}]");
    }
    cache.fill("a:1", page_of(6, 9));
    assert_eq!(cache.get("a:1", &history).unwrap().entries(), page_of(0, 9).entries.entries());
    cache.check_invariants().unwrap();
}

#[test]
fn page_ends_at_either_bound_but_is_never_empty() {
    let stream = page_of(0, 9).entries;
    let page = |after, through, entries, bytes| {
        let page = stream.page(Range { after: Index(after), through: Index(through) }, entries, bytes);
        (Vec::from_iter(page.encoded.iter().step_by(10).copied()), page.cut_at.map(|index| index.0))
    };
    assert_eq!(page(2, 5, 3, 30), (vec![3, 4, 5], None));
    assert_eq!(page(2, 9, 2, 100), (vec![3, 4], Some(4)));
    assert_eq!(page(2, 9, 100, 29), (vec![3, 4], Some(4)));
    assert_eq!(page(2, 9, 100, 1), (vec![3], Some(3)));
    assert_eq!(page(7, 20, 100, 19), (vec![8], Some(8)));
    assert_eq!(page(8, 20, 100, 1), (vec![9], None));
    assert_eq!(page(9, 20, 100, 100), (vec![], None));
}
