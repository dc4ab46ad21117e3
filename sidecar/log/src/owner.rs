//! The grant to which an entry, or a row of a shared table, belongs.

use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use alloc::string::String;
use alloc::sync::Arc;

/// The name of a grant: 1 to [`limits::GRANT_NAME_BYTES`] bytes. It is a thin pointer, because every entry has one.
pub type GrantName = Arc<String>;

/// A remote client's grant; `None` for the clients of a member's own socket.
pub type Owner = Option<GrantName>;

pub(crate) fn write_owner(owner: &Owner, w: &mut Writer) {
    w.option(owner.as_ref(), |w, name| w.short_bytes(name.as_bytes()));
}

pub(crate) fn read_owner(r: &mut Reader) -> Result<Owner, DecodeError> {
    r.option(read_grant_name)
}

pub(crate) fn read_grant_name(r: &mut Reader) -> Result<GrantName, DecodeError> {
    match r.short_text("grant", limits::GRANT_NAME_BYTES)? {
        name if name.is_empty() => Err(DecodeError::OutOfBounds { what: "grant", found: 0 }),
        name => Ok(Arc::new(name)),
    }
}
