//! The version of a member, its features and its limits.

use super::{ApiRequest, ApiResult, Service, json_response};
use crate::views;
use schemars::JsonSchema;
use serde::Serialize;
use synod_net::connections::MAX_HTTP_BODY_BYTES;
use synod_proto::v1::{ServerInfoRequest, ServerLimits, StatusRequest};

/// The version of a member, its features and its limits.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Info {
    /// The member's version.
    version: String,
    /// The versions of this interface.
    api: Vec<String>,
    /// What a client may rely on besides the requests themselves. Names are added and never removed.
    features: Vec<String>,
    /// The value of the header `synod-log`; absent if the member belongs to no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
    /// The member's state.
    state: &'static str,
    /// The highest format level that this version can read.
    reads_format_level: u32,
    /// Maximum size of an entry in this log, in bytes; absent if the member belongs to no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    entry_bytes: Option<u32>,
    /// Maximum size of all entries of an append in this log, in bytes; absent if the member belongs to no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_bytes: Option<u32>,
    /// Maximum size of a request's body in bytes.
    body_bytes: usize,
    /// The limits of this version, for every log.
    limits: Limits,
}

/// The limits of a version.
#[derive(Debug, Serialize, JsonSchema)]
struct Limits {
    /// Maximum size of an entry in bytes.
    entry_bytes: u64,
    /// Maximum size of all entries of an append in bytes.
    request_bytes: u64,
    /// Maximum number of entries of an append.
    request_entries: u64,
    /// Maximum length of an idempotency key in bytes.
    key_bytes: u64,
    /// Maximum length of a consumer's name in bytes.
    name_bytes: u64,
    /// Maximum number of consumers.
    consumers: u64,
    /// Maximum number of checkpoints that the log lists.
    checkpoints: u64,
    /// Maximum number of headers of an entry.
    headers: u64,
    /// Maximum number of headers of all entries of an append.
    request_headers: u64,
    /// Maximum length of a header's name in bytes.
    header_name_bytes: u64,
    /// Maximum length of a header's value in bytes.
    header_value_bytes: u64,
}

impl From<ServerLimits> for Limits {
    fn from(wire: ServerLimits) -> Limits {
        let ServerLimits {
            entry_bytes,
            request_bytes,
            request_entries,
            key_bytes,
            name_bytes,
            consumers,
            checkpoints,
            headers,
            request_headers,
            header_name_bytes,
            header_value_bytes,
        } = wire;
        Limits {
            entry_bytes,
            request_bytes,
            request_entries,
            key_bytes,
            name_bytes,
            consumers,
            checkpoints,
            headers,
            request_headers,
            header_name_bytes,
            header_value_bytes,
        }
    }
}

pub(super) async fn get(service: &Service, incoming: ApiRequest) -> ApiResult {
    let status = service.status(&incoming.context, StatusRequest {}).await?;
    let in_log = status.settings.and_then(|settings| settings.limits);
    let info = service.server_info(&incoming.context, ServerInfoRequest {}).await?;
    json_response(&Info {
        state: views::state(info.state()),
        version: info.version,
        api: vec!["v1".to_owned()],
        features: info.features,
        log: Some(info.log).filter(|log| !log.is_empty()),
        reads_format_level: info.reads_format_level,
        entry_bytes: in_log.map(|limits| limits.entry_bytes),
        request_bytes: in_log.map(|limits| limits.request_bytes),
        body_bytes: MAX_HTTP_BODY_BYTES,
        limits: info.limits.unwrap_or_default().into(),
    })
}
