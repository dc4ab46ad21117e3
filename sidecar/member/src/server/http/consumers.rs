//! Consumers over HTTP.

use super::problem::Problem;
use super::{Api, ApiRequest, ApiResult, input, json};
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use synod_proto::v1::consumers_server::Consumers as _;
use synod_proto::v1::{
    self, AdvanceConsumerRequest, AdvanceConsumerResponse, ListConsumersRequest, ListConsumersResponse,
    Reason, RegisterConsumerRequest, RegisterConsumerResponse, RemoveConsumerRequest, SeekConsumerRequest,
    SeekConsumerResponse,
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
    /// Whether this call registered it. If not, it was registered before.
    created: bool,
    /// Number of entries after its position.
    lag: u64,
}

/// A consumer was removed.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Removed {}

async fn all(api: &Api, query: &input::Query) -> Result<ListConsumersResponse, Problem> {
    let request = ListConsumersRequest { consistency: Some(query.consistency()?) };
    let request = super::request(request, query.timeout()?);
    Ok(api.consumers.list(request).await?.into_inner())
}

fn to_json(wire: v1::Consumer) -> Consumer {
    let v1::Consumer { name, index, lag, expiry } = wire;
    let expiry = expiry.and_then(|expiry| synod_proto::span(&expiry));
    let expiry_ms = expiry.map(|expiry| u64::try_from(expiry.as_millis()).unwrap_or(u64::MAX));
    Consumer { name, index, lag, expiry_ms }
}

pub(super) async fn list(api: &Api, incoming: ApiRequest) -> ApiResult {
    let ListConsumersResponse { consumers, first_index, last_index } = all(api, &incoming.query).await?;
    let consumers = consumers.into_iter().map(to_json);
    json(&Consumers { consumers: consumers.collect(), first_index, last_index })
}

pub(super) async fn get(api: &Api, incoming: ApiRequest) -> ApiResult {
    let all = all(api, &incoming.query).await?;
    match all.consumers.into_iter().find(|consumer| consumer.name == incoming.name) {
        Some(found) => json(&to_json(found)),
        None => {
            let message = format!("no consumer {:?} is registered: register it first", incoming.name);
            Err(Problem::new(Reason::UnknownConsumer, message))
        }
    }
}

pub(super) async fn register(api: &Api, incoming: ApiRequest) -> ApiResult {
    let expiry =
        incoming.query.number("expiry_ms")?.map(|ms| synod_proto::duration(Duration::from_millis(ms)));
    let request =
        RegisterConsumerRequest { index: incoming.query.number("index")?, name: incoming.name, expiry };
    let registered = api.consumers.register(super::request(request, incoming.query.timeout()?)).await?;
    let RegisterConsumerResponse { index, created, lag } = registered.into_inner();
    json(&Registered { index, created, lag })
}

pub(super) async fn advance(api: &Api, incoming: ApiRequest) -> ApiResult {
    let index = incoming.query.number("index")?.unwrap_or_default();
    let request = AdvanceConsumerRequest { name: incoming.name, index };
    let advanced = api.consumers.advance(super::request(request, incoming.query.timeout()?)).await?;
    let AdvanceConsumerResponse { index, lag } = advanced.into_inner();
    json(&Position { index, lag })
}

pub(super) async fn seek(api: &Api, incoming: ApiRequest) -> ApiResult {
    let index = incoming.query.number("index")?.unwrap_or_default();
    let request = SeekConsumerRequest { name: incoming.name, index };
    let moved = api.consumers.seek(super::request(request, incoming.query.timeout()?)).await?;
    let SeekConsumerResponse { index, lag } = moved.into_inner();
    json(&Position { index, lag })
}

pub(super) async fn remove(api: &Api, incoming: ApiRequest) -> ApiResult {
    let request = RemoveConsumerRequest { name: incoming.name };
    api.consumers.remove(super::request(request, incoming.query.timeout()?)).await?;
    json(&Removed {})
}
