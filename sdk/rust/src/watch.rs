//! A server stream that is opened again after a failure.

use crate::error::{RequestError, status_to_error};
use crate::retry::{ATTEMPT_TIMEOUT, Backoff, IDLE_TIMEOUT};
use synod_proto::v1::Reason;
use tonic::{Request, Response, Status, Streaming};

pub(crate) struct Reconnecting<T> {
    stream: Option<Streaming<T>>,
    backoff: Backoff,
    /// Whether the last attempt has failed.
    has_failed: bool,
    is_stale: bool,
}

impl<T> Reconnecting<T> {
    pub(crate) fn new() -> Reconnecting<T> {
        Reconnecting { stream: None, backoff: Backoff::default(), has_failed: false, is_stale: false }
    }

    /// Whether the member has no leader, or the stream could not be opened again. One broken stream is routine, as when a token
    /// is renewed.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// The next message; `None` if the stream broke, so that the next call sends its request. Errors are final ones.
    pub(crate) async fn message<Q, F: Future<Output = Result<Response<Streaming<T>>, Status>>>(
        &mut self,
        request: Q,
        open: impl FnOnce(Request<Q>) -> F,
    ) -> Result<Option<T>, RequestError> {
        let receive = async {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                empty => {
                    let mut request = Request::new(request);
                    // The timeout is for the beginning of the response.
                    request.set_timeout(ATTEMPT_TIMEOUT);
                    empty.insert(open(request).await?.into_inner())
                }
            };
            stream.message().await
        };
        let error = match tokio::time::timeout(IDLE_TIMEOUT, receive).await {
            Ok(Ok(Some(message))) => {
                self.backoff.reset();
                (self.has_failed, self.is_stale) = (false, false);
                return Ok(Some(message));
            }
            Ok(Err(status)) => status_to_error(status),
            Ok(Ok(None)) | Err(_) => {
                RequestError::local(Reason::Transport, "the member sends nothing on the stream")
            }
        };
        self.stream = None;
        if error.is_final() {
            return Err(error);
        }
        self.is_stale = self.has_failed || error.reason == Reason::NoLeader;
        self.has_failed = true;
        tokio::time::sleep(self.backoff.next_delay().max(error.retry_after.unwrap_or_default())).await;
        Ok(None)
    }
}
