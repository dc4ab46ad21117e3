//! An in-memory disk for the real storage engine, which can be recorded, made to fail, and damaged: for the
//! simulator's runs on real files, and for the tests of the storage engine.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use synod_storage::{Files, RandomAccessFile};

/// What Linux returns if a disk cannot read a sector: `EIO`.
const INPUT_OUTPUT_ERROR: i32 = 5;
/// On a full disk, a segment that exists can grow to this length. That stands for the reserve of a real member.
const FULL_SEGMENT_BYTES: u64 = 1 << 20;

/// An operation on the disk. Files keep their number; their names depend on the directory.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Creates an empty file.
    Create {
        /// Its number.
        file: usize,
        /// Its name.
        name: String,
    },
    /// Renames a file, and replaces an existing one with the new name.
    Rename {
        /// The old name.
        from: String,
        /// The new one.
        to: String,
    },
    /// Removes a name.
    Remove {
        /// The name.
        name: String,
    },
    /// Makes all earlier creations, renames and removals durable.
    SyncDirectory,
    /// Writes bytes to a file.
    Write {
        /// The number of the file.
        file: usize,
        /// The offset of the first byte.
        offset: u64,
        /// The bytes.
        data: Vec<u8>,
    },
    /// Changes the length of a file.
    SetLength {
        /// The number of the file.
        file: usize,
        /// The new length in bytes.
        length: u64,
    },
    /// Makes all earlier writes to a file durable.
    Sync {
        /// The number of the file.
        file: usize,
    },
}

/// The contents of a disk: names, and the bytes of each file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// The number of the file with each name.
    pub names: BTreeMap<String, usize>,
    /// The bytes of each file, shared between images so that copies are cheap.
    pub files: BTreeMap<usize, Arc<Vec<u8>>>,
}

impl Image {
    fn max_length_when_full(&self, file: usize) -> u64 {
        let length = self.files[&file].len() as u64;
        let is_segment = self.names.iter().any(|(name, number)| *number == file && name.ends_with(".redb"));
        if is_segment { length.max(FULL_SEGMENT_BYTES) } else { length }
    }

    /// The bytes of a file, for changes.
    pub fn bytes_mut(&mut self, file: usize) -> &mut Vec<u8> {
        Arc::make_mut(self.files.entry(file).or_default())
    }

    /// Removes files without a name, because no process has them open.
    pub fn drop_unlinked_files(&mut self) {
        let names = &self.names;
        self.files.retain(|file, _| names.values().any(|named| named == file));
    }

    /// Applies an operation.
    pub fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::Create { file, name } => {
                // Its bytes may have been synced before its name.
                self.files.entry(*file).or_default();
                self.names.insert(name.clone(), *file);
            }
            Operation::Rename { from, to } => {
                // If the file's creation was lost, there is no name to change.
                if let Some(file) = self.names.remove(from) {
                    self.names.insert(to.clone(), file);
                }
            }
            Operation::Remove { name } => drop(self.names.remove(name)),
            Operation::Write { file, offset, data } => {
                let (from, to) = (*offset as usize, *offset as usize + data.len());
                let bytes = self.bytes_mut(*file);
                // If a longer length was lost, a write after the end extends the file, as in a file system.
                bytes.resize(bytes.len().max(to), 0);
                bytes[from..to].copy_from_slice(data);
            }
            Operation::SetLength { file, length } => {
                self.bytes_mut(*file).resize(*length as usize, 0);
            }
            Operation::Sync { .. } | Operation::SyncDirectory => {}
        }
    }

    /// The bytes of the file with this name, for changes.
    pub fn named_file_mut(&mut self, name: &str) -> &mut Vec<u8> {
        self.bytes_mut(self.names[name])
    }
}

/// The contents of a disk, and its behaviour.
#[derive(Debug, Default)]
pub struct Medium {
    /// The contents.
    pub image: Image,
    /// All operations, if they are recorded.
    pub recorded: Option<Vec<Operation>>,
    /// Number of operations so far.
    pub operation_count: usize,
    /// This operation and all later ones fail.
    pub fails_at: Option<usize>,
    /// Only this operation fails.
    pub fails_once_at: Option<usize>,
    /// A byte, by file and offset, whose sector cannot be read.
    pub unreadable: Option<(usize, usize)>,
    /// Whether files cannot grow for lack of space, except for a small segment that exists.
    pub full: bool,
    /// Whether there is no space for any write.
    pub out_of_space: bool,
    /// Duration of each sync.
    pub sync_latency: Duration,
    /// Whether syncs hang.
    pub syncs_hang: bool,
    /// Number of syncs that hang.
    pub waiting: usize,
}

/// An in-memory disk.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Medium>>);

/// An open file on the disk.
#[derive(Debug)]
struct OpenFile {
    disk: Disk,
    file: usize,
}

impl Disk {
    /// Returns a disk with the contents `image`.
    pub fn with(image: Image) -> Disk {
        Disk(Arc::new(Mutex::new(Medium { image, ..Medium::default() })))
    }

    /// Returns the same disk for the storage engine.
    pub fn files(&self) -> Arc<dyn Files> {
        Arc::new(self.clone())
    }

    /// Waits as long as a sync takes.
    fn wait(&self) {
        let latency = self.medium().sync_latency;
        if !latency.is_zero() {
            std::thread::sleep(latency);
        }
        self.medium().waiting += 1;
        while self.medium().syncs_hang {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.medium().waiting -= 1;
    }

    /// The contents of the disk, and its behaviour.
    pub fn medium(&self) -> MutexGuard<'_, Medium> {
        self.0.lock()
    }

    fn execute(&self, operation: Operation) -> io::Result<()> {
        if matches!(operation, Operation::Sync { .. }) {
            self.wait();
        }
        let mut medium = self.medium();
        let number = medium.operation_count;
        medium.operation_count += 1;
        if medium.fails_at.is_some_and(|at| number >= at) || medium.fails_once_at == Some(number) {
            return Err(io::Error::other("the disk fails"));
        }
        if medium.full
            && let Operation::SetLength { file, length } = &operation
            && *length > medium.image.max_length_when_full(*file)
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if medium.out_of_space && matches!(operation, Operation::Write { .. } | Operation::Create { .. }) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        medium.image.apply(&operation);
        if let Some(recorded) = &mut medium.recorded {
            recorded.push(operation);
        }
        Ok(())
    }
}

impl Files for Disk {
    fn path(&self) -> &Path {
        Path::new("(a disk in memory)")
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.medium().image.names.keys().cloned().collect())
    }

    fn open(&self, name: &str, _write: bool) -> io::Result<Box<dyn RandomAccessFile>> {
        let file = self.medium().image.names.get(name).copied().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(OpenFile { disk: self.clone(), file }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn RandomAccessFile>> {
        let file = self.medium().image.files.keys().last().map_or(0, |last| last + 1);
        self.execute(Operation::Create { file, name: name.to_owned() })?;
        Ok(Box::new(OpenFile { disk: self.clone(), file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.execute(Operation::Rename { from: from.to_owned(), to: to.to_owned() })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.execute(Operation::Remove { name: name.to_owned() })
    }

    fn sync(&self) -> io::Result<()> {
        self.execute(Operation::SyncDirectory)
    }
}

impl RandomAccessFile for OpenFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.medium().image.files[&self.file].len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let medium = self.disk.medium();
        let from = offset as usize;
        if medium
            .unreadable
            .is_some_and(|(file, at)| file == self.file && (from..from + out.len()).contains(&at))
        {
            return Err(io::Error::from_raw_os_error(INPUT_OUTPUT_ERROR));
        }
        let found = medium.image.files[&self.file].get(from..from + out.len());
        out.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.disk.execute(Operation::SetLength { file: self.file, length })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.execute(Operation::Sync { file: self.file })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.disk.execute(Operation::Write { file: self.file, offset, data: data.to_vec() })
    }
}

fn is_directory_operation(operation: &Operation) -> bool {
    matches!(operation, Operation::Create { .. } | Operation::Rename { .. } | Operation::Remove { .. })
}

/// The durable contents of a disk, and the later operations.
#[derive(Debug, Default)]
pub struct PageCache {
    /// The durable contents.
    pub synced: Image,
    /// Operations that are not durable yet, in order.
    pub unsynced: Vec<Operation>,
}

impl PageCache {
    /// Records an operation.
    pub fn record(&mut self, operation: &Operation) {
        let is_flushed = |unsynced: &Operation| match (operation, unsynced) {
            (Operation::SyncDirectory, unsynced) => is_directory_operation(unsynced),
            (
                Operation::Sync { file },
                Operation::Write { file: other, .. } | Operation::SetLength { file: other, .. },
            ) => file == other,
            _ => false,
        };
        if matches!(operation, Operation::Sync { .. } | Operation::SyncDirectory) {
            for operation in self.unsynced.extract_if(.., |unsynced| is_flushed(unsynced)) {
                self.synced.apply(&operation);
            }
        } else {
            self.unsynced.push(operation.clone());
        }
    }

    /// Returns contents that a power cut may leave: everything synced, with some of the later operations.
    pub fn power_cut_images(&self) -> Vec<(&'static str, Image)> {
        let with = |operations: &mut dyn Iterator<Item = &Operation>| {
            let mut image = self.synced.clone();
            operations.for_each(|operation| image.apply(operation));
            image
        };
        let unsynced = &self.unsynced;
        let mut images = vec![("lost", self.synced.clone())];
        if let Some((last, before)) = unsynced.split_last() {
            images.push(("kept", with(&mut unsynced.iter())));
            if let Operation::Write { file, offset, data } = last {
                let half =
                    Operation::Write { file: *file, offset: *offset, data: data[..data.len() / 2].to_vec() };
                images.push(("torn", with(&mut before.iter().chain([&half]))));
            }
            if unsynced.len() > 1 {
                images.push(("reordered, the last alone", with(&mut [last].into_iter())));
                images.push(("reordered, every second", with(&mut unsynced.iter().skip(1).step_by(2))));
            }
            if unsynced.iter().any(is_directory_operation) && !unsynced.iter().all(is_directory_operation) {
                let names = with(&mut unsynced.iter().filter(|unsynced| is_directory_operation(unsynced)));
                images.push(("reordered, names alone", names));
                let bytes = with(&mut unsynced.iter().filter(|unsynced| !is_directory_operation(unsynced)));
                images.push(("reordered, bytes alone", bytes));
            }
        }
        images
    }
}
