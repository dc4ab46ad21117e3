//! The OpenAPI 3.1 description of all requests, generated from the table of routes.

use super::append_body::NewEntries;
use super::filter::JsonQuery;
use super::parameters::{Parameter, TAG, Value as ValueType, param};
use super::problem::{self, ProblemDetails};
use super::routes::{self, Endpoint, ResponseKind, Route};
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// The OpenAPI document.
pub(super) fn document() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let failure = schemas.subschema_for::<ProblemDetails>();
    let mut paths = Map::new();
    for route in routes::all() {
        let operation = operation(route, &failure.clone().to_value(), &mut schemas);
        let methods = paths.entry(route.path).or_insert_with(|| json!({}));
        methods[route.method.to_ascii_lowercase()] = operation;
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Synod",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The log, on a member's socket.",
        },
        "servers": [{ "url": "http://localhost" }],
        "paths": paths,
        "components": { "schemas": schemas.take_definitions(true) },
    })
}

fn operation(route: &Route, failure: &Value, schemas: &mut SchemaGenerator) -> Value {
    let variables = [
        param("name", ValueType::Text(253), "The name: 1 to 253 bytes without control characters."),
        param("index", ValueType::Number(0, u64::MAX), "The last index that the state includes."),
        param("tag", TAG, "The stream's tag: 1 to 255 bytes without control characters."),
    ];
    let in_path = variables.iter().filter(|spec| route.path.contains(&format!("{{{}}}", spec.name)));
    let mut parameters: Vec<_> = in_path.map(|spec| parameter(spec, "path", true, schemas)).collect();
    let query = route.parameters().into_iter();
    parameters
        .extend(query.map(|spec| parameter(spec, "query", route.required.contains(&spec.name), schemas)));
    parameters.extend(route.headers.iter().map(|spec| parameter(spec, "header", false, schemas)));
    let content = match route.response_kind {
        ResponseKind::Json(shape) => json!({ "application/json": { "schema": shape(schemas).to_value() } }),
        ResponseKind::Object => json!({ "application/json": { "schema": { "type": "object" } } }),
        ResponseKind::Bytes => json!({ "application/octet-stream": {} }),
        ResponseKind::Events => json!({ "text/event-stream": { "schema": { "type": "string" } } }),
    };
    let mut operation = json!({
        "operationId": format!("{:?}", route.endpoint),
        "summary": route.summary,
        "parameters": parameters,
        "responses": {
            "200": { "description": "Success.", "content": content.clone() },
            "431": { "description": "The URL and the headers have more than 16 KiB; over HTTP/2, 8 KiB." },
            "default": {
                "description": "An error, with its reason.",
                "content": { problem::MEDIA_TYPE: { "schema": failure } },
            },
        },
    });
    if matches!(route.response_kind, ResponseKind::Bytes) {
        operation["responses"]["206"] =
            json!({ "description": "The range that the header Range asks for.", "content": content });
    }
    if route.endpoint == Endpoint::SaveCheckpoint {
        operation["requestBody"] = json!({
            "required": true,
            "description": "The state, from `offset` on.",
            "content": { "application/octet-stream": {} },
        });
    }
    if matches!(route.endpoint, Endpoint::PutRow | Endpoint::PutSchedule) {
        operation["requestBody"] = json!({ "description": "The payload of the entry.", "content": { "application/octet-stream": {} } });
    }
    if matches!(route.endpoint, Endpoint::Append | Endpoint::AppendToStream) {
        operation["requestBody"] = json!({
            "required": true,
            "description": "The payload of one entry; or, as application/json, several entries.",
            "content": {
                "application/octet-stream": {},
                "application/json": { "schema": schemas.subschema_for::<NewEntries>().to_value() },
            },
        });
    }
    operation
}

fn parameter(
    Parameter { name, value, description }: &Parameter,
    location: &str,
    is_required: bool,
    schemas: &mut SchemaGenerator,
) -> Value {
    let mut parameter =
        json!({ "name": name, "in": location, "required": is_required, "description": description });
    let schema = value_schema(value, schemas);
    match value {
        ValueType::Query => parameter["content"] = json!({ "application/json": { "schema": schema } }),
        _ => parameter["schema"] = schema,
    }
    parameter
}

fn value_schema(value: &ValueType, schemas: &mut SchemaGenerator) -> Value {
    match value {
        ValueType::Number(min, max) => {
            json!({ "type": "integer", "format": "uint64", "minimum": min, "maximum": max })
        }
        ValueType::IndexOrKeyword(min, word) => json!({ "anyOf": [
            { "type": "integer", "format": "uint64", "minimum": min, "maximum": u64::MAX },
            { "type": "string", "enum": [word] },
        ] }),
        ValueType::Word(words) => json!({ "type": "string", "enum": words }),
        ValueType::Text(max) => json!({ "type": "string", "minLength": 1, "maxLength": max }),
        ValueType::Digest => json!({ "type": "string", "pattern": "^[0-9a-fA-F]{64}$" }),
        ValueType::Time => json!({ "type": "string", "format": "date-time" }),
        ValueType::AnyText => json!({ "type": "string" }),
        ValueType::List(item, max) => {
            json!({ "type": "array", "items": value_schema(item, schemas), "maxItems": max })
        }
        ValueType::Query => schemas.subschema_for::<JsonQuery>().to_value(),
    }
}
