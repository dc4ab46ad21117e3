//! Requests to one port of a member. Connections are reused, because one to a pod costs a `kubectl exec`.

use crate::backend::{Backend, Port};
use axum::body::Bytes;
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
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
/// Maximum number of connections that read from one port.
const MAX_CONNECTIONS: usize = 3;
/// Maximum size of a response. A page has 2 MiB of entries at most, and JSON needs up to six bytes for one.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The header that binds a request to one log.
pub(crate) const LOG_ID_HEADER: &str = "synod-log";

type Sender = SendRequest<Full<Bytes>>;

/// The content of a POST.
pub(crate) struct Write {
    /// JSON, or empty.
    pub(crate) body: Bytes,
    /// The only log that it may change.
    pub(crate) log_id: Option<HeaderValue>,
}

/// Why a request has no response. The page tells the user whether a change may have been made all the same.
pub(crate) enum NoResponse {
    /// No connection could be opened, so the member has not seen the request.
    NotSent(String),
    /// The member may have received the request.
    Lost(String),
}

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
        self.request(path, None).await.map_err(|(NoResponse::NotSent(why) | NoResponse::Lost(why))| why)
    }

    /// Like [`Client::get`], but a POST if there is a `write`. Only a GET is ever sent twice.
    pub(crate) async fn request(
        &self,
        path: &str,
        write: Option<Write>,
    ) -> Result<(StatusCode, Bytes), NoResponse> {
        let request = async {
            // A write has a connection of its own. Without a quorum it waits, and must not hold up the reads that show why.
            let _permit = if write.is_none() { Some(self.permits.acquire().await) } else { None };
            // The member may have closed an idle connection, or restarted.
            while let Some(sender) = self.take_idle() {
                if write.is_none()
                    && let Ok(response) = self.send(sender, path, None).await
                {
                    return Ok(response);
                }
            }
            let sender = self.connect().await.map_err(NoResponse::NotSent)?;
            self.send(sender, path, write).await.map_err(NoResponse::Lost)
        };
        let timed_out = |_| NoResponse::Lost(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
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
        path: &str,
        write: Option<Write>,
    ) -> Result<(StatusCode, Bytes), String> {
        let (method, body, log_id) = match write {
            Some(Write { body, log_id }) => (Method::POST, body, log_id),
            None => (Method::GET, Bytes::new(), None),
        };
        let actor = self.backend.actor().filter(|_| method == Method::POST);
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, "synod");
        if let Some(actor) = actor {
            request = request.header("synod-on-behalf-of", actor.as_bytes());
        }
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(log_id) = self.backend.log_id().map(str::as_bytes).or(log_id.as_ref().map(AsRef::as_ref))
        {
            request = request.header(LOG_ID_HEADER, log_id);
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
