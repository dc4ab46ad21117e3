//! The wire formats of Synod: protobuf messages and gRPC services.
//!
//! `synod.v1` is what an application speaks on the socket, `synod.admin.v1` what the operator and the tools speak to one
//! member, `synod.peer.v1` what members speak to each other. Field numbers are never used again for something else; a
//! reader skips what it does not know, except that a member rejects such a request of `synod.v1`.
#![forbid(unsafe_code)]

#[cfg(feature = "server")]
mod append_view;
pub mod codec;
mod failure;
#[cfg(feature = "json")]
pub mod json;
mod reason;
pub mod table;
mod times;
#[cfg(feature = "server")]
mod unknown_fields;

#[cfg(feature = "server")]
pub use append_view::{AppendView, EntryView};
pub use failure::DOMAIN;
pub use prost_types::Timestamp;
pub use reason::{ErrorKind, RetryClass};
pub use times::{duration, micros, span, timestamp};

/// The descriptors of all packages, for reflection and for tests: an encoded `google.protobuf.FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.binpb"));

/// The descriptors of what is spoken on the socket: `synod.v1` and what it imports.
pub const SOCKET_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/socket.binpb"));

/// The descriptors of `google.rpc`, whose messages are in the details of a failure.
pub const ERROR_DESCRIPTORS: &[u8] = tonic_types::pb::FILE_DESCRIPTOR_SET;

/// What applications speak, on the socket.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::too_many_lines)]
pub mod v1 {
    tonic::include_proto!("synod.v1");

    /// An entry that has only a payload.
    impl<T: Into<bytes::Bytes>> From<T> for NewEntry {
        fn from(payload: T) -> NewEntry {
            NewEntry { payload: payload.into(), ..NewEntry::default() }
        }
    }

    impl AppendStreamRequest {
        /// A request with this group of appends.
        pub fn new(
            request_id: u64,
            timeout_ms: u32,
            appends: impl IntoIterator<Item = AppendRequest>,
        ) -> AppendStreamRequest {
            let appends = appends.into_iter().map(|append| prost::Message::encode_to_vec(&append).into());
            AppendStreamRequest { request_id, timeout_ms, appends: appends.collect() }
        }
    }

    impl Query {
        /// The query for the entries of one stream.
        pub fn of_stream(stream: impl Into<String>) -> Query {
            Query { items: vec![QueryItem { tags: vec![stream.into()], ..QueryItem::default() }] }
        }
    }

    impl Condition {
        /// The condition that `index` is the last index of the log; 0 for an empty log.
        pub fn last_index_is(index: u64) -> Condition {
            Condition { fail_if: Some(Query::default()), after: index, ..Condition::default() }
        }
    }
}

/// What the operator and the tools speak, on the admin port and socket.
pub mod admin {
    /// Version 1.
    #[allow(missing_docs, unreachable_pub, clippy::all, clippy::too_many_lines)]
    pub mod v1 {
        tonic::include_proto!("synod.admin.v1");

        /// Begins the name of a placeholder: a queue without workers, which holds the jobs of a declaration that waits.
        pub const PLACEHOLDER_PREFIX: &str = "synod.pending.";
    }
}

/// What members speak among themselves.
pub mod peer {
    /// Version 1.
    #[allow(missing_docs, unreachable_pub, clippy::all, clippy::too_many_lines)]
    pub mod v1 {
        tonic::include_proto!("synod.peer.v1");
    }
}

/// The format version that a [`peer::v1::Greeting`] carries: raised when old readers would misread us.
pub const FORMAT_VERSION: u32 = 4;
