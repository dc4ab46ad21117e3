//! A simulated Kubernetes with one PaxosCluster: the API server, the effects of its controllers and kubelets,
//! and members that answer. The operator's own pipeline drives it, request by request.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::api::DynamicObject;
use kube::client::Body;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};
use uuid::Uuid;
use x509_parser::extensions::ParsedExtension;

use super::api::{Asked, Server};
use crate::build::{Kind, content_hash};
use crate::context::{Context, Environment, Settings};
use crate::controller::reconcile;
use crate::dereference::text;
use crate::error::Error;
use crate::members::{MemberError, MemberRequest, MemberResponse, Members, Target};
use crate::metrics::Metrics;
use crate::names::{ClusterId, MemberId};
use crate::observation::{Config, MemberState, Removed};
use crate::settings::InForce;

pub(crate) const CLUSTER: &str = "/apis/synod.dev/v1alpha1/namespaces/ns/paxosclusters/demo";
pub(crate) const SET: &str = "/apis/apps/v1/namespaces/ns/statefulsets/demo";
pub(crate) const PODS: &str = "/api/v1/namespaces/ns/pods";
pub(crate) const PVCS: &str = "/api/v1/namespaces/ns/persistentvolumeclaims";
pub(crate) const PAIRS: &str = "/api/v1/namespaces/ns/secrets/demo-synod-tls";
pub(crate) const CA: &str = "/api/v1/namespaces/ns/secrets/demo-synod-ca";
pub(crate) const CONFIG_MAP: &str = "/api/v1/namespaces/ns/configmaps/demo-synod-config";
pub(crate) const PEERS: &str = "/api/v1/namespaces/ns/services/demo-peers";
pub(crate) const BUDGET: &str = "/apis/policy/v1/namespaces/ns/poddisruptionbudgets/demo";

/// A disk, identified by the UID of its PVC.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub(super) member: MemberId,
    pub(super) state: MemberState,
    pub(super) cluster: Option<ClusterId>,
}

/// The certificates that a member uses until it reads its files again.
struct Loaded {
    bundle: Vec<String>,
    certificate: String,
}

impl Loaded {
    fn trusts(&self, certificate: &str) -> bool {
        trusted(&self.bundle.concat(), certificate)
    }
}

/// Whether one of the CAs issued the certificate, according to the key identifiers.
fn trusted(cas: &str, certificate: &str) -> bool {
    let identifiers = |pem: &str| {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
        let parsed = pem.parse_x509().unwrap();
        let (mut own, mut issuer) = (Vec::new(), Vec::new());
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => own = id.0.to_vec(),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    issuer = id.key_identifier.as_ref().unwrap().0.to_vec();
                }
                _ => {}
            }
        }
        (own, issuer)
    };
    let (_, issuer) = identifiers(certificate);
    assert!(!issuer.is_empty(), "a certificate names its authority");
    crate::tls::bundle(cas).iter().any(|ca| identifiers(ca).0 == issuer)
}

/// The log that the members hold.
#[derive(Default)]
pub(super) struct Log {
    pub(super) config: Config,
    removed: Vec<Removed>,
    pub(super) leader: Option<MemberId>,
    pub(super) settings: Option<InForce>,
    bootstrap_members: usize,
}

/// Everything outside the operator.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) server: Server,
    pub(super) disks: BTreeMap<String, Disk>,
    pub(super) log: Log,
    pub(super) next_member: u64,
    pub(super) now: i64,
    /// Number of requests to members other than for their status.
    asked: usize,
    /// Pods whose members do not answer.
    pub(crate) down: BTreeSet<String>,
    /// The certificates that each pod's member has loaded from the Secret.
    loaded: BTreeMap<String, Loaded>,
}

/// The simulated cluster, and the operator's context for it.
pub(crate) struct Cluster {
    pub(crate) state: Arc<Mutex<State>>,
    pub(crate) ctx: Context,
}

struct Fake(Arc<Mutex<State>>);

impl Environment for Fake {
    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.0.lock().unwrap().now).unwrap()
    }

    fn fresh_id(&self) -> Uuid {
        let mut state = self.0.lock().unwrap();
        state.next_member += 1;
        Uuid::from_u128(u128::from(state.next_member) << 64)
    }
}

impl Members for Fake {
    fn ask<'a>(
        &'a self,
        target: &'a Target,
        ask: MemberRequest,
    ) -> BoxFuture<'a, Result<MemberResponse, MemberError>> {
        let mut state = self.0.lock().unwrap();
        let admitted = match (&target.credentials, state.loaded.get(&target.pod)) {
            (Some(shown), Some(loaded)) => {
                loaded.trusts(&shown.pair.certificate) && trusted(&shown.ca, &loaded.certificate)
            }
            _ => true,
        };
        let answer = match admitted {
            true => state.ask(&target.pod, ask),
            false => {
                let why = "BadSignature".to_owned();
                Err(MemberError::Unreachable { address: target.pod.clone(), why })
            }
        };
        drop(state);
        Box::pin(async move { answer })
    }
}

fn client(state: &Arc<Mutex<State>>) -> Client {
    let state = Arc::clone(state);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let state = Arc::clone(&state);
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let content = parts.headers.get("content-type").and_then(|v| v.to_str().ok()).unwrap_or_default();
            let asked = Asked {
                method: parts.method.as_str(),
                path: parts.uri.path(),
                query: parts.uri.query().unwrap_or_default(),
                content,
                body: serde_json::from_slice(&body).unwrap_or(Value::Null),
            };
            let (code, answer) = state.lock().unwrap().server.answer(asked);
            let response =
                http::Response::builder().status(code).body(Body::from(answer.to_string().into_bytes()));
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(response.unwrap())
        }
    });
    Client::new(service, "ns")
}

impl Cluster {
    /// A new PaxosCluster with this spec, for which nothing was done yet.
    pub(crate) fn new(spec: Value) -> Cluster {
        let state = Arc::new(Mutex::new(State { now: 1_800_000_000, next_member: 100, ..State::default() }));
        let cluster = json!({
            "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster",
            "metadata": { "name": "demo", "namespace": "ns", "generation": 1 }, "spec": spec,
        });
        state.lock().unwrap().server.make(CLUSTER, cluster);
        for node in 0..9 {
            let node = format!("node{node}");
            let object =
                json!({ "metadata": { "name": node, "labels": { "kubernetes.io/hostname": node } } });
            state.lock().unwrap().server.make(&format!("/api/v1/nodes/{node}"), object);
        }
        let settings = Settings {
            sidecar_image: "sidecar:1".into(),
            cluster_domain: "cluster.local".into(),
            namespaces: Vec::new(),
            max_rollouts: 1,
            lease: "system/synod-operator".into(),
        };
        let (members, outside) = (Arc::new(Fake(state.clone())), Arc::new(Fake(state.clone())));
        let ctx = Context::with(client(&state), settings, Arc::new(Metrics::new()), members, outside);
        Cluster { state, ctx }
    }

    /// A stable cluster of three.
    pub(crate) async fn formed(more: Value) -> Cluster {
        let mut spec = json!({ "replicas": 3, "tls": { "mode": "Disabled" } });
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let cluster = Cluster::new(spec);
        cluster.settle().await;
        assert_eq!(
            cluster.condition("Ready"),
            ("True".into(), "AsDesired".into()),
            "{}",
            cluster.told("Ready")
        );
        cluster.with(|s| s.server.writes.clear());
        cluster
    }

    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().unwrap())
    }

    /// One reconcile by the operator; nothing else happens.
    pub(crate) async fn reconcile(&self) -> Result<Option<Duration>, Error> {
        reconcile(&self.ctx, "ns", "demo").await
    }

    /// Alternates reconciles and the effects of Kubernetes until there were no writes for a while.
    pub(crate) async fn settle(&self) {
        let mut quiet = 0;
        for _ in 0..400 {
            let before = self.with(|s| (s.server.writes.len(), s.asked));
            let (pause, failed) = match self.reconcile().await {
                Ok(pause) => (pause.unwrap(), None),
                Err(error) => {
                    assert!(crate::apply::is_stale_plan(&error), "{error}");
                    (Duration::from_secs(1), Some(error.to_string()))
                }
            };
            let after = self.with(|s| {
                s.now += i64::try_from(pause.as_secs()).unwrap().max(1);
                s.tick();
                (s.server.writes.len(), s.asked)
            });
            quiet = if after == before { quiet + 1 } else { 0 };
            if quiet > 5 {
                assert_eq!(failed, None, "it goes on failing");
                return;
            }
        }
        panic!(
            "no end: {:?}",
            self.with(|s| s.server.writes.iter().rev().take(30).cloned().collect::<Vec<_>>())
        );
    }

    /// The object at a path; null if there is none.
    pub(crate) fn object(&self, path: &str) -> Value {
        self.with(|s| s.server.get(path).cloned().unwrap_or_default())
    }

    /// The status, for the messages of failed tests.
    pub(crate) fn status(&self) -> String {
        self.with(|s| s.server.get(CLUSTER).unwrap()["status"].to_string())
    }

    /// One reconcile, and the pause after it.
    pub(crate) async fn pass(&self) {
        let pause = self.reconcile().await.unwrap().unwrap();
        self.with(|s| {
            s.now += i64::try_from(pause.as_secs()).unwrap().max(1);
            s.tick();
        });
    }

    /// Has the operator look `seconds` after its last look. Returns the time since which it has looked without a long break.
    pub(crate) fn watched_since(&self, seconds: i64) -> Timestamp {
        self.with(|s| s.now += seconds);
        self.ctx.watched_since("uid")
    }

    /// Reports to the operator which pods follow no leader, `seconds` after the last report. Returns those that count as cut
    /// off.
    pub(crate) fn cut_off(&self, seconds: i64, pods: &[&str]) -> Vec<String> {
        self.with(|s| s.now += seconds);
        self.ctx.cut_off("uid", pods.iter().map(ToString::to_string).collect()).into_iter().collect()
    }

    /// Restarts the operator, which then remembers nothing.
    pub(crate) fn restart_operator(&mut self) {
        let settings = self.ctx.settings.clone();
        let (members, outside) = (Arc::new(Fake(self.state.clone())), Arc::new(Fake(self.state.clone())));
        let metrics = Arc::new(Metrics::new());
        self.ctx = Context::with(client(&self.state), settings, metrics, members, outside);
    }

    /// Changes the spec.
    pub(crate) fn edit(&self, spec: Value) {
        self.with(|s| s.server.edit(CLUSTER, &json!({ "spec": spec })));
    }

    fn find(&self, kind: &str) -> Value {
        let cluster = self.with(|s| s.server.get(CLUSTER).cloned().unwrap());
        let conditions = cluster["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions.into_iter().find(|c| c["type"] == kind).unwrap_or(Value::Null)
    }

    /// Status and reason of a condition.
    pub(crate) fn condition(&self, kind: &str) -> (String, String) {
        let condition = self.find(kind);
        let text = |key: &str| condition[key].as_str().unwrap_or_default().to_owned();
        (text("status"), text("reason"))
    }

    /// The message of a condition.
    pub(crate) fn told(&self, kind: &str) -> String {
        self.find(kind)["message"].as_str().unwrap_or_default().to_owned()
    }

    /// The log's settings.
    pub(crate) fn settings(&self) -> Option<InForce> {
        self.with(|s| s.log.settings)
    }

    /// Ids of the voters.
    pub(crate) fn voters(&self) -> Vec<MemberId> {
        self.with(|s| s.log.config.voters().map(|m| m.member).collect())
    }

    /// Deletes a member's PVC and pod.
    pub(crate) fn lose_disk(&self, ordinal: u32) {
        self.with(|s| {
            s.server.remove(&format!("{PVCS}/data-demo-{ordinal}"));
            s.server.remove(&format!("{PODS}/demo-{ordinal}"));
            s.tick();
        });
    }

    /// Starts the watches with complete lists of all watched kinds.
    pub(crate) fn watch(&self) {
        for plural in ["paxosclusters", "statefulsets", "pods", "claims", "budgets"] {
            let event = Event::<()>::InitDone;
            self.ctx.watched.count(plural, "", &event, |()| None);
        }
        let kinds = [Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy];
        for (kind, plural) in kinds.into_iter().zip(["services", "configmaps", "networkpolicies"]) {
            let note = |event| self.ctx.watched.note::<DynamicObject>(kind, "", &event);
            note(Event::Init);
            self.with(|s| {
                let group =
                    if kind == Kind::NetworkPolicy { "/apis/networking.k8s.io/v1" } else { "/api/v1" };
                for path in s.server.under(&format!("{group}/namespaces/ns/{plural}")) {
                    let mut object = s.server.get(&path).unwrap().clone();
                    object["apiVersion"] = "v1".into();
                    object["kind"] = "Any".into();
                    note(Event::InitApply(serde_json::from_value(object).unwrap()));
                }
            });
            note(Event::InitDone);
        }
    }

    /// Reports a change through a watch.
    pub(crate) fn tell(&self) {
        self.ctx.watched.count("pods", "", &Event::Apply(()), |()| Some(("ns".into(), "demo".into())));
    }

    /// Names and UIDs of the pods.
    pub(crate) fn pods(&self) -> Vec<(String, Value)> {
        self.with(|s| {
            let pods = s.server.under(PODS);
            pods.into_iter()
                .map(|p| (p.clone(), s.server.get(&p).unwrap()["metadata"]["uid"].clone()))
                .collect()
        })
    }
}

impl State {
    /// The next effects of the StatefulSet controller, the volume controller and the kubelets.
    pub(crate) fn tick(&mut self) {
        for path in self.server.under(PVCS) {
            let pod = path.replace("persistentvolumeclaims/data-", "pods/");
            let going = !self.server.get(&path).unwrap()["metadata"]["deletionTimestamp"].is_null();
            if going && self.server.get(&pod).is_none() {
                self.server.remove(&path);
            }
        }
        let Some(mut set) = self.server.get(SET).cloned() else { return };
        let revision = content_hash(&set["spec"]["template"]);
        let status =
            json!({ "observedGeneration": set["metadata"]["generation"], "updateRevision": revision });
        if set["status"] != status {
            set["status"] = status;
            self.server.store(SET, set.clone());
        }
        let replicas = set["spec"]["replicas"].as_u64().unwrap();
        for path in self.server.under(PODS) {
            let ordinal: u64 = path.rsplit('-').next().unwrap().parse().unwrap();
            if ordinal >= replicas {
                self.server.remove(&path);
            }
        }
        for ordinal in 0..replicas {
            self.start(ordinal, &set, &revision);
        }
    }

    fn start(&mut self, ordinal: u64, set: &Value, revision: &str) {
        let (pod, pvc) = (format!("{PODS}/demo-{ordinal}"), format!("{PVCS}/data-demo-{ordinal}"));
        if self.server.get(&pvc).is_none() {
            let requests = &set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"];
            let object = json!({
                "metadata": {
                    "name": format!("data-demo-{ordinal}"), "namespace": "ns",
                    "labels": set["spec"]["selector"]["matchLabels"],
                },
                "spec": { "resources": requests },
            });
            self.server.make(&pvc, object);
        }
        if self.server.get(&pod).is_none() {
            let mut labels = set["spec"]["template"]["metadata"]["labels"].clone();
            labels["controller-revision-hash"] = revision.into();
            let object = json!({
                "metadata": { "name": format!("demo-{ordinal}"), "namespace": "ns", "labels": labels },
                "spec": { "nodeName": format!("node{ordinal}"), "containers": [] },
                "status": {
                    "podIP": "10.0.0.1",
                    "conditions": [{ "type": "Ready", "status": "True",
                        "lastTransitionTime": (Timestamp::from_second(self.now).unwrap()
                            - SignedDuration::from_secs(3600)).to_string() }],
                },
            });
            self.server.make(&pod, object);
        }
        let name = format!("demo-{ordinal}");
        if !self.loaded.contains_key(&name) {
            self.reload(&name);
        }
        let uid = self.pvc_uid(&name);
        if !self.disks.contains_key(&uid) {
            self.next_member += 1;
            let member = MemberId(self.next_member);
            self.disks.insert(uid, Disk { member, state: MemberState::Uninitialized, cluster: None });
        }
    }

    /// The controller has processed the set, and every pod has its revision.
    pub(crate) fn settle_pods(&mut self) {
        let mut set = self.server.get(SET).cloned().unwrap();
        let revision = content_hash(&set["spec"]["template"]);
        set["status"] =
            json!({ "observedGeneration": set["metadata"]["generation"], "updateRevision": revision });
        self.server.store(SET, set);
        for path in self.server.under(PODS) {
            let labels = json!({ "metadata": { "labels": { "controller-revision-hash": revision } } });
            self.server.edit(&path, &labels);
        }
    }

    /// A kubelet updates the files of a pod, and its member loads them.
    pub(crate) fn reload(&mut self, pod: &str) {
        let Some(secret) = self.server.get(PAIRS) else { return };
        let secret: Secret = serde_json::from_value(secret.clone()).unwrap();
        let loaded = Loaded {
            bundle: crate::tls::bundle(&text(&secret, "ca.crt")),
            certificate: text(&secret, &format!("{pod}.crt")),
        };
        self.loaded.insert(pod.to_owned(), loaded);
    }

    /// Checks that every member accepts every other's certificate; returns the numbers of
    /// CAs that they trust.
    pub(crate) fn trust(&self) -> Result<BTreeSet<usize>, String> {
        for (pod, loaded) in &self.loaded {
            for (other, shows) in &self.loaded {
                if !loaded.trusts(&shows.certificate) {
                    return Err(format!("{pod} refuses {other}"));
                }
            }
        }
        Ok(self.loaded.values().map(|l| l.bundle.len()).collect())
    }

    pub(super) fn pvc_uid(&self, pod: &str) -> String {
        let pvc = self.server.get(&format!("{PVCS}/data-{pod}"));
        pvc.and_then(|c| c["metadata"]["uid"].as_str()).unwrap_or_default().to_owned()
    }
}
