//! `spec.socket` and `spec.tracing`.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::raw;

/// The socket in the application's containers.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "!has(self.loopback) || !self.loopback || !has(self.allowedUids) || size(self.allowedUids) == 0"
).message("socket.loopback excludes socket.allowedUids, because a TCP connection has no user: remove one of them"))]
pub struct Socket {
    /// File mode of the socket, octal. By default 0666. Only the pod's own containers can reach the socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 5))]
    #[x_kube(validation = Rule::new("self.matches('^0[0-7]{3}$')").message(
        "socket.mode must be an octal file mode of four digits in quotes, such as \"0660\""
    ))]
    pub mode: Option<String>,

    /// User ids that may use the socket. Without any, everyone who can open it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "raw::uid_set_schema")]
    pub allowed_uids: Vec<i64>,

    /// Also serves the socket's API on 127.0.0.1:7404, for clients that cannot use a Unix socket. Each request needs the bearer
    /// token in the file `$SYNOD_LOOPBACK_TOKEN_FILE`. If it changes, the members restart one by one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loopback: bool,
}

/// Where the members send traces. The client decides whether a request is traced.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tracing {
    /// An OpenTelemetry collector that accepts OTLP over gRPC without TLS, such as
    /// `http://otel-collector.monitoring:4317`. If it changes, the members restart one by one.
    #[schemars(length(min = 1, max = 253))]
    #[x_kube(validation = Rule::new("self.matches('^http://[^/ ]+:[0-9]+$')").message(
        "tracing.endpoint must be http://HOST:PORT of a collector that takes OTLP over gRPC, such as http://otel-collector.monitoring:4317"
    ))]
    pub endpoint: String,
}

impl Tracing {
    /// The collector's port; `None` if the endpoint has none.
    pub fn port(&self) -> Option<u16> {
        self.endpoint.rsplit_once(':')?.1.parse().ok()
    }
}
