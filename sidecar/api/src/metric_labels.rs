//! Names of requests and reasons of responses, for metrics and traces. Both come from small fixed
//! sets, whatever callers send.

use super::grpc::append_stream::STREAMED_APPEND;
use super::http::{FailureReason, route_name};
use prost::Message;
use prost_types::FileDescriptorSet;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use synod_net::connections::{REASON_OK, RequestMetrics, RequestObserver};
use synod_proto::v1::{Failure, Reason};
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{Extensions, HeaderMap};
use tonic::{Code, Status};

/// Name for anything that is not a known method.
const OTHER_METHOD: &str = "other";

/// How the requests on a member's sockets are counted.
///
/// The failures of appends are exported from the start. A counter that first appears with a value has no rate,
/// and the first failures are those that matter.
pub fn observer(requests: &RequestMetrics) -> RequestObserver {
    for method in ["Log.Append", STREAMED_APPEND, "POST /v1/entries"] {
        for reason in [Reason::NoLeader, Reason::OutcomeUnknown, Reason::Deadline, Reason::Backpressure] {
            let _ = requests.completed.get_or_create(&[("method", method), ("reason", reason.word())]);
        }
    }
    RequestObserver { requests: requests.clone(), name, reason: reason_label }
}

/// Every method by its path, named like `Log.Append`. The map is created once and never freed.
fn method_labels() -> &'static BTreeMap<String, &'static str> {
    static METHODS: OnceLock<BTreeMap<String, &'static str>> = OnceLock::new();
    METHODS.get_or_init(|| {
        let files = FileDescriptorSet::decode(synod_proto::DESCRIPTORS).unwrap_or_default().file;
        let mut methods = BTreeMap::new();
        for file in &files {
            for service in &file.service {
                for method in &service.method {
                    let name = format!("{}.{}", service.name(), method.name());
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    methods.insert(path, &*name.leak());
                }
            }
        }
        methods
    })
}

fn name(request: &Parts, is_http: bool) -> &'static str {
    match is_http {
        true => route_name(&request.method, request.uri.path()).unwrap_or(OTHER_METHOD),
        false => method_labels().get(request.uri.path()).copied().unwrap_or(OTHER_METHOD),
    }
}

fn reason_label(headers: &HeaderMap, extensions: &Extensions) -> Option<&'static str> {
    if let Some(FailureReason(reason)) = extensions.get() {
        return Some(reason.word());
    }
    let status = Status::from_header_map(headers)?;
    if status.code() == Code::Ok {
        return Some(REASON_OK);
    }
    Some(Failure::from_status(&status).map_or(OTHER_METHOD, |failure| failure.kind().word()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn requests_have_names() {
        assert_eq!(method_labels()["/synod.v1.Log/AppendStream"], "Log.AppendStream");
        let request = |path: &str| tonic::codegen::http::Request::get(path).body(()).unwrap().into_parts().0;
        assert_eq!(name(&request("/synod.v1.Log/Read"), false), "Log.Read");
        assert_eq!(name(&request("/v1/consumers/billing"), true), "GET /v1/consumers/{name}");
        // An unknown request does not create a name.
        for (path, is_http) in [("/synod.v1.Log/Read", true), ("/v1/entries", false), ("/x", true)] {
            assert_eq!(name(&request(path), is_http), OTHER_METHOD, "{path}");
        }
    }

    #[test]
    fn responses_have_reasons() {
        let (mut headers, none) = (HeaderMap::new(), Extensions::new());
        assert_eq!(reason_label(&headers, &none), None);
        let failure = Failure::new(Reason::BeyondTail, "the last index is 7");
        failure.to_status().add_header(&mut headers).unwrap();
        assert_eq!(reason_label(&headers, &none), Some("BEYOND_TAIL"));
        let mut plain = Extensions::new();
        plain.insert(FailureReason(Reason::Invalid.into()));
        assert_eq!(reason_label(&HeaderMap::new(), &plain), Some("INVALID"));
    }
}
