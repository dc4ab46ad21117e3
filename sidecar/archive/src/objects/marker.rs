//! The marker that a log leaves in the archives of those that it takes over from (docs: design/backup.md, "Takeover").

use crate::limits::MAX_BRANCHES;
use crate::objects::records::{Prefix, decode, encode};
use bytes::Bytes;
use synod_log::encoding::DecodeError;
use synod_log::{ClusterId, Index, Slot};

/// Longest location in a marker, in bytes.
const MAX_LOCATION_BYTES: usize = 1 << 10;

/// How a successor has taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerKind {
    /// Nobody has confirmed that this very log is to be replaced, so the marker never stops it.
    Unconfirmed,
    /// A user has named this log, and forced the takeover.
    Forced,
    /// This log has committed its demotion.
    Switchover,
}

/// What a restore was asked for, beyond the end of the newest log. The default is no choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) source: Option<ClusterId>,
    /// A digest of the target and the branch, if either was given.
    pub(crate) point: Option<u64>,
}

/// States that another log has taken over. The object's name has that log's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeoverMarker {
    /// How it has taken over.
    pub kind: MarkerKind,
    /// The last index that it began with.
    pub index: Index,
    /// The URL of its directory of archives; empty if it has no backup.
    pub location: String,
    /// Whether that is the directory in which the marker is.
    pub(crate) is_local: bool,
    /// The last slot that it began with.
    pub(crate) slot: Slot,
    /// Its log time when it began, in milliseconds.
    pub(crate) log_millis: u64,
    /// Where the branches of the marked archive ended then. It has not taken over from anything later.
    pub(crate) ends: Vec<Prefix>,
    pub(crate) choice: Choice,
}

impl TakeoverMarker {
    /// Where the successor's archive is, for a message.
    pub(crate) fn describe_location(&self) -> String {
        match self.location.as_str() {
            "" => "has no backup".to_owned(),
            location => format!("archives to {}", location.escape_debug()),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        encode(|w| {
            w.u8(self.kind as u8);
            w.u64(self.index.0);
            w.bytes(&self.location.as_bytes()[..self.location.floor_char_boundary(MAX_LOCATION_BYTES)]);
            w.bool(self.is_local);
            w.u64(self.slot.0);
            w.u64(self.log_millis);
            w.list(&self.ends, |w, end| end.write(w));
            w.option(self.choice.source, |w, source| w.array(&source.0));
            w.option(self.choice.point, |w, point| w.u64(point));
        })
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<TakeoverMarker, DecodeError> {
        decode(bytes, |r| {
            Ok(TakeoverMarker {
                kind: match r.u8()? {
                    0 => MarkerKind::Unconfirmed,
                    1 => MarkerKind::Forced,
                    2 => MarkerKind::Switchover,
                    kind => return Err(DecodeError::Unknown { what: "marker", found: kind.into() }),
                },
                index: Index(r.position("index")?),
                location: r.text("location", MAX_LOCATION_BYTES)?,
                is_local: r.bool()?,
                slot: Slot(r.position("slot")?),
                log_millis: r.position("log time")?,
                ends: r.list("branches", MAX_BRANCHES, 16, Prefix::read)?,
                choice: Choice {
                    source: r.option(|r| r.array().map(ClusterId))?,
                    point: r.option(|r| r.u64())?,
                },
            })
        })
    }
}
