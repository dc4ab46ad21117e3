//! Tables: the last entries of a category's streams (docs: design/state.md, "Tables").

mod watch;

use super::permits::Permit;
use super::read::consistency;
use super::read::pages::Page;
use super::read::rows::{self, RowReader};
use super::read::selection::Mode;
use super::read::truncation::{self, Purpose};
use super::{RequestContext, Service};
use crate::failure::{self, Result};
use std::sync::Arc;
use synod_log::{Index, limits};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{NameKind, ReadError, ReadView};
use synod_net::access::is_category;
use synod_net::connections::ResponseMemory;
use synod_proto::v1::*;

/// Largest number of keys in one request.
const MAX_KEYS: usize = 256;

/// The beginning of the tags of a table's keys with this prefix.
fn tag_prefix(table: &str, prefix: &str) -> Result<String> {
    if !is_category(table) {
        return Err(failure::invalid("`table` has 1 to 253 bytes, without colons and control characters"));
    }
    if table.len() + 1 + prefix.len() > limits::TAG_BYTES || prefix.contains(char::is_control) {
        return Err(failure::invalid(
            "a `key` or `prefix` has no control characters, and at most 254 bytes with its table's name",
        ));
    }
    Ok([table, ":", prefix].concat())
}

/// The tag of a row's stream.
pub(crate) fn row_tag(table: &str, key: &str) -> Result<String> {
    if matches!(key, "" | "*") {
        Err(failure::invalid("a `key` must not be empty or \"*\""))
    } else {
        tag_prefix(table, key)
    }
}

/// Fails if the default retention may remove rows, or has.
fn check_complete(handle: &Handle, table: &str) -> Result<()> {
    let selection = rows::selection(format!("{table}:*"), Mode::Default)?;
    truncation::check_read(handle, &selection.query, Purpose::Table)?;
    let first = selection.first_in(&ReadView::new(handle));
    if first <= Index(1) {
        return Ok(());
    }
    if let through @ Index(1..) = handle.applied_history().read().history.removals.gaps.unaccepted_loss {
        return Err(ReadError::Lost { through }.into());
    }
    let message = format!(
        "a former `truncate` rule may have removed rows of this table: to accept that, run `synod admin accept-loss --category {table}`"
    );
    Err(Failure { first_index: Some(first.0), ..failure::rejected(Reason::Compacted, message) }.into())
}

/// Fails if the default retention would remove the rows of this table, so that the first put says what is missing.
pub(super) async fn check_protected(handle: &Handle, table: &str) -> Result<()> {
    let selection = rows::selection(tag_prefix(table, "")? + "*", Mode::Default)?;
    truncation::check_write(handle, &selection.query, Purpose::Table).await
}

fn memory(rows: &[Row], permit: Permit) -> ResponseMemory {
    ResponseMemory { bytes: rows.iter().map(rows::row_bytes).sum(), read_permit: Some(Arc::new(permit)) }
}

impl RequestContext {
    /// Validates and authorizes a read, and returns the beginning of its tags.
    fn check_table(&self, table: &str, prefix: &str) -> Result<String> {
        let prefix = tag_prefix(table, prefix)?;
        self.remote.iter().try_for_each(|remote| remote.check_readable("table", &prefix))?;
        Ok(prefix)
    }
}

impl Service {
    pub(crate) async fn get_rows(
        &self,
        context: &RequestContext,
        GetRowsRequest { table, keys, consistency }: GetRowsRequest,
    ) -> Result<Page<GetRowsResponse>> {
        context.check_table(&table, "")?;
        if !(1..=MAX_KEYS).contains(&keys.len()) {
            return Err(failure::invalid(format!("give 1 to {MAX_KEYS} `keys`, not {}", keys.len())));
        }
        let tags: Vec<String> = keys.iter().map(|key| row_tag(&table, key)).collect::<Result<_>>()?;
        let permit = self.read_permit(context)?;
        let (handle, read_point) =
            consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let response = RowReader { handle: &handle, read_point, is_exact: false, deadline: context.deadline }
            .get(&tags)
            .await?;
        // Also if all rows were found: another stream's rule may have kept an older value.
        check_complete(&handle, &table)?;
        Ok(Page { memory: memory(&response.rows, permit), response, permit: None })
    }

    pub(crate) async fn list_rows(
        &self,
        context: &RequestContext,
        ListRowsRequest { table, prefix, after, limit, consistency, position }: ListRowsRequest,
    ) -> Result<Page<ListRowsResponse>> {
        let (prefix, deadline) = (context.check_table(&table, &prefix)?, context.deadline);
        let list = self.begin_list(context, &prefix, &position, consistency).await?;
        let permit = self.read_permit(context)?;
        let (names, next) = self
            .list_names(context, &list, NameKind::Stream, &prefix, format!("{table}:{after}"), limit)
            .await?;
        let tags = Vec::from_iter(names.into_keys());
        let mut rows = list.rows(deadline).read(&tags).await?.rows;
        let next = match rows.last() {
            Some(last) if rows.len() < tags.len() => last.key.clone(),
            _ => next.split_once(':').unwrap_or_default().1.to_owned(),
        };
        rows.retain(|row| row.version > 0);
        check_complete(&list.handle, &table)?;
        let position = list.finish(!next.is_empty())?;
        Ok(Page {
            memory: memory(&rows, permit),
            response: ListRowsResponse { rows, next, through: list.moment.index.0, position },
            permit: None,
        })
    }
}

fn at_least(index: Index) -> Consistency {
    Consistency {
        kind: Some(synod_proto::v1::consistency::Kind::Sequential(Sequential { at_least: index.0 })),
    }
}
