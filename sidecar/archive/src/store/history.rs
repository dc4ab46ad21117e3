//! History files in an archive: whole and ranged reads, verification, copies and repair (docs: design/backup.md).

use crate::error::{Error, Result};
use crate::objects::frames::{FRAME_BYTES, FrameCodec, frames_of, object_bytes, stored_range};
use crate::objects::names::{CheckpointPart, Name, as_checkpoint};
use crate::store::archive::Archive;
use crate::store::catalog::ObjectInfo;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use synod_log::Genesis;
use synod_log::history::HistoryFile;

/// Number of requests in flight for the sizes of one file's parts.
const CONCURRENT_HEADS: usize = 8;
const BAD_FRAME: &str = "it fails its checksum, or belongs to another file";

pub(crate) fn parts(file: &HistoryFile) -> impl Iterator<Item = CheckpointPart> + use<> {
    CheckpointPart::all(as_checkpoint(file))
}

impl Archive {
    pub(crate) async fn put_history_part(
        &self,
        file: &HistoryFile,
        part: CheckpointPart,
        content: Bytes,
    ) -> Result<ObjectInfo> {
        let object = FrameCodec::new(file, self.is_encrypted())?.encode(part.bytes().start, &content)?;
        drop(content);
        self.put_object(Name::History(file.version, part), object.into()).await
    }

    pub(crate) async fn get_history_part(&self, file: &HistoryFile, part: CheckpointPart) -> Result<Bytes> {
        let name = Name::History(file.version, part);
        let (object, codec) = (self.fetch(name).await?, FrameCodec::new(file, self.is_encrypted())?);
        let content = frames_of(&object).and_then(|frames| codec.decode(part.bytes(), frames));
        content.map(Bytes::from).ok_or_else(|| self.damaged(name, BAD_FRAME))
    }

    /// Checks a part without the key of its file.
    pub(crate) async fn check_history_object(&self, name: Name) -> Result<()> {
        frames_of(&self.fetch(name).await?).map(drop).ok_or_else(|| self.damaged(name, BAD_FRAME))
    }

    /// Passes the parts of a history file to `each` with their offsets; the last one only if the digest matches.
    ///
    /// # Errors
    /// If the store fails, a part is missing or damaged, or `each` fails.
    pub async fn get_history_file(
        &self,
        file: &HistoryFile,
        each: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let get = |part| self.get_history_part(file, part);
        self.get_parts(as_checkpoint(file), |part| Name::History(file.version, part), get, each).await
    }

    /// Reads these bytes of a file, with one concurrent request for each part of 8 MiB that they touch.
    ///
    /// # Errors
    /// If the store fails, the bytes are missing or damaged, or they are beyond the file.
    pub async fn read_history(&self, file: &HistoryFile, bytes: Range<u64>) -> Result<Bytes> {
        if bytes.end > file.length {
            return Err(Error::Local(format!("the history file {} has no byte {}", file.range(), bytes.end)));
        }
        let mut reads = Vec::new();
        for part in parts(file) {
            let shared = bytes.start.max(part.bytes().start)..bytes.end.min(part.bytes().end);
            if !shared.is_empty() {
                reads.push(self.read_within(file, part, shared));
            }
        }
        let pieces = futures::future::try_join_all(reads).await?;
        Ok(if let [only] = &pieces[..] { only.clone() } else { pieces.concat().into() })
    }

    async fn read_within(
        &self,
        file: &HistoryFile,
        part: CheckpointPart,
        bytes: Range<u64>,
    ) -> Result<Bytes> {
        let (name, whole) = (Name::History(file.version, part), part.bytes());
        debug_assert!(
            whole.start <= bytes.start && bytes.end <= whole.end,
            "{bytes:?} is not within {whole:?}"
        );
        // Only whole frames can be authenticated.
        let start = bytes.start - bytes.start % FRAME_BYTES;
        let end = bytes.end.next_multiple_of(FRAME_BYTES).min(whole.end);
        let fetched = self.fetch_range(name, stored_range(start - whole.start..end - whole.start)).await;
        // The library has no kind of error for a range beyond the end of a truncated object.
        if matches!(&fetched, Err(Error::Store(why)) if why.to_lowercase().contains("range")) {
            self.confirm_part(file, part).await?;
        }
        let content = FrameCodec::new(file, self.is_encrypted())?.decode(start..end, &fetched?);
        let content = Bytes::from(content.ok_or_else(|| self.damaged(name, BAD_FRAME))?);
        Ok(content.slice((bytes.start - start) as usize..(bytes.end - start) as usize))
    }

    /// Like [`Archive::read_history`], but takes what this archive has lost or not yet copied from another one in its directory.
    ///
    /// # Errors
    /// If the store fails; or else this archive's error, if no other has the bytes.
    pub async fn find_history(&self, file: &HistoryFile, bytes: Range<u64>) -> Result<Bytes> {
        let own_error = match self.read_history(file, bytes.clone()).await {
            Err(error) if error.is_of_one_object() => error,
            read => return read,
        };
        let clusters = match self.repository().clusters().await {
            // The credentials may cover only this log's own directory.
            Err(Error::Denied(_)) => Vec::new(),
            listed => listed?,
        };
        for cluster in clusters {
            if cluster != self.cluster() {
                match self.repository().archive(cluster).read_history(file, bytes.clone()).await {
                    Err(error) if error.is_of_one_object() => {}
                    read => return read,
                }
            }
        }
        Err(own_error)
    }

    /// Like [`Archive::get_history_file`], with the fallback of [`Archive::find_history`].
    pub(crate) async fn find_history_file(
        &self,
        file: &HistoryFile,
        each: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let find = |part: CheckpointPart| self.find_history(file, part.bytes());
        self.get_parts(as_checkpoint(file), |part| Name::History(file.version, part), find, each).await
    }

    /// Whether a restored or recovered log has come from this directory: it has one of the `evicted` files, or the archive of an
    /// ancestor. Otherwise a missing file is a sign of a wrong URL, not of a loss.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn is_beside_ancestor(
        &self,
        genesis: &Genesis,
        evicted: impl Iterator<Item = &HistoryFile>,
    ) -> Result<bool> {
        for file in evicted {
            match self.find_history(file, 0..1).await {
                Err(error) if error.is_of_one_object() => {}
                found => return found.map(|_| true),
            }
        }
        for cluster in self.repository().clusters().await? {
            if cluster == self.cluster() {
                continue;
            }
            let other = self.repository().archive(cluster);
            let catalog = other.list().await?;
            // A restore or recovery changes the cluster id in the genesis, but keeps the random ids of its members.
            if let Ok(found) = other.get_genesis(&catalog).await
                && found.members == genesis.members
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn confirm_part(&self, file: &HistoryFile, part: CheckpointPart) -> Result<()> {
        let (name, bytes) = (Name::History(file.version, part), part.bytes());
        let has_size = self.size(name).await? == object_bytes(bytes.end - bytes.start);
        if has_size { Ok(()) } else { Err(self.damaged(name, "it has the wrong size")) }
    }

    /// Checks that every part of a file exists with the right size, without reading it.
    ///
    /// # Errors
    /// If one does not, or the store fails.
    pub async fn confirm_history(&self, file: &HistoryFile) -> Result<()> {
        let checks: Vec<_> = parts(file).map(|part| self.confirm_part(file, part)).collect();
        futures::stream::iter(checks).buffer_unordered(CONCURRENT_HEADS).try_collect().await
    }

    /// Reads a file back, and returns whether it is complete and matches its digest.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn is_history_intact(&self, file: &HistoryFile) -> Result<bool> {
        match self.get_history_file(file, |_, _| Ok(())).await {
            Err(error) if error.is_of_one_object() => Ok(false),
            read => read.map(|()| true),
        }
    }

    /// Replaces each missing or damaged part of a file that another archive in the directory has.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn repair_history_from_others(&self, file: &HistoryFile) -> Result<()> {
        for part in parts(file) {
            match self.get_history_part(file, part).await {
                Ok(_) => continue,
                Err(error) if error.is_of_one_object() => {}
                Err(error) => return Err(error),
            }
            let content = match self.find_history(file, part.bytes()).await {
                // No archive has this part. The others are still worth repairing.
                Err(error) if error.is_of_one_object() => continue,
                found => found?,
            };
            self.put_history_part(file, part, content).await?;
        }
        Ok(())
    }
}
