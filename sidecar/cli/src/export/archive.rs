//! Reads an archive as a client reads the log. One history file at a time is on the local disk, so the log may have any size.

use super::dataset::{Dataset, Extent, Report};
use anyhow::{Context, bail, ensure};
use std::time::{Duration, UNIX_EPOCH};
use synod_archive::{Archive, Error, Repository, Tail};
use synod_client::{Entry, Tombstone};
use synod_files::history::{Cache, Direction, FileReader, Import};
use synod_log::deletion::Tombstones;
use synod_log::history::{HistoryFile, LocalCopy, Range};
use synod_log::value::{LogEntry, SystemEntryKind};
use synod_log::{Index, SystemState};
use tempfile::TempDir;

pub(super) async fn export(
    archive: &Archive,
    to: Repository,
    file_bytes: u64,
    retained_only: bool,
) -> anyhow::Result<Report> {
    let tail = synod_archive::read_tail(archive).await?;
    check_no_later_erasures(archive, &tail.state).await?;
    let (manifest, through) = (&tail.state.history().manifest, tail.state.last_index());
    let extent = Extent { log: archive.cluster(), first: manifest.empty_through().next().0, last: through.0 };
    let mut dataset = Dataset::open(to, extent, file_bytes).await?;
    let after = Index(dataset.exported()).min(through);
    let lost = tail.state.history().removals.gaps.unaccepted_loss;
    ensure!(
        retained_only || lost <= after,
        "entries up to index {} were lost with a history file: --retained-only exports what remains",
        lost.0
    );
    dataset.check_purge(tail.state.history().last_purged_tombstone().0, retained_only).await?;
    let tombstones = find_tombstones(archive, &tail, after).await?;
    let mut push = async |(index, LogEntry { time, entry }): (Index, LogEntry)| {
        let Some(entry) = tombstones.view(index, entry).filter(|entry| index > after && !entry.is_system())
        else {
            return Ok(());
        };
        let is_full = dataset.push(&client_entry(index, LogEntry { time, entry }))?;
        if is_full { dataset.store_file().await } else { Ok(()) }
    };
    for file in manifest.files_in(Range { after, through }) {
        let (reader, _dir) = download(archive, file, LocalCopy::Whole).await?;
        for read in reader.entries(after.next()..=file.through, Direction::Forward) {
            push(read?).await?;
        }
    }
    for entry in tail.unsealed {
        push(entry).await?;
    }
    dataset.finish().await
}

/// A restore repeats the erasures of the logs that have taken over, and an export must not be a way around that.
pub(super) async fn check_no_later_erasures(archive: &Archive, state: &SystemState) -> anyhow::Result<()> {
    let Some(why) = synod_archive::explain_later_erasures(archive, state).await? else { return Ok(()) };
    bail!(
        "an export of the log {} might have erased data, because {why}. Export the newest log instead, or restore this one, which \
         repeats the erasures, and export the result",
        archive.cluster()
    )
}

/// The deletions that hide entries after `after`, and that the files do not reflect yet.
async fn find_tombstones(archive: &Archive, tail: &Tail, after: Index) -> anyhow::Result<Tombstones> {
    let (history, mut tombstones) = (tail.state.history(), Tombstones::default());
    tail.unsealed.iter().for_each(|(index, logged)| tombstones.add(*index, &logged.entry));
    let range = Range { after: after.max(history.manifest.purged_through), through: history.deletions.last };
    if range.after >= range.through {
        return Ok(tombstones);
    }
    for file in history.manifest.files_in(range) {
        let (reader, _dir) = download(archive, file, LocalCopy::Tables).await?;
        for read in reader.tombstones(range.through) {
            let (index, entry) = read?;
            tombstones.add(index, &entry);
        }
    }
    Ok(tombstones)
}

/// The reader works for as long as the directory exists.
pub(super) async fn download(
    archive: &Archive,
    file: &HistoryFile,
    copy: LocalCopy,
) -> anyhow::Result<(FileReader, TempDir)> {
    // Only for this user, because the file is decrypted.
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let dir = tempfile::Builder::new().prefix("synod-export-").permissions(private).tempdir();
    let dir = dir.context("set TMPDIR to a writable directory")?;
    let mut import = Import::create(dir.path())?;
    let mut push = |bytes: &[u8]| import.push(bytes).map_err(Error::local);
    let downloaded = if copy == LocalCopy::Whole {
        archive.get_history_file(file, |_, bytes| push(bytes)).await
    } else {
        archive.read_history(file, file.layout.data_bytes..file.length).await.and_then(|bytes| push(&bytes))
    };
    downloaded.with_context(|| format!("entries {} cannot be read", file.range()))?;
    import.finish(file)?;
    Ok((FileReader::open(dir.path(), &file.digest, &Cache::default())?, dir))
}

fn client_entry(index: Index, LogEntry { time, entry }: LogEntry) -> Entry {
    let mut converted = Entry::new(index.0, entry.payload.clone());
    converted.time = time.map(|time| UNIX_EPOCH + Duration::from_micros(time.0));
    converted.due_time = entry.due_time().map(|time| UNIX_EPOCH + Duration::from_micros(time.0));
    converted.event_type = entry.event_type().map(str::to_owned);
    converted.tags = entry.tags().map(str::to_owned).collect();
    converted.headers = entry.headers();
    converted.grant = entry.grant.as_deref().cloned();
    converted.redacted = entry.system_kind() == Some(SystemEntryKind::Redacted);
    converted.tombstone = match entry.system_kind() {
        Some(SystemEntryKind::Delete) => Some(Tombstone::Delete),
        Some(SystemEntryKind::Erase) => Some(Tombstone::Erase),
        Some(SystemEntryKind::Idle) => Some(Tombstone::Idle),
        Some(
            SystemEntryKind::Redacted
            | SystemEntryKind::KeyOnly
            | SystemEntryKind::Withdrawal
            | SystemEntryKind::Redaction,
        )
        | None => None,
    };
    converted
}
