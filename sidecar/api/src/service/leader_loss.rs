//! Ends a watch at a member that is cut off, which its client could not tell from a log without changes
//! (docs: design/state.md, "Watches need a leader").

use super::{ResponseStream, Service};
use crate::failure;
use futures::StreamExt;
use synod_proto::v1::Reason;

impl Service {
    /// Makes a stream fail with `NO_LEADER` once this member has had no leader, or no link to it, for longer than an election takes.
    ///
    /// Without a leader at the start it fails before its first message, which a client would take for the recovery. The error is
    /// part of the stream even then, because a browser's `EventSource` does not reconnect after an error status.
    pub(super) fn require_leader<T: Send + 'static>(&self, messages: ResponseStream<T>) -> ResponseStream<T> {
        let (handle, counter) = (self.shared.handle(), self.checkpoints.metrics().watches_cut_off.clone());
        let cut_off = Box::pin(async move {
            if handle.summary().leader.is_some()
                && !handle
                    .wait_for_lasting(|summary| summary.leader.is_none() || summary.broken_link.is_some())
                    .await
            {
                return failure::stopping();
            }
            counter.inc();
            let link = handle.summary().broken_link.clone();
            let cause = link.map_or_else(|| "this member has no leader".to_owned(), |link| link.to_string());
            let message = format!("{cause}, so it may miss changes: resume here or at another member");
            failure::rejected(Reason::NoLeader, message)
        });
        Box::pin(futures::stream::try_unfold((messages, cut_off), |(mut messages, mut cut_off)| async move {
            let message = tokio::select! {
                biased;
                failure = &mut cut_off => return Err(failure::Error::new(failure)),
                message = messages.next() => message.transpose()?,
            };
            Ok(message.map(|message| (message, (messages, cut_off))))
        }))
    }
}
