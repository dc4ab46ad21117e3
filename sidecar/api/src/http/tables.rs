//! Tables over HTTP.

use super::{ApiRequest, ApiResult, Service, entries, events, input, json_response, streams, subscription};
use crate::log_id;
use crate::payload_json::{Payload, time};
use crate::service::tables::row_tag;
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;
use synod_proto::v1::{
    self, AppendRequest, GetRowsRequest, ListRowsRequest, ListTypesRequest, WatchTableRequest,
};

/// A key and its value.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Row {
    /// The key.
    key: String,
    #[serde(flatten)]
    value: Payload,
    /// The index of its last entry, to write with as `expected`; 0 if there is no such row.
    version: u64,
    /// The time of that entry (RFC 3339, UTC).
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// True in a watch if the row was deleted; otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

/// A page of rows.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Rows {
    /// The rows, in the order of their keys. A page may be short or empty before the end.
    rows: Vec<Row>,
    /// Where the list continues: pass it as `after`. Absent on the last page.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    next: String,
    /// The page includes every change up to this index.
    through: u64,
}

impl From<v1::Row> for Row {
    fn from(row: v1::Row) -> Row {
        let value =
            if row.version == 0 || row.deleted { Payload::default() } else { Payload::new(&row.value) };
        Row { key: row.key, value, version: row.version, time: time(row.time), deleted: row.deleted }
    }
}

pub(super) async fn get(service: &Service, ApiRequest { name, query, context, .. }: ApiRequest) -> ApiResult {
    let request = GetRowsRequest {
        table: name,
        keys: query.texts("key").to_vec(),
        consistency: Some(query.consistency()?),
    };
    json_response(&Row::from(
        service.get_rows(&context, request).await?.response.rows.pop().unwrap_or_default(),
    ))
}

/// The body is the value, whatever its media type.
pub(super) async fn put(service: &Service, mut incoming: ApiRequest) -> ApiResult {
    let value = input::read_body(std::mem::take(&mut incoming.body)).await?;
    let table = incoming.name.clone();
    incoming.name = row_tag(&incoming.name, incoming.query.text("key").unwrap_or_default())?;
    entries::submit(
        service,
        AppendRequest { entries: vec![value.into()], table, ..AppendRequest::default() },
        incoming,
    )
    .await
}

pub(super) async fn delete(service: &Service, mut incoming: ApiRequest) -> ApiResult {
    incoming.name = row_tag(&incoming.name, incoming.query.text("key").unwrap_or_default())?;
    streams::delete(service, incoming).await
}

pub(super) async fn list(
    service: &Service,
    ApiRequest { name, query, context, .. }: ApiRequest,
) -> ApiResult {
    let ListTypesRequest { after, limit, consistency } = streams::list_request(&query)?;
    let prefix = query.text("prefix").unwrap_or_default().to_owned();
    let request = ListRowsRequest { table: name, prefix, after, limit, consistency };
    let v1::ListRowsResponse { rows, next, through } = service.list_rows(&context, request).await?.response;
    json_response(&Rows { rows: rows.into_iter().map(Row::from).collect(), next, through })
}

pub(super) async fn watch(service: &Arc<Service>, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, context, headers, .. } = incoming;
    let resumed =
        headers.get("last-event-id").map(|id| subscription::parse_event_id(service, id)).transpose()?;
    let after = resumed.map(|last| last.index).or(query.number("after")?);
    let log = log_id::log_id(&service.shared).ok_or_else(|| log_id::no_log_failure(&service.shared))?;
    let request =
        WatchTableRequest { table: name, prefix: query.text("prefix").unwrap_or_default().to_owned(), after };
    Ok(events::response(service.watch_table(&context, request).await?, move |message| {
        let data =
            message.rows.into_iter().map(|row| serde_json::to_string(&Row::from(row)).unwrap_or_default());
        let progress = message.through.map_or(": alive\n\n".to_owned(), |through| {
            format!("id: {through}@{log}\nevent: progress\ndata: {{\"through\":{through}}}\n\n")
        });
        String::from_iter(data.map(|data| format!("data: {data}\n\n")).chain([progress])).into()
    }))
}
