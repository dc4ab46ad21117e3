//! The segments that a log consists of at one moment. Older ones are opened when they are read, and only a few
//! are open at a time.

use crate::StorageError;
use crate::encoding::Summary;
use crate::files::Files;
use crate::segment::{Db, MissingChecksumPolicy, close, file_name, open_read_only, repair};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::{Arc, Weak};
use synod_descriptors as descriptors;

/// An older segment, open or not.
#[derive(Debug)]
pub(crate) struct OlderSegment {
    pub(crate) summary: Summary,
    files: Arc<dyn Files>,
    open: Mutex<Option<Db>>,
}

impl OlderSegment {
    pub(crate) fn new(files: Arc<dyn Files>, summary: Summary, open: Option<Db>) -> OlderSegment {
        OlderSegment { summary, files, open: Mutex::new(open) }
    }

    fn state(&self) -> MutexGuard<'_, Option<Db>> {
        // A panic under this lock leaves a valid state: a database or none.
        self.open.lock()
    }

    /// Returns the database, opened if necessary. It stays readable as long as the caller holds it.
    fn database(&self, may_repair: bool) -> Result<Db, StorageError> {
        let mut open = self.state();
        if open.as_ref().is_some_and(Db::needs_reopen) {
            *open = None;
        }
        if let Some(db) = &*open {
            return Ok(db.clone());
        }
        let files = &*self.files;
        let file = file_name(self.summary.number);
        let unchecksummed =
            if may_repair { MissingChecksumPolicy::Store } else { MissingChecksumPolicy::KeepInMemory };
        let db = match open_read_only(files, &file, unchecksummed) {
            // Its process was killed before it closed the segment.
            Err(StorageError::Unclean { .. }) if may_repair => {
                repair(&self.files, self.summary.number)?;
                open_read_only(files, &file, unchecksummed)?
            }
            other => other?,
        };
        *open = Some(db.clone());
        Ok(db)
    }

    /// Drops a database that was opened for reading. Current readers keep it open.
    fn release(&self) {
        let mut open = self.state();
        if matches!(*open, Some(Db::ReadOnly(..))) {
            *open = None;
        }
    }

    /// Closes the segment cleanly if this process wrote it, or repairs it if a killed process did. Returns
    /// false if it cannot be closed yet because of a reader.
    pub(crate) fn close_or_repair(&self) -> Result<bool, StorageError> {
        let mut open = self.state();
        match open.take() {
            Some(Db::Writable(database, file_state)) if Arc::strong_count(&database) > 1 => {
                *open = Some(Db::Writable(database, file_state));
                Ok(false)
            }
            // New readers wait for the lock meanwhile.
            Some(Db::Writable(database, file_state)) => {
                close(&*self.files, self.summary.number, database, &file_state).map(|()| true)
            }
            read_only @ Some(Db::ReadOnly(..)) => {
                *open = read_only;
                Ok(true)
            }
            None => match open_read_only(
                &*self.files,
                &file_name(self.summary.number),
                MissingChecksumPolicy::Store,
            ) {
                Ok(_) => Ok(true),
                Err(StorageError::Unclean { .. }) => repair(&self.files, self.summary.number).map(|()| true),
                Err(error) => Err(error),
            },
        }
    }
}

/// Recently read older segments, the latest at the end.
#[derive(Debug, Default)]
struct Recent(Mutex<Vec<Weak<OlderSegment>>>);

impl Recent {
    fn touch(&self, older: &Arc<OlderSegment>) {
        let mut recent = self.0.lock();
        recent.retain(|other| other.strong_count() > 0 && !std::ptr::eq(other.as_ptr(), Arc::as_ptr(older)));
        recent.push(Arc::downgrade(older));
        if recent.len() > descriptors::segment_budget() {
            let oldest = recent.remove(0);
            if let Some(oldest) = oldest.upgrade() {
                oldest.release();
            }
        }
    }
}

/// The newest segment, which is always open.
#[derive(Clone, Debug)]
pub(crate) struct CurrentSegment {
    pub(crate) number: u64,
    pub(crate) db: Db,
}

/// The segments at one moment. None of their files is removed while the layout is held, so its holder can
/// keep reading.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// Declared before `files`, so that the database is closed before the directory's lock is released.
    pub(crate) current: CurrentSegment,
    /// Older segments, oldest first.
    pub(crate) older: Vec<Arc<OlderSegment>>,
    pub(crate) files: Arc<dyn Files>,
    /// Whether unclean segments may be repaired; false for offline readers.
    pub(crate) may_repair: bool,
    /// Whether to reopen older segments, so that they are read from disk and not from pages that other
    /// readers left in memory.
    reopens: bool,
    recent: Arc<Recent>,
}

/// The current layout, which the writer replaces.
pub(crate) type CurrentLayout = Arc<RwLock<Arc<Layout>>>;

impl Layout {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        current: CurrentSegment,
        older: &[Summary],
        may_repair: bool,
    ) -> Layout {
        let older =
            older.iter().map(|summary| Arc::new(OlderSegment::new(files.clone(), *summary, None))).collect();
        Layout { current, older, files, may_repair, reopens: false, recent: Arc::default() }
    }

    /// Returns a layout that reopens each older segment, for readers that check what is on the disk.
    pub(crate) fn without_cache(&self) -> Layout {
        Layout { reopens: true, ..self.clone() }
    }

    /// Returns the database of an older segment.
    pub(crate) fn open(&self, older: &Arc<OlderSegment>) -> Result<Db, StorageError> {
        let db = older.database(self.may_repair)?;
        self.recent.touch(older);
        match db {
            Db::ReadOnly(..) if self.reopens => {
                open_read_only(&*self.files, &file_name(older.summary.number), MissingChecksumPolicy::Store)
            }
            db => Ok(db),
        }
    }

    /// Returns the database of a segment.
    pub(crate) fn find(&self, number: u64) -> Result<Db, StorageError> {
        if number == self.current.number {
            return Ok(self.current.db.clone());
        }
        match self.older.iter().find(|older| older.summary.number == number) {
            Some(older) => self.open(older),
            None => Err(StorageError::file(&*self.files, &file_name(number), "it is not listed")),
        }
    }
}

pub(crate) fn layout(current: &CurrentLayout) -> Arc<Layout> {
    // The writer only replaces the pointer under this lock.
    current.read().clone()
}
