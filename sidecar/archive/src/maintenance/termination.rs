//! The record of why an archive ends while its log continues (docs: reference/backup.md, "Moving the archive").

use crate::error::{Error, Result};
use crate::objects::names::Name;
use crate::objects::records::{decode, encode};
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use bytes::Bytes;
use synod_log::Slot;
use synod_log::encoding::DecodeError;

/// Longest location in the record, in bytes.
const MAX_LOCATION_BYTES: usize = 2 << 10;

/// States that the log no longer uploads to this archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Termination {
    /// The log's last slot at that time. A later slot in the archive shows that the log has returned, and voids the record.
    pub slot: Slot,
    /// Where the log archives now; `None` if its backup was turned off.
    pub continuation: Option<String>,
}

impl Termination {
    fn encode(&self) -> Bytes {
        encode(|w| {
            w.u64(self.slot.0);
            w.option(self.continuation.as_deref(), |w, location| {
                w.bytes(&location.as_bytes()[..location.floor_char_boundary(MAX_LOCATION_BYTES)]);
            });
        })
    }

    fn decode(bytes: Bytes) -> std::result::Result<Termination, DecodeError> {
        decode(bytes, |r| {
            let slot = Slot(r.position("slot")?);
            Ok(Termination { slot, continuation: r.option(|r| r.text("location", MAX_LOCATION_BYTES))? })
        })
    }
}

impl Archive {
    /// Records that the log has left this archive, unless the archive has no slots, or later ones: a void record must not
    /// replace a valid one.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn terminate(&self, termination: &Termination) -> Result<()> {
        if self.list().await?.last().is_none_or(|last| last.last > termination.slot) {
            return Ok(());
        }
        self.put(Name::Termination, termination.encode()).await.map(drop)
    }

    /// Says why the archive with these objects ends before its log does; `None` if nothing suggests that.
    pub(crate) async fn explain_termination(&self, catalog: &Catalog) -> Result<Option<String>> {
        if !catalog.contains(Name::Termination) {
            return Ok(None);
        }
        let Some(last) = catalog.last() else { return Ok(None) };
        let cause = match self.get_record(Name::Termination, Termination::decode).await {
            Ok(termination) if termination.slot < last.last => return Ok(None),
            Ok(Termination { continuation: Some(location), .. }) => {
                format!("the backup was moved to {}", location.escape_debug())
            }
            Ok(Termination { continuation: None, .. }) => "the backup was turned off".to_owned(),
            Err(Error::Missing(_)) => return Ok(None),
            Err(error) if error.is_of_one_object() => format!("the backup was moved or turned off ({error})"),
            Err(error) => return Err(error),
        };
        Ok(Some(format!(
            "the archive ends at index {} although its log continued, because {cause}",
            last.index
        )))
    }
}
