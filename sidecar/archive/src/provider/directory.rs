//! A local directory as an object store.
//!
//! It replaces the listings of [`LocalFileSystem`], which fail at the first foreign name that is no valid key, and leave
//! out a file whose metadata cannot be read. It also deletes the temporary files that a killed uploader leaves.

use crate::provider::foreign;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::{Path, PathPart};
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;
use synod_log::ClusterId;

/// Levels of directories that a listing enters: more than an archive has. The bound ends cycles of symbolic links.
const MAX_DEPTH: usize = 3;
/// An upload whose temporary file does not change for this long is abandoned. If it was only slow, it fails and is retried.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// The root of the file system.
#[derive(Debug)]
pub(crate) struct Directory(LocalFileSystem);

impl Directory {
    pub(crate) fn new() -> Directory {
        Directory(LocalFileSystem::new().with_fsync(true))
    }
}

impl std::fmt::Display for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A listing in progress.
#[derive(Default)]
struct Walk {
    /// Only later files are listed.
    offset: Path,
    objects: Vec<ObjectMeta>,
    /// The directories that were not entered.
    directories: Vec<Path>,
    /// The temporary files of uploads, which are named `OBJECT#NUMBER`.
    uploads: Vec<PathBuf>,
}

impl Walk {
    async fn run(prefix: Path, offset: Path, depth: usize) -> Result<Walk> {
        let walking = tokio::task::spawn_blocking(move || {
            let mut walk = Walk { offset, ..Walk::default() };
            walk.visit(&prefix, depth).map(|()| walk).map_err(|error| object_store::Error::Generic {
                store: "directory",
                source: format!("/{prefix} cannot be listed: {error}").into(),
            })
        });
        walking.await?
    }

    fn visit(&mut self, dir: &Path, depth: usize) -> io::Result<()> {
        let entries = match fs::read_dir(format!("/{dir}")) {
            // As in a bucket, the first upload creates it.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let Some(Ok(name)) = name.to_str().map(PathPart::parse) else {
                foreign::warn(&entry.path().to_string_lossy());
                continue;
            };
            if let Some((_, suffix)) = name.as_ref().rsplit_once('#') {
                if suffix.parse::<u32>().is_ok() {
                    self.uploads.push(entry.path());
                }
                continue;
            }
            let Err(error) = self.add(&entry, dir.clone().join(name.clone()), depth) else { continue };
            // A listing without an unreadable object would pass for a shorter archive, so only foreign entries are skipped.
            if !is_foreign(&entry, name.as_ref()) {
                return Err(io::Error::other(format!("{}: {error}", name.as_ref())));
            }
            foreign::warn(&entry.path().to_string_lossy());
        }
        Ok(())
    }

    fn add(&mut self, entry: &DirEntry, location: Path, depth: usize) -> io::Result<()> {
        // This saves a system call for most files, which matters on NFS.
        if location <= self.offset && entry.file_type().is_ok_and(|kind| kind.is_file()) {
            return Ok(());
        }
        let metadata = match fs::metadata(entry.path()) {
            // It was deleted since the directory was read.
            Err(error) if error.kind() == ErrorKind::NotFound && !entry.path().is_symlink() => return Ok(()),
            metadata => metadata?,
        };
        if metadata.is_dir() && depth > 0 {
            self.visit(&location, depth - 1)?;
        } else if metadata.is_dir() {
            self.directories.push(location);
        } else if metadata.is_file() && location > self.offset {
            let (last_modified, size) = (metadata.modified()?.into(), metadata.len());
            self.objects.push(ObjectMeta { location, last_modified, size, e_tag: None, version: None });
        }
        Ok(())
    }
}

/// Whether an unreadable entry is no part of an archive: a name like `lost+found`, or a broken link that does not stand for
/// a whole archive.
fn is_foreign(entry: &DirEntry, name: &str) -> bool {
    let is_broken_link = entry.path().is_symlink() && !entry.path().exists();
    let has_foreign_name = !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    has_foreign_name || (is_broken_link && name.parse::<ClusterId>().is_err())
}

/// Deletes the temporary files of abandoned uploads below `root`. No listing shows them, so expiry would leave them forever,
/// with entries that were erased since. Returns at once if there is no temporary file.
///
/// The files are observed twice, because the clock of a file server may differ from this machine's.
pub(crate) async fn delete_abandoned_uploads(root: Path) -> Result<()> {
    let uploads = Walk::run(root, Path::default(), MAX_DEPTH).await?.uploads;
    if uploads.is_empty() {
        return Ok(());
    }
    let version = |file: &PathBuf| {
        let metadata = fs::symlink_metadata(file).ok().filter(fs::Metadata::is_file)?;
        Some((metadata.len(), metadata.modified().ok()?))
    };
    let observe = move || Vec::from_iter(uploads.into_iter().map(|file| (version(&file), file)));
    let observed = tokio::task::spawn_blocking(observe).await?;
    tokio::time::sleep(ABANDONED_AFTER).await;
    let delete = move || {
        for (before, file) in observed {
            let is_abandoned = before.is_some() && version(&file) == before;
            if is_abandoned
                && let Err(error) = fs::remove_file(&file)
                && error.kind() != ErrorKind::NotFound
            {
                let source = format!("{} cannot be deleted: {error}", file.display()).into();
                return Err(object_store::Error::Generic { store: "directory", source });
            }
        }
        Ok(())
    };
    tokio::task::spawn_blocking(delete).await?
}

#[async_trait::async_trait]
impl ObjectStore for Directory {
    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let walk = Walk::run(prefix.cloned().unwrap_or_default(), offset.clone(), MAX_DEPTH);
        stream::once(walk).map_ok(|walk| stream::iter(walk.objects).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let walk = Walk::run(prefix.cloned().unwrap_or_default(), Path::default(), 0).await?;
        Ok(ListResult {
            common_prefixes: walk.directories,
            objects: walk.objects,
            extensions: http::Extensions::new(),
        })
    }

    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.0.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(locations)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}
