//! `recover`: a new cluster from what is left of one whose quorum is permanently lost (docs: operate/recover.md).

use super::backup::StoreOptions;
use super::connect::print_json;
use super::failure::OutputFailed;
use super::{Format, offline, status};
use anyhow::{Context, bail};
use clap::Args;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use synod_log::history::{HistoryFile, LocalCopy};
use synod_log::value::Checkpoint;
use synod_member::maintenance::checkpoints::{self, Integrity};
use synod_member::maintenance::recovery::check_erasures;
use synod_member::maintenance::sealing::Disks;
use synod_member::storage::{self, LogReader, Offline, SlotRecords, Survivors};
use synod_paxos::recovery::{Plan, RecoveryError, RecoveryOptions};
use synod_paxos::types::ParseError;
use synod_paxos::{ClusterId, Digest, DurableState, MemberId, Slot};

#[derive(Clone, Debug, Args)]
pub(super) struct RecoverOptions {
    /// The data directory of a survivor; give each that is left.
    #[arg(long, required = true, value_name = "DIR")]
    from: Vec<PathBuf>,
    /// An empty directory for the first member of the new cluster.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// The new member's name; on Kubernetes that of its pod, such as demo-0.
    #[arg(long)]
    name: String,
    /// Confirm that this old member is destroyed and never comes back. Give each voter whose directory is not given
    /// with --from.
    #[arg(long, value_name = "MEMBER")]
    destroyed: Vec<String>,
    /// Leave out an entry that no version can read, and lose what it meant. Without this option the command names the
    /// slot and digest of such an entry.
    #[arg(long, value_parser = parse_skip, value_name = "SLOT:DIGEST")]
    skip: Vec<(Slot, Digest)>,
    /// Begin the new log after this slot, and lose what is before it: for disks that lack entries in the middle. Without
    /// this option the report names the slots that are possible.
    #[arg(long, value_name = "SLOT")]
    begin_after: Option<u64>,
    /// Also accept quarantined disks: volumes that were restored from copies of different times. What they have forgotten
    /// since is lost.
    #[arg(long)]
    quarantined: bool,
    /// The URL of the log's backup, whose erasures the survivors must have. Default: the one that their directories remember.
    #[arg(long, value_name = "URL")]
    backup: Option<String>,
    /// Recover without reading the backup, so that erased streams may come back.
    #[arg(long, conflicts_with = "backup")]
    undo_erasures: bool,
    /// The code that the report ends with. Without it, the command only reports; the code of another plan is rejected.
    #[arg(long, value_name = "CODE")]
    approve: Option<String>,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    store: StoreOptions,
}

#[derive(Debug, Serialize)]
struct RecoveryReport {
    done: bool,
    base: String,
    /// Entries up to this index are not in the new log.
    begins_after_index: u64,
    /// Whether they are given up by `--begin-after`, even where a disk has them.
    abandoned: bool,
    kept_through_slot: u64,
    of_which_known_chosen: u64,
    last_index: u64,
    lost_slots: Vec<LostSlot>,
    /// The indexes of each history file that no directory has, and that cannot be rebuilt.
    lost_history: Vec<String>,
    /// Slots after the first gap that `--begin-after` takes.
    later_beginnings: Vec<u64>,
    skipped_slots: Vec<SkippedSlot>,
    checkpoints: Vec<RetainedCheckpoint>,
    must_be_destroyed: Vec<String>,
    /// Disks that were taken although they are quarantined.
    quarantined: Vec<String>,
    /// Disks whose last WAL record is unreadable, while a voter that may hold its entries is missing.
    undecided: Vec<String>,
    /// What `--approve` takes.
    approve: String,
    new_cluster_id: Option<String>,
    new_member: Option<String>,
}

/// A checkpoint of the application that the kept log names.
#[derive(Debug, Serialize)]
struct RetainedCheckpoint {
    index: u64,
    bytes: u64,
    /// The directory that has every byte of it; none: it is lost.
    from: Option<String>,
}

/// An entry that is left out because no version reads it.
#[derive(Debug, Serialize)]
struct SkippedSlot {
    slot: u64,
    /// SHA-256 of the entry.
    digest: String,
}

fn parse_skip(text: &str) -> Result<(Slot, Digest), String> {
    let (slot, digest) = text.split_once(':').ok_or("write it as SLOT:DIGEST")?;
    let slot = slot.parse().map_err(|_| format!("{slot} is not a slot's number"))?;
    Ok((Slot(slot), digest.parse().map_err(|error: ParseError| error.to_string())?))
}

#[derive(Debug, Serialize)]
struct LostSlot {
    slot: u64,
    known_chosen: bool,
    held: bool,
}

/// Recovers from the permanent loss of a quorum. Only reports, unless the plan's code is given and every missing voter is
/// attested destroyed.
pub(super) async fn recover(options: &RecoverOptions) -> anyhow::Result<()> {
    let (disks, views, readers) =
        options.from.iter().map(|dir| open_survivor(dir)).collect::<anyhow::Result<_>>()?;
    let (disks, quarantined) = clear_quarantines(disks, options.quarantined);
    let survivors = Survivors { disks, views };
    let choices = RecoveryOptions {
        skipped: options.skip.iter().copied().collect(),
        begin_after: options.begin_after.map(Slot),
    };
    let mut plan = survivors.plan(&choices)?.map_err(|error| explain(error, &survivors.disks))?;
    let history = HistorySources::find(&mut plan, &options.from, readers)?;
    compare_with_ledger(&plan, &survivors, options).await?;
    let sources = find_checkpoint_sources(&plan.state.checkpoints().states(), &options.from)?;
    let undecided = survivors.disks.iter().filter(|disk| disk.undecided && !plan.missing.is_empty());
    let mut report = RecoveryReport {
        done: false,
        base: plan.base.to_string(),
        begins_after_index: plan.trimmed.0,
        abandoned: options.begin_after.is_some(),
        kept_through_slot: plan.kept_through.0,
        of_which_known_chosen: plan.chosen_through.0,
        last_index: plan.last_index.0,
        lost_slots: plan
            .lost
            .iter()
            .map(|lost| LostSlot { slot: lost.slot.0, known_chosen: lost.chosen, held: lost.held })
            .collect(),
        lost_history: plan.lost_history.iter().map(ToString::to_string).collect(),
        later_beginnings: plan.later.iter().map(|slot| slot.0).collect(),
        skipped_slots: plan
            .skipped
            .iter()
            .map(|(slot, digest)| SkippedSlot { slot: slot.0, digest: digest.to_string() })
            .collect(),
        checkpoints: retained_checkpoints(&sources),
        must_be_destroyed: plan.missing.iter().map(MemberId::to_string).collect(),
        quarantined,
        undecided: undecided.map(|disk| disk.member.to_string()).collect(),
        approve: format!("{:016x}", plan.fingerprint()),
        new_cluster_id: None,
        new_member: None,
    };
    if !options.destroyed.is_empty() || options.approve.is_some() {
        check_destroyed(&plan, &options.destroyed)?;
    }
    let Some(approve) = &options.approve else { return print_report(&report, options.output) };
    if *approve != report.approve {
        bail!(
            "the plan is not the one of --approve {approve}: run it again without --approve, and review the new report"
        );
    }
    let (cluster, member) = create_cluster(&survivors, &choices, &plan, &sources, &history, options)?;
    (report.done, report.new_cluster_id, report.new_member) =
        (true, Some(cluster.to_string()), Some(member.to_string()));
    print_report(&report, options.output).with_context(|| {
        OutputFailed(format!("the new log of member {member} is in {}", options.to.display()))
    })
}

/// Fails if the plan may lack an archived erasure, unless the user accepts that.
async fn compare_with_ledger(
    plan: &Plan,
    survivors: &Survivors,
    options: &RecoverOptions,
) -> anyhow::Result<()> {
    if options.undo_erasures {
        return Ok(());
    }
    let genesis =
        survivors.disks.iter().find_map(|disk| disk.genesis.as_ref()).context("no directory has a log")?;
    let location = options.backup.as_ref().map(|url| options.store.location(url));
    if let Err(why) = check_erasures(plan, genesis.cluster, location, &options.from).await {
        bail!(
            "this recovery might bring erased streams back: {why}. Use `synod admin restore` instead, name the backup with --backup, \
             or accept that with --undo-erasures"
        );
    }
    Ok(())
}

fn open_survivor(dir: &Path) -> anyhow::Result<(DurableState, storage::View, LogReader)> {
    let open = || {
        let offline = Offline::open(dir, None)?;
        if let Some(gap) = offline.wal_gap()? {
            eprintln!("warning: {}: {gap}", dir.display());
        }
        anyhow::Ok((offline.state(SlotRecords::AboveApplied)?, offline.view()?, offline.reader()))
    };
    open().with_context(|| format!("{} cannot be used as it is", dir.display()))
}

/// The history files of the new log, each with a directory that has it.
struct HistorySources {
    files: Vec<(HistoryFile, PathBuf)>,
    /// Has the rebuilt ones, since the survivors' directories are never written.
    _scratch: Option<tempfile::TempDir>,
}

impl HistorySources {
    /// Reads every file, rebuilds the missing ones if it can, and gives up the rest in the plan.
    fn find(plan: &mut Plan, dirs: &[PathBuf], slots: Vec<LogReader>) -> anyhow::Result<HistorySources> {
        let (manifest, mut files, mut missing) =
            (plan.state.history().manifest.clone(), Vec::new(), Vec::new());
        let progress = status::byte_progress_bar(manifest.bytes())?.with_message("reading history");
        for file in &manifest.files {
            let find = |copy| {
                dirs.iter()
                    .find(|dir| synod_files::history::verify_any(dir, file).is_ok_and(|found| found == copy))
            };
            match find(LocalCopy::Whole).or_else(|| file.is_remote().then(|| find(LocalCopy::Tables))?) {
                Some(dir) => files.push((file.clone(), dir.clone())),
                // The new log takes it from the archive.
                None if file.is_remote() => {}
                None => missing.push(file.clone()),
            }
            progress.inc(file.length);
        }
        progress.finish_and_clear();
        let scratch = (!missing.is_empty()).then(tempfile::tempdir).transpose();
        let scratch =
            scratch.context("missing history files cannot be rebuilt: set TMPDIR to a writable directory")?;
        if let Some(scratch) = &scratch {
            Disks::new(scratch.path(), dirs, slots).rebuild(plan, &missing);
            missing.retain(|file| !plan.lost_history.contains(&file.range()));
            files.extend(missing.into_iter().map(|file| (file, scratch.path().to_owned())));
        }
        Ok(HistorySources { files, _scratch: scratch })
    }

    fn copy(&self, to: &Path) -> anyhow::Result<()> {
        let progress = status::byte_progress_bar(self.files.iter().map(|(file, _)| file.length).sum())?;
        progress.set_message("copying history");
        for (file, from) in &self.files {
            synod_files::history::copy(from, to, file)?;
            progress.inc(file.length);
        }
        progress.finish_and_clear();
        Ok(())
    }
}

/// Adds the option that resolves the error.
fn explain(error: RecoveryError, survivors: &[DurableState]) -> anyhow::Error {
    let advice = match &error {
        RecoveryError::Undecodable { slot, digest } => {
            format!("to drop the entry permanently, add --skip {slot}:{digest}")
        }
        RecoveryError::NoSnapshot(missing) => {
            let held =
                survivors.iter().flat_map(|disk| disk.snapshots.keys()).filter(|slot| *slot != missing);
            let held: BTreeSet<String> = held.map(Slot::to_string).collect();
            if held.is_empty() {
                return error.into();
            }
            let slots = held.into_iter().collect::<Vec<_>>().join(" or ");
            format!("to begin later, and lose what is before, add --begin-after {slots}")
        }
        _ => return error.into(),
    };
    anyhow::Error::from(error).context(advice)
}

/// Clears the quarantines if `taken` is set. Returns the disks, and the members whose quarantines were cleared.
fn clear_quarantines(mut survivors: Vec<DurableState>, taken: bool) -> (Vec<DurableState>, Vec<String>) {
    let mut quarantined = Vec::new();
    for disk in survivors.iter_mut().filter(|disk| taken && disk.quarantined.is_some()) {
        disk.quarantined = None;
        quarantined.push(disk.member.to_string());
    }
    (survivors, quarantined)
}

/// Exactly the missing voters must be attested: a typing error must not bring back a member that votes.
fn check_destroyed(plan: &Plan, destroyed: &[String]) -> anyhow::Result<()> {
    for missing in &plan.missing {
        if !destroyed.contains(&missing.to_string()) {
            bail!(
                "{missing} voted and its directory is not given: add --destroyed {missing} if it never comes back"
            );
        }
    }
    for named in destroyed {
        let known = named.parse().is_ok_and(|member| plan.missing.contains(&member));
        if !known {
            bail!("{named} is not a missing voter: without --destroyed the plan lists them");
        }
    }
    Ok(())
}

/// A checkpoint, and the directory that it can be copied from.
type Source<'a> = (Checkpoint, Option<&'a Path>);

/// Finds for each checkpoint a directory that has every byte of it.
fn find_checkpoint_sources<'a>(
    checkpoints: &[Checkpoint],
    dirs: &'a [PathBuf],
) -> anyhow::Result<Vec<Source<'a>>> {
    let progress = status::byte_progress_bar(checkpoints.iter().map(|checkpoint| checkpoint.length).sum())?;
    let is_intact = |dir: &&PathBuf, checkpoint: &Checkpoint| {
        progress.set_message(format!("reading checkpoint {}", checkpoint.index));
        checkpoints::verify(dir, checkpoint, |read| progress.inc(read)) == Integrity::Intact
    };
    let sources = checkpoints.iter().map(|checkpoint| {
        let found = dirs.iter().find(|dir| is_intact(dir, checkpoint));
        (*checkpoint, found.map(PathBuf::as_path))
    });
    let sources = sources.collect();
    progress.finish_and_clear();
    Ok(sources)
}

fn retained_checkpoints(sources: &[Source<'_>]) -> Vec<RetainedCheckpoint> {
    let kept = sources.iter().map(|(checkpoint, from)| RetainedCheckpoint {
        index: checkpoint.index.0,
        bytes: checkpoint.length,
        from: from.map(|dir| dir.display().to_string()),
    });
    kept.collect()
}

fn create_cluster(
    survivors: &Survivors,
    choices: &RecoveryOptions,
    plan: &Plan,
    sources: &[Source<'_>],
    history: &HistorySources,
    options: &RecoverOptions,
) -> anyhow::Result<(ClusterId, MemberId)> {
    let cluster = ClusterId(uuid::Uuid::new_v4().into_bytes());
    let member = storage::random_member_id()?;
    // A member may start from the directory as soon as it has a log, so the log comes last: the entries before a
    // checkpoint are gone, and without it nothing has their state.
    synod_log::names::check(&options.name).map_err(RecoveryError::Name)?;
    storage::check_empty(&options.to)?;
    copy_checkpoints(sources, &options.to)?;
    history.copy(&options.to)?;
    let time = synod_net::runtime::clock::wall_time();
    let destination = storage::Destination { dir: &options.to, cluster, member, name: &options.name, time };
    survivors.draft(choices, plan, destination)?;
    storage::install_draft(&options.to)?;
    Ok((cluster, member))
}

fn copy_checkpoints(sources: &[Source<'_>], to: &Path) -> anyhow::Result<()> {
    let sources = sources.iter().filter_map(|(checkpoint, from)| Some((checkpoint, (*from)?)));
    let progress = status::byte_progress_bar(sources.clone().map(|(checkpoint, _)| checkpoint.length).sum())?;
    for (checkpoint, from) in sources {
        progress.set_message(format!("copying checkpoint {}", checkpoint.index));
        checkpoints::copy(from, to, checkpoint, |read| progress.inc(read)).with_context(|| {
            format!(
                "checkpoint {} cannot be copied from {} to {}",
                checkpoint.index,
                from.display(),
                to.display()
            )
        })?;
    }
    progress.finish_and_clear();
    Ok(())
}

fn print_report(plan: &RecoveryReport, output: Format) -> anyhow::Result<()> {
    if output == Format::Json {
        return print_json(plan);
    }
    let unsure = Slot(plan.kept_through_slot).0 - plan.of_which_known_chosen;
    let lost = match plan.lost_slots.iter().filter(|lost| lost.known_chosen).count() {
        0 => format!("{} slots, none of them known to be chosen", plan.lost_slots.len()),
        chosen => format!("{} slots, {chosen} of them CHOSEN", plan.lost_slots.len()),
    };
    let skipped = plan.skipped_slots.iter();
    let skipped: Vec<String> =
        skipped.map(|skipped| format!("slot {}, the entry {}", skipped.slot, skipped.digest)).collect();
    let checkpoints = plan.checkpoints.iter().map(|kept| match &kept.from {
        Some(dir) => format!("{}, {} MiB, from {dir}", kept.index, kept.bytes >> 20),
        None => format!("{}: LOST, no directory has a complete copy", kept.index),
    });
    let checkpoints = checkpoints.collect::<Vec<_>>().join("\n");
    let entries = match plan.begins_after_index {
        0 => format!("entries up to {}, slots up to {}", plan.last_index, plan.kept_through_slot),
        begin => {
            format!("entries {} to {}, slots up to {}", begin + 1, plan.last_index, plan.kept_through_slot)
        }
    };
    let abandoned = match plan.abandoned {
        true => format!("every entry up to {}, also those that a disk has", plan.begins_after_index),
        false => String::new(),
    };
    let later: Vec<String> = plan.later_beginnings.iter().map(u64::to_string).collect();
    let later = match later.is_empty() {
        true => String::new(),
        false => {
            format!("begin after the gap, and lose what is before: --begin-after {}", later.join(" or "))
        }
    };
    let undecided = plan.undecided.iter().map(|member| {
        format!("acknowledged entries in the unreadable last WAL record of {member}; a missing voter may have them")
    });
    let mut rows = vec![
        ("Log of", plan.base.clone()),
        ("Kept", entries),
        ("Kept, unsure", format!("{unsure} slots that may never have been acknowledged")),
        ("Given up", abandoned),
        ("Lost", lost),
        ("LOST entries", plan.lost_history.join(", ")),
        ("Possibly lost", undecided.collect::<Vec<_>>().join("\n")),
        ("You could", later),
        ("Left out", skipped.join("\n")),
        ("Checkpoints", checkpoints),
        ("Must be destroyed", plan.must_be_destroyed.join(", ")),
        ("Quarantined, and taken", plan.quarantined.join(", ")),
    ];
    // Most recoveries leave nothing out.
    rows.retain(|(_, what)| !what.is_empty());
    match (&plan.new_cluster_id, &plan.new_member) {
        (Some(cluster), Some(member)) => {
            rows.push(("New cluster", cluster.clone()));
            rows.push(("New member", member.clone()));
        }
        _ => {
            let destroyed = plan.must_be_destroyed.iter().map(|member| format!(" --destroyed {member}"));
            let destroyed = destroyed.collect::<String>();
            rows.push((
                "Done",
                format!(
                    "nothing: to apply this plan, run it again with --approve {}{destroyed}",
                    plan.approve
                ),
            ));
        }
    }
    offline::print(&rows)
}
