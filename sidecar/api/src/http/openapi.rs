//! The OpenAPI 3.1 document, generated from the routes, the descriptors and the comments in the .proto files.

use super::handler::Handler;
use super::parameters::{Form, Origin, Parameter};
use super::problem;
use super::routes::{self, Route};
use bytes::Bytes;
use prost::Message;
use prost_reflect::FileDescriptor;
use prost_types::FileDescriptorSet;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::sync::LazyLock;
use synod_proto::json::{Cardinality, Field, Kind, Shape};
use synod_proto::v1::Failure;

const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";

/// The OpenAPI document. It is generated once, because that takes milliseconds, and every client may request it.
pub(super) fn document() -> Bytes {
    static TEXT: LazyLock<Bytes> = LazyLock::new(|| format!("{}\n", generate()).into());
    TEXT.clone()
}

fn generate() -> Value {
    let mut generator = Generator { comments: comments(), schemas: Map::new() };
    generator.add_problem();
    let mut paths = json!({});
    for route in routes::all() {
        paths[route.path][route.method.to_ascii_lowercase()] = generator.operation(route);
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
        "components": { "schemas": generator.schemas },
    })
}

/// The comment of each definition, by its file and its path in that file's descriptor.
type Comments = HashMap<(String, Vec<i32>), String>;

fn comments() -> Comments {
    let mut comments = Comments::new();
    for mut file in FileDescriptorSet::decode(synod_proto::SOCKET_DESCRIPTORS).unwrap_or_default().file {
        for location in file.source_code_info.take().unwrap_or_default().location {
            if let Some(text) = location.leading_comments {
                comments.insert((file.name().to_owned(), location.path), text.trim().replace("\n ", "\n"));
            }
        }
    }
    comments
}

struct Generator {
    comments: Comments,
    /// The schemas that have been referred to.
    schemas: Map<String, Value>,
}

impl Generator {
    fn operation(&mut self, route: &Route) -> Value {
        let content = match route.handler {
            Handler::Openapi => json!({ JSON: { "schema": { "type": "object" } } }),
            Handler::FetchCheckpoint => json!({ BYTES: {} }),
            _ if route.rpc.is_server_streaming() => {
                json!({ "text/event-stream": { "schema": { "type": "string" } } })
            }
            _ => json!({ JSON: { "schema": self.message(route.response) } }),
        };
        let words = route
            .name
            .split(|letter: char| !letter.is_alphanumeric())
            .filter(|word| !matches!(*word, "" | "v1"));
        let mut operation = json!({
            "operationId": Vec::from_iter(words).join("_").to_lowercase(),
            "tags": [route.rpc.parent_service().name()],
            "summary": self.summary(route),
            "parameters": self.parameters(route),
            "responses": {
                "200": { "description": "Success.", "content": content },
                "431": { "description": "The URL and the headers have more than 16 KiB; over HTTP/2, 8 KiB." },
                "default": {
                    "description": "An error, with its reason.",
                    "content": { problem::MEDIA_TYPE: { "schema": reference("Problem") } },
                },
            },
        });
        if route.handler == Handler::FetchCheckpoint {
            operation["responses"]["206"] =
                json!({ "description": "The range that the header Range asks for.", "content": content });
        }
        if route.has_body() {
            operation["requestBody"] = self.request_body(route);
        }
        operation
    }

    /// The RPC's comment, unless the route is used differently.
    fn summary(&self, route: &Route) -> String {
        match route.handler {
            Handler::DeleteStream => "Deletes a stream, by a tombstone.".to_owned(),
            Handler::PutRow => "Sets a row's value.".to_owned(),
            Handler::DeleteRow => "Deletes a row.".to_owned(),
            Handler::FetchCheckpoint => {
                "Returns a state. The header Synod-Checkpoint-Index has its index.".to_owned()
            }
            Handler::SaveCheckpoint => "Saves a state.".to_owned(),
            Handler::Openapi => "Returns this document.".to_owned(),
            _ => self.comment(&route.rpc.parent_file(), route.rpc.path()),
        }
    }

    fn request_body(&mut self, route: &Route) -> Value {
        let (description, content) = match route.handler {
            Handler::SaveCheckpoint => ("The state, from `offset` on.", json!({ BYTES: {} })),
            Handler::PutRow => ("The value.", json!({ BYTES: {} })),
            Handler::Append => (
                "The payload of one entry; or, as application/json, the whole request.",
                json!({ BYTES: {}, JSON: { "schema": self.request(route) } }),
            ),
            _ => (
                "The fields that are not given as parameters.",
                json!({ JSON: { "schema": self.request(route) } }),
            ),
        };
        json!({ "required": route.handler == Handler::Append, "description": description, "content": content })
    }

    /// The schema of a request, without the field that is in the path.
    fn request(&mut self, route: &Route) -> Value {
        let mut schema = self.object(route.request, route.variable.map(|variable| variable.name).as_slice());
        schema["additionalProperties"] = false.into();
        self.define(schema_name(route.request), schema)
    }

    fn parameters(&mut self, route: &Route) -> Vec<Value> {
        let mut described = Vec::new();
        for parameter in &route.parameters {
            let is_in_path = route.variable.is_some_and(|variable| variable.name == parameter.name);
            if is_in_path {
                described.push(self.parameter(parameter, "path"));
            }
            // The path has only the first value of a list.
            if !is_in_path || parameter.is_list() {
                described.push(self.parameter(parameter, "query"));
            }
        }
        let (name, description) = match route.rpc.name() {
            "Append" => ("Idempotency-Key", "1 to 64 bytes: retries with the same key are appended once."),
            "Subscribe" | "WatchTable" => {
                ("Last-Event-ID", "The id of the last received event, or an index. It replaces the start.")
            }
            _ => return described,
        };
        described.push(json!({ "name": name, "in": "header", "description": description, "schema": { "type": "string" } }));
        described
    }

    fn parameter(&mut self, parameter: &Parameter, location: &str) -> Value {
        let description = match parameter.origin {
            Origin::Field(field) => self.describe(field, &parameter.name),
            Origin::Http(text) => text.to_owned(),
        };
        let mut schema = match parameter.form {
            Form::Value(kind) => self.value(kind),
            Form::Marker => one_of(["true"]),
            Form::Choice(shape) => one_of(shape.fields.iter().flat_map(Field::names)),
        };
        if parameter.is_list() && location == "query" {
            schema = json!({ "type": "array", "items": schema });
        }
        let mut described = json!({ "name": parameter.name, "in": location, "description": description });
        described["required"] = (location == "path").into();
        match parameter.form {
            Form::Value(Kind::Message(_)) => described["content"] = json!({ JSON: { "schema": schema } }),
            _ => described["schema"] = schema,
        }
        described
    }

    /// Adds the schema of a failure in the form of RFC 9457.
    fn add_problem(&mut self) {
        let mut schema = self.object(Shape::of::<Failure>(), &["code", "message"]);
        let properties = &mut schema["properties"];
        properties["title"] =
            json!({ "type": "string", "description": "The reason phrase of the HTTP status." });
        properties["status"] = json!({ "type": "integer", "description": "The HTTP status." });
        properties["detail"] =
            json!({ "type": "string", "description": "What happened and what to do, for people." });
        schema["required"] = json!(["title", "status", "detail", "reason"]);
        self.define("Problem".to_owned(), schema);
    }

    fn define(&mut self, name: String, schema: Value) -> Value {
        let reference = reference(&name);
        self.schemas.insert(name, schema);
        reference
    }

    fn message(&mut self, shape: &Shape) -> Value {
        let name = schema_name(shape);
        if self.schemas.contains_key(&name) {
            return reference(&name);
        }
        let schema = self.object(shape, &[]);
        self.define(name, schema)
    }

    fn object(&mut self, shape: &Shape, without: &[&str]) -> Value {
        // A request may omit any field, so only a message that is never part of one has required fields.
        let is_input = routes::all().iter().any(|route| contains(route.request, shape));
        let (mut properties, mut required) = (json!({}), Vec::new());
        for field in shape.fields.iter().filter(|field| !without.contains(&field.name.as_str())) {
            for name in field.names() {
                let value = self.value(&field.kind);
                properties[name] = match field.cardinality {
                    Cardinality::Single => value,
                    Cardinality::List => json!({ "type": "array", "items": value }),
                    Cardinality::Map => json!({ "type": "object", "additionalProperties": value }),
                };
                properties[name]["description"] = self.describe(field, name).into();
            }
            if field.prints_default && !is_input && !matches!(field.kind, Kind::Content) {
                required.push(&field.name);
            }
        }
        let description = self.comment(&shape.descriptor.parent_file(), shape.descriptor.path());
        json!({ "type": "object", "description": description, "properties": properties, "required": required })
    }

    fn value(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::Unsigned(max) => {
                json!({ "type": "integer", "format": "uint64", "minimum": 0, "maximum": max })
            }
            Kind::Double => json!({ "type": "number" }),
            Kind::Duration => json!({ "type": "number", "minimum": 0 }),
            Kind::Text | Kind::Content => json!({ "type": "string" }),
            Kind::Id(_) => json!({ "type": "string", "pattern": "^[0-9a-fA-F]{16}$" }),
            Kind::Hex => json!({ "type": "string", "pattern": "^[0-9a-fA-F]*$" }),
            Kind::Uuid => json!({ "type": "string", "format": "uuid" }),
            Kind::Timestamp => json!({ "type": "string", "format": "date-time" }),
            Kind::Enum(values) => one_of(values.iter().map(|(_, name)| name.as_str())),
            Kind::Message(shape) => self.message(shape),
        }
    }

    /// The comment of a field, and those of an enum's values.
    fn describe(&self, field: &Field, name: &str) -> String {
        if name.ends_with("base64") {
            return "Instead of `text`, for bytes that are not UTF-8: in base64 with padding.".to_owned();
        }
        let mut text = self.comment(&field.descriptor.parent_file(), field.descriptor.path());
        if let (Kind::Enum(names), Some(values)) = (&field.kind, field.descriptor.kind().as_enum()) {
            for value in values.values() {
                let named = names.iter().find(|(number, _)| i32::try_from(*number) == Ok(value.number()));
                let label = named.map_or("absent".to_owned(), |(_, name)| format!("`{name}`"));
                text.push_str(&format!("\n- {label}: {}", self.comment(&value.parent_file(), value.path())));
            }
        }
        text
    }

    fn comment(&self, file: &FileDescriptor, path: &[i32]) -> String {
        self.comments.get(&(file.name().to_owned(), path.to_vec())).cloned().unwrap_or_default()
    }
}

fn contains(outer: &Shape, inner: &Shape) -> bool {
    outer.descriptor == inner.descriptor
        || outer
            .fields
            .iter()
            .any(|field| matches!(field.kind, Kind::Message(nested) if contains(nested, inner)))
}

fn schema_name(shape: &Shape) -> String {
    shape.descriptor.full_name().trim_start_matches("synod.v1.").replace('.', "")
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn one_of<'a>(words: impl IntoIterator<Item = &'a str>) -> Value {
    json!({ "type": "string", "enum": Vec::from_iter(words) })
}
