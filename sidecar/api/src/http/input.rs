//! Turns the URL and the body of a request into its message. Anything unknown is rejected, never ignored.

use super::handler::Handler;
use super::parameters::{Form, Origin, Parameter, REQUEST, Step};
use super::problem::Problem;
use super::routes::Route;
use crate::service::RequestContext;
use crate::service::checkpoints::CHUNK_TIMEOUT;
use axum::body::{Body, BodyDataStream};
use axum::http::{HeaderMap, Uri};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use prost::Message;
use serde_json::{Number, Value, json};
use std::time::Duration;
use synod_net::connections::has_too_many_fields;
use synod_proto::json::{Kind, Parser};
use synod_proto::v1::{Reason, Resource};

/// Longest timeout that a caller may set, in milliseconds.
const MAX_TIMEOUT_MS: u64 = 600_000;
/// Timeout of a request that sets none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes drained from a rejected body, so that the client can still read the error.
const MAX_DRAIN_BYTES: usize = 4 << 20;
/// Fields whose empty value is natural. Elsewhere it is more likely an unset shell variable, which must not select a default.
const MAY_BE_EMPTY: [&str; 5] = ["after", "error", "position", "prefix", "text"];

/// A request without its body.
pub(super) struct ApiRequest {
    pub(super) route: &'static Route,
    /// The values of the parameters, each at its [`Parameter::place`].
    pub(super) arguments: Value,
    pub(super) headers: HeaderMap,
    pub(super) context: RequestContext,
}

impl ApiRequest {
    /// Encodes the message that the parameters and a JSON body describe together.
    pub(super) fn encode(&self, body: Option<&[u8]>) -> Result<Bytes, Problem> {
        let mut parser = Parser::new(self.route.request);
        if let Some(fields) = self.arguments.get(REQUEST) {
            parser.merge_value(fields).map_err(Problem::invalid)?;
        }
        if let Some(body) = body {
            parser.merge_text(body).map_err(|error| self.malformed(&error))?;
        }
        if let Handler::UnaryWith(name) = self.route.handler
            && !parser.has(name)
        {
            parser.merge_value(&json!({ name: {} })).map_err(Problem::invalid)?;
        }
        let message = parser.finish();
        // The listener counts the fields only of requests that arrive as gRPC.
        if has_too_many_fields(&self.route.rpc_path, &message) {
            let advice = "the request has too many entries or other values: split it into several requests, which are not atomic together";
            return Err(Problem::new(Reason::TooLarge.of(Resource::Request), advice));
        }
        Ok(message)
    }

    /// As [`ApiRequest::encode`], for a handler that knows the message's type.
    pub(super) fn message<M: Message + Default>(&self, body: Option<&[u8]>) -> Result<M, Problem> {
        M::decode(self.encode(body)?).map_err(Problem::internal)
    }

    fn malformed(&self, error: &serde_json::Error) -> Problem {
        let mut message = format!("the body is no {} in JSON: {error}", self.route.request.descriptor.name());
        if self.route.handler == Handler::Append {
            message.push_str("; to append a JSON text as one entry, send it as application/octet-stream");
        }
        Problem::new(Reason::Invalid.of(Resource::Request), message)
    }
}

/// Returns the arguments in the path and the query string.
pub(super) fn parse_url(route: &Route, url: &Uri) -> Result<Value, Problem> {
    let undecodable = || Problem::invalid("the URL is not percent-encoded UTF-8");
    let mut given = Vec::new();
    if let Some(variable) = route.variable {
        let text = variable.value(url.path()).and_then(|text| percent_decode(text, false));
        given.push((find_parameter(route, variable.name)?, text.ok_or_else(undecodable)?));
    }
    for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, text) = pair.split_once('=').unwrap_or((pair, ""));
        let (name, text) =
            percent_decode(name, true).zip(percent_decode(text, true)).ok_or_else(undecodable)?;
        given.push((find_parameter(route, &name)?, text));
    }
    // In the route's order, a choice comes before its fields. The values of a list keep their order.
    given.sort_by_key(|(position, _)| *position);
    let mut arguments = Value::Null;
    for (position, text) in given {
        let parameter = &route.parameters[position];
        insert(&mut arguments, parameter, parse_value(parameter, text)?)?;
    }
    Ok(arguments)
}

fn find_parameter(route: &Route, name: &str) -> Result<usize, Problem> {
    route.parameters.iter().position(|known| known.name == name).ok_or_else(|| {
        let known = Vec::from_iter(route.parameters.iter().map(|known| known.name.as_str())).join(", ");
        Problem::invalid(format!("the parameter {name} is not known here; known: {known}"))
    })
}

/// Gives a text its JSON type. [`Parser`] checks the rest.
fn parse_value(parameter: &Parameter, text: String) -> Result<Value, Problem> {
    let must_be = |what: &str| Problem::invalid(format!("{} must be {what}", parameter.name));
    if text.is_empty() && !may_be_empty(parameter) {
        return Err(Problem::invalid(format!("{} is empty: give a value, or omit it", parameter.name)));
    }
    match parameter.form {
        Form::Marker if text == "true" => Ok(json!({})),
        Form::Marker => Err(must_be("true, or be omitted")),
        Form::Choice(shape) if shape.field(&text).is_some() => Ok(json!({ text: {} })),
        Form::Choice(shape) => {
            Err(must_be(&Vec::from_iter(shape.fields.iter().map(|field| field.name.as_str())).join(" or ")))
        }
        Form::Value(Kind::Bool) => text.parse().map(Value::Bool).map_err(|_| must_be("true or false")),
        Form::Value(Kind::Unsigned(max)) => {
            let number = text.parse().ok().filter(Number::is_u64);
            number.map(Value::Number).ok_or_else(|| must_be(&format!("a number from 0 to {max}")))
        }
        Form::Value(Kind::Double | Kind::Duration) => {
            text.parse().map(Value::Number).map_err(|_| must_be("a number"))
        }
        Form::Value(Kind::Message(shape)) => {
            // A `Value` would silently keep only the last of two fields with the same name.
            let value = Parser::new(shape).merge_text(text.as_bytes()).and_then(|()| text.parse());
            value.map_err(|error| must_be(&format!("a {} in JSON: {error}", shape.descriptor.name())))
        }
        Form::Value(_) => Ok(Value::String(text)),
    }
}

fn may_be_empty(parameter: &Parameter) -> bool {
    let Origin::Field(field) = parameter.origin else { return false };
    // The service can tell an empty optional field from an unset one.
    field.descriptor.supports_presence() || MAY_BE_EMPTY.contains(&field.name.as_str())
}

fn insert(arguments: &mut Value, parameter: &Parameter, value: Value) -> Result<(), Problem> {
    let name = &parameter.name;
    let mut slot = arguments;
    for step in &parameter.place {
        slot = match step {
            Step::Field(field) => &mut slot[*field],
            Step::OnlyItem => {
                if slot.is_null() {
                    *slot = json!([{}]);
                }
                &mut slot[0]
            }
            Step::Chosen => {
                let chosen = slot.as_object_mut().and_then(|choice| choice.values_mut().next());
                chosen
                    .ok_or_else(|| Problem::invalid(format!("{name} requires the parameter consistency")))?
            }
        };
    }
    match slot {
        Value::Null if parameter.is_list() => *slot = Value::Array(vec![value]),
        Value::Null => *slot = value,
        Value::Array(values) => values.push(value),
        _ => return Err(Problem::invalid(format!("{name} is given twice, or also by another parameter"))),
    }
    Ok(())
}

/// The timeout of a request.
pub(super) fn timeout(arguments: &Value) -> Result<Duration, Problem> {
    match arguments["timeout_ms"].as_u64() {
        None => Ok(DEFAULT_TIMEOUT),
        Some(millis @ 1..=MAX_TIMEOUT_MS) => Ok(Duration::from_millis(millis)),
        Some(_) => Err(Problem::invalid(format!("timeout_ms must be between 1 and {MAX_TIMEOUT_MS}"))),
    }
}

/// Decodes percent-encoding.
fn percent_decode(text: &str, plus_is_space: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
                let (high, low) = (digit(rest.next())?, digit(rest.next())?);
                u8::try_from(high * 16 + low).ok()?
            }
            b'+' if plus_is_space => b' ',
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

/// Reads the whole body, which is counted and bounded while it arrives.
pub(super) async fn read_body(body: Body) -> Result<Bytes, Problem> {
    let mut parts = body.into_data_stream();
    let mut buffer = BytesMut::new();
    while let Some(part) = parts.next().await {
        buffer.extend_from_slice(&part.map_err(|error| Problem::from_body_error(&error))?);
    }
    Ok(buffer.freeze())
}

/// Drains a rejected body: a client that gets its response while it still sends may mistake that for a broken connection.
pub(super) async fn drain(parts: &mut BodyDataStream) {
    let mut drained = 0;
    while drained < MAX_DRAIN_BYTES
        && let Ok(Some(Ok(part))) = tokio::time::timeout(CHUNK_TIMEOUT, parts.next()).await
    {
        drained += part.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::routes;

    #[test]
    fn percent_encoding_is_decoded() {
        assert_eq!(percent_decode("a%2Fb+c", true).as_deref(), Some("a/b c"));
        assert_eq!(percent_decode("a+b", false).as_deref(), Some("a+b"));
        for bad in ["%", "%2", "%zz", "%+1", "%ff"] {
            assert_eq!(percent_decode(bad, true), None, "{bad}");
        }
    }

    fn fields(method: &str, url: &str) -> Result<Value, String> {
        let url: Uri = url.parse().unwrap();
        let route = routes::find(&method.parse().unwrap(), url.path()).unwrap();
        parse_url(route, &url)
            .map(|arguments| arguments[REQUEST].clone())
            .map_err(|problem| problem.to_json_line())
    }

    #[test]
    fn parameters_become_fields() {
        let check = |method, url, expected| assert_eq!(fields(method, url), Ok(expected), "{url}");
        check(
            "GET",
            "/v1/tail?at_least=4&consistency=sequential",
            json!({"consistency": {"sequential": {"at_least": 4}}}),
        );
        check("GET", "/v1/entries/stream?tail=true&stream=7", json!({"tail": {}, "stream": "7"}));
        check("POST", "/v1/queues/c%2F1/claim?queues=b&queues=a", json!({"queues": ["c/1", "b", "a"]}));
        check("POST", "/v1/queues/q/fail?delay_ms=0", json!({"queue": "q", "fail": {"delay_ms": 0}}));
        let config = json!({"rate": 0.5, "query": {"items": [{"types": ["a"], "tags": ["b"]}]}});
        check("PUT", "/v1/queues/q?types=a&config.rate=0.5&tags=b", json!({"name": "q", "config": config}));
    }

    #[test]
    fn error_names_the_parameter() {
        let numbers = [
            "from=",
            "from=%2B1",
            "from=-1",
            "from=1.0",
            "from=18446744073709551616",
            "from=0x1",
            "from=1&from=1",
        ];
        let others = [
            "form=1",
            "tags=",
            "at_least=1",
            "consistency=x",
            "query=7&tags=a",
            "query=%7B%7D&tags=a",
            "stream=b",
        ];
        for query in numbers.into_iter().chain(others) {
            let error = fields("GET", &format!("/v1/streams/a?{query}")).unwrap_err();
            assert!(error.contains(query.split('=').next().unwrap()), "{query}: {error}");
        }
    }
}
