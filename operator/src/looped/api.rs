//! A small API server in memory: objects by path, resource versions and generations, preconditions, rejections
//! on demand, and as much of server-side apply as one field manager beside manual edits needs.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::fake_api::{
    begin, check_strategy, check_version, goes_with, is_held, lay_over, merge_patch, note_creation,
    rejection, split, takes_over,
};

/// A rule for refusing requests.
#[derive(Clone, Debug)]
pub(crate) struct Reject {
    /// The method; empty: any method.
    pub(crate) method: &'static str,
    /// A part of the path.
    pub(crate) path: String,
    /// The HTTP status.
    pub(crate) code: u16,
    /// The server's message.
    pub(crate) words: &'static str,
}

/// A write by another client that arrives just before the operator's next write to a path.
pub(crate) struct Race {
    /// A part of the path.
    pub(crate) path: &'static str,
    /// The other client's write.
    pub(crate) write: Box<dyn FnOnce(&mut Server) + Send>,
}

/// The objects, and a record of the requests.
#[derive(Default)]
pub(crate) struct Server {
    objects: BTreeMap<String, Value>,
    applied: BTreeMap<String, Value>,
    created: BTreeMap<String, Value>,
    counter: u64,
    /// Every request except reads, as `METHOD path`.
    pub(crate) writes: Vec<String>,
    /// Number of reads.
    pub(crate) reads: usize,
    /// Rules for requests that are rejected.
    pub(crate) reject: Vec<Reject>,
    /// A race that has not happened yet.
    pub(crate) race: Option<Race>,
}

/// A request, as the server sees it.
pub(crate) struct Asked<'a> {
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
    pub(crate) content: &'a str,
    pub(crate) body: Value,
}

type Answer = Result<Value, (u16, String)>;

fn no(code: u16, words: impl Into<String>) -> Answer {
    Err((code, words.into()))
}

impl Server {
    pub(crate) fn answer(&mut self, asked: Asked<'_>) -> (u16, Value) {
        let reads = asked.method == "GET";
        self.reads += usize::from(reads);
        if !reads && !asked.query.contains("dryRun") && !asked.path.contains("/events") {
            self.writes.push(format!("{} {}", asked.method, asked.path));
        }
        if let Some(race) = self.race.take_if(|race| !reads && asked.path.contains(race.path)) {
            (race.write)(self);
        }
        // 422 is about the requested object, and a change of the managed fields requests nothing.
        let asks = |code: u16| code != 422 || !takes_over(&asked.body);
        let rejected = self.reject.iter().find(|r| {
            let is_meant = if r.method.is_empty() { !reads } else { r.method == asked.method };
            is_meant && asked.path.contains(&r.path) && asks(r.code)
        });
        let answer = match rejected {
            Some(r) => no(r.code, r.words),
            None => self.serve(&asked),
        };
        match answer {
            Ok(value) => (200, value),
            Err((code, message)) => (code, rejection(code, &message)),
        }
    }

    fn serve(&mut self, asked: &Asked<'_>) -> Answer {
        let (path, sub) = split(asked.path);
        match (asked.method, sub) {
            ("GET", _) => self.read(path, asked.query),
            ("POST", Some("eviction")) => {
                match asked.body["deleteOptions"]["preconditions"]["uid"].is_string() {
                    true => self.delete(path, &asked.body["deleteOptions"]),
                    false => no(422, "an eviction without a UID"),
                }
            }
            ("POST", _) => self.create(path, asked.query, asked.body.clone()),
            ("PUT", Some("status")) => {
                let live = self.objects.get(path).cloned().ok_or((404, "not found".to_owned()))?;
                check_version(&live, &asked.body)?;
                let mut next = live;
                next["status"] = asked.body["status"].clone();
                Ok(self.store(path, next))
            }
            ("PATCH", _) if asked.content.contains("apply-patch") => {
                self.apply(path, &asked.body, asked.query.contains("dryRun"))
            }
            ("PATCH", _) => self.merge(path, &asked.body),
            ("DELETE", _) => self.delete(path, &asked.body),
            other => panic!("the fake server knows no {other:?}"),
        }
    }

    fn read(&self, path: &str, query: &str) -> Answer {
        if let Some(object) = self.objects.get(path) {
            return Ok(object.clone());
        }
        if !is_collection(path) {
            return no(404, "not found");
        }
        let selector = query.split('&').find_map(|q| q.strip_prefix("labelSelector="));
        let selector = selector.map(|s| s.replace("%2F", "/").replace("%3D", "="));
        let fits = |object: &Value| {
            selector
                .as_deref()
                .and_then(|s| s.split_once('='))
                .is_none_or(|(k, v)| object["metadata"]["labels"][k] == v)
        };
        let prefix = format!("{path}/");
        let items: Vec<&Value> =
            self.objects.iter().filter(|(p, o)| p.starts_with(&prefix) && fits(o)).map(|(_, o)| o).collect();
        Ok(json!({ "kind": "List", "apiVersion": "v1", "metadata": {}, "items": items }))
    }

    fn create(&mut self, path: &str, query: &str, mut object: Value) -> Answer {
        let name = object["metadata"]["name"].as_str().unwrap_or("generated").to_owned();
        let path = format!("{path}/{name}");
        if self.objects.contains_key(&path) {
            return no(409, "already exists");
        }
        self.created.insert(path.clone(), object.clone());
        object["metadata"]["uid"] = self.mint().into();
        begin(&mut object);
        note_creation(&mut object, query);
        Ok(self.store(&path, object))
    }

    fn apply(&mut self, path: &str, body: &Value, dry: bool) -> Answer {
        let live = self.objects.get(path).cloned();
        if let Some(live) = &live {
            check_version(live, body)?;
        } else if !body["metadata"]["resourceVersion"].is_null() {
            return no(409, "the object is gone");
        }
        let before = self.applied.get(path).cloned().unwrap_or(Value::Null);
        let mut next = live.clone().unwrap_or_else(|| json!({ "metadata": {} }));
        lay_over(&mut next, body, &before);
        check_strategy(&next)?;
        if dry {
            return Ok(next);
        }
        self.applied.insert(path.to_owned(), body.clone());
        match live {
            None => {
                next["metadata"]["uid"] = self.mint().into();
                begin(&mut next);
                Ok(self.store(path, next))
            }
            Some(live) => Ok(self.replace(path, &live, next)),
        }
    }

    fn merge(&mut self, path: &str, body: &Value) -> Answer {
        let live = self.objects.get(path).cloned().ok_or((404, "not found".to_owned()))?;
        check_version(&live, body)?;
        if body["metadata"]["uid"].is_string() && body["metadata"]["uid"] != live["metadata"]["uid"] {
            return no(409, "another uid");
        }
        self.take_over(path, body);
        let mut next = live.clone();
        merge_patch(&mut next, body);
        check_strategy(&next)?;
        next["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        if goes_with(&live, &next) {
            self.remove(path);
            return Ok(next);
        }
        Ok(self.replace(path, &live, next))
    }

    fn take_over(&mut self, path: &str, patch: &Value) {
        if takes_over(patch)
            && let Some(created) = self.created.remove(path)
        {
            self.applied.insert(path.to_owned(), created);
        }
    }

    /// A manual edit: it changes the object, but owns no field.
    pub(crate) fn edit(&mut self, path: &str, patch: &Value) {
        let live = self.objects[path].clone();
        let mut next = live.clone();
        merge_patch(&mut next, patch);
        self.replace(path, &live, next);
    }

    fn replace(&mut self, path: &str, live: &Value, mut next: Value) -> Value {
        if without_versions(live) == without_versions(&next) {
            return live.clone();
        }
        if live["spec"] != next["spec"] {
            let generation = live["metadata"]["generation"].as_i64().unwrap_or(1) + 1;
            next["metadata"]["generation"] = generation.into();
        }
        self.store(path, next)
    }

    pub(crate) fn delete(&mut self, path: &str, options: &Value) -> Answer {
        let live = self.objects.get(path).cloned().ok_or((404, "not found".to_owned()))?;
        let uid = &options["preconditions"]["uid"];
        if uid.is_string() && *uid != live["metadata"]["uid"] {
            return no(409, "another uid");
        }
        let version = &options["preconditions"]["resourceVersion"];
        if version.is_string() && *version != live["metadata"]["resourceVersion"] {
            return no(409, "another resourceVersion");
        }
        // The pod that uses a PVC keeps it from being removed.
        if path.contains("persistentvolumeclaims") || is_held(&live) {
            let mut next = live;
            next["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
            return Ok(self.store(path, next));
        }
        self.objects.remove(path);
        self.applied.remove(path);
        self.created.remove(path);
        Ok(json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" }))
    }

    fn mint(&mut self) -> String {
        self.counter += 1;
        format!("uid-{}", self.counter)
    }

    /// Stores an object under a new resource version.
    pub(crate) fn store(&mut self, path: &str, mut object: Value) -> Value {
        self.counter += 1;
        object["metadata"]["resourceVersion"] = self.counter.to_string().into();
        self.objects.insert(path.to_owned(), object.clone());
        object
    }

    /// Creates an object, as a controller would.
    pub(crate) fn make(&mut self, path: &str, mut object: Value) {
        object["metadata"]["uid"] = self.mint().into();
        self.store(path, object);
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Value> {
        self.objects.get(path)
    }

    pub(crate) fn remove(&mut self, path: &str) {
        self.objects.remove(path);
    }

    /// The paths in a collection.
    pub(crate) fn under(&self, collection: &str) -> Vec<String> {
        let prefix = format!("{collection}/");
        self.objects.keys().filter(|p| p.starts_with(&prefix)).cloned().collect()
    }
}

/// The path of a collection ends with a plural after the namespace, or contains no namespace.
fn is_collection(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty()).collect();
    match parts.iter().position(|p| *p == "namespaces") {
        Some(at) => parts.len() == at + 3,
        None => parts.len() <= 4,
    }
}

fn without_versions(object: &Value) -> Value {
    let mut object = object.clone();
    object["metadata"]["resourceVersion"] = Value::Null;
    object["metadata"]["generation"] = Value::Null;
    object
}
