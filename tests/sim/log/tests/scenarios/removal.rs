//! Where expiry, deletion and their follow-up meet each other or a bound.

use super::*;
use synod_log::query::{TermHash, TermQuery};
use synod_log::queues::{Cursor, Segment};
use synod_log::reads::{Feed, Reset, ResumeToken, Snapshot, StateFilter};
use synod_log::retention::Footprint;

pub(super) const HOUR: Duration = Duration::from_hours(1);

pub(super) fn category(name: &str, lifetime: Lifetime) -> Rule {
    Rule { selector: Selector::Category(name.into()), lifetime }
}

pub(super) fn jobs_expire() -> Rule {
    Rule { selector: Selector::Types(vec!["job".into()]), lifetime: Lifetime::MaxAge(HOUR) }
}

pub(super) fn query(types: &[&str], tag: &str) -> Query {
    Query {
        items: vec![QueryItem {
            types: types.iter().map(|name| (*name).into()).collect(),
            tags: vec![tag.into()],
        }],
    }
}

pub(super) fn shared_job() -> Entry {
    Entry::default().with_tags("job", &["b:1".into(), "user:1".into()]).unwrap()
}

impl Log {
    pub(super) fn with_rules(rules: &[Rule]) -> Log {
        let mut log = Log::new();
        log.set_rules(rules);
        log
    }

    pub(super) fn set_rules(&mut self, rules: &[Rule]) {
        let policy = Policy { rules: rules.into(), grace_period: Duration::ZERO, ..Policy::default() };
        self.apply(HistoryOperation::SetPolicy(policy).into()).unwrap();
    }

    /// Advances log time, without the follow-up work.
    fn skip(&mut self, advance: Duration) {
        self.choose(&Value::Batch { ballot: BALLOT, advance, time: None, commands: Vec::new() });
    }

    pub(super) fn age(&mut self, advance: Duration) {
        self.skip(advance);
        self.follow_up();
    }

    pub(super) fn load(&self, tag: &str) -> Vec<u64> {
        let (view, items) = (self.view(), query(&[], tag).items);
        let Ok(filter) = StateFilter::load(&view, &items);
        let is_visible = |index| view.stored(index).is_some_and(|entry| filter.matches(&items, index, entry));
        (1..=self.state.last_index().0).filter(|index| is_visible(Index(*index))).collect()
    }

    pub(super) fn check_snapshot(&self, query: &Query, index: u64) -> Option<Reset> {
        let Ok(filter) = StateFilter::load(&self.view(), &query.items);
        let Ok(reset) = filter.check_snapshot(&self.view(), query, Snapshot::at(Index(index)));
        reset
    }

    /// A projection whose copy was current at this index.
    pub(super) fn feed(&self, seen: u64) -> Feed {
        Feed {
            token: ResumeToken::of_feed(self.state.history(), Index(seen)),
            has_notices: true,
            is_consumer: false,
        }
    }

    pub(super) fn gap(&self, feed: Feed, tag: &str, cursor: u64) -> Option<u64> {
        let Ok(gap) = feed.find_gap(&self.view(), &query(&[], tag), Index(cursor));
        gap.map(|gap| gap.through.0)
    }

    pub(super) fn conditional(&self, query: Query, after: u64) -> Append {
        let condition = Condition::new(&query, Index(after), self.state.hasher());
        Append::plain(vec!["next".into()]).with_condition(Some(condition)).with_names(query)
    }
}

#[test]
fn transient_entries_expire_unless_the_administrator_keeps_them() {
    let transient = || event(Entry::TRANSIENT_TYPE, "a:1");
    let kept =
        Rule { selector: Selector::Types(vec![Entry::TRANSIENT_TYPE.into()]), lifetime: Lifetime::Forever };
    for (level, rules, expected) in [
        (Settings::TRANSIENT_LEVEL, vec![], vec![2]),
        (Settings::TRANSIENT_LEVEL, vec![category("a", Lifetime::Forever)], vec![2]),
        (Settings::TRANSIENT_LEVEL, vec![kept], vec![1, 2]),
        (Settings::TRANSIENT_LEVEL - 1, vec![], vec![1, 2]),
    ] {
        for is_set_first in [true, false] {
            let mut log = Log::at_level(level);
            if is_set_first {
                log.set_rules(&rules);
            }
            log.append(transient());
            log.append(event("x", "a:1"));
            if !is_set_first {
                log.set_rules(&rules);
            }
            log.age(HOUR / 2);
            assert_eq!(log.load("a:1"), [1, 2]);
            log.age(HOUR);
            log.seal();
            assert_eq!((log.load("a:1"), log.stored_through(2)), (expected.clone(), expected.clone()));
            assert_eq!(log.state.history().rules.configured_policy().rules, rules);
        }
    }
}

#[test]
fn a_more_lenient_rule_brings_nothing_back() {
    let mut log = Log::with_rules(&[
        jobs_expire(),
        category("a", Lifetime::Forever),
        category("b", Lifetime::MaxAge(HOUR)),
    ]);
    for (event_type, tag) in [("x", "a:1"), ("job", "a:1"), ("x", "a:1"), ("x", "b:1")] {
        log.append(event(event_type, tag));
    }
    log.age(HOUR / 2);
    log.append(event("x", "b:1"));
    log.age(HOUR / 2);
    log.set_rules(&[category("a", Lifetime::KeepLast(2))]);
    for _ in 0..2 {
        assert_eq!((log.load("a:1"), log.load("b:1")), (vec![1, 3], vec![5]));
        log.seal();
    }
}

#[test]
fn a_step_is_void_after_an_append_to_its_stream_or_a_change_of_the_rules() {
    let changes: [fn(&mut Log); 2] = [|log| log.append(event("x", "a:1")), |log| log.set_rules(&[])];
    for change in changes {
        let mut log = Log::with_rules(&[category("a", Lifetime::MaxAge(HOUR))]);
        log.append(event("x", "a:1"));
        log.skip(HOUR);
        let step = expiry_step(&log.view(), &log.state, 0, 100).unwrap();
        change(&mut log);
        assert_eq!(log.apply(step), Err(ApplyError::Recheck));
    }
}

#[test]
fn a_conflict_is_searched_again_after_a_floor_has_passed_it() {
    let mut log = Log::with_rules(&[jobs_expire(), category("a", Lifetime::Forever)]);
    log.append(event("job", "a:1"));
    let unsearched = log.conditional(query(&["job"], "a:1"), 0);
    let mut searched = unsearched.clone();
    assert!(log.state.refresh_check(&mut searched));
    log.age(HOUR);
    for append in [searched, unsearched] {
        assert_eq!(log.apply(Operation::Append(append)), Err(ApplyError::Recheck));
    }
}

#[test]
fn a_writer_and_a_feed_that_have_missed_a_purged_deletion_fail() {
    let mut log = Log::with_rules(&[category("a", Lifetime::Forever)]);
    log.append(event("x", "a:1"));
    log.append(tombstone("a:1", SystemEntryKind::Delete));
    log.purge();
    let mut stale = log.conditional(query(&["x"], "a:1"), 1);
    assert!(log.state.refresh_check(&mut stale));
    assert_eq!(log.apply(Operation::Append(stale)), Err(ApplyError::Compacted { first: Index(3) }));
    assert_eq!((log.gap(log.feed(1), "a:*", 1), log.gap(log.feed(1), "b:*", 1)), (Some(2), None));
}

/// The watch gets the row `a:2` without `a:1`, which the table has never had before the deletion.
#[test]
fn a_watch_behind_a_purge_is_consistent_only_from_its_deletion_on() {
    let mut log = Log::with_rules(&[category("a", Lifetime::Forever)]);
    log.append(event("x", "b:1"));
    let (feed, began_at) = (log.feed(1), Index(1));
    log.append(event("x", "a:1"));
    log.append(event("x", "a:2"));
    log.append(tombstone("a:1", SystemEntryKind::Delete));
    let consistent_from = |log: &Log, tag: &str| {
        let names = Footprint::of(&query(&[], tag), log.state.hasher());
        feed.consistent_from(log.state.history(), &names, began_at, began_at, log.state.last_index())
    };
    assert_eq!(consistent_from(&log, "a:*"), began_at);
    log.purge();
    assert_eq!((consistent_from(&log, "a:*"), consistent_from(&log, "b:*")), (Index(4), began_at));
}

#[test]
fn a_feed_that_catches_up_learns_of_an_end_that_is_dropped_ahead_of_it() {
    let mut log = Log::with_rules(&[category("a", Lifetime::MaxAge(HOUR))]);
    log.append(event("x", "a:1"));
    log.age(HOUR);
    let feed = log.feed(2);
    for _ in 0..2 {
        log.seal();
        log.age(48 * HOUR);
    }
    assert!(log.stored_through(2).is_empty(), "markers expire too");
    assert_eq!((log.gap(feed, "a:*", 1), log.gap(log.feed(2), "a:*", 1)), (Some(2), None));
}

#[test]
fn a_timer_delays_max_idle_but_not_max_age() {
    let mut log =
        Log::with_rules(&[category("a", Lifetime::MaxIdle(HOUR)), category("b", Lifetime::MaxAge(HOUR))]);
    for tag in ["a:1", "b:1"] {
        log.append(event("job", tag).with_due(Due::After(10 * HOUR)));
    }
    log.age(11 * HOUR);
    log.advance_clock(11 * HOUR);
    log.age(HOUR);
    assert_eq!((log.load("a:1"), log.load("b:1")), (vec![1], vec![]));
    log.age(HOUR);
    assert!(log.load("a:1").is_empty());
}

#[test]
fn a_rewind_voids_the_expiry_of_a_stream_whose_timer_is_pending_again() {
    let mut log = Log::with_rules(&[category("a", Lifetime::MaxIdle(HOUR))]);
    log.append(event("job", "a:1").with_due(Due::After(10 * HOUR)));
    log.age(11 * HOUR);
    log.advance_clock(11 * HOUR);
    log.age(HOUR);
    log.skip(HOUR);
    let step = expiry_step(&log.view(), &log.state, 0, 100).unwrap();
    assert!(matches!(step, Operation::Markers { .. }), "{step:?}");
    log.now = START;
    log.apply(Operation::Clock(ClockOperation::Rewind(START))).unwrap();
    assert_eq!(log.apply(step), Err(ApplyError::Recheck));
    log.age(2 * HOUR);
    assert_eq!(log.load("a:1"), [1]);
}

#[test]
fn a_purge_waits_for_the_markers_which_also_find_purged_tags() {
    let mut log = Log::with_rules(&[category("b", Lifetime::Forever)]);
    log.append(shared_job());
    log.append(tombstone("user:1", SystemEntryKind::Delete));
    log.purge();
    log.seal();
    log.append(tombstone("user:1", SystemEntryKind::Erase));
    log.apply(HistoryOperation::Purge.into()).unwrap();
    assert_eq!(log.state.due_tasks(0), []);
    log.follow_up();
    assert_eq!(log.view().all_matches(&TermQuery::of(TermHash::REDACTION), Index(0)), [Index(4)]);
    assert_ne!(log.state.due_tasks(0), []);
}

#[test]
fn a_consumer_holds_only_the_tombstone_and_only_until_the_deadline() {
    let mut log = Log::with_rules(&[category("a", Lifetime::Forever)]);
    log.apply(Operation::Consumer(ConsumerOperation::Set { name: "slow".into(), index: Index(0) })).unwrap();
    log.append(event("x", "a:1"));
    log.append(tombstone("a:1", SystemEntryKind::Erase));
    log.purge();
    assert_eq!((log.stored_through(2), log.state.consumers().check_intact("slow")), (vec![2], Ok(())));
    log.age(Policy::default().purge_within);
    log.seal();
    assert!(log.stored_through(2).is_empty() && log.state.consumers().check_intact("slow").is_ok());
    let consumer = Feed { is_consumer: true, ..log.feed(2) };
    assert_eq!((log.gap(consumer, "a:*", 1), log.gap(consumer, "b:*", 1)), (Some(2), None));
}

#[test]
fn a_worker_that_has_seen_an_erased_payload_appends_no_result() {
    let mut log = Log::new();
    let config = QueueConfig { runs_redacted: true, ..QueueConfig::new(query(&["job"], "b:*")) };
    log.on_queue(QueueAction::Create { config, after: None }).unwrap();
    log.append(shared_job());
    log.on_queue(claim_last(&log)).unwrap();
    let token = |log: &Log| queue(log).record(Index(1)).unwrap().token;
    let leased = token(&log);
    log.append(tombstone("user:1", SystemEntryKind::Erase));
    log.follow_up();
    assert!(token(&log) != leased && queue(&log).cancelled == 0);
}

#[test]
fn a_lost_file_is_an_error_whatever_the_rules() {
    let mut log = Log::with_rules(&[category("a", Lifetime::Forever)]);
    log.on_queue(create_queue()).unwrap();
    log.append(event("job", "a:1"));
    log.seal();
    log.apply(HistoryOperation::Abandon(log.state.history().manifest.files[0].range()).into()).unwrap();
    let first = Operation::Append(log.conditional(query(&[], "a:1"), 0));
    assert_eq!(log.apply(first.clone()), Err(ApplyError::Compacted { first: Index(2) }));
    assert!(log.state.may_have_lost_jobs(queue(&log)));
    log.apply(
        HistoryOperation::AcceptLoss(AcceptedLoss { lost_files: true, ..AcceptedLoss::default() }).into(),
    )
    .unwrap();
    assert!(log.apply(first).is_ok() && !log.state.may_have_lost_jobs(queue(&log)));
}

/// Prepares a request for a due timer, abandons the timer's file, and then applies the request. Returns whether the queue needs the
/// lost entry.
fn needs_lost_timer(format_level: u32, prepare: fn(&Log) -> Operation) -> bool {
    let mut log = Log::at_level(format_level);
    log.on_queue(create_queue()).unwrap();
    log.advance_clock(HOUR);
    log.append(entry("job").with_due(Due::At(Time(log.now.0 + 1_000_000))));
    log.advance_clock(HOUR);
    let request = prepare(&log);
    log.seal();
    log.apply(HistoryOperation::Abandon(log.state.history().manifest.files[0].range()).into()).unwrap();
    log.apply(request).unwrap();
    queue(&log).trim_limit() < Index(1)
}

#[test]
fn a_request_in_flight_does_not_bring_back_a_lost_timer() {
    let claim: fn(&Log) -> Operation = |log| {
        let (through, matches) = (log.state.due_end(), vec![job_at(log, 1)]);
        let main = Segment { after: Cursor::default(), through, checked: Index(1), matches };
        let scan = Scan { queue: queue(log).id, main, groups: Default::default(), choice: None };
        let action = QueueAction::Claim { max: 1, scan, worker: String::new(), id: None };
        Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action }))
    };
    let retry: fn(&Log) -> Operation = |log| withdraw_last(log, JobAction::RetryNow);
    for prepare in [claim, retry] {
        assert!(!needs_lost_timer(Settings::LOST_TIMERS_LEVEL, prepare));
        // Until the level is raised, a member must reach the same state as one of 0.4.0.
        assert!(needs_lost_timer(Settings::MIN_FORMAT_LEVEL, prepare));
    }
}

#[test]
fn names_beyond_the_table_of_gaps_do_not_concern_a_category_with_a_rule() {
    let mut log = Log::with_rules(&[category("a", Lifetime::Forever), category("b", Lifetime::KeepLast(1))]);
    let count = synod_log::limits::GAP_NAMES + 10;
    for number in 0..=count {
        log.append(event(&format!("type-{number}"), "b:1"));
    }
    log.seal();
    let changed =
        |query: Query| log.state.history().changed_match(&Footprint::of(&query, log.state.hasher())).0;
    assert_eq!(changed(query(&[], "a:*")), 0);
    assert!((0..count).all(|number| changed(query(&[&format!("type-{number}")], "b:*")) > number as u64));
}

#[test]
fn a_large_file_is_rewritten_only_for_a_share_of_it_or_at_its_deadline() {
    let mut log = Log::with_rules(&[category("a", Lifetime::KeepLast(1))]);
    let row = |key: u64, bytes| {
        Entry::from(bytes::Bytes::from(vec![0; bytes])).with_tags("x", &[format!("a:{key}")]).unwrap()
    };
    for (key, bytes) in (1..).zip([1, 1, 100_000, 100_000]) {
        log.append(row(key, bytes));
    }
    log.seal();
    for (key, remaining) in [(1, &[1, 2, 3, 4][..]), (3, &[2, 4]), (2, &[2, 4])] {
        log.append(row(key, 1));
        log.age(HOUR);
        log.seal();
        assert_eq!(log.stored_through(4), remaining, "after the row {key}");
    }
    log.age(90 * 24 * HOUR);
    log.seal();
    assert_eq!(log.stored_through(4), [4]);
}

fn only_jobs() -> Query {
    Query { items: vec![QueryItem { types: vec!["job".into()], tags: Vec::new() }] }
}

#[test]
fn a_snapshot_with_an_expired_type_is_not_rebuilt_in_silence() {
    let mut log = Log::with_rules(&[jobs_expire(), category("a", Lifetime::Forever)]);
    log.append(event("job", "a:1"));
    log.append(event("x", "a:1"));
    log.age(HOUR);
    log.append(tombstone("a:2", SystemEntryKind::Delete));
    log.purge();
    assert_eq!(log.check_snapshot(&query(&[], "a:1"), 1), Some(Reset::Expired));
}

#[test]
fn a_loosened_rule_does_not_hide_what_a_snapshot_has_missed() {
    for lifetime in [Lifetime::KeepLast(1), Lifetime::MaxAge(HOUR)] {
        let mut log = Log::with_rules(&[category("a", lifetime)]);
        log.append(event("job", "a:1"));
        log.append(event("job", "a:1"));
        log.age(HOUR / 2);
        log.append(event("x", "a:1"));
        log.age(HOUR / 2);
        log.seal();
        log.set_rules(&[]);
        assert_eq!(log.stored_through(3), [3]);
        assert_eq!(log.check_snapshot(&query(&[], "a:1"), 1), Some(Reset::Expired));
        assert_eq!(log.check_snapshot(&query(&[], "a:1"), 3), None);
        assert_eq!(log.check_snapshot(&only_jobs(), 1).is_some(), lifetime == Lifetime::MaxAge(HOUR));
    }
}

/// The rule for its type keeps the first entry, which is in an earlier file than the two others.
#[test]
fn keep_last_counts_only_later_entries() {
    let kept = Rule { selector: Selector::Types(vec!["kept".into()]), lifetime: Lifetime::Forever };
    let mut log = Log::with_rules(&[kept, category("a", Lifetime::KeepLast(1))]);
    log.append(event("kept", "a:1"));
    log.outgrow_retention();
    log.append(event("x", "a:1"));
    log.append(event("x", "a:1"));
    log.outgrow_retention();
    assert_eq!(log.stored_through(11), [1, 11]);
}

#[test]
fn a_superseded_conflict_of_a_type_does_not_pass() {
    let mut log = Log::with_rules(&[category("a", Lifetime::KeepLast(1))]);
    for event_type in ["x", "job", "x"] {
        log.append(event(event_type, "a:1"));
    }
    log.seal();
    assert_eq!(log.stored_through(3), [3]);
    // A member's search of the files finds nothing.
    let mut append = log.conditional(only_jobs(), 1);
    let check = &mut append.preconditions.as_mut().unwrap().check;
    (check.change_count, check.through) = (log.state.history().change_count(), Index(3));
    assert!(log.state.refresh_check(&mut append));
    let result = log.apply(Operation::Append(append));
    assert!(matches!(result, Err(ApplyError::Compacted { .. })), "{result:?}");
}

#[test]
fn an_archive_that_was_never_listed_stays_a_known_copy() {
    use synod_log::value::ArchiveOperation::{Hold, Release};
    let mut log = Log::new();
    for (operation, unreachable) in [(Hold { destination: 7 }, 0), (Release, 1), (Hold { destination: 7 }, 0)]
    {
        log.apply(Operation::Archive(operation)).unwrap();
        assert_eq!(log.state.copies().unreachable.len(), unreachable);
    }
}

#[test]
fn a_floor_is_never_early_and_at_most_a_twentieth_late() {
    const STEP: Duration = Duration::from_millis(400);
    const STEPS_PER_AGE: u32 = 300;
    let mut log = Log::with_rules(&[category("a", Lifetime::MaxAge(STEP * STEPS_PER_AGE))]);
    for step in 1..=2 * STEPS_PER_AGE {
        log.age(STEP);
        log.append(event("x", "a:1"));
        let exact = u64::from(step.saturating_sub(STEPS_PER_AGE));
        let floor = log.state.history().removals.floors.categories["a"].index.0;
        assert!(floor <= exact && exact - floor <= u64::from(STEPS_PER_AGE / 20), "{floor} for {exact}");
    }
}

#[test]
fn an_expired_entry_is_neither_cached_nor_remembered() {
    use synod_log::reads::stream_cache::{CachedStream, LoadedPage, StreamCache};
    let rules = [jobs_expire(), category("a", Lifetime::Forever), category("b", Lifetime::MaxAge(HOUR))];
    for (event_type, tag, expires) in [("job", "a:1", true), ("x", "b:1", true), ("x", "a:1", false)] {
        let mut log = Log::with_rules(&rules);
        let entries = [event(event_type, tag), event("x", tag)];
        log.append(entries[0].clone());
        log.age(HOUR / 2);
        log.append(entries[1].clone());
        let (history, indexes) = (log.state.history(), [Index(1), Index(2)].into_iter());
        let token = history.state_token(tag, indexes.clone().zip(&entries));
        assert_eq!(token.is_none(), expires, "{event_type} in {tag}");

        let mut cache = StreamCache::new(1 << 20, |_, _, _| ());
        cache.enable_for(&log.state);
        cache.reset(Index(2));
        assert!(cache.reserve(tag));
        let loaded = Vec::from_iter(
            indexes.zip(entries.map(|entry| synod_log::value::LogEntry { time: None, entry })),
        );
        cache.fill(
            tag,
            LoadedPage::whole(
                CachedStream::new(tag, &loaded, history, log.state.hasher(), |_, _, _| ()),
                Index(2),
            ),
        );
        assert!(cache.get(tag, history).is_some());
        log.age(HOUR * 3 / 4);
        assert_eq!(log.load(tag) == [2], expires, "{event_type} in {tag}");
        assert_eq!(cache.get(tag, log.state.history()).is_none(), expires, "{event_type} in {tag}");
    }
}
