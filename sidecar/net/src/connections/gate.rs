//! The hooks through which a listener authenticates its connections and requests.

use synod_proto::v1::Failure;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::http::request::Parts;

/// Decides what one connection may do. It admits the connection once its client is authenticated.
#[tonic::async_trait]
pub trait Gate: Send + Sync {
    /// Decides on a `CONNECT` request with these headers, which authenticates all requests in the tunnel.
    async fn open_tunnel(&self, headers: &HeaderMap) -> Result<(), Box<Failure>>;

    /// Decides on a request before its body is read or counted. `is_http` is unset for gRPC. If it adds a
    /// [`Source`](super::Source) to the extensions, the request counts against that source's share of the budgets.
    async fn authorize(&self, request: &mut Parts, is_http: bool) -> Result<(), Box<Failure>>;

    /// Resolves when the client should move to a new connection.
    async fn drain(&self);
}
