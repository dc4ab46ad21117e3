//! Writes a restored log as a draft in a data directory.

use super::ledger_file;
use crate::maintenance::checkpoints::Import;
use crate::storage::{self, Draft};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use synod_archive::{Completion, Error, HistoryFinder, Result, Sink, StreamVisitor};
use synod_log::history::{Content, HistoryFile, LocalCopy};
use synod_log::state_machine::Effect;
use synod_log::value::Checkpoint;
use synod_log::{Ballot, ClusterId, Genesis, MemberId, Slot, SystemState};

/// Limits of one read of the draft.
const PAGE_ENTRIES: usize = 4_096;
const PAGE_BYTES: usize = 4 << 20;

/// The log, history files and checkpoints of a new cluster, beside whatever the directory holds. All methods block.
pub struct DraftSink {
    dir: PathBuf,
    cluster: ClusterId,
    log: Option<Draft>,
    checkpoints: Import,
    /// The history file that is being received.
    import: Option<synod_files::history::Import>,
    /// The history files that this process has written or checked.
    verified: BTreeSet<Content>,
}

impl DraftSink {
    /// A sink for the log of `cluster` in `dir`. Removes an earlier draft unless it is resumable, and creates nothing yet.
    ///
    /// # Errors
    /// If an earlier draft cannot be removed.
    pub fn new(dir: &Path, cluster: ClusterId) -> Result<DraftSink> {
        if !storage::is_draft_resumable(dir) {
            storage::discard_draft(dir).map_err(Error::local)?;
        }
        HistoryFinder::remove_leftovers(&Draft::directory(dir)).map_err(history_error)?;
        Ok(DraftSink {
            dir: dir.to_owned(),
            cluster,
            log: None,
            import: None,
            verified: BTreeSet::new(),
            checkpoints: Import::new(&Draft::directory(dir)).map_err(checkpoint_error)?,
        })
    }

    fn log(&mut self) -> Result<&mut Draft> {
        self.log.as_mut().ok_or_else(|| Error::local("the restored log was not begun"))
    }

    /// Completes the draft for a new member with this name, and moves the other files into
    /// the directory. The caller then installs the draft. Returns the member's id.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn finish(self, completion: &Completion, name: &str) -> Result<MemberId> {
        let state = &completion.state;
        ledger_file::write(&self.dir, self.cluster, &completion.ledger).map_err(Error::local)?;
        let member = storage::random_member_id().map_err(Error::local)?;
        let log = self.log.ok_or_else(|| Error::local("the restored log was not begun"))?;
        log.finish(state, Ballot::ZERO, member, name).map_err(Error::local)?;
        self.checkpoints.move_to(&self.dir).map_err(checkpoint_error)?;
        move_history(&self.dir, &state.history().manifest.files).map_err(history_error)?;
        Ok(member)
    }
}

fn checkpoint_error(error: std::io::Error) -> Error {
    Error::Local(format!("a restored checkpoint cannot be written: {error}"))
}

fn history_error(error: impl std::fmt::Display) -> Error {
    Error::Local(format!("a restored history file cannot be written: {error}"))
}

/// A copy as a listing of the folder shows it.
fn content_of(file: &HistoryFile, copy: LocalCopy) -> Content {
    let evicted = if copy == LocalCopy::Tables { file.layout.data_bytes } else { 0 };
    Content { length: file.length.saturating_sub(evicted), digest: file.digest }
}

fn move_history(dir: &Path, files: &[HistoryFile]) -> std::io::Result<()> {
    for HistoryFile { digest, .. } in files {
        std::fs::create_dir_all(dir.join(synod_files::history::FOLDER))?;
        std::fs::rename(
            synod_files::history::path(&Draft::directory(dir), digest),
            synod_files::history::path(dir, digest),
        )?;
    }
    synod_files::history::folder(dir).sync()
}

impl Sink for DraftSink {
    fn begin(&mut self, genesis: &Genesis, state: &SystemState) -> Result<()> {
        self.log = None;
        self.log = Some(Draft::create(&self.dir, self.cluster, genesis, state).map_err(Error::local)?);
        Ok(())
    }

    fn push(&mut self, value: &Bytes, effect: &Effect, state: &SystemState) -> Result<()> {
        self.log()?.push(value, effect, state).map_err(Error::local)
    }

    fn visit_unsealed(&mut self, state: &SystemState, visitor: &mut dyn StreamVisitor) -> Result<()> {
        let reader = self.log()?.reader(state).map_err(Error::local)?;
        let mut next = state.history().manifest.sealed_through.next();
        while next <= state.last_index() {
            for logged in
                reader.entries(next, state.last_index(), PAGE_ENTRIES, PAGE_BYTES).map_err(Error::local)?
            {
                visitor.visit_entry(next, &logged.entry);
                next = next.next();
            }
        }
        Ok(())
    }

    fn history_directory(&self) -> Option<PathBuf> {
        Some(Draft::directory(&self.dir))
    }

    fn persist(&mut self, state: &SystemState) -> Result<()> {
        self.log()?.persist(state).map_err(Error::local)
    }

    fn resume(&mut self) -> Option<(Slot, SystemState)> {
        let resumed = Draft::resume(&self.dir, self.cluster);
        let (log, state) =
            resumed.inspect_err(|error| tracing::warn!(%error, "the restore starts over")).ok()??;
        tracing::info!(index = state.last_index().0, "found the draft of an earlier restore");
        Some((self.log.insert(log).trim_through(), state))
    }

    fn push_checkpoint(&mut self, checkpoint: &Checkpoint, offset: u64, bytes: &[u8]) -> Result<()> {
        self.checkpoints.push(checkpoint, offset, bytes).map_err(checkpoint_error)
    }

    fn retain_history<'a>(
        &mut self,
        mut files: Vec<(&'a HistoryFile, LocalCopy)>,
    ) -> Result<Vec<(&'a HistoryFile, LocalCopy)>> {
        let (draft, verified) = (Draft::directory(&self.dir), std::mem::take(&mut self.verified));
        self.import = None;
        synod_files::history::folder(&draft).remove_unfinished().map_err(history_error)?;
        for content in synod_files::history::list(&draft).map_err(history_error)? {
            let listed = files.iter().find(|(file, copy)| content_of(file, *copy) == content);
            if listed.is_some_and(|(file, _)| {
                verified.contains(&content) || synod_files::history::verify_any(&draft, file).is_ok()
            }) {
                self.verified.insert(content);
            } else {
                std::fs::remove_file(synod_files::history::path(&draft, &content.digest))
                    .map_err(history_error)?;
            }
        }
        files.retain(|(file, copy)| !self.verified.contains(&content_of(file, *copy)));
        Ok(files)
    }

    fn push_history(&mut self, file: &HistoryFile, copy: LocalCopy, offset: u64, bytes: &[u8]) -> Result<()> {
        let create = || synod_files::history::Import::create(&Draft::directory(&self.dir));
        let mut import =
            self.import.take().filter(|_| offset > 0).map_or_else(create, Ok).map_err(history_error)?;
        let content = content_of(file, copy);
        let skipped = (file.length - content.length).saturating_sub(offset).min(bytes.len() as u64);
        import.push(&bytes[skipped as usize..]).map_err(history_error)?;
        if import.length() < content.length {
            self.import = Some(import);
        } else {
            import.finish(file).map_err(history_error)?;
            self.verified.insert(content);
        }
        Ok(())
    }

    fn remove_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        self.checkpoints.remove(checkpoint).map_err(checkpoint_error)
    }
}
