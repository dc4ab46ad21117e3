//! Streams under changing retention rules, and a table.

use super::client::{CATEGORIES, Client, GROUP, Request, Requests, TYPES, append_of};
use crate::mix::Workload;
use crate::models::tables;
use std::time::Duration;
use synod_log::history::AcceptedLoss;
use synod_log::query::QueryItem;
use synod_log::retention::{Lifetime, Policy, Rule, Selector};
use synod_log::value::{Entry, HistoryOperation, Identity, Operation, SystemEntryKind};
use synod_log::{Index, limits};

const GRACE_PERIOD: Duration = Duration::from_secs(2);
const PURGE_WITHIN: Duration = Duration::from_secs(10);

pub(super) const HISTORY: Requests = &[
    (50, append),
    (50, append_with_condition),
    (20, append_with_key),
    (12, retry),
    (8, delete),
    (6, recreate),
    (2, set_policy),
    (2, purge),
    (1, abandon_file),
    (1, accept_loss),
];

pub(super) const TABLES: Requests = &[(15, put_row), (15, swap_row)];

/// Whether the run has set no rules yet.
pub(super) fn lacks_policy(client: &Client<'_>) -> bool {
    client.state.history().rules.policy == Policy::default()
}

pub(super) fn set_policy(client: &mut Client<'_>) -> Option<Request> {
    // The model does not know which rules lose their grace period when there are too many.
    if client.state.history().rules.former.len() >= limits::FORMER_RULES / 4 {
        return None;
    }
    let types = TYPES[..2].iter().map(|name| Selector::Types(vec![(*name).into()]));
    let categories = CATEGORIES.iter().chain([&GROUP]).map(|name| Selector::Category((*name).into()));
    let has_rules = client.mix.has(Workload::History) || client.mix.has(Workload::Tables);
    let density = if has_rules { client.random.one_of(&[0, 400, 600, 900]) } else { 0 };
    let current = &client.state.history().rules.policy.rules;
    let is_small_change = !current.is_empty() && client.random.chance(800);
    let mut rules = Vec::new();
    for selector in types.chain(categories) {
        let age = Duration::from_secs(client.random.one_of(&[1, 1, 2, 4, 8]));
        let count = 1 + client.random.below(3);
        let lifetimes = [
            Lifetime::Forever,
            Lifetime::MaxAge(age),
            Lifetime::MaxIdle(age),
            Lifetime::KeepLast(count),
            Lifetime::Truncate,
        ];
        let allowed = if matches!(selector, Selector::Types(_)) { &lifetimes[..2] } else { &lifetimes[..] };
        // Nothing expires during the grace period of its rule, so most changes leave most rules alone.
        if is_small_change && client.random.chance(800) {
            rules.extend(current.iter().find(|rule| rule.selector == selector).cloned());
        } else if client.random.chance(density) {
            rules.push(Rule { selector, lifetime: client.random.one_of(allowed) });
        }
    }
    if client.mix.has(Workload::Tables) {
        rules.push(Rule {
            selector: Selector::Category(tables::CATEGORY.into()),
            lifetime: Lifetime::KeepLast(1),
        });
    }
    // Half of the runs never truncate all streams. In the others, the rule comes and goes.
    if client.mix.seed.is_multiple_of(2) && client.random.chance(900) {
        rules.push(Rule::TRUNCATE_OTHERS);
    }
    let policy = Policy { rules, grace_period: GRACE_PERIOD, purge_within: PURGE_WITHIN };
    Some(Operation::from(HistoryOperation::SetPolicy(policy)).into())
}

fn purge(_: &mut Client<'_>) -> Option<Request> {
    Some(Operation::from(HistoryOperation::Purge).into())
}

/// Gives up the oldest file. The loss of a later one would undo the deletions in it (docs: design/retention.md, "Deletion").
fn abandon_file(client: &mut Client<'_>) -> Option<Request> {
    let oldest = client.state.history().manifest.files.first().filter(|_| client.mix.abandons_files)?;
    Some(Operation::from(HistoryOperation::Abandon(oldest.range())).into())
}

fn accept_loss(client: &mut Client<'_>) -> Option<Request> {
    let (categories, types) = (vec![client.name(&CATEGORIES)], vec![client.name(&TYPES)]);
    let loss = AcceptedLoss { categories, types, lost_files: client.random.chance(500) };
    Some(Operation::from(HistoryOperation::AcceptLoss(loss)).into())
}

/// An entry that is usually in this stream, and sometimes in a second one.
fn event(client: &mut Client<'_>, stream: &str) -> Entry {
    let (event_type, tags) = (client.name(&TYPES), [stream.into(), client.stream()]);
    let count = client.random.one_of(&[0, 1, 1, 1, 2, 2]);
    client.entry(&event_type, &tags[..count])
}

fn append(client: &mut Client<'_>) -> Option<Request> {
    let stream = client.stream();
    let mut append = append_of(event(client, &stream));
    while client.random.chance(100) {
        append.entries.push(event(client, &stream));
    }
    Some(Operation::Append(append).into())
}

fn append_with_condition(client: &mut Client<'_>) -> Option<Request> {
    let stream = client.stream();
    let entry = event(client, &stream);
    let mut request = with_condition(client, entry, stream);
    while request.intent.conditions.len() < 4 && client.random.chance(150) {
        let other = client.stream();
        request = request.and(with_condition(client, Entry::default(), other));
    }
    Some(request)
}

fn with_condition(client: &mut Client<'_>, entry: Entry, stream: String) -> Request {
    let (exact, types) = (client.random.chance(500), vec![client.name(&TYPES)]);
    let item = match client.random.below(6) {
        _ if exact => QueryItem { types: Vec::new(), tags: vec![stream] },
        0 => QueryItem { types, tags: Vec::new() },
        1 => QueryItem { types, tags: vec![format!("{}:*", client.name(&CATEGORIES))] },
        2 => QueryItem { types: Vec::new(), tags: vec![stream, client.stream()] },
        3 => QueryItem { types: Vec::new(), tags: vec![stream, format!("{}:*", client.name(&CATEGORIES))] },
        _ => QueryItem { types, tags: vec![stream] },
    };
    let after = match client.random.below(10) {
        0..4 => Index(0),
        // A writer that has been away for long.
        4 => client.index(),
        _ => client.models.removal.last_match(&item),
    };
    Request::conditional(entry, item, after, exact, client.random.chance(300))
}

fn append_with_key(client: &mut Client<'_>) -> Option<Request> {
    let generator =
        client.random.one_of(&[append, append, append, append_with_condition, append_with_condition]);
    let mut request = if client.random.chance(30) { delete(client) } else { generator(client) }?;
    let key = client.random.bits().to_string().into();
    request.operation.as_append_mut()?.identity =
        Identity::Key { key, minted_at: Some(client.state.last_index()) };
    client.memory.keyed.push(request.clone());
    Some(request)
}

fn retry(client: &mut Client<'_>) -> Option<Request> {
    client.random.pick(&client.memory.keyed).cloned()
}

fn delete(client: &mut Client<'_>) -> Option<Request> {
    let stream = if client.random.chance(150) { client.group() } else { client.stream() };
    let kind = client.random.one_of(&[SystemEntryKind::Delete, SystemEntryKind::Erase]);
    let tombstone = Entry::tombstone(&stream, kind).ok()?;
    Some(match client.random.chance(300) {
        true => with_condition(client, tombstone, stream),
        false => Operation::Append(append_of(tombstone)).into(),
    })
}

/// Begins the last deleted stream again, at a member that may not have applied the deletion.
fn recreate(client: &mut Client<'_>) -> Option<Request> {
    let stream = client.models.removal.last_deleted_stream()?.to_owned();
    Some(Request::at_version(client.entry("y", std::slice::from_ref(&stream)), stream, Index(0)))
}

/// A row's key, and its next value or its deletion.
fn row_write(client: &mut Client<'_>) -> Option<(String, Entry)> {
    let key = format!("{}:{}", tables::CATEGORY, client.random.below(2 * client.mix.streams));
    let entry = match client.random.chance(100) {
        true => Entry::tombstone(&key, SystemEntryKind::Delete).ok()?,
        false => client.entry("value", std::slice::from_ref(&key)),
    };
    Some((key, entry))
}

fn put_row(client: &mut Client<'_>) -> Option<Request> {
    Some(Operation::Append(append_of(row_write(client)?.1)).into())
}

fn swap_row(client: &mut Client<'_>) -> Option<Request> {
    let (key, entry) = row_write(client)?;
    let version = tables::get(client.log?, &key).map_or(Index(0), |(version, _)| version);
    Some(Request::at_version(entry, key, version))
}
