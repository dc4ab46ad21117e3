//! The grant to which an entry, or a record of a shared table, belongs.

use alloc::string::String;
use alloc::sync::Arc;

/// The name of a grant: 1 to [`crate::limits::GRANT_NAME_BYTES`] bytes. It is a thin pointer, because every entry has one.
pub type GrantName = Arc<String>;

/// A remote client's grant; `None` for the clients of a member's own socket.
pub type Owner = Option<GrantName>;
