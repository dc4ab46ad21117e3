//! Files whose blocks are divided into frames with a dictionary.

use super::*;
use synod_files::history::PointReader;
use synod_log::history::FileFormat;

/// Returns the payload of the entry with a number.
type Payloads<'a> = &'a dyn Fn(u64) -> String;

fn write_as(format: FileFormat, dir: &Path, entries: &Entries) -> HistoryFile {
    try_write(dir, entries, WriteOptions { format, ..Default::default() }).unwrap()
}

fn bytes_of(dir: &Path, file: &HistoryFile) -> Vec<u8> {
    std::fs::read(synod_files::history::path(dir, &file.digest)).unwrap()
}

fn deposit(n: u64) -> String {
    let (id, amount) = (random(n), random(n + 1) % 100_000);
    format!(r#"{{"id":"{id:016x}","amount":{amount},"currency":"EUR","customer":"c-{}"}}"#, id % 9_999)
}

/// Entries with gaps and every kind of field, and these payloads.
fn entries_with(count: u64, payload: impl Fn(u64) -> String) -> Entries {
    let mut entries = entries(count);
    for (n, (_, logged)) in (0..).zip(&mut entries).filter(|(_, (_, logged))| !logged.entry.is_tombstone()) {
        logged.entry.payload = payload(n).into();
    }
    entries
}

/// The divided blocks of a file, and the number of all its blocks.
fn divided_blocks(dir: &Path, file: &HistoryFile) -> (Vec<std::ops::Range<u64>>, usize) {
    let (bytes, reader) =
        (bytes_of(dir, file), FileReader::open(dir, &file.digest, &Cache::default()).unwrap());
    let all = collect(reader.locate(Index(1), Direction::Forward).unwrap());
    let divided = all.iter().filter(|block| bytes[block.bytes.start as usize] == 0);
    (divided.map(|block| block.bytes.clone()).collect(), all.len())
}

fn assert_reads(reader: &FileReader, entries: &Entries) {
    for direction in DIRECTIONS {
        assert!(collect(reader.entries(ALL, direction)) == in_order(entries.clone(), direction));
    }
    let (expected, end) = (BTreeMap::from_iter(entries.iter().cloned()), entries.last().unwrap().0.0 + 9);
    // Strides over more blocks than the cache remembers are read past it, and neighbours through it.
    let strides = (0..97).flat_map(|start| (start..end).step_by(97));
    let mut points = PointReader::new(reader);
    for index in strides.chain((0..end).rev()).chain((0..end).map(|n| random(n) % end)).map(Index) {
        assert!(points.entry(index).unwrap().as_ref() == expected.get(&index), "entry {index}");
    }
}

#[test]
fn reads_equal_the_list_before_and_after_an_eviction() {
    let dir = tempfile::tempdir().unwrap();
    let mut entries = entries_with(20_000, deposit);
    // A gap that is too wide for a divided block, and an entry that fills a block.
    entries[19_990..].iter_mut().for_each(|(index, _)| *index = index.plus(70_000));
    entries[9_001].1.entry.payload = vec![7; 50_000].into();
    let file = write_as(FileFormat::DividedBlocks, dir.path(), &entries);
    let (divided, all) = divided_blocks(dir.path(), &file);
    assert!(divided.len() > all * 3 / 4, "{} of {all} blocks are divided", divided.len());
    let open = |cache| FileReader::open(dir.path(), &file.digest, &cache).unwrap();
    assert_reads(&open(Cache::new(100_000)), &entries);

    let whole = bytes::Bytes::from(bytes_of(dir.path(), &file));
    synod_files::history::evict(dir.path(), &file).unwrap();
    let source = Arc::new(move |bytes: std::ops::Range<u64>| {
        Some(whole.slice(bytes.start as usize..bytes.end as usize))
    });
    assert_reads(&open(Cache::default()).with_source(source), &entries);
}

#[test]
fn division_costs_little_space_whatever_the_payloads() {
    let words = |n: u64, count: u64| {
        String::from_iter((0..count).map(|at| format!("{:x} ", random(random(n * count + at) % 500))))
    };
    let cases: [(&str, u64, Payloads); 6] = [
        ("small JSON", 30_000, &deposit),
        ("empty", 60_000, &|_| String::new()),
        ("text of a kilobyte", 4_000, &|n| words(n, 60)),
        ("another kind after the samples", 30_000, &|n| if n < 4_000 { deposit(n) } else { words(n, 6) }),
        ("repeats of the neighbours", 30_000, &|n| words(n / 40, 6)),
        ("kinds that alternate", 30_000, &|n| if n / 700 % 2 == 0 { deposit(n) } else { words(n / 40, 6) }),
    ];
    for (name, count, payload) in cases {
        let (dir, entries) = (tempfile::tempdir().unwrap(), entries_with(count, payload));
        let [whole, divided] = [FileFormat::WholeBlocks, FileFormat::DividedBlocks]
            .map(|format| write_as(format, dir.path(), &entries));
        let (blocks, all) = divided_blocks(dir.path(), &divided);
        println!("{name}: {} and {} bytes; {} of {all} blocks", whole.length, divided.length, blocks.len());
        assert!(divided.length * 100 <= whole.length * 115, "{name}");
        let reader = FileReader::open(dir.path(), &divided.digest, &Cache::default()).unwrap();
        assert!(collect(reader.entries(ALL, Direction::Forward)) == entries, "{name}");
    }
}

/// Members compare their digests, so neither memory nor a new version of zstd may change the dictionary unnoticed.
#[test]
fn bytes_depend_only_on_the_entries() {
    let (dir, entries) = (tempfile::tempdir().unwrap(), entries_with(8_000, deposit));
    for table_bytes in [50_000, 4 << 20] {
        let options = WriteOptions { format: FileFormat::DividedBlocks, table_bytes, ..Default::default() };
        let file = try_write(dir.path(), &entries, options).unwrap();
        assert!(!divided_blocks(dir.path(), &file).0.is_empty());
        assert_eq!(
            hex::encode(file.digest.0),
            "5899b0a66f0210f4d0382b8dfe7605dd364557d11b32237a7130be70b65278fa"
        );
    }
}

#[test]
fn file_without_a_divided_block_has_the_earlier_format() {
    let (dir, entries) = (tempfile::tempdir().unwrap(), entries_with(1_000, deposit));
    let [whole, divided] = [FileFormat::WholeBlocks, FileFormat::DividedBlocks]
        .map(|format| write_as(format, dir.path(), &entries));
    assert_eq!(whole.digest, divided.digest);
}

#[test]
fn damage_to_a_block_or_to_the_dictionary_is_reported() {
    let (dir, entries) = (tempfile::tempdir().unwrap(), entries_with(4_000, deposit));
    let file = write_as(FileFormat::DividedBlocks, dir.path(), &entries);
    let (intact, path) = (bytes_of(dir.path(), &file), synod_files::history::path(dir.path(), &file.digest));
    let block = divided_blocks(dir.path(), &file).0.remove(0);
    let open = || FileReader::open(dir.path(), &file.digest, &Cache::default()).unwrap();
    let blocks = collect(open().locate(Index(1), Direction::Forward).unwrap());
    let index = blocks.iter().find(|found| found.bytes == block).unwrap().last;
    let end_of_dictionary = file.length - 200..file.length - 160;
    for offset in block.clone().step_by(7).chain(end_of_dictionary) {
        let mut damaged = intact.clone();
        damaged[offset as usize] ^= 1;
        std::fs::write(&path, damaged).unwrap();
        assert!(matches!(open().entry(index), Err(Error::Damaged { .. })), "byte {offset}");
        let scanned = open().entries(index..=index, Direction::Forward).next();
        assert!(matches!(scanned, Some(Err(Error::Damaged { .. }))), "byte {offset}");
    }
    // What the fuzz target does, behind the checksum.
    let stored = &intact[block.start as usize..block.end as usize - 8];
    for (at, byte) in (0..40).flat_map(|at| [0, 1, 0x7f, 0xff].map(|byte| (at, byte))) {
        synod_files::history::check_decoders(&[&stored[..at], &[byte], &stored[at + 1..]].concat());
    }
}
