//! Checks that applying a spec loses no entry, and repeats or skips no job, without a confirmation or a grace period.
//!
//! It shares no code with the operator's review. A spec and a log are each reduced to a set of *guarantees*, such as "an entry
//! of type a is kept for 5 days". The log may lose one only with a reason.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use synod_input::parse_duration;
use synod_types::retention::RuleFields;

use crate::members::{Jobs, Log};
use crate::world::World;

/// A part of the spec, and what it guarantees.
type Guarantee = (String, String);

/// The types of the entries.
pub(super) const TYPES: [&str; 2] = ["a", "b"];
/// The durations at which limits are probed, in seconds. There is one between any two values that a user sets.
const PROBES: [u64; 5] = [10, 50, 500, 200_000, 5_000_000];

#[derive(Default)]
pub(super) struct Oracle {
    /// What a spec has asked for, and the log has given since.
    held: BTreeSet<Guarantee>,
    /// Since when the spec has not asked for a guarantee that is held, and the shortest grace period since, in seconds.
    withdrawn: BTreeMap<Guarantee, (i64, u64)>,
    /// The parts of the spec whose change the user has just confirmed.
    pub(super) confirmed: BTreeSet<String>,
    /// Whether the spec has yet to agree with a log that it did not create.
    pub(super) is_inherited: bool,
    /// Whether the PaxosCluster was ever replaced.
    pub(super) was_inherited: bool,
    /// The jobs that each queue has finished.
    pub(super) finished: BTreeSet<(String, usize)>,
    /// The number of guarantees that ended with their grace period, and with a confirmation.
    pub(super) releases: [u64; 2],
    previous: Jobs,
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A count, or a duration in seconds. Null is no limit.
fn parse_limit(limit: &Value) -> u64 {
    limit.as_u64().or_else(|| Some(parse_duration(limit.as_str()?).ok()?.as_secs())).unwrap_or(u64::MAX)
}

/// For how many seconds, and behind how many entries of the log, a stream of the category keeps an entry of this type. The
/// stream's head has the depth 1 (docs: design/retention.md, "Expiry").
fn limits_in_stream(retention: &Value, kind: &str, depth: u64, is_idle: bool) -> [u64; 2] {
    let rules = items(&retention["rules"]);
    let for_type = rules.iter().find(|rule| rule["types"][0] == kind);
    let for_category = rules.iter().find(|rule| rule["category"].is_string());
    let for_other_streams = rules.iter().find(|rule| rule["truncate"] == true);
    let limits_of = |rule: &Value| ["maxAge", "maxEntries"].map(|limit| parse_limit(&rule[limit]));
    let Some(rule) = for_category.or(for_other_streams) else {
        // The default retention spares a stream that has no rule.
        return for_type.map_or([u64::MAX; 2], limits_of);
    };
    if rule["truncate"] == true {
        return limits_of(for_type.unwrap_or(retention));
    }
    if let Some(count) = rule["keepLast"].as_u64() {
        return [if depth <= count { u64::MAX } else { 0 }; 2];
    }
    let type_age = for_type.filter(|_| depth > 1).map_or(u64::MAX, |rule| parse_limit(&rule["maxAge"]));
    let idle_age = if is_idle { parse_limit(&rule["maxIdle"]) } else { u64::MAX };
    [parse_limit(&rule["maxAge"]).min(type_age).min(idle_age), u64::MAX]
}

fn guarantees(spec: &Value) -> BTreeSet<Guarantee> {
    let mut all = BTreeSet::new();
    let mut add_limit = |field: &str, what: &str, limit: &Value| {
        let limit = parse_limit(limit);
        all.extend(
            PROBES
                .iter()
                .filter(|probe| **probe <= limit)
                .map(|probe| (field.to_owned(), format!("{what} {probe}"))),
        );
    };
    let retention = &spec["retention"];
    for kind in TYPES {
        let limits =
            items(&retention["rules"]).iter().find(|rule| rule["types"][0] == kind).unwrap_or(retention);
        add_limit("retention", &format!("keeps type {kind} for seconds:"), &limits["maxAge"]);
        add_limit("retention", &format!("keeps type {kind} behind entries:"), &limits["maxEntries"]);
        for (depth, is_idle) in [(1, true), (3, true), (3, false), (10, false)] {
            let [age, entries] = limits_in_stream(retention, kind, depth, is_idle);
            let what = format!("keeps type {kind} at depth {depth} of a stream (idle: {is_idle})");
            add_limit("retention", &format!("{what} for seconds:"), &age.into());
            add_limit("retention", &format!("{what} behind entries:"), &entries.into());
        }
    }
    add_limit("retention", "has a grace period of", &retention["gracePeriod"]);
    add_limit("retention", "deduplicates for", &retention["deduplicationWindow"]);
    add_limit("backup.keep", "restores for", &spec["backup"]["keep"]);
    for schedule in items(&spec["schedules"]) {
        all.insert((
            format!("schedules[{}]", text(&schedule["name"])),
            format!("ticks {}", schedule["cron"]),
        ));
    }
    for queue in items(&spec["queues"]) {
        for kind in TYPES {
            let verb = if items(&queue["types"]).contains(&kind.into()) { "takes" } else { "ignores" };
            all.insert((format!("queues[{}]", text(&queue["name"])), format!("{verb} {kind}")));
        }
    }
    all
}

/// The state in force, in the form of a spec.
fn spec_in_force(world: &World, log: &Log) -> Value {
    let (settings, seconds) = (log.settings.values, |millis: u64| millis / 1_000);
    let rules = log.policy.rules.iter().map(RuleFields::from).map(|rule| {
        json!({
            "types": rule.types,
            "category": rule.category,
            "maxAge": rule.max_age_ms.map(seconds),
            "maxIdle": rule.max_idle_ms.map(seconds),
            "keepLast": rule.keep_last,
            "truncate": rule.truncate,
        })
    });
    let schedules =
        log.jobs.schedules.iter().map(|(name, schedule)| json!({ "name": name, "cron": schedule.cron }));
    let queues = log.jobs.named_queues().map(|(name, queue)| {
        json!({ "name": name, "types": queue.config.query.as_ref().map(|query| &query.items[0].types) })
    });
    json!({
        "retention": {
            "rules": Value::from_iter(rules),
            "maxAge": settings.retention.age_ms.map(seconds),
            "maxEntries": settings.retention.entries,
            "gracePeriod": log.policy.grace_period.as_secs(),
            "deduplicationWindow": seconds(settings.deduplication_window_ms),
        },
        "backup": world.members.backups.file["backup"],
        "schedules": Value::from_iter(schedules),
        "queues": Value::from_iter(queues),
    })
}

impl Oracle {
    /// Compares the log with its state at the previous call.
    pub(super) fn check(&mut self, world: &World) -> Result<(), String> {
        let Some(log) = world.log().and_then(|id| world.members.logs.get(&id)) else { return Ok(()) };
        let (given, asked) = (guarantees(&spec_in_force(world, log)), guarantees(world.spec()));
        let (now, grace) = (world.now / 1_000, log.policy.grace_period.as_secs());
        for lost in self.held.difference(&given) {
            let (field, what) = lost;
            if !self.is_inherited && !asked.contains(lost) && self.may_end_at_once(lost, &log.jobs) {
                continue;
            }
            let has_waited =
                self.withdrawn.get(lost).is_some_and(|(since, grace)| now - since >= grace.cast_signed());
            let is_confirmed = self.confirmed.contains(field);
            let may_expire = has_waited && !self.is_inherited && !field.starts_with("queues");
            if !is_confirmed && !may_expire {
                return Err(format!("{field} no longer {what} (inherited: {})", self.is_inherited));
            }
            self.releases[usize::from(is_confirmed)] += 1;
        }
        self.held = &(&self.held | &asked) & &given;
        self.withdrawn.retain(|guarantee, _| self.held.contains(guarantee) && !asked.contains(guarantee));
        for guarantee in self.held.difference(&asked) {
            let (_, shortest) = self.withdrawn.entry(guarantee.clone()).or_insert((now, grace));
            *shortest = grace.min(*shortest);
        }
        // A queue that leaves the spec stays in the log.
        self.is_inherited &= self.withdrawn.keys().any(|(field, _)| !field.starts_with("queues"));
        self.check_new_queues(world.spec(), &log.jobs)?;
        self.previous = log.jobs.clone();
        Ok(())
    }

    /// A schedule follows its spec without delay, and a queue may take a type that no other queue runs.
    fn may_end_at_once(&self, (field, what): &Guarantee, jobs: &Jobs) -> bool {
        let Some(kind) = what.strip_prefix("ignores ") else { return field.starts_with("schedules") };
        let mut running = jobs.named_queues().filter(|(_, queue)| !queue.is_paused && queue.takes(kind));
        !running.any(|(name, _)| self.previous.queues.get(name).is_some_and(|queue| queue.takes(kind)))
    }

    fn check_new_queues(&self, spec: &Value, jobs: &Jobs) -> Result<(), String> {
        let declaration = |name: &str| items(&spec["queues"]).iter().find(|queue| queue["name"] == name);
        for (name, queue) in jobs.named_queues() {
            if self.previous.queues.contains_key(name) || self.confirmed.contains(&format!("queues[{name}]"))
            {
                continue;
            }
            let start = &declaration(name).unwrap_or(&Value::Null)["start"];
            let source = text(&start["queue"]);
            let is_handover = declaration(source).is_none()
                && jobs.queues.get(source).is_some_and(|source| source.is_paused);
            let handed_over =
                self.previous.queues.get(source).filter(|source| is_handover && !source.is_paused);
            if let Some(former) = handed_over {
                // The new queue may have more types, whose entries were never jobs of the former one.
                if former.unfinished != &queue.unfinished & &former.taken {
                    return Err(format!(
                        "{name} has the jobs {:?}, but {source} had {:?}",
                        queue.unfinished, former.unfinished
                    ));
                }
                continue;
            }
            // A start asks for the jobs of the queues beside it, but not for those of a queue that it may replace.
            let is_unasked = |by: &str| start.is_null() || by == name || declaration(by).is_none();
            if let Some((by, job)) =
                self.finished.iter().find(|(by, job)| queue.unfinished.contains(job) && is_unasked(by))
            {
                return Err(format!("{name} repeats job {job}, which {by} has finished"));
            }
        }
        Ok(())
    }

    /// Checks a cluster at rest: all that runs is in the status, and so is each difference between the spec and the log.
    pub(super) fn check_report(&self, spec: &Value, status: &Value) -> Result<(), String> {
        let running = self.previous.named_queues().map(|(name, _)| ("queues", name));
        for (list, name) in running.chain(self.previous.schedules.keys().map(|name| ("schedules", name))) {
            if items(&status["jobs"][list]).iter().all(|declared| declared["name"] != *name) {
                return Err(format!("{list}[{name}] runs unreported"));
            }
        }
        let asked = guarantees(spec);
        let surplus = self.withdrawn.keys().filter(|(field, _)| !field.starts_with("queues"));
        for (field, what) in asked.difference(&self.held).chain(surplus) {
            if field.starts_with("schedules") && !self.was_inherited {
                return Err(format!("{field} still differs from the spec in `{what}`"));
            }
            if items(&status["changes"]["pending"]).iter().all(|change| change["field"] != *field) {
                return Err(format!("{field} differs from the spec in `{what}`, and is not pending"));
            }
        }
        Ok(())
    }
}
