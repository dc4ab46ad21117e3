//! An archive, as the commands print it.

use crate::connect::print_json;
use crate::{Format, offline};
use serde::Serialize;
use synod_archive::{Summary, format_time};
use synod_paxos::Time;
use synod_proto::admin::v1::{ArchiveSummary, Lineage};

#[derive(Debug, Serialize)]
pub(super) struct ArchiveReport {
    cluster_id: String,
    lineage: Option<&'static str>,
    recoveries: u32,
    restorable: Vec<RangeReport>,
    pub(super) last_index: u64,
    last_seen: Option<String>,
    stopped: bool,
    branches: Vec<BranchReport>,
    successors: Vec<SuccessorReport>,
    objects: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct RangeReport {
    first_index: u64,
    last_index: u64,
    first_time: Option<String>,
    last_time: Option<String>,
}

#[derive(Debug, Serialize)]
struct BranchReport {
    id: String,
    last_index: u64,
    last_time: Option<String>,
}

#[derive(Debug, Serialize)]
struct SuccessorReport {
    cluster_id: String,
    kind: String,
    index: u64,
    location: String,
}

/// Formats a time; `None` if it is unknown.
pub(super) fn known_time(time: Time) -> Option<String> {
    (time > Time(0)).then(|| format_time(time))
}

pub(super) fn format_cluster_id(bytes: &[u8]) -> String {
    uuid::Uuid::from_slice(bytes).unwrap_or_default().to_string()
}

impl From<&Summary> for ArchiveReport {
    fn from(summary: &Summary) -> ArchiveReport {
        synod_api::archive_summary(summary).into()
    }
}

impl From<ArchiveSummary> for ArchiveReport {
    fn from(summary: ArchiveSummary) -> ArchiveReport {
        let ranges = summary.ranges.iter().map(|range| {
            let has_times = range.first_time <= range.last_time;
            RangeReport {
                first_index: range.first_index,
                last_index: range.last_index,
                first_time: known_time(Time(range.first_time)).filter(|_| has_times),
                last_time: known_time(Time(range.last_time)).filter(|_| has_times),
            }
        });
        let branches = summary.branches.iter().map(|branch| BranchReport {
            id: branch.id.clone(),
            last_index: branch.last_index,
            last_time: known_time(Time(branch.last_time)),
        });
        let successors = summary.successors.iter().map(|successor| SuccessorReport {
            cluster_id: format_cluster_id(&successor.cluster_id),
            kind: successor.kind.to_lowercase(),
            index: successor.index,
            location: successor.location.clone(),
        });
        ArchiveReport {
            cluster_id: format_cluster_id(&summary.cluster_id),
            lineage: match summary.lineage() {
                Lineage::Unspecified => None,
                Lineage::Newest => Some("newest"),
                Lineage::Superseded => Some("superseded"),
                Lineage::Copy => Some("copy"),
                Lineage::Conflicting => Some("conflicting"),
            },
            recoveries: summary.recoveries,
            restorable: ranges.collect(),
            last_index: summary.last_index,
            last_seen: known_time(Time(summary.heartbeat_time)),
            stopped: summary.stopped,
            branches: branches.collect(),
            successors: successors.collect(),
            objects: summary.objects,
            bytes: summary.bytes,
        }
    }
}

impl ArchiveReport {
    pub(super) fn rows(&self) -> Vec<(&'static str, String)> {
        let lineage = self.lineage.map(|lineage| format!(" ({lineage})")).unwrap_or_default();
        let mut rows = vec![("Cluster", format!("{}{lineage}", self.cluster_id))];
        for range in &self.restorable {
            rows.push(("Restorable", format!("indexes {} to {}", range.first_index, range.last_index)));
            let times = range.first_time.as_ref().zip(range.last_time.as_ref());
            rows.extend(times.map(|(first, last)| ("", format!("{first} to {last}"))));
        }
        rows.extend(self.restorable.is_empty().then(|| ("Restorable", "nothing".to_owned())));
        for BranchReport { id, last_index, last_time } in &self.branches {
            let time = last_time.as_deref().unwrap_or("never");
            rows.push(("Branch", format!("{id}: up to index {last_index}, last request {time}")));
        }
        for SuccessorReport { cluster_id, kind, index, location } in &self.successors {
            let details = match (kind.as_str(), location.as_str()) {
                ("unreadable", _) => "its marker is damaged, or needs other keys".to_owned(),
                (_, "") => format!("{kind}, at index {index}, without a backup"),
                _ => format!("{kind}, at index {index}, in {}", location.escape_debug()),
            };
            rows.push(("Successor", format!("{cluster_id}: {details}")));
        }
        let seen = self.last_seen.as_deref().unwrap_or("never");
        rows.push((if self.stopped { "Stopped" } else { "Last seen" }, seen.to_owned()));
        rows.push(("Size", format!("{} in {} objects", indicatif::HumanBytes(self.bytes), self.objects)));
        rows
    }

    pub(super) fn print(&self, output: Format) -> anyhow::Result<()> {
        if output == Format::Json { print_json(self) } else { offline::print(&self.rows()) }
    }
}
