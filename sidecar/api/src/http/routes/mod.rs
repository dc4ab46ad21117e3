//! The table of all requests. Both the server and /openapi.json use it.

mod cluster;
mod coordination;
mod endpoint;
mod jobs;
mod log;
mod readers;
mod route;

pub(super) use endpoint::Endpoint;
pub(super) use route::{ResponseKind, Route};

use super::input;
use super::problem::Problem;
use axum::http::Method;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// All requests.
pub(super) fn all() -> impl Iterator<Item = &'static Route> {
    [log::ROUTES, cluster::ROUTES, readers::ROUTES, jobs::ROUTES, coordination::ROUTES].into_iter().flatten()
}

/// The routes that match a path, and the name in it. A literal route takes precedence over one
/// with a variable part.
fn matching_routes(path: &str) -> Vec<(&'static Route, &str)> {
    let mut matching: Vec<_> = all().filter_map(|route| Some((route, route.path_variable(path)?))).collect();
    if matching.iter().any(|(route, _)| !route.has_name()) {
        matching.retain(|(route, _)| !route.has_name());
    }
    matching
}

/// Name of a request in the metrics: its method and path as in the table.
pub(crate) fn route_name(method: &Method, path: &str) -> Option<&'static str> {
    static NAMES: OnceLock<BTreeMap<(&str, &str), &'static str>> = OnceLock::new();
    let names = NAMES.get_or_init(|| {
        let name = |route: &Route| &*format!("{} {}", route.method, route.path).leak();
        all().map(|route| ((route.method, route.path), name(route))).collect()
    });
    let (route, _) = matching_routes(path).into_iter().find(|(route, _)| route.method == method.as_str())?;
    names.get(&(route.method, route.path)).copied()
}

/// The route of a request, and the name in its path.
pub(super) fn find(method: &Method, path: &str) -> Result<(&'static Route, String), Problem> {
    let matching = matching_routes(path);
    let found = matching.iter().find(|(route, _)| route.method == method.as_str());
    match found {
        Some((route, name)) => match input::percent_decode(name, false) {
            Some(name) => Ok((route, name)),
            None => Err(Problem::invalid("the path is not percent-encoded UTF-8")),
        },
        None if matching.is_empty() => Err(Problem::no_such_path(path)),
        None => {
            let methods: Vec<_> = matching.iter().map(|(route, _)| route.method).collect();
            Err(Problem::no_such_method(methods.join(", ")))
        }
    }
}
