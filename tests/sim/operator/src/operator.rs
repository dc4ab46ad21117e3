//! One operator process: its real reconcile, suspended at each request, and the watches that trigger it.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use http_body_util::BodyExt;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::DynamicObject;
use kube::client::Body;
use kube::runtime::watcher::Event;
use parking_lot::Mutex;
use serde_json::Value;
use synod_operator::build::Kind;
use synod_operator::context::metrics::Metrics;
use synod_operator::context::{Context, Environment, Settings};
use synod_operator::controller::cluster::{reconcile, requeue_after};
use synod_operator::error::Error;
use synod_operator::members::{MemberError, MemberRequest, MemberResponse, Members, Target};
use synod_operator::model::names::LABEL_CLUSTER;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::api::{Change, Object, Objects, Request, Server};
use crate::faults::{Fault, FaultCounts};

/// Maximum number of polls between two requests of a reconcile; more mean that it makes no progress.
const MAX_POLLS: usize = 1_000;

/// A request of the operator.
#[derive(Debug)]
pub enum Call {
    /// To the API server.
    Api(Request, oneshot::Sender<Result<(u16, Vec<u8>), String>>),
    /// To a member.
    Member {
        /// The pod, its address, and the credentials.
        target: Box<Target>,
        /// The request.
        request: MemberRequest,
        /// Receives the response.
        reply: oneshot::Sender<Result<MemberResponse, MemberError>>,
    },
}

impl Call {
    /// Whether it reads the declarations or the machines, or writes the operator's record. Such a request takes no simulated time.
    pub(crate) fn is_of_review(&self) -> bool {
        matches!(
            self,
            Call::Member {
                request: MemberRequest::CheckJobs(_)
                    | MemberRequest::ListMachines
                    | MemberRequest::PutRecord(..),
                ..
            }
        )
    }
}

type PendingCalls = Arc<Mutex<VecDeque<Call>>>;

/// The time and the ids, which the run determines.
#[derive(Debug, Default)]
pub struct Clock {
    /// The time in milliseconds.
    pub now: i64,
    /// Number of assigned ids.
    pub ids: u64,
}

struct SimulatedEnvironment {
    clock: Arc<Mutex<Clock>>,
    queue: PendingCalls,
}

impl Environment for SimulatedEnvironment {
    fn now(&self) -> Timestamp {
        Timestamp::from_millisecond(self.clock.lock().now).unwrap_or_default()
    }

    fn fresh_id(&self) -> Uuid {
        let mut clock = self.clock.lock();
        clock.ids += 1;
        Uuid::from_u128(u128::from(clock.ids) << 64 | 0xc0de)
    }
}

impl Members for SimulatedEnvironment {
    fn send<'a>(
        &'a self,
        target: &'a Target,
        request: MemberRequest,
    ) -> BoxFuture<'a, Result<MemberResponse, MemberError>> {
        let (reply, response) = oneshot::channel();

        self.queue.lock().push_back(Call::Member { target: Box::new(target.clone()), request, reply });
        Box::pin(async move { response.await.unwrap_or(Err(MemberError::Malformed("cut off".into()))) })
    }
}

fn client(queue: &PendingCalls) -> Client {
    let queue = Arc::clone(queue);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let queue = Arc::clone(&queue);
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let content = parts.headers.get("content-type").and_then(|v| v.to_str().ok());
            let request = Request {
                method: parts.method.to_string(),
                path: parts.uri.path().to_owned(),
                query: parts.uri.query().unwrap_or_default().to_owned(),
                content: content.unwrap_or_default().to_owned(),
                body: serde_json::from_slice(&body).unwrap_or(Value::Null),
            };
            let (reply, response) = oneshot::channel();
            queue.lock().push_back(Call::Api(request, reply));
            let (code, text) = response.await??;
            let body = Body::from(text);
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(
                http::Response::builder().status(code).body(body)?,
            )
        }
    });
    Client::new(service, crate::api::NAMESPACE)
}

type ReconcileFuture = Pin<Box<dyn Future<Output = Result<Option<Duration>, Error>>>>;

/// How fresh the reads of a running reconcile are.
#[derive(Clone, Debug)]
pub struct ReadHorizon {
    /// The oldest possible time of its reads, in milliseconds.
    pub since: i64,
    /// The cache that it reads from, if any.
    pub stale: Option<Objects>,
}

/// The result of resuming an operator.
#[derive(Debug)]
pub enum Progress {
    /// It sends a request.
    Calls(Call),
    /// The reconcile ended: the time until the next one, and its error, if any.
    Ends(Option<Duration>, Option<String>),
}

/// One operator process.
pub struct Operator {
    /// State that its reconciles share.
    pub context: Arc<Context>,
    /// The reads of the running reconcile, if there is one.
    pub seen: Option<ReadHorizon>,
    /// Time at which the next reconcile is due, in milliseconds; `None`: only after a change.
    pub due: Option<i64>,
    /// Time until which it does nothing, because it was killed or paused.
    pub paused_until: i64,
    /// Time until which its watches are down; then they relist.
    pub watch_down_until: Option<i64>,
    /// Delay of its watches in seconds.
    pub lag: i64,
    /// The name of its PaxosCluster.
    site: &'static str,
    queue: PendingCalls,
    reconcile: Option<ReconcileFuture>,
    again: bool,
    delivered: usize,
    last_spec_hash: u64,
    uid: String,
}

impl Operator {
    /// A newly started process.
    pub fn new(clock: &Arc<Mutex<Clock>>, server: &Server, now: i64) -> Operator {
        Operator::of_site("demo", clock, server, now)
    }

    /// A newly started process, in the Kubernetes cluster of a site.
    pub fn of_site(site: &'static str, clock: &Arc<Mutex<Clock>>, server: &Server, now: i64) -> Operator {
        let queue = PendingCalls::default();
        let given = || Arc::new(SimulatedEnvironment { clock: Arc::clone(clock), queue: Arc::clone(&queue) });
        let settings = Settings {
            sidecar_image: "sidecar:1".into(),
            pull_secrets: Vec::new(),
            cluster_domain: "cluster.local".into(),
            namespaces: Vec::new(),
            max_rollouts: 1,
            lease: "system/synod-operator".into(),
        };
        let metrics = Arc::new(Metrics::new());
        let context = Context::with_dependencies(client(&queue), settings, metrics, given(), given());
        let mut operator = Operator {
            context: Arc::new(context),
            seen: None,
            due: Some(now),
            paused_until: now,
            watch_down_until: None,
            lag: 0,
            site,
            queue,
            reconcile: None,
            again: false,
            delivered: 0,
            last_spec_hash: 0,
            uid: String::new(),
        };
        operator.start_watches(server);
        operator
    }

    /// Whether a reconcile is in progress.
    pub fn is_busy(&self) -> bool {
        self.reconcile.is_some()
    }

    /// Starts a reconcile.
    pub fn begin(&mut self, seen: ReadHorizon) {
        let (context, site) = (Arc::clone(&self.context), self.site);
        self.reconcile =
            Some(Box::pin(async move { reconcile(&context, crate::api::NAMESPACE, site).await }));
        (self.seen, self.due, self.again) = (Some(seen), None, false);
    }

    /// Starts a reconcile of a PaxosRecovery.
    pub fn begin_recovery(&mut self, name: &'static str) {
        let context = Arc::clone(&self.context);
        self.reconcile = Some(Box::pin(async move {
            synod_operator::controller::recovery::reconcile(&context, crate::api::NAMESPACE, name).await
        }));
    }

    /// Starts a collection of the connection ConfigMaps of deleted logs.
    pub fn begin_garbage_collection(&mut self) {
        let context = Arc::clone(&self.context);
        self.reconcile = Some(Box::pin(async move {
            synod_operator::controller::garbage::collect(&context).await.map(|()| None)
        }));
    }

    /// Resumes the reconcile until its next request or its end.
    pub async fn resume(&mut self) -> Progress {
        for _ in 0..MAX_POLLS {
            let Some(reconcile) = self.reconcile.as_mut() else { return Progress::Ends(None, None) };
            let call = self.queue.lock().pop_front();
            if let Some(call) = call {
                return Progress::Calls(call);
            }
            if let Poll::Ready(result) = futures::poll!(reconcile.as_mut()) {
                return self.end(result);
            }
            tokio::task::yield_now().await;
        }
        Progress::Ends(None, Some("the reconcile waits for nothing".into()))
    }

    /// Puts back a request that was not made yet.
    pub fn push_back(&mut self, call: Call) {
        self.queue.lock().push_front(call);
    }

    fn end(&mut self, result: Result<Option<Duration>, Error>) -> Progress {
        (self.reconcile, self.seen) = (None, None);
        let why = result.as_ref().err().map(ToString::to_string);
        let pause = requeue_after(&self.context, crate::api::NAMESPACE, self.site, &self.uid, &result);
        Progress::Ends(Some(if self.again { Duration::ZERO } else { pause }), why)
    }

    /// Starts the watches with complete lists.
    pub fn start_watches(&mut self, server: &Server) {
        for (kind, _) in KINDS {
            self.deliver(*kind, &Event::Init);
        }
        for (path, object) in server.all() {
            if let Some(kind) = kind_of(path) {
                self.deliver(kind, &Event::InitApply(metadata(object)));
                self.triggers_reconcile(path, object);
            }
        }
        for (kind, _) in KINDS {
            self.deliver(*kind, &Event::InitDone);
        }
        self.delivered = server.changes.len();
        self.watch_down_until = None;
    }

    /// Delivers due events of the watches.
    pub fn deliver_events(&mut self, server: &Server, now: i64, faults: &mut FaultCounts) {
        match self.watch_down_until {
            Some(until) if now < until => return,
            Some(_) => {
                let missed =
                    server.changes.iter().skip(self.delivered).any(|change| kind_of(&change.path).is_some());
                faults.count_if(missed, Fault::WatchBroken);
                self.start_watches(server);
                self.due = Some(now);
                return;
            }
            None => {}
        }
        while let Some(change) = server.changes.get(self.delivered) {
            if now / 1000 - change.at < self.lag {
                faults.count(Fault::WatchDelayed);
                return;
            }
            self.delivered += 1;
            let Change { path, object, gone, .. } = change;
            let Some(kind) = kind_of(path) else { continue };
            let news = metadata(object);
            self.deliver(kind, &if *gone { Event::Delete(news) } else { Event::Apply(news) });
            if self.triggers_reconcile(path, object) {
                self.due = Some(self.due.map_or(now, |due| due.min(now)));
                self.again |= self.reconcile.is_some();
            }
        }
    }

    /// Delivers an old event again.
    pub fn replay_old_event(&mut self, server: &Server, back: usize, faults: &mut FaultCounts) {
        let Some(change) = self.delivered.checked_sub(back + 1).and_then(|at| server.changes.get(at)) else {
            return;
        };
        if let Some(kind) = kind_of(&change.path).filter(|_| !change.gone) {
            self.deliver(kind, &Event::Apply(metadata(&change.object)));
            faults.count(Fault::WatchEventRepeated);
        }
    }

    /// Whether a change of an object triggers a reconcile. For a PaxosCluster, only changes by users do.
    fn triggers_reconcile(&mut self, path: &str, object: &Object) -> bool {
        if path.split_once("/paxosclusters/").is_none_or(|(_, name)| name != self.site) {
            return object["metadata"]["labels"][LABEL_CLUSTER] == self.site;
        }
        self.uid = crate::world::uid(object);
        let last_spec_hash = synod_operator::context::watch_cache::spec_hash(&metadata(object));
        let news = last_spec_hash != self.last_spec_hash;
        self.last_spec_hash = last_spec_hash;
        news
    }

    fn deliver(&self, kind: WatchedKind, event: &Event<DynamicObject>) {
        if let Some(kind) = kind.noted {
            self.context.watch_cache.record(kind, "", event);
        }
        if kind.counted == Some("paxosclusters") {
            self.context.watch_cache.count_spec_change("", event);
        } else if let Some(plural) = kind.counted {
            let own = |object: &DynamicObject| {
                let name = object.metadata.labels.as_ref()?.get(LABEL_CLUSTER)?.clone();
                Some((crate::api::NAMESPACE.to_owned(), name))
            };
            self.context.watch_cache.count(plural, "", event, own);
        }
    }
}

/// How events of a kind are processed, as in the controller.
#[derive(Clone, Copy)]
struct WatchedKind {
    noted: Option<Kind>,
    counted: Option<&'static str>,
}

const KINDS: &[(WatchedKind, &str)] = &[
    (WatchedKind { noted: None, counted: Some("paxosclusters") }, "/paxosclusters/"),
    (WatchedKind { noted: Some(Kind::StatefulSet), counted: Some("statefulsets") }, "/statefulsets/"),
    (WatchedKind { noted: None, counted: Some("pods") }, "/pods/"),
    (WatchedKind { noted: None, counted: Some("claims") }, "/persistentvolumeclaims/"),
    (
        WatchedKind { noted: Some(Kind::PodDisruptionBudget), counted: Some("budgets") },
        "/poddisruptionbudgets/",
    ),
    (WatchedKind { noted: Some(Kind::Service), counted: None }, "/services/"),
    (WatchedKind { noted: Some(Kind::ConfigMap), counted: None }, "/configmaps/"),
    (WatchedKind { noted: Some(Kind::NetworkPolicy), counted: None }, "/networkpolicies/"),
];

fn kind_of(path: &str) -> Option<WatchedKind> {
    KINDS.iter().find(|(_, part)| path.contains(part)).map(|(kind, _)| *kind)
}

fn metadata(object: &Object) -> DynamicObject {
    DynamicObject { types: None, metadata: object.metadata().clone(), data: Value::Null }
}
