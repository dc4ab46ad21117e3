//! Consumers over HTTP.

use super::{ApiRequest, ApiResult, Service, json_response};
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use synod_proto::v1::{
    self, AdvanceConsumerRequest, AdvanceConsumerResponse, DeleteConsumerRequest, GetConsumerRequest,
    ListConsumersRequest, ListConsumersResponse, RegisterConsumerRequest, RegisterConsumerResponse,
    SeekConsumerRequest, SeekConsumerResponse,
};

/// A registered consumer.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Consumer {
    /// Its name.
    name: String,
    /// The last index that it has processed.
    index: u64,
    /// Number of entries after its position.
    lag: u64,
    /// Milliseconds that it may be inactive before it is removed; absent if it does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_ms: Option<u64>,
}

/// All consumers, and the range of the log.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Consumers {
    /// The consumers, ordered by name.
    consumers: Vec<Consumer>,
    /// The first index that this member can still return.
    first_index: u64,
    /// The last index that this member has applied.
    last_index: u64,
}

/// The position of a consumer.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Position {
    /// The last index that it has processed.
    index: u64,
    /// Number of entries after its position.
    lag: u64,
}

/// A registered consumer's position.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Registered {
    /// The last index that it has processed.
    index: u64,
    /// Whether this request registered it. If not, it was registered before.
    created: bool,
    /// Number of entries after its position.
    lag: u64,
}

/// A consumer was removed.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Removed {}

fn to_json(wire: v1::Consumer) -> Consumer {
    let v1::Consumer { name, index, lag, expiry } = wire;
    let expiry = expiry.and_then(|expiry| synod_proto::span(&expiry));
    let expiry_ms = expiry.map(|expiry| u64::try_from(expiry.as_millis()).unwrap_or(u64::MAX));
    Consumer { name, index, lag, expiry_ms }
}

pub(super) async fn list(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = ListConsumersRequest { consistency: Some(incoming.query.consistency()?) };
    let ListConsumersResponse { consumers, first_index, last_index } =
        service.list_consumers(&incoming.context, request).await?;
    let consumers = consumers.into_iter().map(to_json);
    json_response(&Consumers { consumers: consumers.collect(), first_index, last_index })
}

pub(super) async fn get(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request =
        GetConsumerRequest { consistency: Some(incoming.query.consistency()?), name: incoming.name };
    json_response(&to_json(
        service.get_consumer(&incoming.context, request).await?.consumer.unwrap_or_default(),
    ))
}

pub(super) async fn register(service: &Service, incoming: ApiRequest) -> ApiResult {
    let expiry =
        incoming.query.number("expiry_ms")?.map(|ms| synod_proto::duration(Duration::from_millis(ms)));
    let request =
        RegisterConsumerRequest { index: incoming.query.number("index")?, name: incoming.name, expiry };
    let RegisterConsumerResponse { index, created, lag } =
        service.register_consumer(&incoming.context, request).await?;
    json_response(&Registered { index, created, lag })
}

pub(super) async fn advance(service: &Service, incoming: ApiRequest) -> ApiResult {
    let index = incoming.query.number("index")?.unwrap_or_default();
    let request = AdvanceConsumerRequest { name: incoming.name, index };
    let AdvanceConsumerResponse { index, lag } = service.advance_consumer(&incoming.context, request).await?;
    json_response(&Position { index, lag })
}

pub(super) async fn seek(service: &Service, incoming: ApiRequest) -> ApiResult {
    let index = incoming.query.number("index")?.unwrap_or_default();
    let request = SeekConsumerRequest { name: incoming.name, index: Some(index) };
    let SeekConsumerResponse { index, lag } = service.seek_consumer(&incoming.context, request).await?;
    json_response(&Position { index, lag })
}

pub(super) async fn remove(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = DeleteConsumerRequest { name: incoming.name };
    service.delete_consumer(&incoming.context, request).await?;
    json_response(&Removed {})
}
