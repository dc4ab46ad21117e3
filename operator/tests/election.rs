//! Leader election against a small API server in memory: one Lease, with resourceVersions that count.

// The server's own helpers are test code too, which the lint cannot see.

use std::sync::Arc;

use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use synod_operator::process::election::{Elector, LeaseRole};

/// The Lease as it is stored, and how many requests shall fail from now on.
#[derive(Default)]
struct Server {
    lease: Option<Value>,
    version: u64,
    down: bool,
}

impl Server {
    fn serve(&mut self, method: &str, body: &[u8]) -> (u16, Value) {
        let failure = |code: u16, reason: &str| {
            (
                code,
                json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "message": reason, "code": code }),
            )
        };
        if self.down {
            return failure(503, "ServiceUnavailable");
        }
        match (method, &self.lease) {
            ("GET", Some(lease)) => (200, lease.clone()),
            ("GET", None) => failure(404, "NotFound"),
            ("POST", Some(_)) => failure(409, "AlreadyExists"),
            (_, current) => {
                let mut lease: Value = serde_json::from_slice(body).unwrap();
                let read = &lease["metadata"]["resourceVersion"];
                if current.as_ref().is_some_and(|s| &s["metadata"]["resourceVersion"] != read) {
                    return failure(409, "Conflict");
                }
                self.version += 1;
                lease["metadata"]["resourceVersion"] = self.version.to_string().into();
                self.lease = Some(lease.clone());
                (200, lease)
            }
        }
    }
}

fn client(server: &Arc<Mutex<Server>>) -> Client {
    let server = Arc::clone(server);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let server = Arc::clone(&server);
        async move {
            let method = request.method().as_str().to_owned();
            let body = request.into_body().collect().await?.to_bytes();
            let (code, response) = server.lock().serve(&method, &body);
            let response =
                http::Response::builder().status(code).body(Body::from(response.to_string().into_bytes()));
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(response.unwrap())
        }
    });
    Client::new(service, "ns")
}

fn elector(server: &Arc<Mutex<Server>>, identity: &str) -> Elector {
    Elector::new(client(server), "ns", "synod-operator", identity.into())
}

#[tokio::test]
async fn one_of_two_leads_until_it_releases() {
    let server = Arc::default();
    let (mut a, mut b) = (elector(&server, "a"), elector(&server, "b"));
    assert_eq!(a.attempt().await, LeaseRole::Leader);
    assert_eq!(b.attempt().await, LeaseRole::Follower);
    assert_eq!(a.attempt().await, LeaseRole::Leader);
    assert_eq!(b.attempt().await, LeaseRole::Follower);
    a.release().await;
    assert_eq!(b.attempt().await, LeaseRole::Leader);
    assert_eq!(a.attempt().await, LeaseRole::Follower);
    let lease = server.lock().lease.clone().unwrap();
    assert_eq!(lease["spec"]["holderIdentity"], "b");
    assert_eq!(lease["spec"]["leaseTransitions"], 1);
}

#[tokio::test]
async fn follower_releases_nothing() {
    let server = Arc::default();
    let (mut a, mut b) = (elector(&server, "a"), elector(&server, "b"));
    a.attempt().await;
    b.attempt().await;
    b.release().await;
    assert_eq!(server.lock().lease.as_ref().unwrap()["spec"]["holderIdentity"], "a");
}

#[tokio::test]
async fn short_outage_of_the_api_server_costs_no_leadership() {
    let server: Arc<Mutex<Server>> = Arc::default();
    let mut a = elector(&server, "a");
    assert_eq!(a.attempt().await, LeaseRole::Leader);
    server.lock().down = true;
    assert_eq!(a.attempt().await, LeaseRole::Leader, "its lease has not run out");
    let mut b = elector(&server, "b");
    assert_eq!(b.attempt().await, LeaseRole::Follower, "an outage makes nobody a leader");
}
