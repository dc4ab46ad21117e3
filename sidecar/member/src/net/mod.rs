//! What every listener needs: TLS, limits on connections and requests, authentication of remote clients, the audit log, and spans.

pub mod access;
pub(crate) mod audit;
pub mod connections;
pub mod spans;
pub mod tls;
