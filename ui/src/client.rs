//! Requests to one port of a member. Connections are reused, because one to a pod costs a `kubectl exec`.

use crate::backend::{Backend, Port};
use axum::body::Bytes;
use axum::http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Timeout of a request, including the wait for a connection: `kubectl exec` can take seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of connections to one port.
const MAX_CONNECTIONS: usize = 3;
/// Maximum size of a response. A page has 2 MiB of entries at most, and JSON needs up to six bytes for one.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

type Sender = SendRequest<Full<Bytes>>;

/// A connection pool.
pub(crate) struct Client {
    backend: Arc<dyn Backend>,
    member: String,
    port: Port,
    permits: Semaphore,
    idle: Mutex<Vec<Sender>>,
}

impl Client {
    pub(crate) fn new(backend: Arc<dyn Backend>, member: &str, port: Port) -> Client {
        let permits = Semaphore::new(MAX_CONNECTIONS);
        Client { backend, member: member.to_owned(), port, permits, idle: Mutex::default() }
    }

    /// Returns the status and the body of the response to `GET path`, or why there is none.
    pub(crate) async fn get(&self, path: &str) -> Result<(StatusCode, Bytes), String> {
        self.request(Method::GET, path, Bytes::new()).await
    }

    /// Like [`Client::get`], for any method. `body` is JSON, or empty. Only a GET is ever sent twice.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), String> {
        let request = async {
            let _permit = self.permits.acquire().await;
            // The member may have closed an idle connection, or restarted.
            while let Some(sender) = self.take_idle() {
                if method == Method::GET
                    && let Ok(response) = self.send(sender, Method::GET, path, Bytes::new()).await
                {
                    return Ok(response);
                }
            }
            self.send(self.connect().await?, method, path, body).await
        };
        let timed_out = |_| format!("no response within {} s", REQUEST_TIMEOUT.as_secs());
        timeout(REQUEST_TIMEOUT, request).await.map_err(timed_out)?
    }

    fn take_idle(&self) -> Option<Sender> {
        self.idle.lock().pop()
    }

    async fn connect(&self) -> Result<Sender, String> {
        let stream =
            self.backend.connect(&self.member, self.port).await.map_err(|error| error.to_string())?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(connection_error)?;
        // It ends when the sender is dropped, and its errors reach the request.
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn send(
        &self,
        mut sender: Sender,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), String> {
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, "synod");
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(log_id) = self.backend.log_id() {
            request = request.header("synod-log", log_id);
        }
        let request = request.body(Full::new(body)).map_err(|error| error.to_string())?;
        sender.ready().await.map_err(connection_error)?;
        let (head, body) = sender.send_request(request).await.map_err(connection_error)?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(connection_error)?;
        self.idle.lock().push(sender);
        Ok((head.status, body.to_bytes()))
    }
}

fn connection_error(error: impl std::fmt::Display) -> String {
    format!("the connection failed: {error}")
}
