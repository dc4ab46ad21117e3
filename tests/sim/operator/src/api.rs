//! The API server: objects by path, versions and generations, preconditions, as much of server-side apply as
//! one field manager beside manual edits needs, graceful deletion, and evictions that respect the budget.

pub mod patch;

use std::collections::BTreeMap;
use std::ops::{Bound, Deref};
use std::sync::{Arc, OnceLock};

use kube::api::ObjectMeta;
use serde_json::{Value, json};
use synod_operator::build::content_hash;
use synod_operator::model::names::site_of_pod;

use patch::{
    apply_fields, check_strategy, check_version, completes_deletion, has_finalizers, merge_patch,
    record_creation, records_apply, set_first_generation, split_subresource,
};

/// The namespace of all objects.
pub const NAMESPACE: &str = "ns";
/// The PaxosCluster.
pub const CLUSTER: &str = "/apis/synod.dev/v1alpha1/namespaces/ns/paxosclusters/demo";
/// Its StatefulSet.
pub const SET: &str = "/apis/apps/v1/namespaces/ns/statefulsets/demo";
/// Its disruption budget.
pub const BUDGET: &str = "/apis/policy/v1/namespaces/ns/poddisruptionbudgets/demo";
/// Pods.
pub const PODS: &str = "/api/v1/namespaces/ns/pods";
/// PVCs.
pub const PVCS: &str = "/api/v1/namespaces/ns/persistentvolumeclaims";
/// Its ConfigMap.
pub const CONFIG_MAP: &str = "/api/v1/namespaces/ns/configmaps/demo-synod-config";
/// Events of controllers and kubelets.
pub const EVENTS: &str = "/api/v1/namespaces/ns/events";
/// Volumes.
pub const VOLUMES: &str = "/api/v1/persistentvolumes";
/// Nodes.
pub const NODES: &str = "/api/v1/nodes";

/// All objects at one point in time, shared until the next write.
pub type Objects = Arc<BTreeMap<Arc<str>, Arc<Object>>>;

/// A stored object, with cached values that are derived from it. It never changes, but is replaced.
#[derive(Debug, Default)]
pub struct Object {
    value: Value,
    text: OnceLock<Vec<u8>>,
    revision: OnceLock<String>,
    metadata: OnceLock<ObjectMeta>,
}

impl Object {
    /// An object.
    pub fn new(value: Value) -> Object {
        Object { value, ..Object::default() }
    }

    /// Its JSON text.
    pub fn text(&self) -> &[u8] {
        self.text.get_or_init(|| self.value.to_string().into_bytes())
    }

    /// The revision of a StatefulSet's template.
    pub fn revision(&self) -> &str {
        self.revision.get_or_init(|| content_hash(&self.value["spec"]["template"]))
    }

    /// Its metadata.
    pub fn metadata(&self) -> &ObjectMeta {
        self.metadata
            .get_or_init(|| serde_json::from_value(self.value["metadata"].clone()).unwrap_or_default())
    }
}

impl Deref for Object {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.value
    }
}

/// A request, as the server sees it.
#[derive(Clone, Debug)]
pub struct Request {
    /// One of GET, POST, PUT, PATCH and DELETE.
    pub method: String,
    /// The path, without the query.
    pub path: String,
    /// The query.
    pub query: String,
    /// The content type.
    pub content: String,
    /// The body; null if there is none.
    pub body: Value,
}

/// A response, or an HTTP status and the server's message.
pub type ApiResult<T> = Result<T, (u16, String)>;

/// A change, for watches and controllers.
#[derive(Clone, Debug)]
pub struct Change {
    /// The object's path.
    pub path: Arc<str>,
    /// The current object, or its last state if it was deleted.
    pub object: Arc<Object>,
    /// Whether it was deleted.
    pub gone: bool,
    /// Time of the change in seconds.
    pub at: i64,
}

/// The objects and their changes.
#[derive(Debug, Default)]
pub struct Server {
    objects: Objects,
    applied: BTreeMap<String, Value>,
    created: BTreeMap<String, Value>,
    counter: u64,
    /// Every change since the start of the run.
    pub changes: Vec<Change>,
    /// The time in seconds, which deletion timestamps use.
    pub now: i64,
}

fn error<T>(code: u16, message: impl Into<String>) -> ApiResult<T> {
    Err((code, message.into()))
}

impl Server {
    /// Whether a request only reads.
    pub fn is_read(request: &Request) -> bool {
        request.method == "GET"
    }

    /// Serves a request and returns JSON text. Reads use the snapshot `at`, if one is given.
    pub fn serve(&mut self, request: &Request, at: Option<&Objects>) -> ApiResult<Vec<u8>> {
        let (path, sub) = split_subresource(&request.path);
        match (request.method.as_str(), sub) {
            ("GET", _) => read(at.unwrap_or(&self.objects), path, &request.query),
            ("POST", _) if path.ends_with("/events") => Ok(request.body.to_string().into_bytes()),
            ("PATCH", _) if path.contains("/events/") => Ok(request.body.to_string().into_bytes()),
            _ => self.write(request, path, sub).map(|object| object.text().to_vec()),
        }
    }

    fn write(&mut self, request: &Request, path: &str, sub: Option<&str>) -> ApiResult<Arc<Object>> {
        let body = &request.body;
        match (request.method.as_str(), sub) {
            ("POST", Some("eviction")) => self.evict(path, &body["deleteOptions"]),
            ("POST", _) => self.create(path, &request.query, body.clone()),
            ("PUT", Some("status")) => {
                let live = self.object(path).ok_or((404, "not found".to_owned()))?;
                check_version(&live, body)?;
                let mut next = (**live).clone();
                next["status"] = body["status"].clone();
                Ok(self.store(path, next))
            }
            ("PATCH", _) if request.content.contains("apply-patch") => {
                self.apply(path, body, request.query.contains("dryRun"))
            }
            ("PATCH", _) => self.merge(path, body),
            ("DELETE", _) => self.delete(path, body),
            other => error(405, format!("the server knows no {other:?}")),
        }
    }

    fn create(&mut self, path: &str, query: &str, mut object: Value) -> ApiResult<Arc<Object>> {
        let name = object["metadata"]["name"].as_str().unwrap_or("generated").to_owned();
        let path = format!("{path}/{name}");
        if self.objects.contains_key(path.as_str()) {
            return error(409, "already exists");
        }
        if query.contains("dryRun") {
            return Ok(Arc::new(Object::new(object)));
        }
        self.created.insert(path.clone(), object.clone());
        object["metadata"]["uid"] = self.next_id().into();
        set_first_generation(&mut object);
        record_creation(&mut object, query);
        Ok(self.store(&path, object))
    }

    fn apply(&mut self, path: &str, body: &Value, dry: bool) -> ApiResult<Arc<Object>> {
        let live = self.object(path);
        if let Some(live) = &live {
            check_version(live, body)?;
        } else if !body["metadata"]["resourceVersion"].is_null() {
            return error(409, "the object is gone");
        }
        let before = self.applied.get(path).cloned().unwrap_or(Value::Null);
        let mut next = live.as_ref().map_or_else(|| json!({ "metadata": {} }), |live| (***live).clone());
        apply_fields(&mut next, body, &before);
        check_strategy(&next)?;
        if live.as_ref().is_some_and(|live| claim_specs(live) != claim_specs(&next)) {
            return error(422, "the claim templates are immutable");
        }
        if dry {
            return Ok(Arc::new(Object::new(next)));
        }
        self.applied.insert(path.to_owned(), body.clone());
        match live {
            None => {
                next["metadata"]["uid"] = self.next_id().into();
                set_first_generation(&mut next);
                Ok(self.store(path, next))
            }
            Some(live) => Ok(self.replace(path, &live, next)),
        }
    }

    fn merge(&mut self, path: &str, body: &Value) -> ApiResult<Arc<Object>> {
        let live = self.object(path).ok_or((404, "not found".to_owned()))?;
        check_version(&live, body)?;
        let uid = &body["metadata"]["uid"];
        if uid.is_string() && *uid != live["metadata"]["uid"] {
            return error(409, "another uid");
        }
        self.take_field_ownership(path, body);
        let mut next = (**live).clone();
        merge_patch(&mut next, body);
        check_strategy(&next)?;
        next["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        if completes_deletion(&live, &next) {
            self.remove(path);
            return Ok(Arc::new(Object::new(next)));
        }
        Ok(self.replace(path, &live, next))
    }

    fn take_field_ownership(&mut self, path: &str, patch: &Value) {
        if records_apply(patch)
            && let Some(created) = self.created.remove(path)
        {
            self.applied.insert(path.to_owned(), created);
        }
    }

    /// A manual edit: it changes the object, but owns no field.
    pub fn edit(&mut self, path: &str, patch: &Value) {
        let Some(live) = self.object(path) else { return };
        let mut next = (**live).clone();
        merge_patch(&mut next, patch);
        self.replace(path, &live, next);
    }

    fn replace(&mut self, path: &str, live: &Arc<Object>, mut next: Value) -> Arc<Object> {
        if ***live == next {
            return Arc::clone(live);
        }
        if live["spec"] != next["spec"] {
            let generation = live["metadata"]["generation"].as_i64().unwrap_or(1) + 1;
            next["metadata"]["generation"] = generation.into();
        }
        self.store(path, next)
    }

    /// Deletes an object if the UID in the body matches. Pods end gracefully, and PVCs when no pod uses them.
    pub fn delete(&mut self, path: &str, options: &Value) -> ApiResult<Arc<Object>> {
        let live = self.object(path).ok_or((404, "not found".to_owned()))?;
        let uid = &options["preconditions"]["uid"];
        if uid.is_string() && *uid != live["metadata"]["uid"] {
            return error(409, "another uid");
        }
        let version = &options["preconditions"]["resourceVersion"];
        if version.is_string() && *version != live["metadata"]["resourceVersion"] {
            return error(409, "another resourceVersion");
        }
        let graceful = path.starts_with(PODS) && options["gracePeriodSeconds"] != 0;
        if graceful || path.starts_with(PVCS) || has_finalizers(&live) {
            if live["metadata"]["deletionTimestamp"].is_null() {
                let mut next = (**live).clone();
                next["metadata"]["deletionTimestamp"] = format_timestamp(self.now).into();
                self.store(path, next);
            }
            return Ok(live);
        }
        if options["propagationPolicy"] == "Orphan" {
            for (path, pod) in self.list_collection(PODS) {
                if pod["metadata"]["ownerReferences"][0]["uid"] == live["metadata"]["uid"] {
                    self.edit(&path, &json!({ "metadata": { "ownerReferences": null } }));
                }
            }
        }
        self.remove(path);
        let done = json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" });
        Ok(Arc::new(Object::new(done)))
    }

    /// The eviction API: the budget that selects the pod must allow it. Source: Kubernetes' API-initiated eviction.
    pub fn evict(&mut self, path: &str, options: &Value) -> ApiResult<Arc<Object>> {
        let pod = self.object(path).ok_or((404, "not found".to_owned()))?;
        let uid = &options["preconditions"]["uid"];
        if uid.is_string() && *uid != pod["metadata"]["uid"] {
            return error(409, "another uid");
        }
        let exempt = !pod["metadata"]["deletionTimestamp"].is_null() || pod["status"]["phase"] == "Pending";
        if !exempt && self.count_budgets(&pod) > 1 {
            return error(500, "This pod has more than one PodDisruptionBudget");
        }
        let budget_path = of_site(BUDGET, site_of_pod(pod["metadata"]["name"].as_str().unwrap_or_default()));
        let budget = self.object(&budget_path).filter(|b| budget_selects_pod(b, &pod));
        if let (Some(budget), false) = (budget, exempt) {
            let status = &budget["status"];
            let number = |key: &str| status[key].as_i64().unwrap_or(0);
            if status["observedGeneration"] != budget["metadata"]["generation"] {
                return error(429, "the budget is not processed yet");
            }
            let healthy = number("currentHealthy") >= number("desiredHealthy");
            if is_ready(&pod) || !healthy {
                if number("disruptionsAllowed") < 1 {
                    return error(429, "Cannot evict pod as it would violate the pod's disruption budget.");
                }
                let mut next = (**budget).clone();
                next["status"]["disruptionsAllowed"] = (number("disruptionsAllowed") - 1).into();
                next["status"]["disruptedPods"][pod["metadata"]["name"].as_str().unwrap_or_default()] =
                    format_timestamp(self.now).into();
                self.store(&budget_path, next);
            }
        }
        self.delete(path, options)
    }

    /// The number of disruption budgets that select a pod.
    pub fn count_budgets(&self, pod: &Value) -> usize {
        let budgets = self.list_collection(BUDGET.trim_end_matches("/demo"));
        budgets.iter().filter(|(_, budget)| budget_selects_pod(budget, pod)).count()
    }

    fn next_id(&mut self) -> String {
        self.counter += 1;
        format!("uid-{}", self.counter)
    }

    /// Stores an object under a new resource version.
    pub fn store(&mut self, path: &str, mut value: Value) -> Arc<Object> {
        self.counter += 1;
        value["metadata"]["resourceVersion"] = self.counter.to_string().into();
        let known = self.objects.get_key_value(path).map(|(path, _)| Arc::clone(path));
        if known.is_none() {
            value["metadata"]["creationTimestamp"] = format_timestamp(self.now).into();
        }
        let object = Arc::new(Object::new(value));
        let path = known.unwrap_or_else(|| path.into());
        Arc::make_mut(&mut self.objects).insert(Arc::clone(&path), Arc::clone(&object));
        self.changes.push(Change { path, object: Arc::clone(&object), gone: false, at: self.now });
        object
    }

    /// Creates an object, as a controller would.
    pub fn insert(&mut self, path: &str, mut object: Value) {
        object["metadata"]["uid"] = self.next_id().into();
        set_first_generation(&mut object);
        self.store(path, object);
    }

    /// Changes an object if that makes a difference; its generation follows its spec.
    pub fn update(&mut self, path: &str, change: impl FnOnce(&mut Value)) {
        let Some(live) = self.object(path) else { return };
        let mut next = (**live).clone();
        change(&mut next);
        self.replace(path, &live, next);
    }

    /// An object's value.
    pub fn get(&self, path: &str) -> Option<&Value> {
        self.objects.get(path).map(|object| &***object)
    }

    /// An object.
    pub fn object(&self, path: &str) -> Option<Arc<Object>> {
        self.objects.get(path).cloned()
    }

    /// All objects as they are now.
    pub fn snapshot(&self) -> Objects {
        Arc::clone(&self.objects)
    }

    /// Removes an object at once.
    pub fn remove(&mut self, path: &str) {
        self.applied.remove(path);
        self.created.remove(path);
        if let Some((path, object)) = Arc::make_mut(&mut self.objects).remove_entry(path) {
            self.changes.push(Change { path, object, gone: true, at: self.now });
        }
    }

    /// The paths and objects in a collection.
    pub fn list_collection(&self, collection: &str) -> Vec<(Arc<str>, Arc<Object>)> {
        objects_in_collection(&self.objects, collection)
            .map(|(p, o)| (Arc::clone(p), Arc::clone(o)))
            .collect()
    }

    /// All paths and objects.
    pub fn all(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Object>)> {
        self.objects.iter()
    }
}

fn claim_specs(set: &Value) -> Vec<&Value> {
    set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten().map(|claim| &claim["spec"]).collect()
}

fn objects_in_collection<'a>(
    objects: &'a Objects,
    collection: &str,
) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<Object>)> + use<'a> {
    let prefix = format!("{collection}/");
    let from = objects.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
    from.take_while(move |(path, _)| path.starts_with(&prefix))
}

/// The path of the object that corresponds to one of `demo`, such as [`SET`], at another site.
pub fn of_site(path: &str, site: &str) -> String {
    path.replace("/demo", &format!("/{site}"))
}

/// A time in the format of the API.
pub fn format_timestamp(second: i64) -> String {
    k8s_openapi::jiff::Timestamp::from_second(second).map(|t| t.to_string()).unwrap_or_default()
}

/// Whether a budget selects a pod.
pub fn budget_selects_pod(budget: &Value, pod: &Value) -> bool {
    let (selector, labels) = (&budget["spec"]["selector"], &pod["metadata"]["labels"]);
    let wanted = selector["matchLabels"].as_object();
    let excluded = |rule: &Value| {
        assert_eq!(rule["operator"], "NotIn", "no other operator is simulated");
        let values = rule["values"].as_array();
        values.is_some_and(|values| values.contains(&labels[rule["key"].as_str().unwrap_or_default()]))
    };
    wanted.is_some_and(|wanted| wanted.iter().all(|(k, v)| labels[k] == *v))
        && !selector["matchExpressions"].as_array().into_iter().flatten().any(excluded)
}

/// Whether a pod's condition reports it as ready.
pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|c| c["type"] == "Ready" && c["status"] == "True")
}

fn read(objects: &Objects, path: &str, query: &str) -> ApiResult<Vec<u8>> {
    if let Some(object) = objects.get(path) {
        return Ok(object.text().to_vec());
    }
    if !is_collection(path) {
        return error(404, "not found");
    }
    let selector = query.split('&').find_map(|q| q.strip_prefix("labelSelector="));
    let selector = selector.map(|s| s.replace("%2F", "/").replace("%3D", "=").replace("%21", "!"));
    let fits = |object: &Object| {
        selector.iter().flat_map(|s| s.split("%2C")).all(|term| match term.split_once('=') {
            Some((key, value)) => object["metadata"]["labels"][key] == value,
            None => {
                object["metadata"]["labels"][term.trim_start_matches('!')].is_string()
                    != term.starts_with('!')
            }
        })
    };
    // The only field selector that the operator uses is that for the Events of one object.
    let involved =
        query.split_once("involvedObject.uid%3D").and_then(|(_, rest)| rest.split(['%', '&']).next());
    let is_about = |event: &Object| involved.is_none_or(|uid| event["involvedObject"]["uid"] == uid);
    // Only ConfigMaps are listed in all namespaces.
    let (scope, kind) =
        if path == "/api/v1/configmaps" { ("/api/v1/namespaces", "/configmaps/") } else { (path, "") };
    let found = objects_in_collection(objects, scope).filter(|(path, _)| path.contains(kind));
    let found = found.filter(|(_, object)| fits(object) && is_about(object));
    let items: Vec<&[u8]> = found.map(|(_, object)| object.text()).collect();
    let mut text = br#"{"kind":"List","apiVersion":"v1","metadata":{},"items":["#.to_vec();
    text.extend(items.join(&b','));
    text.extend(b"]}");
    Ok(text)
}

/// The path of a collection ends with a plural after the namespace, or contains no namespace.
fn is_collection(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty()).collect();
    match parts.iter().position(|p| *p == "namespaces") {
        Some(at) => parts.len() == at + 3,
        None => parts.len() <= 3,
    }
}
