//! The appends whose entry is a raw body or a tombstone, and whose stream is in the URL.

use super::parameters::ENTRY;
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, json_response};
use crate::service::tables::row_tag;
use axum::http::HeaderMap;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use synod_log::limits;
use synod_proto::json::{Encoded, Parser, Shape};
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{AppendRequest, Condition, IdempotencyKey, NewEntry, Reason, Resource, Tombstone};

/// Prefix of the request headers that become headers of the entry, when the body is the entry.
const ENTRY_HEADER: &str = "synod-header-";

/// Appends entries; to the stream in the path, if there is one.
pub(super) async fn append(service: &Service, request: ApiRequest, body: Bytes) -> ApiResult {
    let append = parse_body(&request, body)?;
    submit(service, &request, append, request.arguments["stream"].as_str()).await
}

pub(super) async fn delete_stream(service: &Service, request: ApiRequest) -> ApiResult {
    let kind = if request.arguments["erase"] == true { Tombstone::Erase } else { Tombstone::Delete };
    let append = with_entry(&request, tombstone(kind))?;
    submit(service, &request, append, request.arguments["stream"].as_str()).await
}

/// The body is the value, whatever its media type.
pub(super) async fn put_row(service: &Service, request: ApiRequest, value: Bytes) -> ApiResult {
    let append = with_entry(&request, value.into())?;
    let stream = row_stream(&request, &append.table)?;
    submit(service, &request, append, Some(&stream)).await
}

pub(super) async fn delete_row(service: &Service, request: ApiRequest) -> ApiResult {
    let mut append = with_entry(&request, tombstone(Tombstone::Delete))?;
    // With `table`, the append would require a retention rule, which a deletion does not need.
    let stream = row_stream(&request, &std::mem::take(&mut append.table))?;
    submit(service, &request, append, Some(&stream)).await
}

fn row_stream(request: &ApiRequest, table: &str) -> Result<String, Problem> {
    let key =
        request.arguments["key"].as_str().ok_or_else(|| Problem::invalid("the parameter key is missing"))?;
    Ok(row_tag(table, key)?)
}

fn tombstone(kind: Tombstone) -> NewEntry {
    NewEntry { tombstone: kind.into(), ..NewEntry::default() }
}

fn with_entry(request: &ApiRequest, entry: NewEntry) -> Result<AppendRequest, Problem> {
    Ok(AppendRequest { entries: vec![entry], ..request.message(None)? })
}

fn parse_body(request: &ApiRequest, body: Bytes) -> Result<AppendRequest, Problem> {
    let (headers, fields) = (entry_headers(&request.headers)?, request.arguments.get(ENTRY));
    if is_json(&request.headers) {
        if fields.is_some() || !headers.is_empty() {
            return Err(Problem::invalid(
                "with a JSON body, put each entry's type, tags, due time and headers in the body; \
                 to append a JSON text as one entry, send it as application/octet-stream",
            ));
        }
        return request.message(Some(&body));
    }
    // An empty body is more likely a forgotten one than an entry.
    if body.is_empty() {
        let message = "the body is the entry, and it is empty: append an empty entry as JSON";
        return Err(Problem::new(Reason::Invalid.of(Resource::Entry), message));
    }
    // This is the default of `curl -d`. As one entry, a request would lose its conditions.
    let is_form =
        request.headers.get("content-type").is_some_and(|kind| kind == "application/x-www-form-urlencoded");
    if is_form
        && body.trim_ascii_start().starts_with(b"{")
        && request.message::<AppendRequest>(Some(&body)).is_ok_and(|append| !append.entries.is_empty())
    {
        return Err(Problem::invalid(
            "the body looks like a request: send it as application/json, or as application/octet-stream to append it as one entry",
        ));
    }
    let mut entry = NewEntry { headers, ..body.into() };
    if let Some(fields) = fields {
        let mut parser = Parser::new(Shape::of::<NewEntry>());
        parser.merge_value(fields).map_err(Problem::invalid)?;
        entry.merge(parser.finish()).map_err(Problem::internal)?;
    }
    with_entry(request, entry)
}

/// Adds the stream, the expected version and the idempotency key, and appends.
async fn submit(
    service: &Service,
    request: &ApiRequest,
    mut append: AppendRequest,
    stream: Option<&str>,
) -> ApiResult {
    if let Some(stream) = stream {
        add_tag(&mut append.entries, stream)?;
    }
    append.conditions.extend(expected_version(request, stream)?);
    if let Some(key) = idempotency_key(&request.headers)? {
        match append.identity.get_or_insert(Identity::Key(IdempotencyKey::default())) {
            Identity::Key(identity) if identity.key.is_empty() => identity.key = key,
            _ => {
                return Err(Problem::invalid(
                    "give only one of the header Idempotency-Key, a key and a session",
                ));
            }
        }
    }
    let has_identity = append.identity.is_some();
    let response = service.append(&request.context, append).await;
    let response = response.map_err(|failure| Problem::from(failure).with_identity(has_identity))?;
    json_response(&Encoded { shape: request.route.response, bytes: &response.encode_to_vec() })
}

fn add_tag(entries: &mut [NewEntry], stream: &str) -> Result<(), Problem> {
    // It is copied to each entry, so its size is checked first.
    if stream.len() * entries.len() > limits::BATCH_BYTES {
        return Err(Problem::new(
            Reason::TooLarge.of(Resource::Request),
            "the entries' tags are too long together: split the request",
        ));
    }
    for entry in entries {
        if !entry.tags.iter().any(|tag| tag == stream) {
            entry.tags.push(stream.to_owned());
        }
    }
    Ok(())
}

fn expected_version(request: &ApiRequest, stream: Option<&str>) -> Result<Option<Condition>, Problem> {
    let retained_only = request.arguments["retained_only"] == true;
    match (request.arguments["expected"].as_u64(), stream) {
        (None, _) if retained_only => Err(Problem::invalid("retained_only requires the parameter expected")),
        (None, _) => Ok(None),
        (Some(index), None) => Ok(Some(Condition::last_index_is(index))),
        (version, Some(stream)) => {
            Ok(Some(Condition { stream: stream.to_owned(), version, retained_only, ..Condition::default() }))
        }
    }
}

/// The headers for an entry that is the body: those of the request with the prefix [`ENTRY_HEADER`].
fn entry_headers(headers: &HeaderMap) -> Result<BTreeMap<String, String>, Problem> {
    let mut found = BTreeMap::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix(ENTRY_HEADER) else { continue };
        let value = std::str::from_utf8(value.as_bytes())
            .map_err(|_| Problem::invalid(format!("the header {ENTRY_HEADER}{name} is not UTF-8")))?;
        if found.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(Problem::invalid(format!("the header {ENTRY_HEADER}{name} is given twice")));
        }
    }
    Ok(found)
}

/// The idempotency key, which identifies retries of a request.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<Bytes>, Problem> {
    let mut keys = headers.get_all("idempotency-key").iter();
    let Some(key) = keys.next() else { return Ok(None) };
    if keys.next().is_some() {
        return Err(Problem::invalid("the header Idempotency-Key is given twice"));
    }
    let key = key.as_bytes();
    // The quotes of a structured field (RFC 8941) are not part of the key.
    let key = key.strip_prefix(b"\"").and_then(|key| key.strip_suffix(b"\"")).unwrap_or(key);
    if !(1..=64).contains(&key.len()) {
        return Err(Problem::invalid("the header Idempotency-Key has 1 to 64 bytes"));
    }
    Ok(Some(Bytes::copy_from_slice(key)))
}

/// Whether the body is JSON: `application/json`, with or without parameters.
fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get("content-type").and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json")
}
