//! Groups of appends. A message costs far more than a small append, so the appends that wait share one. Each keeps its own
//! sequence number or key, and has its own outcome (docs: design/appends.md, "Groups of appends").

use super::{Attempt, transport_error};
use crate::error::RequestError;
use std::time::Duration;
use synod_proto::v1::{
    AppendOutcome, AppendRequest, AppendStreamRequest, AppendStreamResponse, Failure, Reason,
};
use tokio::time::Instant;

const MAX_APPENDS: usize = 256;
const MAX_BYTES: usize = 256 << 10;
/// Each tag and header counts as this many more bytes, so [`MAX_BYTES`] also keeps their numbers within the member's limits.
const ITEM_BYTES: usize = 32;
/// With this many messages in flight, appends wait for the next response, but at most for [`LINGER`].
pub(super) const EAGER_GROUPS: usize = 4;
pub(super) const LINGER: Duration = Duration::from_millis(1);

/// One attempt of an append.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) request: AppendRequest,
    /// The approximate size of its content.
    pub(super) bytes: usize,
    pub(super) deadline: Instant,
}

/// Returns how many of the first appends can share a message.
pub(super) fn length(appends: &[Outgoing], now: Instant) -> usize {
    let Some(first) = appends.first() else { return 0 };
    // The group has the earliest deadline of its appends, which must not take much time from the others.
    let tolerance = first.deadline.saturating_duration_since(now) / 16;
    let deadlines = first.deadline - tolerance..=first.deadline + tolerance;
    let mut bytes = 0;
    for (at, append) in appends.iter().enumerate() {
        let items = append.request.entries.iter().map(|entry| entry.tags.len() + entry.headers.len());
        bytes += append.bytes + ITEM_BYTES * items.sum::<usize>() + guard_bytes(&append.request);
        if at == MAX_APPENDS || bytes > MAX_BYTES || !deadlines.contains(&append.deadline) {
            return at.max(1);
        }
    }
    appends.len()
}

/// Returns a size for the fields of an append's conditions, receipts and cancellations, of which a group may have 2,048.
fn guard_bytes(request: &AppendRequest) -> usize {
    let mut fields = request.ack.as_ref().map_or(0, |ack| ack.receipts.len());
    fields += request.cancel.as_ref().map_or(0, |cancel| cancel.indexes.len());
    for condition in &request.conditions {
        let items = condition.fail_if.iter().flat_map(|query| &query.items);
        fields += 4 + items
            .map(|item| 1 + item.types.len() + item.tags.len() + item.categories.len())
            .sum::<usize>();
    }
    fields * (MAX_BYTES / 2_048)
}

pub(super) fn encode(request_id: u64, appends: Vec<Outgoing>, now: Instant) -> AppendStreamRequest {
    let deadline = appends.iter().map(|append| append.deadline).min().unwrap_or(now);
    let left = deadline.saturating_duration_since(now);
    let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
    AppendStreamRequest::new(request_id, timeout_ms, appends.into_iter().map(|append| append.request))
}

/// Returns the results of the `count` appends of a message.
pub(super) fn decode(response: AppendStreamResponse, count: usize) -> Vec<Attempt> {
    match response.failure {
        Some(failure) => std::iter::repeat_n(failure, count).map(failed).collect(),
        None if response.outcomes.len() == count => response.outcomes.into_iter().map(decode_one).collect(),
        None => std::iter::repeat_with(unknown).take(count).collect(),
    }
}

fn decode_one(AppendOutcome { appended, failure, .. }: AppendOutcome) -> Attempt {
    match appended {
        Some(appended) => Attempt::Appended(appended.into()),
        None => failure.map_or_else(unknown, failed),
    }
}

fn failed(failure: Failure) -> Attempt {
    match (failure.expected_sequence, failure.reason()) {
        (Some(due), _) => Attempt::OutOfSequence { due, error: RequestError::from_failure(failure) },
        (_, Reason::ConditionFailed) => Attempt::ConditionFailed { conflict: failure.conflict() },
        _ => Attempt::Failed(RequestError::from_failure(failure)),
    }
}

fn unknown() -> Attempt {
    Attempt::Lost(transport_error("the member sent a response that this client does not know"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_ends_at_a_limit_or_at_another_deadline() {
        let now = Instant::now();
        let length_of = |appends: &[(usize, u64)]| {
            let outgoing = |&(bytes, seconds): &(usize, u64)| Outgoing {
                request: AppendRequest::default(),
                bytes,
                deadline: now + Duration::from_secs(seconds),
            };
            length(&appends.iter().map(outgoing).collect::<Vec<_>>(), now)
        };
        assert_eq!(length_of(&[(1, 30); 300]), MAX_APPENDS);
        assert_eq!(length_of(&[(MAX_BYTES / 2, 30); 3]), 2);
        assert_eq!(length_of(&[(MAX_BYTES * 2, 30); 3]), 1);
        assert_eq!(length_of(&[(1, 30), (1, 31), (1, 29), (1, 5)]), 3);
    }
}
