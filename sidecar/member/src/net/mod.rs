//! What every listener needs: TLS, limits on connections and requests, authentication of remote clients, and spans.

pub mod access;
pub mod connections;
pub mod spans;
pub mod tls;
