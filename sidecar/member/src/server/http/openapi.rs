//! The OpenAPI 3.1 description of all requests, generated from the table of routes.

use super::input::NewEntries;
use super::problem::{self, ProblemDetails};
use super::routes::{Endpoint, Parameter, ROUTES, ResponseKind, Route, Value as ValueType};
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
    for route in ROUTES {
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
    let mut parameters = Vec::new();
    if route.path.contains("{name}") {
        let name =
            ("name", ValueType::Text(253), "The consumer's name: 1 to 253 bytes without control characters.");
        parameters.push(parameter(&name, "path", true));
    }
    if route.path.contains("{index}") {
        let index = ("index", ValueType::Number(0, u64::MAX), "The last index that the state includes.");
        parameters.push(parameter(&index, "path", true));
    }
    let query = route.query.iter().flat_map(|group| group.iter());
    parameters.extend(query.map(|spec| parameter(spec, "query", route.required.contains(&spec.0))));
    parameters.extend(route.headers.iter().map(|spec| parameter(spec, "header", false)));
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
    if route.endpoint == Endpoint::Append {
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

fn parameter((name, value, meaning): &Parameter, location: &str, is_required: bool) -> Value {
    let schema = match value {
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
    };
    json!({
        "name": name, "in": location, "required": is_required, "description": meaning, "schema": schema,
    })
}
