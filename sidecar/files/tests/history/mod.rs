//! Compares history files with plain lists of entries, and damages them.

mod divided;
mod lookup;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use synod_files::history::{Cache, Direction, Error, FileReader, FileWriter, Import, WriteOptions};
use synod_files::index::{Item, Span};
use synod_log::history::{HistoryFile, LocalCopy, Range, StreamSummary};
use synod_log::query::{TermHasher, TermKey};
use synod_log::value::{Entry, LogEntry, SystemEntryKind};
use synod_log::{Index, Time, limits};

const HASHER: TermHasher = TermHasher(TermKey([7; 16]));

type Entries = Vec<(Index, LogEntry)>;

const ALL: std::ops::RangeInclusive<Index> = Index(0)..=Index(u64::MAX);
const DIRECTIONS: [Direction; 2] = [Direction::Forward, Direction::Backward];

fn random(seed: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes())
}

/// Entries with gaps, and with every kind of field.
fn entries(count: u64) -> Entries {
    let entry = |n: u64| {
        let (user, payload) =
            (format!("user:é{}", random(n) % 50), bytes::Bytes::from(format!("payload {n}")));
        let mut entry = match n % 20 {
            3 => Entry::from(payload),
            7 => Entry::tombstone(&user, SystemEntryKind::Erase).unwrap(),
            _ => Entry::from(payload)
                .with_tags(&format!("type-{}", n % 3), &[user, format!("order:{n}")])
                .unwrap(),
        };
        entry.grant = n.is_multiple_of(4).then(|| Arc::new(format!("grant-{}", n % 3)));
        (
            Index(101 + 3 * n + random(n) % 3),
            LogEntry { time: (n % 9 != 1).then_some(Time(1_000 + n)), entry },
        )
    };
    (0..count).map(entry).collect()
}

fn try_write(dir: &Path, entries: &Entries, options: WriteOptions) -> Result<HistoryFile, Error> {
    let range = Range { after: Index(100), through: entries.last().unwrap().0.plus(5) };
    let mut writer = FileWriter::create(dir, range, HASHER, options)?;
    entries.iter().try_for_each(|(index, logged)| writer.push(*index, logged))?;
    writer.finish().map(|(content, layout)| HistoryFile::new(range, content, layout))
}

fn write(entries: &Entries, cache: &Cache) -> (tempfile::TempDir, HistoryFile, FileReader) {
    let dir = tempfile::tempdir().unwrap();
    let file = try_write(dir.path(), entries, WriteOptions::default()).unwrap();
    let reader = FileReader::open(dir.path(), &file.digest, cache).unwrap();
    (dir, file, reader)
}

fn collect<T>(items: impl Iterator<Item = Result<T, Error>>) -> Vec<T> {
    items.map(Result::unwrap).collect()
}

fn in_order<T>(mut items: Vec<T>, direction: Direction) -> Vec<T> {
    if direction == Direction::Backward {
        items.reverse();
    }
    items
}

/// Searches in small pages, with a small budget.
fn search(
    reader: &FileReader,
    items: &[Item],
    mut span: Span,
    direction: Direction,
) -> Result<Vec<u64>, Error> {
    let mut found = Vec::new();
    loop {
        let page = reader.search(items, span, direction, 70, &mut 100)?;
        found.extend(page.indexes);
        match (page.resume_at, direction) {
            (None, _) => return Ok(found),
            (Some(next), Direction::Forward) => span.first = next,
            (Some(next), Direction::Backward) => span.last = next,
        }
    }
}

fn files_in(dir: &Path) -> usize {
    std::fs::read_dir(dir.join(synod_files::history::FOLDER)).unwrap().count()
}

#[test]
fn small_block_is_verified_at_its_first_read_and_cached_at_its_second() {
    let (entries, cache) = (entries(12), Cache::default());
    let (dir, file, reader) = write(&entries, &cache);
    let (index, logged) = &entries[5];
    let block = reader.locate(*index, Direction::Forward).unwrap().next().unwrap().unwrap();
    let tables = cache.bytes();
    for is_cached in [false, true] {
        assert_eq!(reader.entry(*index).unwrap().as_ref(), Some(logged));
        assert_eq!(cache.bytes() > tables, is_cached);
    }
    let first_read = |index| FileReader::open(dir.path(), &file.digest, &cache)?.entry(index);
    for index in (100..140).map(Index) {
        let expected = entries.iter().find(|(at, _)| *at == index).map(|(_, logged)| logged);
        assert_eq!(first_read(index).unwrap().as_ref(), expected);
    }
    let path = synod_files::history::path(dir.path(), &file.digest);
    let intact = std::fs::read(&path).unwrap();
    for offset in block.bytes {
        let mut damaged = intact.clone();
        damaged[offset as usize] ^= 1;
        std::fs::write(&path, damaged).unwrap();
        assert!(matches!(first_read(*index), Err(Error::Damaged { .. })), "byte {offset}");
    }
}

#[test]
fn reads_equal_the_list_in_a_bounded_cache() {
    let (mut entries, cache) = (entries(3_000), Cache::new(200_000));
    // Enough blocks for a block index of two levels, and the largest entry.
    entries
        .iter_mut()
        .skip(3)
        .step_by(10)
        .for_each(|(_, logged)| logged.entry.payload = vec![7; 40_000].into());
    entries[23].1.entry.payload =
        (0..limits::ENTRY_BYTES as u64 / 8).flat_map(|n| random(n).to_le_bytes()).collect();
    let (_dir, _, reader) = write(&entries, &cache);
    let short = (0..9_200).step_by(7).map(|first| Index(first)..=Index(first + random(first) % 60));
    for range in short.chain([ALL, Index(500)..=Index(400)]) {
        let expected: Entries = entries.iter().filter(|(index, _)| range.contains(index)).cloned().collect();
        for direction in DIRECTIONS {
            let found = collect(reader.entries(range.clone(), direction));
            assert!(found == in_order(expected.clone(), direction), "{range:?} {direction:?}");
        }
        let first = entries.iter().find(|(index, _)| index == range.start());
        assert!(reader.entry(*range.start()).unwrap().as_ref() == first.map(|(_, logged)| logged));
        assert!(cache.bytes() <= 200_000);
    }
}

#[test]
fn searches_equal_a_scan() {
    // Enough postings for a table of three levels.
    let entries = entries(60_000);
    let (_dir, _, reader) = write(&entries, &Cache::default());
    let terms: Vec<(u64, Vec<u64>)> = entries
        .iter()
        .map(|(index, logged)| (index.0, logged.entry.terms(HASHER).map(|term| term.0).collect()))
        .collect();
    let tag = |name: String| HASHER.tag(name).0;
    for n in 0..30 {
        let any_of = (0..n % 3).map(|number| HASHER.event_type(format!("type-{number}")).0).collect();
        let all_of =
            [tag(format!("user:é{}", 2 * n)), HASHER.category("order").0][(n % 2) as usize..].to_vec();
        let items = [
            Item { any_of, all_of },
            Item { any_of: vec![], all_of: vec![tag(format!("order:{}", 2_500 * n))] },
        ];
        let span =
            Span { first: 1 + random(n) % 90_000 * (n % 5).min(1), last: 90_000 + random(n + 99) % 120_000 };
        let matches = |(index, own): &&(u64, Vec<u64>)| {
            let has = |term: &u64| own.contains(term);
            let matches = |item: &Item| {
                item.all_of.iter().all(has) && (item.any_of.is_empty() || item.any_of.iter().any(has))
            };
            (span.first..=span.last).contains(index) && items.iter().any(matches)
        };
        let expected: Vec<u64> = terms.iter().filter(matches).map(|(index, _)| *index).collect();
        for direction in DIRECTIONS {
            assert!(
                search(&reader, &items, span, direction).unwrap() == in_order(expected.clone(), direction),
                "{n}"
            );
        }
    }
    // Every term is found, also at the edges of filters and nodes.
    for (n, (index, _)) in
        entries.iter().enumerate().filter(|(_, (_, logged))| logged.entry.event_type().is_some())
    {
        let items = [Item { any_of: vec![tag(format!("order:{n}"))], all_of: vec![] }];
        assert_eq!(
            search(&reader, &items, Span { first: 1, last: u64::MAX }, DIRECTIONS[n % 2]).unwrap(),
            [index.0]
        );
    }
}

#[test]
fn dictionaries_equal_a_scan() {
    let entries = entries(20_000);
    let (_dir, _, reader) = write(&entries, &Cache::default());
    let mut streams = BTreeMap::new();
    for (index, LogEntry { entry, .. }) in &entries {
        for tag in entry.tags() {
            let empty = StreamSummary { tag: tag.into(), entries: 0, last: Index(0), tombstone: Index(0) };
            let stream = streams.entry(tag).or_insert(empty);
            stream.last = *index;
            if entry.is_tombstone() { stream.tombstone = *index } else { stream.entries += 1 }
        }
    }
    for from in ["", "order:5", "order:503", "user:", "z"] {
        assert!(
            collect(reader.streams(from)).iter().eq(streams.range(from..).map(|(_, record)| record)),
            "{from}"
        );
    }
    let types =
        collect(reader.types("type-1")).into_iter().map(|record| (record.name, record.entries as usize));
    let count = |name| entries.iter().filter(|(_, logged)| logged.entry.event_type() == Some(name)).count();
    assert!(types.eq(["type-1", "type-2"].map(|name| (name.to_owned(), count(name)))));
}

/// Members commit a file only if their digests agree. If this one changes, for example with a new zstd, members of two
/// versions disagree during an upgrade (docs: design/storage.md, "The format of history files").
#[test]
fn bytes_depend_only_on_the_entries() {
    let (dir, entries) = (tempfile::tempdir().unwrap(), entries(5_000));
    for table_bytes in [1, 1 << 10, 50_000, 4 << 20] {
        let file =
            try_write(dir.path(), &entries, WriteOptions { table_bytes, ..Default::default() }).unwrap();
        assert_eq!(
            hex::encode(file.digest.0),
            "313f202b146a58a38e17a919b32522b2c139650bdb030af3288fd2f6a221456c"
        );
    }
    assert_eq!(files_in(dir.path()), 1);
}

#[test]
fn every_damaged_byte_is_reported_by_a_read() {
    let (dir, file, _) = write(&entries(12), &Cache::default());
    let path = synod_files::history::path(dir.path(), &file.digest);
    let read_all = || -> Result<(), Error> {
        let reader = FileReader::open(dir.path(), &file.digest, &Cache::default())?;
        reader.entries(ALL, Direction::Forward).try_for_each(|read| read.map(drop))?;
        reader.streams("").try_for_each(|read| read.map(drop))?;
        reader.types("").try_for_each(|read| read.map(drop))?;
        reader.tombstones(file.through).try_for_each(|read| read.map(drop))?;
        reader.time_from(Index(1))?;
        let items = [Item { any_of: vec![HASHER.tag("order:1").0], all_of: vec![] }];
        search(&reader, &items, Span { first: 1, last: 999 }, Direction::Forward).map(drop)
    };
    read_all().and_then(|()| synod_files::history::verify(dir.path(), &file)).unwrap();
    let intact = std::fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1 << (at % 8);
        for bytes in [&flipped, &intact[..at]] {
            std::fs::remove_file(&path).and_then(|()| std::fs::write(&path, bytes)).unwrap();
            assert!(matches!(read_all(), Err(Error::Damaged { .. })), "byte {at}");
            assert!(
                matches!(synod_files::history::verify(dir.path(), &file), Err(Error::Damaged { .. })),
                "byte {at}"
            );
        }
    }
    std::fs::remove_file(path).unwrap();
    assert!(matches!(read_all(), Err(Error::Missing { .. })));
}

/// What the fuzz target does, for every change of one byte behind the checksums.
#[test]
fn decoders_survive_changed_blocks() {
    let (dir, file, _) = write(&entries(12), &Cache::default());
    let bytes = std::fs::read(synod_files::history::path(dir.path(), &file.digest)).unwrap();
    let (mut rest, mut blocks) = (&bytes[..], Vec::new());
    while let Ok(length) = zstd::zstd_safe::find_frame_compressed_size(rest) {
        blocks.push(zstd::decode_all(&rest[..length]).unwrap());
        rest = &rest[length + 8..];
    }
    blocks.push(rest[..rest.len() - 8].to_vec());
    assert_eq!(blocks.len(), 10);
    for (number, block) in blocks.iter().enumerate() {
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(format!("../../tests/fuzz/corpus/history/block-{number}"), block).unwrap();
        }
        for (at, byte) in (0..block.len()).flat_map(|at| [0, 1, 0x7f, 0x80, 0xff].map(|byte| (at, byte))) {
            synod_files::history::check_decoders(&[&block[..at], &[byte], &block[at + 1..]].concat());
        }
    }
}

#[test]
fn evicted_file_serves_all_but_entries() {
    let entries = entries(2_000);
    let (dir, file, _) = write(&entries, &Cache::default());
    synod_files::history::evict(dir.path(), &file).unwrap();
    let reader = FileReader::open(dir.path(), &file.digest, &Cache::default()).unwrap();
    let items = [Item { any_of: vec![HASHER.category("order").0], all_of: vec![] }];
    assert_eq!(
        search(&reader, &items, Span { first: 1, last: 9_999 }, Direction::Forward).unwrap().len(),
        1_800
    );
    assert_eq!(collect(reader.streams("")).len(), 1_850);
    assert!(
        entries
            .iter()
            .all(|(index, logged)| reader.time_from(*index).unwrap() == Some((*index, logged.time)))
    );
    let tombstones = entries[..=1_007].iter().rev().filter(|(_, logged)| logged.entry.is_tombstone());
    assert!(
        collect(reader.tombstones(entries[1_007].0))
            .into_iter()
            .eq(tombstones.map(|(index, logged)| (*index, logged.entry.clone())))
    );
    assert!(matches!(reader.entry(Index(200)), Err(Error::Evicted { .. })));
    assert!(matches!(synod_files::history::verify(dir.path(), &file), Err(Error::Evicted { .. })));
    let other = tempfile::tempdir().unwrap();
    synod_files::history::copy(dir.path(), other.path(), &file).unwrap();
    assert_eq!(synod_files::history::verify_any(other.path(), &file).unwrap(), LocalCopy::Tables);
}

#[test]
fn reader_continues_from_its_source_after_an_eviction() {
    let (entries, cache) = (entries(3_000), Cache::new(0));
    let (dir, file, reader) = write(&entries, &cache);
    let whole =
        bytes::Bytes::from(std::fs::read(synod_files::history::path(dir.path(), &file.digest)).unwrap());
    synod_files::history::evict(dir.path(), &file).unwrap();
    // They take the place of its descriptor.
    let _others = collect((0..16).map(|_| FileReader::open(dir.path(), &file.digest, &cache)));
    let (sender, requests) = std::sync::mpsc::channel();
    let reader = reader.with_source(Arc::new(move |bytes| {
        sender.send(bytes.clone()).unwrap();
        Some(whole.slice(bytes.start as usize..bytes.end as usize))
    }));
    for (direction, start) in DIRECTIONS.into_iter().zip([file.after, file.through]) {
        assert!(collect(reader.entries(ALL, direction)) == in_order(entries.clone(), direction));
        assert!(
            requests
                .try_iter()
                .eq(reader.locate(start, direction).unwrap().map(|block| block.unwrap().bytes))
        );
    }
}

#[test]
fn damaged_tables_do_not_replace_their_file() {
    let (dir, file, _) = write(&entries(12), &Cache::default());
    let path = synod_files::history::path(dir.path(), &file.digest);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[file.layout.data_bytes as usize] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert!(matches!(synod_files::history::evict(dir.path(), &file), Err(Error::Damaged { .. })));
    assert_eq!((std::fs::read(path).unwrap(), files_in(dir.path())), (bytes, 1));
}

/// The tables bound the size of a tiered log (docs: design/storage.md, "Eviction").
#[test]
fn tables_take_at_most_14_bytes_for_an_entry() {
    const COUNT: u64 = 500_000;
    let (dir, after) = (tempfile::tempdir().unwrap(), Index(100_000_000));
    let range = Range { after, through: after.plus(COUNT) };
    let mut writer = FileWriter::create(dir.path(), range, HASHER, WriteOptions::default()).unwrap();
    for n in 1..=COUNT {
        let entry =
            Entry::default().with_tags("placed", &[format!("order:{}", random(n) % 1_000_000)]).unwrap();
        writer.push(after.plus(n), &LogEntry { time: Some(Time(n / 100 * 977)), entry }).unwrap();
    }
    let (content, layout) = writer.finish().unwrap();
    let bytes = (content.length - layout.data_bytes) as f64 / COUNT as f64;
    println!("{bytes:.2} bytes for an entry");
    assert!(bytes <= 14.0);
}

#[test]
fn failed_writes_and_imports_leave_nothing() {
    let (entries, to) = (entries(5_000), tempfile::tempdir().unwrap());
    let calls = AtomicUsize::new(0);
    let check = Arc::new(move || match calls.fetch_add(1, Ordering::Relaxed) {
        0 => Ok(()),
        _ => Err(std::io::ErrorKind::StorageFull.into()),
    });
    assert!(matches!(
        try_write(to.path(), &entries, WriteOptions { table_bytes: 9_000, check, ..Default::default() }),
        Err(Error::Io { .. })
    ));
    let (from, file, _) = write(&entries, &Cache::default());
    let mut import = Import::create(to.path()).unwrap();
    import.push(&vec![0; file.length as usize]).unwrap();
    assert!(matches!(import.finish(&file), Err(Error::Damaged { .. })));
    assert_eq!(files_in(to.path()), 0);

    std::mem::forget(Import::create(to.path()).unwrap());
    synod_files::history::copy(from.path(), to.path(), &file).unwrap();
    assert_eq!(
        (files_in(to.path()), synod_files::history::list(to.path()).unwrap()),
        (2, vec![file.content()])
    );
    synod_files::history::folder(to.path()).remove_unfinished().unwrap();
    assert_eq!(files_in(to.path()), 1);
}

#[test]
#[cfg(target_os = "linux")]
fn descriptors_are_bounded_and_released() {
    let cache = Cache::new(0);
    let (dir, file, _) = write(&entries(3), &cache);
    let open_count = || {
        let links =
            std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fd.ok()?.path().read_link().ok());
        links.filter(|target| target.starts_with(dir.path())).count()
    };
    let readers = collect((0..100).map(|_| FileReader::open(dir.path(), &file.digest, &cache)));
    assert!(readers.iter().all(|reader| collect(reader.entries(ALL, Direction::Forward)).len() == 3));
    assert_eq!(open_count(), 16);
    drop(readers);
    assert_eq!(open_count(), 0);
}
