//! A truncated stream has no exact state. A request that needs one is rejected from the first day, and not after the first trim.

use crate::failure::{self, Result};
use std::time::Duration;
use synod_log::query::{Query, category_of};
use synod_member::replica::driver::Handle;
use synod_paxos::Consistency;
use tokio::time::Instant;

/// Timeout of the check for a new rule. The deadline of an append's stream may have passed long ago.
const RULE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the request needs all entries of a stream for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Load,
    Condition,
    Table,
}

/// Fails if a rule lets the default retention remove matches of the query.
pub(crate) fn check_read(handle: &Handle, query: &Query, purpose: Purpose) -> Result<()> {
    let Some(tag) = handle.applied_history().read().history.removals.floors.truncated_stream(query) else {
        return Ok(());
    };
    let (subject, rule) = match category_of(tag) {
        Some(name) => (
            format!("the category {name:?}"),
            format!("give it the rule {{category: {name}, keep: forever}}"),
        ),
        None => (format!("the stream {tag:?}"), "remove the rule {truncate: true}".to_owned()),
    };
    let consequence = match purpose {
        Purpose::Load => format!(
            "a load may be incomplete: {rule}, or continue from a position. `retained_only` skips the removed entries"
        ),
        Purpose::Condition => format!(
            "a condition from index 0 cannot be checked: {rule}, or give a position. `retained_only` misses \
             conflicts with the removed entries"
        ),
        Purpose::Table => format!("it would lose rows: {rule}"),
    };
    Err(failure::invalid(format!("a retention rule truncates {subject}, so {consequence}")))
}

/// As [`check_read`], for a request without a read point. The rule may have been changed through another member a moment ago.
pub(crate) async fn check_write(handle: &Handle, query: &Query, purpose: Purpose) -> Result<()> {
    if check_read(handle, query, purpose).is_ok() {
        return Ok(());
    }
    let deadline = Instant::now() + handle.extend(RULE_TIMEOUT);
    Box::pin(handle.read_point(Consistency::Linearizable, deadline)).await?;
    check_read(handle, query, purpose)
}
