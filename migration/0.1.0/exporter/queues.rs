//! Translates the queues. Each option that 0.1.0 lacked gets the value with which a queue behaves as it did then.

use super::entries::literal_tag;
use crate::export_log::Warnings;
use serde_json::{Map, Value, json};
use siphasher::sip::SipHasher13;
use std::collections::HashMap;
use std::hash::Hasher;
use std::time::Duration;
use synod_paxos::query::Term;
use synod_paxos::state_machine::queues::{Job, Queue};
use synod_paxos::value::Entry;
use synod_paxos::{Index, SystemState};

/// An attempt had no time limit, and this is the longest one today.
const JOB_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Replaces the hashes of ordered groups. Version 0.1.0 hashed a tag with a public function, and today every log has a secret key.
pub(super) struct Groups {
    pub(super) hash_key: [u8; 16],
    /// Each group of a job, with its new hash once an entry has shown its tag.
    renamed: HashMap<Term, Option<u64>>,
}

impl Groups {
    pub(super) fn new(state: &SystemState) -> Groups {
        let mut renamed = HashMap::new();
        for queue in state.queues.all().values() {
            let jobs = queue.jobs.rows().values().chain(queue.dead_letters.values().map(|dead| &dead.job));
            renamed.extend(jobs.filter_map(|job| Some((job.group?, None))));
        }
        Groups { hash_key: uuid::Uuid::new_v4().into_bytes(), renamed }
    }

    pub(super) fn learn(&mut self, entry: &Entry) {
        for tag in entry.tags() {
            if let Some(replacement) = self.renamed.get_mut(&Term::tag(tag)) {
                *replacement = Some(hash_tag(&self.hash_key, &literal_tag(tag)));
            }
        }
    }

    /// A group whose tag is unknown has no entry left, so any hash will do for it.
    fn rename(&self, group: Term) -> u64 {
        self.renamed.get(&group).copied().flatten().unwrap_or(group.0)
    }
}

/// Today's hash of a tag: SipHash-1-3 with the number of its domain, and never one of the values that are reserved for withdrawals.
fn hash_tag(key: &[u8; 16], tag: &str) -> u64 {
    const RESERVED: u64 = 0xff << 32;
    let mut hasher = SipHasher13::new_with_key(key);
    hasher.write(tag.as_bytes());
    hasher.write_u8(1);
    let hash = hasher.finish();
    if hash & RESERVED == RESERVED { hash & !RESERVED } else { hash }
}

pub(super) fn translate(state: &SystemState, groups: &Groups, warnings: &mut Warnings) -> Value {
    let queues =
        state.queues.all().iter().map(|(name, queue)| (name.clone(), translate_queue(queue, groups)));
    let by_name = Map::from_iter(queues);
    if !by_name.is_empty() {
        warnings.push("an attempt of a job had no time limit, and now ends after 30 days: see `synod queue update --job-timeout`".into());
    }
    json!({"by_name": by_name, "last_token": state.queues.last_token()})
}

fn translate_queue(queue: &Queue, groups: &Groups) -> Value {
    let old = &queue.config;
    let items = old.query.items.iter().map(|item| {
        json!({"types": item.types, "tags": Vec::from_iter(item.tags.iter().map(|tag| literal_tag(tag)))})
    });
    let query = json!({"items": Value::from_iter(items)});
    let config = json!({
        "query": query,
        "order_by": old.order_by,
        "lease": old.lease,
        "max_attempts": old.max_attempts,
        "backoff": old.backoff,
        "max_backoff": old.max_backoff,
        "max_in_flight": old.max_in_flight,
        "max_dead_letters": old.max_dead_letters,
        "max_per_group": 1,
        "dead_letter_type": "",
        "timeout": JOB_TIMEOUT,
        "max_leased": 0,
        "millirate": 0,
        "blocks_on_dead_letter": false,
        "runs_redacted": false,
        "needs_grant": false,
    });
    let filter = json!({
        "versions": [{"after": 0, "query": query}],
        "order_by": old.order_by,
        "runs_redacted": false,
        "earlier_deletions": 0,
        "fired": [],
    });
    let jobs =
        queue.jobs.rows().iter().map(|(index, job)| (index.to_string(), translate_job(job, "", groups)));
    let dead = queue
        .dead_letters
        .iter()
        .map(|(index, dead)| (index.to_string(), translate_job(&dead.job, &dead.error, groups)));
    json!({
        "id": queue.id,
        "revision": queue.id,
        "scan_epoch": queue.id,
        "config": config,
        "filter": filter,
        "scanned": {"index": queue.scanned},
        "acknowledged": queue.acknowledged,
        "last_acknowledged": if queue.acknowledged > 0 { queue.scanned } else { Index(0) },
        "jobs": {"records": Map::from_iter(jobs)},
        "dead_letters": Map::from_iter(dead),
        // The queue has not recorded whether a finished job was acknowledged or discarded.
        "outcomes": {"incomplete_through": queue.scanned},
        "share_percent": 100,
        "last_refilled": 0,
    })
}

fn translate_job(job: &Job, error: &str, groups: &Groups) -> Value {
    json!({
        "group": job.group.map(|group| groups.rename(group)),
        "bytes": job.bytes,
        "attempts": job.attempts,
        "token": job.token,
        "state": job.state,
        "error": error,
    })
}
