//! Derives the URL parameters of a route from the fields of its request.
//!
//! A parameter has its field's name in JSON. That of a nested field has dots, as in `config.lease_ms`, and that of a list is
//! repeated. Maps and lists of messages fit only in a body. The two messages that nearly every read has are shorter:
//! - `consistency=sequential&at_least=4` chooses a consistency and sets its fields;
//! - `types`, `tags` and `categories` make a query of one item.

use super::handler::Handler;
use synod_proto::json::{Cardinality, Field, Kind, Shape};
use synod_proto::v1::{NewEntry, QueryItem};

/// The argument that holds the fields of the request.
pub(super) const REQUEST: &str = "request";
/// The argument that holds the fields of an entry whose payload is the body.
pub(super) const ENTRY: &str = "entry";

/// A parameter in the path or the query string.
#[derive(Debug)]
pub(super) struct Parameter {
    pub(super) name: String,
    /// Where its value goes in the arguments, which are a JSON object.
    pub(super) place: Vec<Step>,
    pub(super) form: Form,
    pub(super) origin: Origin,
}

/// A step from a JSON value to one inside it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Field(&'static str),
    /// To the only item of a query.
    OnlyItem,
    /// To the consistency that another parameter has chosen.
    Chosen,
}

/// How a parameter's value is written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// As in JSON, but a string has no quotes.
    Value(&'static Kind),
    /// `true`, for a message without fields.
    Marker,
    /// The name of one of this message's fields.
    Choice(&'static Shape),
}

/// What defines a parameter.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Field(&'static Field),
    /// Only HTTP has it, with this description.
    Http(&'static str),
}

impl Parameter {
    pub(super) fn is_list(&self) -> bool {
        matches!(self.origin, Origin::Field(field) if field.cardinality == Cardinality::List)
    }
}

/// The parameters of a route whose path has the parameter `variable`.
pub(super) fn of_route(request: &'static Shape, handler: Handler, variable: Option<&str>) -> Vec<Parameter> {
    let mut list = ParameterList(Vec::new());
    match handler {
        Handler::UnaryWith(name) => list.add_request_with(request, name),
        _ => list.add_message(request, "", &[Step::Field(REQUEST)]),
    }
    match handler {
        Handler::Append | Handler::DeleteStream | Handler::PutRow | Handler::DeleteRow => {
            list.add_append(handler, variable)
        }
        // The header Range takes its place.
        Handler::FetchCheckpoint => list.remove(&["offset"]),
        // The header Content-Length takes its place.
        Handler::SaveCheckpoint => list.remove(&["length"]),
        _ => {}
    }
    list.add_http(
        "timeout_ms",
        &Kind::Unsigned(u64::MAX),
        "Timeout of this request, in addition to any `wait_ms`: 1 to 600000; 30000 by default.",
    );
    list.0
}

struct ParameterList(Vec<Parameter>);

impl ParameterList {
    fn add_message(&mut self, shape: &'static Shape, prefix: &str, place: &[Step]) {
        for field in &shape.fields {
            self.add_field(field, prefix, place);
        }
    }

    fn add_field(&mut self, field: &'static Field, prefix: &str, parent: &[Step]) {
        let mut add = |name: &'static str, form| {
            let place = [parent, &[Step::Field(name)]].concat();
            self.0.push(Parameter {
                name: format!("{prefix}{name}"),
                place,
                form,
                origin: Origin::Field(field),
            });
        };
        let shape = match (field.cardinality, &field.kind) {
            (Cardinality::Map, _) | (Cardinality::List, Kind::Message(_)) => return,
            (Cardinality::Single, Kind::Message(shape)) => *shape,
            (_, kind) => return field.names().for_each(|name| add(name, Form::Value(kind))),
        };
        let inside = |steps: &[Step]| [parent, &[Step::Field(&field.name)], steps].concat();
        match shape.descriptor.name() {
            "Consistency" => {
                add(&field.name, Form::Choice(shape));
                self.add_alternatives(shape, &inside(&[Step::Chosen]));
            }
            "Query" => {
                add(&field.name, Form::Value(&field.kind));
                self.add_message(
                    Shape::of::<QueryItem>(),
                    "",
                    &inside(&[Step::Field("items"), Step::OnlyItem]),
                );
                // The whole query comes last, so that it is rejected if there is an item, and is not merged with it.
                self.0.sort_by_key(|parameter| matches!(parameter.form, Form::Value(Kind::Message(_))));
            }
            _ if shape.fields.is_empty() => add(&field.name, Form::Marker),
            _ => self.add_message(shape, &format!("{prefix}{}.", field.name), &inside(&[])),
        }
    }

    /// Adds the fields of each message of a choice. Those with the same name share a parameter.
    fn add_alternatives(&mut self, choice: &'static Shape, place: &[Step]) {
        let mut names = Vec::new();
        for alternative in &choice.fields {
            let Kind::Message(shape) = alternative.kind else { continue };
            for field in &shape.fields {
                if !names.contains(&&field.name) {
                    names.push(&field.name);
                    self.add_field(field, "", place);
                }
            }
        }
    }

    /// Adds the fields of the message `name` without a prefix, and none of the messages that it excludes.
    fn add_request_with(&mut self, request: &'static Shape, name: &'static str) {
        let oneof = request.field(name).and_then(|field| field.descriptor.containing_oneof());
        for field in &request.fields {
            match field.kind {
                Kind::Message(shape) if field.name == name => {
                    self.add_message(shape, "", &[Step::Field(REQUEST), Step::Field(name)])
                }
                _ if oneof.is_some() && field.descriptor.containing_oneof() == oneof => {}
                _ => self.add_field(field, "", &[Step::Field(REQUEST)]),
            }
        }
    }

    /// Adds what describes the entry and the condition of an append that has no JSON body.
    fn add_append(&mut self, handler: Handler, variable: Option<&str>) {
        const EXPECTED: &str = "Append only if this is the version of the stream or row, or without one the last index of the log; \
            0 if there is no entry. Otherwise the request fails with CONDITION_FAILED.";
        const RETAINED_ONLY: &str =
            "With `expected`: consider the entries that remain, instead of failing with COMPACTED.";
        const ERASE: &str =
            "Also redact the entries that are in other streams, and purge the bytes by a deadline.";
        self.add_http("expected", &Kind::Unsigned(u64::MAX), EXPECTED);
        if variable == Some("stream") {
            self.add_http("stream", &Kind::Text, "The stream, such as `account:17`.");
            self.add_http("retained_only", &Kind::Bool, RETAINED_ONLY);
        }
        match handler {
            Handler::Append => {
                self.add_message(Shape::of::<NewEntry>(), "", &[Step::Field(ENTRY)]);
                self.remove(&["text", "base64", "tombstone"]);
            }
            Handler::DeleteStream => self.add_http("erase", &Kind::Bool, ERASE),
            _ => self.add_http("key", &Kind::Text, "The row's key. Required."),
        }
    }

    fn add_http(&mut self, name: &'static str, kind: &'static Kind, description: &'static str) {
        let (place, origin) = (vec![Step::Field(name)], Origin::Http(description));
        self.0.push(Parameter { name: name.to_owned(), place, form: Form::Value(kind), origin });
    }

    fn remove(&mut self, names: &[&str]) {
        self.0.retain(|parameter| !names.contains(&parameter.name.as_str()));
    }
}
