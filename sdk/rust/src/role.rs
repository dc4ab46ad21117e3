//! Watching whether the member leads.

use crate::error::{RequestError, status_to_error};
use crate::retry::{ATTEMPT_TIMEOUT, Backoff, IDLE_TIMEOUT};
use crate::transport::Transport;
use futures::stream::{BoxStream, Stream};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use synod_proto::v1::cluster_client::ClusterClient;
use synod_proto::v1::{Reason, WatchRoleRequest, WatchRoleResponse};
use tonic::{Request, Streaming};

/// Whether the client's member leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The member leads, so its application may act as the leader, under this epoch. Also false while the
    /// member cannot be reached.
    pub leads: bool,
    /// The newest leadership that the member has applied; its own if it leads. In one log it only grows. A leader's
    /// application should use it as [`crate::AppendOptions::fence`] in its appends.
    pub fencing_epoch: u64,
    /// The id of the leader, if known.
    pub leader: Option<u64>,
    /// The member serves this client through its client port, so the client never leads. False while the member cannot be
    /// reached.
    pub remote: bool,
}

/// A stream that reports whether the member leads, now and after each change. If the connection breaks, it
/// reports that the member does not lead, and reconnects. It ends with an error that a retry cannot resolve.
pub struct Leaderships(BoxStream<'static, Result<Leadership, RequestError>>);

impl fmt::Debug for Leaderships {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaderships").finish_non_exhaustive()
    }
}

impl Stream for Leaderships {
    type Item = Result<Leadership, RequestError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

struct RoleWatcher {
    channel: Transport,
    stream: Option<Streaming<WatchRoleResponse>>,
    last: Option<Leadership>,
    backoff: Backoff,
}

impl RoleWatcher {
    async fn message(&mut self) -> Result<Option<WatchRoleResponse>, RequestError> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            empty => {
                let mut request = Request::new(WatchRoleRequest {});
                // The timeout is for the beginning of the response; the stream itself has no end.
                request.set_timeout(ATTEMPT_TIMEOUT);
                let mut service = ClusterClient::new(self.channel.clone());
                let response = service.watch_role(request).await.map_err(status_to_error)?;
                empty.insert(response.into_inner())
            }
        };
        match tokio::time::timeout(IDLE_TIMEOUT, stream.message()).await {
            Ok(message) => message.map_err(status_to_error),
            Err(_) => Err(RequestError::local(Reason::Transport, "the member sends nothing on the stream")),
        }
    }

    /// The newest leadership that was reported.
    fn epoch(&self) -> u64 {
        self.last.map_or(0, |last| last.fencing_epoch)
    }

    /// Whether the watch ends with this error.
    fn is_final(&self, error: &RequestError) -> bool {
        if self.last.is_some() { error.is_final() } else { !error.is_retryable() }
    }

    /// Returns `now` if it differs from the last reported state.
    fn report_if_changed(&mut self, now: Leadership) -> Option<Leadership> {
        (self.last.replace(now) != Some(now)).then_some(now)
    }

    async fn advance(&mut self) -> Result<Leadership, RequestError> {
        loop {
            let change = match self.message().await {
                Ok(Some(WatchRoleResponse { leads, fencing_epoch, leader, remote, .. })) => {
                    self.backoff.reset();
                    // A member that has just restarted may have applied less than before.
                    // A leader keeps its own epoch: a lower one means that the log was replaced.
                    let fencing_epoch = if leads { fencing_epoch } else { fencing_epoch.max(self.epoch()) };
                    self.report_if_changed(Leadership { leads, fencing_epoch, leader, remote })
                }
                Err(error) if self.is_final(&error) => return Err(error),
                Ok(None) | Err(_) => {
                    self.stream = None;
                    let disconnected =
                        Leadership { leads: false, fencing_epoch: self.epoch(), leader: None, remote: false };
                    let change = self.report_if_changed(disconnected);
                    if change.is_none() {
                        tokio::time::sleep(self.backoff.next_delay()).await;
                    }
                    change
                }
            };
            if let Some(change) = change {
                return Ok(change);
            }
        }
    }
}

pub(crate) fn watch(channel: Transport) -> Leaderships {
    let watcher = RoleWatcher { channel, stream: None, last: None, backoff: Backoff::default() };
    Leaderships(Box::pin(futures::stream::unfold(Some(watcher), |watcher| async move {
        let mut watcher = watcher?;
        match watcher.advance().await {
            Ok(leadership) => Some((Ok(leadership), Some(watcher))),
            Err(error) => Some((Err(error), None)),
        }
    })))
}
