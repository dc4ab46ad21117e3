//! Compares the file index with the entries that it is derived from.

use super::*;
use std::path::PathBuf;
use synod_files::history::{FileCompactor, FileIndex, FileSource, LOOKUP_FOLDER};
use synod_log::history::Manifest;

/// The indexes that each file covers.
const FILE_SPAN: u64 = 100_000;
const WHOLE_LOG: Range = Range { after: Index(0), through: Index(1 << 40) };

fn tagged(event_type: &str, tags: &[String]) -> LogEntry {
    LogEntry { time: Some(Time(7)), entry: Entry::default().with_tags(event_type, tags).unwrap() }
}

fn all_of(tags: &[&str]) -> Item {
    Item { any_of: Vec::new(), all_of: tags.iter().map(|tag| HASHER.tag(tag).0).collect() }
}

fn runs_in(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir.join(LOOKUP_FOLDER)).unwrap().map(|file| file.unwrap().path()).collect()
}

struct Log {
    dir: tempfile::TempDir,
    manifest: Arc<Manifest>,
    index: FileIndex,
}

impl FileSource for Log {
    fn open(&self, file: &HistoryFile) -> Option<FileReader> {
        FileReader::open(self.dir.path(), &file.digest, &Cache::default()).ok()
    }
}

impl Log {
    /// File N has the streams `own:N`, `tenth:N%10` and `all`.
    fn new(files: u64) -> Log {
        let mut log =
            Log { dir: tempfile::tempdir().unwrap(), manifest: Arc::default(), index: FileIndex::default() };
        for n in 0..files {
            log.put(n, &[format!("own:{n}"), format!("tenth:{}", n % 10), "all".into()]);
        }
        log
    }

    /// Writes, replaces or, without tags, drops a file.
    fn put(&mut self, number: u64, tags: &[String]) {
        let range = Range { after: Index(number * FILE_SPAN), through: Index((number + 1) * FILE_SPAN) };
        let files = &mut Arc::make_mut(&mut self.manifest).files;
        files.retain(|file| file.range() != range);
        if tags.is_empty() {
            return;
        }
        let mut writer = FileWriter::create(self.dir.path(), range, HASHER, WriteOptions::default()).unwrap();
        for (offset, tags) in (1..).zip(tags.chunks(8)) {
            writer.push(range.after.plus(offset), &tagged(&format!("type-{}", number % 3), tags)).unwrap();
        }
        let (content, layout) = writer.finish().unwrap();
        files.push(HistoryFile::new(range, content, layout));
        files.sort_by_key(|file| file.after);
    }

    /// Loads the index from the disk, as after a restart.
    fn reopen(&self) -> FileCompactor {
        FileCompactor::open(&self.index, self.dir.path(), &Cache::default(), Arc::new(|| Ok(()))).unwrap()
    }

    fn compact(&self, compactor: &FileCompactor) {
        while compactor.step(&self.manifest, self, u64::MAX).unwrap() {}
    }

    fn select(&self, range: Range, items: &[Item]) -> Vec<u64> {
        let files = self.index.select(&self.manifest, range, items, &mut 0);
        files.iter().map(|file| file.after.0 / FILE_SPAN).collect()
    }

    fn files_of(&self, tag: &str) -> Vec<u64> {
        self.select(WHOLE_LOG, &[all_of(&[tag])])
    }

    fn check(&self) -> Result<(), Error> {
        let mut check = self.index.check(&self.manifest, 0).unwrap();
        while check.step(self)?.is_some() {}
        Ok(())
    }
}

#[test]
fn lookup_among_500_files_selects_only_those_with_the_term() {
    let log = Log::new(500);
    assert_eq!(log.files_of("own:7").len(), 500);
    log.compact(&log.reopen());
    log.reopen();
    assert!(log.files_of("absent").is_empty());
    (0..500).for_each(|n| assert_eq!(log.files_of(&format!("own:{n}")), [n]));
    assert_eq!(log.files_of("tenth:3"), Vec::from_iter((3..500).step_by(10)));
    assert_eq!(log.files_of("all").len(), 500);
    let mut budget = 100;
    assert_eq!(
        log.index.select(&log.manifest, WHOLE_LOG, &[all_of(&["all", "own:9"])], &mut budget).len(),
        1
    );
    assert_eq!(budget, 98, "the records of the common term were read");
}

#[test]
fn small_files_do_not_make_many_runs_or_rewrite_a_large_one() {
    let mut log = Log::new(8);
    log.put(8, &Vec::from_iter((0..70_000).map(|n| n.to_string())));
    let compactor = log.reopen();
    log.compact(&compactor);
    let large = runs_in(log.dir.path()).remove(0);
    assert!(large.metadata().unwrap().len() < 70_000 * 6);
    for n in 9..30 {
        log.put(n, &["5".into()]);
        log.compact(&compactor);
        assert!(runs_in(log.dir.path()).len() == 2 && large.exists());
    }
    assert_eq!(log.files_of("5"), Vec::from_iter(8..30));
    log.check().unwrap();
}

#[test]
fn no_match_is_skipped_while_files_change() {
    let (mut log, mut seed) = (Log::new(0), 0);
    let mut draw = |bound: u64| {
        seed += 1;
        random(seed) % bound
    };
    let (mut compactor, mut skipped) = (log.reopen(), 0);
    for _ in 0..400 {
        match draw(10) {
            0 => compactor = log.reopen(),
            1 => compactor.purge(&log.manifest, draw(4) << 20).unwrap(),
            2..=5 => _ = compactor.step(&log.manifest, &log, u64::MAX).unwrap(),
            _ => log.put(draw(24), &Vec::from_iter((0..draw(4)).map(|n| format!("{n}:{}", draw(4))))),
        }
        let items = Vec::from_iter((0..=draw(2)).map(|_| Item {
            any_of: (0..draw(3)).map(|_| HASHER.event_type(format!("type-{}", draw(4))).0).collect(),
            all_of: (0..draw(3)).map(|n| HASHER.tag(format!("{n}:{}", draw(4))).0).collect(),
        }));
        let range =
            Range { after: Index(draw(8) * FILE_SPAN), through: Index((12 + draw(14)) * FILE_SPAN + 1) };
        let selected = log.select(range, &items);
        assert!(selected.is_sorted_by(|one, next| one < next));
        assert!(selected.iter().all(|number| range.contains(Index(number * FILE_SPAN + 1))));
        for file in
            log.manifest.files_in(range).iter().filter(|file| !selected.contains(&(file.after.0 / FILE_SPAN)))
        {
            let span = Span { first: 1, last: file.through.0 };
            assert!(search(&log.open(file).unwrap(), &items, span, Direction::Forward).unwrap().is_empty());
            skipped += 1;
        }
    }
    assert!(skipped > 500, "{skipped}");
}

#[test]
fn damaged_run_excludes_no_file_and_is_rebuilt() {
    let log = Log::new(8);
    log.compact(&log.reopen());
    let path = runs_in(log.dir.path()).remove(0);
    let intact = std::fs::read(&path).unwrap();
    let mut compactor = log.reopen();
    for at in (0..intact.len()).rev() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for bytes in [&intact[..at], &flipped] {
            std::fs::write(&path, bytes).unwrap();
            compactor = log.reopen();
            assert_eq!(log.files_of("own:3").len(), 8, "byte {at}");
        }
    }
    log.compact(&compactor);
    assert_eq!((log.files_of("own:3"), path.exists()), (vec![3], false));
}

#[test]
fn check_finds_a_run_that_was_built_from_a_wrong_copy() {
    let log = Log::new(8);
    let [wrong, other] =
        [3, 4].map(|n| synod_files::history::path(log.dir.path(), &log.manifest.files[n].digest));
    let intact = std::fs::read(&wrong).unwrap();
    std::fs::copy(other, &wrong).unwrap();
    log.compact(&log.reopen());
    std::fs::write(wrong, intact).unwrap();
    log.check().unwrap_err();
    assert_eq!(log.files_of("own:3").len(), 8);
}

#[test]
fn purge_forgets_replaced_files_with_or_without_space() {
    for (room, unindexed) in [(u64::MAX, 1), (0, 9)] {
        let mut log = Log::new(9);
        let (compactor, before) = (log.reopen(), log.manifest.clone());
        assert!(!compactor.step(&before, &log, 0).unwrap());
        log.compact(&compactor);
        log.put(3, &["all".into()]);
        compactor.purge(&log.manifest, room).unwrap();
        log.reopen();
        assert_eq!(log.index.unindexed_files(&before), unindexed);
    }
}
