//! The description of one request.

use super::endpoint::Endpoint;
use crate::http::input;
use crate::http::parameters::Parameter;
use schemars::{Schema, SchemaGenerator};

/// The kind of a response.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) enum ResponseKind {
    /// JSON of this shape.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object.
    Object,
    /// Server-sent events.
    Events,
    /// Bytes, or a range of them.
    Bytes,
}

/// One request of the API.
#[derive(Debug)]
pub(in crate::http) struct Route {
    /// In capital letters.
    pub(in crate::http) method: &'static str,
    /// Path of the request; braces mark a variable part.
    pub(in crate::http) path: &'static str,
    pub(in crate::http) endpoint: Endpoint,
    pub(in crate::http) summary: &'static str,
    pub(in crate::http) query: &'static [&'static [Parameter]],
    pub(in crate::http) headers: &'static [Parameter],
    /// Required query parameters.
    pub(in crate::http) required: &'static [&'static str],
    pub(in crate::http) response_kind: ResponseKind,
}

pub(super) fn schema_of<T: schemars::JsonSchema>(schemas: &mut SchemaGenerator) -> Schema {
    schemas.subschema_for::<T>()
}

pub(super) const fn route(
    method: &'static str,
    path: &'static str,
    endpoint: Endpoint,
    summary: &'static str,
    response_kind: ResponseKind,
) -> Route {
    Route { method, path, endpoint, summary, query: &[], headers: &[], required: &[], response_kind }
}

impl Route {
    /// The query parameters.
    pub(in crate::http) fn parameters(&self) -> Vec<&'static Parameter> {
        self.query.iter().flat_map(|group| group.iter()).collect()
    }

    /// A required parameter that is missing, with its description.
    pub(in crate::http) fn missing_parameter(&self, query: &input::Query) -> Option<&'static Parameter> {
        self.parameters()
            .into_iter()
            .find(|known| self.required.contains(&known.name) && !query.has(known.name))
    }

    /// The variable part of `path` if it matches this route; empty if the route has none.
    pub(super) fn path_variable<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, after)) = self.path.split_once('{') else {
            return (self.path == path).then_some("");
        };
        let (_, after) = after.split_once('}')?;
        let name = path.strip_prefix(before)?.strip_suffix(after)?;
        Some(name).filter(|name| !name.is_empty() && !name.contains('/'))
    }

    pub(super) fn has_name(&self) -> bool {
        self.path.contains('{')
    }
}
