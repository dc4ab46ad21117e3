//! Runs a seal or a rewrite. Its outcome is a function of the task and the log's entries, so members can compare theirs.

use super::filter::Filter;
use super::garbage::is_worth_rewriting;
use super::key_digests::KeyDigests;
use super::manifest::{Content, HistoryFile, Layout, Manifest, RemoteCopy};
use super::storage::{Source, Storage};
use super::task::{FileFormat, Outcome, Removed, Task};
use crate::life_cycle::deletion::Tombstones;
use crate::model::terms::{TermHasher, name_digest};
use crate::types::Index;
use alloc::vec::Vec;

impl Task {
    /// Runs the task. `manifest` is that of a state which has the task, and `tombstones` has those up to [`Task::purge`].
    ///
    /// # Errors
    /// The first error of the storage.
    pub fn run<S: Storage>(
        &self,
        manifest: &Manifest,
        tombstones: &Tombstones,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Outcome, S::Error> {
        let sources = self.sources(manifest);
        if let [Source::File(file)] = sources[..]
            && let Some(outcome) = self.run_without_writing(file, manifest, tombstones, hasher, storage)?
        {
            return Ok(outcome);
        }
        let mut filter = Filter::new(self, manifest, tombstones, hasher, storage)?;
        let written = self.write_remaining(sources, &mut filter, hasher, storage)?;
        Ok(filter.finish(written))
    }

    /// The format of the file that it writes.
    pub fn file_format(&self) -> FileFormat {
        self.format.unwrap_or_default()
    }

    fn sources<'a>(&self, manifest: &'a Manifest) -> Vec<Source<'a>> {
        if self.seal.is_none() {
            return manifest.files_in(self.range).iter().map(Source::File).collect();
        }
        // Slots without entries are sealed too, so that they can be trimmed.
        let has_entries = self.range.after < self.range.through;
        if has_entries { Vec::from([Source::Slots(self.range)]) } else { Vec::new() }
    }

    /// Streams the sources through the filter into a new file. Writes no file if no entry remains.
    fn write_remaining<S: Storage>(
        &self,
        sources: Vec<Source<'_>>,
        filter: &mut Filter<'_>,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Option<(Content, Layout)>, S::Error> {
        let stored = sources.into_iter().flat_map(|source| storage.entries(source));
        let remaining = stored.filter_map(|read| match read {
            Ok((index, logged)) => filter.apply(index, logged).map(Ok),
            Err(error) => Some(Err(error)),
        });
        // Below format level 13, a member of 0.5.0 must be able to write the same file.
        let digests = KeyDigests::new(if self.format.is_some() { self.range.through } else { Index(0) });
        let mut remaining = digests.apply(remaining).peekable();
        if remaining.peek().is_none() {
            return Ok(None);
        }
        storage.write(self.range, self.file_format(), hasher, remaining).map(Some)
    }

    /// Tries to finish the rewrite of a single file without a new file, cheapest case first: the file is dropped unread, it stays
    /// unread, or it is read and nothing in it changes. Returns `None` if a new file must be written.
    fn run_without_writing<S: Storage>(
        &self,
        file: &HistoryFile,
        manifest: &Manifest,
        tombstones: &Tombstones,
        hasher: TermHasher,
        storage: &S,
    ) -> Result<Option<Outcome>, S::Error> {
        // A later file may have tombstones. If they were dropped unread, the entries that they hide would come back.
        let is_first_file = file.after == manifest.empty_through();
        if is_first_file && self.has_expired_whole(file) {
            return Ok(Some(Outcome {
                last_changed: file.through,
                last_expired_by_default: file.through,
                dropped_key: file.expiry.last_key,
                removed: Removed { last_released: file.through, is_unread: true, ..Removed::default() },
                ..Outcome::default()
            }));
        }

        let mut filter = Filter::new(self, manifest, tombstones, hasher, storage)?;
        if self.has_deleted_stream(file, tombstones, storage)? {
            return Ok(None);
        }
        // A stream that was deleted and purged may be erased later. Only the entries themselves still tell that they were in it.
        let may_redact = self.purge > file.after && file.expiry.has_former_tags;
        inject!(ErasureMissesDeletedStream, may_redact = false);
        let is_only_for_space = !self.is_expiry_due && !may_redact;
        if is_only_for_space && !filter.may_free_enough(file) {
            return Ok(Some(self.keep_unchanged(file, manifest)));
        }

        let mut freed = 0;
        for read in storage.entries(Source::File(file)) {
            let (index, logged) = read?;
            let bytes = logged.entry.size().max(1) as u64;
            let is_removed = filter.apply(index, logged).is_none();
            if is_removed || filter.last_changed() == index {
                freed += bytes;
                if !is_only_for_space || is_worth_rewriting(freed, file.entry_bytes) {
                    return Ok(None);
                }
            }
        }
        if freed > 0 {
            // The estimate was too high. The same entries must not make the file worth reading again.
            let mut file = file.clone();
            file.expiry.estimate.read_through = manifest.boundary_through(self.hidden.settled);
            return Ok(Some(self.keep_unchanged(&file, manifest)));
        }
        // The bytes stay, but the file gets a new `Expiry`, so that it is not due again at once.
        Ok(Some(filter.finish(Some((file.content(), file.layout)))))
    }

    /// The outcome that keeps a file, and only records that its streams were examined.
    fn keep_unchanged(&self, file: &HistoryFile, manifest: &Manifest) -> Outcome {
        // `remote` may change during the task, and members must report the same outcome. The commit restores it.
        let mut file = HistoryFile { remote: RemoteCopy::None, ..file.clone() };
        if file.expiry.streams_through.is_some() {
            file.expiry.streams_through = Some(manifest.boundary_through(self.hidden.settled));
            file.expiry.examined_at = self.liveness.now;
        }
        Outcome { file: Some(file), ..Outcome::default() }
    }

    /// Whether the manifest alone proves that nothing in the file must be kept.
    fn has_expired_whole(&self, file: &HistoryFile) -> bool {
        // Rules, streams, jobs and timers keep single entries, which only a read would find.
        if !self.has_only_default_retention || !self.queues.is_empty() || self.due_clock.is_some() {
            return false;
        }
        // A file that was never examined has no valid `last_key`.
        if file.expiry.rules_version.is_none() {
            return false;
        }
        if file.through > self.liveness.default_cutoff || file.through > self.reader_hold {
            return false;
        }
        let last_key = file.expiry.last_key;
        last_key == Index(0) || self.liveness.keep_for(last_key, self.deduplication_window).is_none()
    }

    /// Whether the file's dictionary lists a stream that this task purges.
    fn has_deleted_stream<S: Storage>(
        &self,
        file: &HistoryFile,
        tombstones: &Tombstones,
        storage: &S,
    ) -> Result<bool, S::Error> {
        if self.purge <= file.after {
            return Ok(false);
        }
        for stream in storage.streams(file, "") {
            if tombstones.ends(&name_digest(stream?.tag.as_bytes()), file.after, self.purge) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
