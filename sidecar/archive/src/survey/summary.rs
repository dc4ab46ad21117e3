//! What an archive can restore, and whether its log still runs.

use crate::error::{Error, Result};
use crate::objects::marker::TakeoverMarker;
use crate::objects::names::Name;
use crate::objects::records::{Heartbeat, Prefix};
use crate::store::archive::Archive;
use crate::store::catalog::{Catalog, Range};
use crate::survey::branches::Branch;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};
use synod_paxos::{ClusterId, Index, MemberId, Slot, Time};

/// Formats a time as in RFC 3339, in UTC and with microseconds, so that it can be given as a target.
pub fn format_time(time: Time) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(time.min(Time::LATEST).0)).to_string()
}

/// The heartbeat and the stop markers of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Liveness {
    pub(crate) heartbeat: Option<Heartbeat>,
    stops: BTreeMap<MemberId, Heartbeat>,
    /// Why the heartbeat or a marker cannot be read. The end of the log is then unproven.
    pub(crate) unreadable: Option<Error>,
}

impl Liveness {
    /// Reads the heartbeat, updates `catalog` (a full listing if it is empty), and reads the markers in it. In this order,
    /// the listing has every slot that the heartbeat names.
    pub(crate) async fn load(archive: &Archive, catalog: &mut Catalog) -> Result<Liveness> {
        let mut liveness = Liveness::default();
        liveness.heartbeat = liveness.read(archive, Name::Heartbeat).await?;
        archive.refresh(catalog).await?;
        for (name, _) in catalog.objects.range(Name::Stop(MemberId(0))..=Name::Stop(MemberId(u64::MAX))) {
            if let (Name::Stop(member), Some(marker)) = (name, liveness.read(archive, *name).await?) {
                liveness.stops.insert(*member, marker);
            }
        }
        Ok(liveness)
    }

    async fn read(&mut self, archive: &Archive, name: Name) -> Result<Option<Heartbeat>> {
        match archive.get_heartbeat(name).await {
            Err(error) if error.is_of_one_object() => self.unreadable = Some(error),
            read => return read,
        }
        Ok(None)
    }

    /// The records, each with the name of its object and the end of the log that it states.
    pub(crate) fn ends(&self) -> Vec<(Name, Prefix)> {
        let stops = self.stops.iter().map(|(member, marker)| (Name::Stop(*member), marker.end));
        self.heartbeat.iter().map(|heartbeat| (Name::Heartbeat, heartbeat.end)).chain(stops).collect()
    }

    /// Only the records that speak of a log with this end.
    pub(crate) fn at(&self, end: Prefix) -> Liveness {
        let mut own = self.clone();
        own.heartbeat.take_if(|heartbeat| heartbeat.end != end);
        own.stops.retain(|_, marker| marker.end == end);
        own
    }

    /// The heartbeat and the stop markers.
    fn records(&self) -> impl Iterator<Item = &Heartbeat> {
        self.heartbeat.iter().chain(self.stops.values())
    }

    /// The highest slot that the archive is known to have had.
    pub(crate) fn known_slot(&self) -> Slot {
        let last_slots = self.records().map(|record| record.end.slot);
        last_slots.max().unwrap_or_default()
    }

    /// If all members have left markers and the log ended at `last`, the time of the earliest: a member may have
    /// restarted since its marker, without access to the store.
    fn stop_time(&self, last: Slot) -> Option<Time> {
        let newest = self.stops.values().max_by_key(|marker| marker.end.slot)?;
        if newest.end.slot != last {
            return None;
        }
        // The newest marker has the final configuration. A member of it without a marker may still run.
        let mut times = Vec::new();
        for member in &newest.members {
            times.push(self.stops.get(member)?.time);
        }
        times.into_iter().min()
    }

    /// The latest time at which the log is known to have ended at or before `last`.
    pub(crate) fn proven_time(&self, last: Slot) -> Option<Time> {
        let by_heartbeat = match &self.heartbeat {
            Some(heartbeat) if heartbeat.end.slot <= last => Some(heartbeat.time),
            _ => None,
        };
        by_heartbeat.max(self.stop_time(last))
    }
}

/// The relation of an archive to the others in its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// It is that of the newest log.
    Newest,
    /// Another log has taken over from all of it, or it has nothing that its parent lacks.
    Superseded,
    /// It has something that no successor has, and so may another log.
    Conflicting,
    /// It is that of a copy of another log in the directory, such as a drill.
    Copy,
}

/// The state of an archive. If it has forked, the ranges and the end are those of one branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The id of the archived log.
    pub cluster: ClusterId,
    /// How often the log was restored or recovered.
    pub recoveries: u32,
    /// What can be restored, ascending, with a gap between each two.
    pub ranges: Vec<Range>,
    /// The last archived index.
    pub last_index: Index,
    /// The last archived slot.
    pub last_slot: Slot,
    /// The log digest at that slot.
    pub digest: u64,
    /// When the log was last known to run; 0 if that is unknown.
    pub heartbeat: Time,
    /// Whether every member has shut down after uploading what it had.
    pub is_stopped: bool,
    /// Number of objects.
    pub objects: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Its branches; none unless it has forked.
    pub branches: Vec<Branch>,
    /// The marker of each successor, or why it cannot be read.
    pub successors: BTreeMap<ClusterId, Result<TakeoverMarker>>,
    /// `None` unless the whole directory was listed.
    pub lineage: Option<Lineage>,
}

impl Summary {
    pub(crate) fn new(cluster: ClusterId, catalog: &Catalog, liveness: &Liveness) -> Summary {
        let last = catalog.last();
        let (last_slot, last_time) = last.map_or((Slot(0), Time(0)), |name| (name.last, name.time));
        let mut ranges = Vec::new();
        for run in catalog.runs() {
            let Some(mut range) = catalog.range(&run) else { continue };
            // An idle log uploads no slots. Its heartbeat proves that the last range is complete up to a later time.
            if run.end.last == last_slot
                && let Some(proven) = liveness.proven_time(last_slot)
            {
                range.last_time = range.last_time.max(proven);
            }
            ranges.push(range);
        }
        let beats = liveness.records().map(|record| record.time);
        Summary {
            cluster,
            recoveries: catalog.recoveries().unwrap_or(0),
            ranges,
            last_index: last.map_or(Index(0), |name| name.index),
            last_slot,
            heartbeat: beats.fold(last_time, Time::max),
            is_stopped: liveness.stop_time(last_slot).is_some(),
            objects: catalog.objects.len() as u64,
            bytes: catalog.objects.values().map(|object| object.bytes).sum(),
            digest: last.map_or(0, |name| name.digest),
            branches: Vec::new(),
            successors: BTreeMap::new(),
            lineage: None,
        }
    }

    /// The restorable ranges, for a message.
    pub(crate) fn describe_ranges(&self) -> String {
        if self.ranges.is_empty() {
            return "nothing is restorable".to_owned();
        }
        format!("restorable: {}", self.ranges.iter().map(Range::to_string).collect::<Vec<_>>().join(", and "))
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "indexes {} to {}", self.first_index, self.last_index)?;
        if Time(0) < self.first_time && self.first_time <= self.last_time {
            write!(f, ", times {} to {}", format_time(self.first_time), format_time(self.last_time))?;
        }
        Ok(())
    }
}
