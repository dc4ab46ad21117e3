//! `inspect`, `fsck`, `export` and `recover`: data directories that no process holds.

use super::connect::print_json;
use super::failure::print_line;
use super::{AlreadyReported, Format, status};
use anyhow::{Context, bail};
use clap::Args;
use comfy_table::presets;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use synod_log::history::{Manifest, Range, Source, Storage};
use synod_log::state_machine::SystemState;
use synod_log::value::LogEntry;
use synod_member::replica::entry_messages;
use synod_paxos::{Ballot, DurableState, Index};
use synod_proto::json::Json;

use synod_member::maintenance::checkpoints::{self, Integrity};
use synod_member::maintenance::sealing::{self, Disks};
use synod_member::storage::{self, CheckReport, Offline, SegmentFile, SlotRecords, StorageError};

#[derive(Clone, Debug, Args)]
pub(super) struct Directory {
    /// The member's data directory. The member must be stopped; nothing is written to it.
    pub(super) dir: PathBuf,
    /// Make a copy in this empty directory and read that: needed after a member was killed.
    #[arg(long, value_name = "DIR")]
    pub(super) copy_to: Option<PathBuf>,
}

impl Directory {
    fn open(&self) -> anyhow::Result<Offline> {
        let offline = self.open_or_copy()?;
        // Other damage is for the command itself to report.
        if let Ok(Some(gap)) = offline.wal_gap() {
            eprintln!("warning: {gap}");
        }
        Ok(offline)
    }

    pub(super) fn open_or_copy(&self) -> anyhow::Result<Offline> {
        let Some(to) = &self.copy_to else { return Ok(Offline::open(&self.dir, None)?) };
        // Fail before the copy, which may take minutes.
        if let Err(error @ (StorageError::InUse { .. } | StorageError::Missing { .. })) =
            Offline::open(&self.dir, None)
        {
            return Err(error.into());
        }
        storage::check_empty(to)?;
        // The log comes last: with it, the copy is a member.
        checkpoints::copy_all(&self.dir, to).with_context(|| {
            format!("the checkpoints of {} cannot be copied to {}", self.dir.display(), to.display())
        })?;
        sealing::copy_all(&self.dir, to)
            .with_context(|| format!("the history cannot be copied to {}", to.display()))?;
        Ok(Offline::open(&self.dir, Some(to))?)
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct InspectOptions {
    #[command(flatten)]
    directory: Directory,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

pub(super) struct ExportOptions {
    pub(super) directory: Directory,
    /// The first index to print.
    pub(super) from: u64,
}

#[derive(Debug, Serialize)]
struct InspectReport {
    member: String,
    starts: u64,
    writes: u64,
    cluster_id: Option<String>,
    state: String,
    promised: String,
    trim_through: u64,
    applied: u64,
    chosen_through: u64,
    rows: u64,
    first_index: Option<u64>,
    last_index: Option<u64>,
    recoveries: u32,
    settings_version: Option<u64>,
    configuration: Option<ConfigurationJson>,
    sessions: usize,
    snapshots: Vec<u64>,
    segments: Vec<Segment>,
    history_files: usize,
    history_bytes: u64,
    remote_history_files: usize,
}

#[derive(Debug, Serialize)]
struct Segment {
    file: String,
    first_slot: Option<u64>,
    last_slot: Option<u64>,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct ConfigurationJson {
    version: u64,
    voters: BTreeMap<String, String>,
    learners: BTreeMap<String, String>,
}

fn format_ballot(ballot: Ballot) -> String {
    if ballot == Ballot::ZERO { "none".to_owned() } else { ballot.to_string() }
}

fn state_name(state: &DurableState) -> String {
    match (&state.quarantined, &state.tombstone) {
        (Some(why), _) => format!("quarantined: {why}"),
        (None, Some((version, _))) => format!("removed by configuration {version}"),
        (None, None) if state.genesis.is_some() => "a member".to_owned(),
        (None, None) if state.joined.is_some() => "joining".to_owned(),
        (None, None) => "belongs to no cluster".to_owned(),
    }
}

/// The state as it was written last, or where the log begins; none before a genesis is known.
pub(super) fn stored_system(state: &DurableState) -> anyhow::Result<Option<SystemState>> {
    match (&state.genesis, state.system.is_empty()) {
        (_, false) => {
            Ok(Some(SystemState::decode(state.system.clone()).context("the system state is damaged")?))
        }
        (genesis, true) => Ok(genesis.as_ref().map(SystemState::new)),
    }
}

/// The first and the last index in history files and slots.
fn entry_span(offline: &Offline, manifest: &Manifest) -> anyhow::Result<Option<(Index, Index)>> {
    let slots = offline.span()?;
    let last = slots.map_or(manifest.sealed_through, |(_, last)| last.max(manifest.sealed_through));
    Ok(manifest.files.first().map(|oldest| (oldest.after.next(), last)).or(slots))
}

fn inspect_report(offline: &Offline) -> anyhow::Result<InspectReport> {
    let state = offline.state(SlotRecords::None)?;
    let system = stored_system(&state)?;
    let chosen = offline.state(SlotRecords::AboveApplied).ok().and_then(|state| system_at_chosen(&state));
    let manifest = chosen.map(|system| system.history().manifest.clone()).unwrap_or_default();
    let span = entry_span(offline, &manifest)?;
    let configuration = system.as_ref().map(|system| {
        let latest = system.configurations().latest();
        let named = |voter| {
            let members = latest.members.iter().filter(|(_, m)| m.voter == voter);
            members.map(|(id, member)| (id.to_string(), member.name.clone())).collect()
        };
        ConfigurationJson { version: latest.version, voters: named(true), learners: named(false) }
    });
    Ok(InspectReport {
        member: state.member.to_string(),
        starts: state.incarnation.0,
        writes: state.written.0,
        cluster_id: state.genesis.as_ref().map(|genesis| genesis.cluster.to_string()),
        state: state_name(&state),
        promised: format_ballot(state.promised),
        trim_through: state.trim_through.0,
        applied: state.applied.0,
        chosen_through: state.chosen_through.0,
        rows: offline.record_count()?,
        first_index: span.map(|(first, _)| first.0),
        last_index: span.map(|(_, last)| last.0),
        recoveries: system.as_ref().map_or(0, |system| system.recoveries()),
        settings_version: system.as_ref().map(|system| system.settings().version),
        configuration,
        sessions: system.as_ref().map_or(0, |system| system.sessions().open_session_count()),
        snapshots: state.snapshots.keys().map(|slot| slot.0).collect(),
        history_files: manifest.files.len(),
        history_bytes: manifest.bytes(),
        remote_history_files: manifest.files.iter().filter(|file| file.is_remote()).count(),
        segments: offline.segments()?.into_iter().map(segment_report).collect(),
    })
}

fn segment_report(segment: SegmentFile) -> Segment {
    let SegmentFile { file, slots, bytes } = segment;
    Segment {
        file,
        first_slot: slots.map(|(first, _)| first.0),
        last_slot: slots.map(|(_, last)| last.0),
        bytes,
    }
}

pub(super) fn print(rows: &[(&str, String)]) -> anyhow::Result<()> {
    let mut table = status::table(presets::NOTHING);
    for (name, value) in rows {
        table.add_row(vec![(*name).to_owned(), value.clone()]);
    }
    status::print(&table)
}

fn describe_segments(segments: &[Segment]) -> String {
    let mib = segments.iter().map(|segment| segment.bytes).sum::<u64>() >> 20;
    match segments {
        [] => "none".to_owned(),
        [only] => format!("{}, {mib} MiB", only.file),
        [first, .., last] => format!("{} of {mib} MiB, {} to {}", segments.len(), first.file, last.file),
    }
}

/// What a data directory is, and where its log stands.
pub(super) fn inspect(options: &InspectOptions) -> anyhow::Result<()> {
    let offline = options.directory.open()?;
    let found = inspect_report(&offline)?;
    warn_of_unapplied_entries(&offline, Index(found.last_index.unwrap_or(0)), "counted", "inspect");
    if options.output == Format::Json {
        return print_json(&found);
    }
    let span = match (found.first_index, found.last_index) {
        (Some(first), Some(last)) => format!("{first} to {last}"),
        _ => "none".to_owned(),
    };
    let configuration = found.configuration.as_ref().map_or_else(
        || "none".to_owned(),
        |c| {
            let names = |members: &BTreeMap<String, String>| {
                members.iter().map(|(id, name)| format!("{name} ({id})")).collect::<Vec<_>>().join(", ")
            };
            let learners = if c.learners.is_empty() {
                String::new()
            } else {
                format!("; learners {}", names(&c.learners))
            };
            format!("version {}: {}{learners}", c.version, names(&c.voters))
        },
    );
    print(&[
        ("Member", found.member),
        ("State", found.state),
        ("Cluster", found.cluster_id.unwrap_or_else(|| "none".to_owned())),
        ("Configuration", configuration),
        ("Promised", found.promised),
        ("Entries", span),
        (
            "Slots",
            format!(
                "trimmed {}, applied {}, chosen {}",
                found.trim_through, found.applied, found.chosen_through
            ),
        ),
        ("Records", found.rows.to_string()),
        ("Files", describe_segments(&found.segments)),
        ("History", format!("{} files, {} MiB", found.history_files, found.history_bytes >> 20)),
        ("Tiered files", found.remote_history_files.to_string()),
        ("Sessions", found.sessions.to_string()),
        ("Starts", found.starts.to_string()),
        ("Writes", found.writes.to_string()),
        ("Recoveries", found.recoveries.to_string()),
    ])
}

#[derive(Debug, Serialize)]
struct VerifyReport<'a> {
    healthy: bool,
    rows: u64,
    entries: u64,
    bytes: u64,
    snapshots: u64,
    checkpoints: u64,
    missing_checkpoints: u64,
    history_files: u64,
    evicted_files: u64,
    damaged: &'a [String],
}

/// What a directory has of the checkpoints and history files that its log names.
#[derive(Debug, Default)]
struct FileReport {
    intact: u64,
    missing: u64,
    history_files: u64,
    evicted_files: u64,
    damaged: Vec<String>,
}

/// The state after every record that is known to be chosen: the stored one is only written periodically. A record that cannot
/// be read ends it; the check of the records names it.
pub(super) fn system_at_chosen(state: &DurableState) -> Option<SystemState> {
    let mut system = stored_system(state).ok()??;
    let cluster = state.genesis.as_ref()?.cluster;
    // Apply relies on the invariants.
    if system.check_invariants().is_err() {
        return Some(system);
    }
    while system.applied() < state.chosen_through {
        let slot = system.applied().next();
        let record = state.records.get(&slot).filter(|record| record.is_intact(cluster));
        if record.and_then(|record| system.apply(slot, &record.value).ok()).is_none() {
            break;
        }
    }
    Some(system)
}

fn verify_files(offline: &Offline, dir: &Path) -> anyhow::Result<FileReport> {
    let mut report = FileReport::default();
    let stored = offline.state(SlotRecords::AboveApplied)?;
    let Some(system) = system_at_chosen(&stored) else { return Ok(report) };
    // The stored state is checked with the records.
    if system.applied() > stored.applied
        && let Err(violation) = system.check_invariants()
    {
        report.damaged.push(format!("the state after slot {}: {violation}", system.applied()));
    }
    let progress = status::byte_progress_bar(
        system.checkpoints().states().iter().map(|checkpoint| checkpoint.length).sum(),
    )?;
    for checkpoint in &system.checkpoints().states() {
        progress.set_message(format!("checkpoint {}", checkpoint.index));
        match checkpoints::verify(dir, checkpoint, |read| progress.inc(read)) {
            Integrity::Intact => report.intact += 1,
            Integrity::Missing => report.missing += 1,
            Integrity::Damaged(why) => report.damaged.push(why),
        }
    }
    progress.inc_length(system.history().manifest.bytes());
    for file in &system.history().manifest.files {
        progress.set_message(format!("history {}", file.range()));
        match synod_files::history::verify(dir, file) {
            Ok(()) => report.history_files += 1,
            // Its tables are intact. The state on a disk may be older than an eviction.
            Err(synod_files::history::Error::Evicted { .. }) => report.evicted_files += 1,
            Err(error) => report.damaged.push(format!("entries {}: {error}", file.range())),
        }
        progress.inc(file.length);
    }
    progress.finish_and_clear();
    Ok(report)
}

/// Reads every record, checkpoint and history file; fails if one is damaged.
pub(super) fn fsck(options: &InspectOptions) -> anyhow::Result<()> {
    let offline = options.directory.open()?;
    // If the records cannot be counted, the check reports why.
    let progress = indicatif::ProgressBar::new(offline.record_count().unwrap_or_default());
    let style = indicatif::ProgressStyle::with_template("{bar:30} {pos} of {len} records, {eta} left")?;
    progress.set_style(style);
    let checked = offline.check(|| progress.inc(1))?;
    progress.finish_and_clear();
    let CheckReport { records, entries, bytes, snapshots, mut damaged } = checked;
    let checkpoints = verify_files(&offline, &options.directory.dir).unwrap_or_else(|error| FileReport {
        damaged: vec![format!("the log's list of checkpoints: {error}")],
        ..FileReport::default()
    });
    let FileReport { intact, missing, history_files, evicted_files, damaged: bad } = checkpoints;
    damaged.extend(bad);
    let healthy = damaged.is_empty();
    if options.output == Format::Json {
        let verified = VerifyReport {
            healthy,
            rows: records,
            entries,
            bytes,
            snapshots,
            checkpoints: intact,
            missing_checkpoints: missing,
            history_files,
            evicted_files,
            damaged: &damaged,
        };
        print_json(&verified)?;
    } else {
        print_line(format_args!(
            "{records} records, {entries} entries, {bytes} bytes, {snapshots} snapshots, {intact} checkpoints, {history_files} history files"
        ))?;
        if evicted_files > 0 {
            print_line(format_args!(
                "{evicted_files} more history files have only their tables here: `synod admin backup verify` checks their entries"
            ))?;
        }
        if missing > 0 {
            print_line(format_args!(
                "{missing} checkpoints are not here: the running member fetches them from others"
            ))?;
        }
        damaged.iter().try_for_each(|what| print_line(format_args!("damaged: {what}")))?;
    }
    if healthy {
        return Ok(());
    }
    Err(AlreadyReported(advice(&damaged)).into())
}

/// What to do about the findings of `fsck`.
fn advice(findings: &[String]) -> String {
    // Every member computes the same state, so a new volume would not help, and would cost a copy of the log.
    if findings.iter().any(|finding| finding.contains(synod_log::Violation::PREFIX)) {
        return "the replicated state is inconsistent, which is a bug in Synod and may affect every member: keep all \
                volumes, take a backup, and report it".to_owned();
    }
    let damage = "this volume is damaged: start the member, which fetches what others have; or remove it and give it an empty volume";
    advice_for_newer_data(findings).unwrap_or(damage).to_owned()
}

/// What to do if a check has found data that this version does not know. That is no reason to discard it.
pub(crate) fn advice_for_newer_data(findings: &[String]) -> Option<&'static str> {
    let is_newer = findings.iter().any(|finding| finding.contains("written by a newer version"));
    is_newer.then_some("a newer version may have written this data: keep it, and check it with that version")
}

/// The last index if every value that the disk has accepted without a gap is chosen; `None` if there is no retained entry
/// then, or the state cannot be read.
fn last_accepted_index(offline: &Offline) -> Option<Index> {
    let state = offline.state(SlotRecords::AboveApplied).ok()?;
    let mut system = system_at_chosen(&state)?;
    while let Some(record) = state.records.get(&system.applied().next()) {
        system.apply(record.slot, &record.value).ok()?;
    }
    (system.last_index() > system.trimming().base.index).then_some(system.last_index())
}

/// Says that `command` omits the entries after `last`. Any member, also the leader, can stop before it learns that they are chosen.
fn warn_of_unapplied_entries(offline: &Offline, last: Index, shown: &str, command: &str) {
    if let Some(accepted) = last_accepted_index(offline).filter(|accepted| *accepted > last) {
        eprintln!(
            "warning: this disk has entries up to index {accepted}, but those after index {last} are not {shown}, because it \
             does not record them as applied. They may have been acknowledged: start the member in its cluster, stop it with \
             SIGTERM, and {command} again"
        );
    }
}

/// Entries as lines of JSON: `text` where the payload is UTF-8, else `base64`.
pub(super) fn export(options: &ExportOptions) -> anyhow::Result<()> {
    let offline = options.directory.open()?;
    let system = system_at_chosen(&offline.state(SlotRecords::AboveApplied)?);
    let history = system.map(|system| system.history().clone()).unwrap_or_default();
    let (manifest, span) = (&history.manifest, entry_span(&offline, &history.manifest)?);
    let last = span.map_or(Index(0), |(_, last)| last);
    warn_of_unapplied_entries(&offline, last, "exported", "export");
    let Some((first, _)) = span else { return Ok(()) };
    if Index(options.from) < first && options.from > 1 {
        bail!("index {} is trimmed here: the log of this disk begins at {first}", options.from);
    }
    let unreadable = "this disk cannot be exported: run `synod admin fsck` for details";
    let disks = Disks::new(&options.directory.dir, &[], vec![offline.reader()]);
    let tombstones = disks.tombstones(manifest, history.deletions.last.min(last)).context(unreadable)?;
    let range = Range { after: first.max(Index(options.from)).previous(), through: last };
    let slots = Source::Slots(Range { after: range.after.max(manifest.sealed_through), ..range });
    let mut out = BufWriter::new(std::io::stdout().lock());
    for read in manifest
        .files_in(range)
        .iter()
        .map(Source::File)
        .chain([slots])
        .flat_map(|source| disks.entries(source))
    {
        let (index, LogEntry { time, entry }) = read.context(unreadable)?;
        let Some(entry) =
            tombstones.view(index, entry).filter(|entry| range.contains(index) && !entry.is_system())
        else {
            continue;
        };
        // Convert to an I/O error, so that a closed pipe is recognised and ignored.
        serde_json::to_writer(&mut out, &Json(&entry_messages::entry(index.0, LogEntry { time, entry })))
            .map_err(std::io::Error::from)?;
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    use super::advice;
    use synod_log::encoding::DecodeError;

    #[test]
    fn fsck_does_not_advise_to_discard_the_data_of_a_newer_version() {
        let advice_for = |error: DecodeError| advice(&[format!("slot 7: {error}")]);
        assert!(advice_for(DecodeError::UnknownField).contains("keep it"));
        assert!(advice_for(DecodeError::Unknown { what: "format level", found: 99 }).contains("keep it"));
        assert!(advice_for(DecodeError::TrailingBytes { extra: 1 }).contains("empty volume"));
    }
}
