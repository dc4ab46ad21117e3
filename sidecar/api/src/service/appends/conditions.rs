//! The two forms of a condition, which the core knows as one: a query and an index.

use crate::failure::{self, Result};
use crate::position::{Position, QueryHash};
use crate::service::read::consistency;
use synod_log::limits;
use synod_log::value::Append;
use synod_member::replica::shared::Shared;
use synod_proto::v1::{Condition, Query};
use tokio::time::Instant;

/// Replaces `stream` by `fail_if`, and `position` by `after`. Returns the position of the cached state on which the caller has
/// decided, if any.
pub(super) async fn resolve(
    shared: &Shared,
    conditions: &mut [Condition],
    deadline: Instant,
) -> Result<Option<Position>> {
    if conditions.len() > limits::CONDITIONS {
        return Err(failure::invalid(format!("an append has at most {} `conditions`", limits::CONDITIONS)));
    }
    let (is_alone, mut cached_read) = (conditions.len() == 1, None);
    for condition in conditions {
        if condition.stream.is_empty() == condition.fail_if.is_none() {
            return Err(failure::invalid("a condition needs either `stream`, or a query in `fail_if`"));
        }
        if condition.fail_if.is_none() {
            if condition.version.is_none() && !condition.position.is_empty() {
                return Err(failure::invalid(
                    "a condition on a `stream` needs its `version`: the index of its last entry",
                ));
            }
            condition.fail_if = Some(Query::of_stream(std::mem::take(&mut condition.stream)));
            condition.version.get_or_insert(0);
        }
        let position =
            Position::parse(shared, &condition.position, || condition.fail_if.as_ref().map(QueryHash::of))?;
        if condition.after != 0 && (condition.version.is_some() || position.is_some()) {
            return Err(failure::invalid(
                "`after` goes only with `fail_if`, in place of `position`: for a stream, set `version`",
            ));
        }
        let Some(position) = position else { continue };
        let handle = shared.handle();
        // After a rollback, the condition would not be checked against the entries that have replaced the reader's.
        if position.time_before_restart(&handle).is_some() {
            Box::pin(consistency::catch_up(&handle, &position, deadline)).await?;
        }
        if condition.version.is_none() {
            condition.after = position.through().0;
        } else if position.state_token == 0 {
            return Err(failure::invalid(
                "this `position` is not of a `cacheable` read: load the stream again, and send only its `version`",
            ));
        } else if is_alone {
            cached_read = Some(position);
        } else {
            return Err(failure::invalid(
                "only a lone condition can check a cached state: read the streams, and send their versions without `position`",
            ));
        }
    }
    Ok(cached_read)
}

/// Makes an append fail if the state that was read at this position has changed, even without a new version.
pub(super) fn set_cached_state(append: &mut Append, position: &Position) -> Result<()> {
    let has_version = append.expected_version().is_some();
    let condition = append.preconditions.as_mut().and_then(|preconditions| preconditions.condition.as_mut());
    let Some(condition) = condition.filter(|_| has_version) else {
        return Err(failure::invalid(
            "a condition with both `version` and `position` must name one `stream`",
        ));
    };
    (condition.state_token, condition.state_index) = (position.state_token, position.seen());
    Ok(())
}
