//! How the file store reads and writes copies of history files.

use crate::maintenance::file_store::fetch::{Destination, Download};
use crate::maintenance::file_store::local::{self, LocalFile, Pacer};
use crate::maintenance::file_store::transfer;
use crate::replica::files::store::HistoryStore;
use crate::transport::Context;
use bytes::Bytes;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};
use synod_files::history::{self, Error, Import};
use synod_log::history::{Content, HistoryFile, LocalCopy};
use synod_log::{Digest, MemberId};
use synod_net::runtime::blocking::run_blocking;
use synod_proto::peer::v1::read_file_request::File;

const READ_BYTES: u64 = 512 << 10;

/// A whole or evicted file on this disk.
struct OpenCopy {
    store: HistoryStore,
    digest: Digest,
    path: PathBuf,
    file: fs::File,
    length: u64,
}

impl LocalFile for OpenCopy {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64) -> Option<Bytes> {
        let mut bytes = vec![0; READ_BYTES.min(self.length - offset) as usize];
        if let Err(error) = self.file.read_exact_at(&mut bytes, offset) {
            self.store.report(&self.digest, &Error::of_read(&self.path, error));
            return None;
        }
        Some(bytes.into())
    }

    fn report_damage(&self, why: &str) {
        self.store.report(&self.digest, &Error::Damaged { file: self.path.clone(), why: why.to_owned() });
    }
}

/// Opens a copy, even one that is known to be damaged. Blocks.
fn open(store: HistoryStore, digest: Digest) -> Result<Arc<dyn LocalFile>, Error> {
    let path = history::path(store.data_dir(), &digest);
    match fs::File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file))) {
        Ok((length, file)) => Ok(Arc::new(OpenCopy { store, digest, path, file, length })),
        Err(error) => {
            let error = Error::of_read(&path, error);
            store.report(&digest, &error);
            Err(error)
        }
    }
}

/// Opens a copy for a peer; `None` if it is missing, or known to be damaged. Blocks.
pub(crate) fn open_intact(store: HistoryStore, digest: Digest) -> io::Result<Option<Arc<dyn LocalFile>>> {
    if store.intact_length(&digest).is_none() {
        return Ok(None);
    }
    open(store, digest).map(Some).map_err(io::Error::other)
}

/// Returns the length of the copy on this disk if it is intact, and has it repaired otherwise.
pub(super) async fn verify(store: &HistoryStore, file: &HistoryFile, pacer: Option<&Pacer>) -> Option<u64> {
    let (store, digest) = (store.clone(), file.digest);
    let copy = run_blocking(move || open(store, digest)).await.ok()?;
    let length = copy.length();
    local::verify(copy, |content| history::is_intact(file, content), pacer).await.then_some(length)
}

/// A copy that is being received. It does not outlive its download, so that a purge finds no partial files.
pub(super) struct PartialCopy {
    store: HistoryStore,
    file: HistoryFile,
    /// `None` until the first bytes arrive.
    import: Option<Import>,
}

impl PartialCopy {
    fn take_import(&mut self) -> Result<Import, Error> {
        self.import.take().map_or_else(|| Import::create(self.store.data_dir()), Ok)
    }
}

impl Destination for PartialCopy {
    type Error = Error;

    fn resume(&mut self) -> Result<u64, Error> {
        Ok(self.import.as_ref().map_or(0, Import::length))
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.store.metrics().history_fetched_bytes.inc_by(bytes.len() as u64);
        let mut import = self.take_import()?;
        import.push(bytes)?;
        self.import = Some(import);
        Ok(())
    }

    fn commit(&mut self) -> Result<bool, Error> {
        let import = self.take_import()?;
        // A task may have written the whole file meanwhile, which its tables must not replace.
        if self.store.has(&self.file) {
            return Ok(true);
        }
        let length = import.length();
        match import.finish(&self.file) {
            Err(Error::Damaged { .. }) => return Ok(false),
            finished => finished?,
        }
        self.store.add(Content { length, ..self.file.content() });
        Ok(true)
    }
}

/// The length of a copy, which is the end of the file.
pub(super) fn length_of(file: &HistoryFile, copy: LocalCopy) -> u64 {
    if copy == LocalCopy::Whole { file.length } else { file.length - file.layout.data_bytes }
}

/// How a request to a peer names the file.
pub(super) fn to_proto(file: &HistoryFile) -> File {
    File::HistoryDigest(Bytes::copy_from_slice(&file.digest.0))
}

/// Prepares the download of a file or its tables into the store.
pub(super) fn begin_download(
    store: &HistoryStore,
    file: &HistoryFile,
    copy: LocalCopy,
) -> Download<PartialCopy> {
    Download::new(
        PartialCopy { store: store.clone(), file: file.clone(), import: None },
        length_of(file, copy),
    )
}

/// Fetches a file or its tables, and returns when the copy is durable. The error says why each peer has failed.
pub(crate) async fn fetch_from_peers(
    context: &Context,
    file: &HistoryFile,
    copy: LocalCopy,
) -> Result<(), String> {
    let download = begin_download(context.shared.handle().history_store(), file, copy);
    download.fetch_from_peers(context, to_proto(file), None).await.map_err(|error| error.to_string())
}

/// Whether a peer responds, and says that it does not have the whole file.
pub async fn confirm_no_copy(context: &Context, peer: MemberId, file: &HistoryFile) -> bool {
    let response = transfer::request(context, peer, to_proto(file), file.length).await;
    response.is_err_and(|status| status.code() == tonic::Code::NotFound)
}
