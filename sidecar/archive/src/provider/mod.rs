//! What lies below the object_store library: its HTTP client, its settings, and a local directory in place of a bucket.
//!
//! These modules know nothing about logs.

pub(crate) mod directory;
pub(crate) mod foreign;
pub(crate) mod http_client;
pub(crate) mod list_response;
pub(crate) mod settings;
