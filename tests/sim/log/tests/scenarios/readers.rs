//! Readers beside the removals of others, over spans of time that random runs do not reach.

use super::removal::{HOUR, category, jobs_expire, query, shared_job};
use super::*;
use synod_log::history::Range;
use synod_log::reads::{Feed, Moment, Reset};
use synod_log::retention::Footprint;

#[test]
fn a_purged_erasure_concerns_only_the_streams_that_it_has_changed() {
    // The marker of a truncated stream is dropped. The rule for types keeps the entries.
    let kept =
        Rule { selector: Selector::Types(vec!["job".into(), "x".into()]), lifetime: Lifetime::Forever };
    let mut log = Log::with_rules(&[kept, category("b", Lifetime::Truncate)]);
    for entry in [shared_job(), event("x", "b:2"), event("x", "b:3")] {
        log.append(entry);
    }
    log.append(tombstone("user:1", SystemEntryKind::Erase));
    log.append(tombstone("b:3", SystemEntryKind::Delete));
    let stages: [fn(&mut Log); 5] =
        [|_| {}, Log::follow_up, Log::purge, |log| log.age(400 * HOUR), Log::seal];
    for stage in stages {
        stage(&mut log);
        let resets = ["b:1", "b:2", "b:3"].map(|tag| log.check_snapshot(&query(&[], tag), 3));
        assert_eq!(resets, [Some(Reset::Changed), None, Some(Reset::Changed)]);
        assert_eq!(log.check_snapshot(&query(&[], "b:1"), 4), None, "it was read after the erasure");
    }
    assert_eq!(log.stored_through(6), [1, 2]);
    assert_eq!(["b:1", "b:2", "b:3"].map(|tag| log.gap(log.feed(3), tag, 3)), [Some(6), None, Some(5)]);
}

#[test]
fn a_consumer_learns_that_deleted_entries_were_purged_ahead_of_it() {
    for (kind, expected) in [(SystemEntryKind::Delete, Some(1)), (SystemEntryKind::Erase, None)] {
        let mut log = Log::with_rules(&[]);
        log.apply(Operation::Consumer(ConsumerOperation::Set { name: "slow".into(), index: Index(0) }))
            .unwrap();
        let mut consumer = Feed { is_consumer: true, ..log.feed(0) };
        log.append(event("x", "a:1"));
        log.append(tombstone("a:1", kind));
        log.purge();
        assert_eq!((log.gap(consumer, "a:*", 0), log.gap(consumer, "b:*", 0)), (expected, None));
        log.apply(Operation::Consumer(ConsumerOperation::Seek { name: "slow".into(), index: Index(0) }))
            .unwrap();
        consumer.token.deletions = log.state.consumers().registered_at["slow"];
        assert_eq!(log.gap(consumer, "a:*", 0), None, "a seek accepts the gap");
    }
}

#[test]
fn a_load_outlasts_expiry_and_a_seal_for_a_minute() {
    let rules = [jobs_expire(), category("a", Lifetime::MaxAge(HOUR)), category("a", Lifetime::KeepLast(2))];
    for rule in rules {
        let mut log = Log::new();
        log.apply(
            HistoryOperation::SetPolicy(Policy { rules: vec![rule.clone()], ..Policy::default() }).into(),
        )
        .unwrap();
        for (event_type, tag) in [("job", "a:1"), ("job", "a:1"), ("x", "b:1")] {
            log.append(event(event_type, tag));
        }
        log.seal();
        let loads = ["a:1", "b:1"].map(|tag| {
            let query = query(&[], tag);
            (Moment::new(log.state.history(), &query, Index(3), log.state.hasher()), query)
        });
        let (read, unread) =
            (Range { after: Index(0), through: Index(1) }, Range { after: Index(1), through: Index(3) });
        log.age(HOUR);
        (0..2).for_each(|_| log.append(event("x", "a:1")));
        for (wait, is_spared) in [(Duration::from_secs(59), true), (2 * HOUR, false)] {
            log.age(wait);
            log.seal();
            let results = loads
                .each_ref()
                .map(|(moment, query)| moment.can_continue(&log.view(), query, read, unread, Index(3)));
            assert_eq!(results, [Ok(is_spared), Ok(true)], "{rule:?} after {wait:?}");
        }
    }
}

#[test]
fn the_default_retention_takes_only_the_streams_that_a_rule_gives_it() {
    let truncate_a = category("a", Lifetime::Truncate);
    for (rules, kept) in [(vec![], &[1, 2][..]), (vec![truncate_a], &[2]), (vec![Rule::TRUNCATE_OTHERS], &[])]
    {
        let mut log = Log::with_rules(&rules);
        log.append(event("x", "a:1"));
        log.append(event("x", "b:1"));
        log.outgrow_retention();
        log.seal();
        assert_eq!(log.stored_through(3), kept);
        assert_eq!(log.state.do_streams_exceed_retention(), !kept.is_empty());
        for (index, tag) in [(1, "a:2"), (2, "b:2")] {
            let missing = log.state.history().missing_match(&Footprint::of_stream(tag, log.state.hasher()));
            assert_eq!(missing == Index(0), kept.contains(&index), "{tag} under {rules:?}");
        }
    }
}

/// Otherwise the append would be searched again and again, and never learn that its email address is taken.
#[test]
fn a_conflict_in_a_busy_table_is_searched_again_only_for_its_own_row() {
    for (changed, expected) in
        [("row:2", ApplyError::ConditionFailed { conflict: Index(1) }), ("row:1", ApplyError::Recheck)]
    {
        let mut log = Log::with_rules(&[category("row", Lifetime::KeepLast(1))]);
        log.append(event("taken", "row:1"));
        log.append(event("x", "row:2"));
        let (mut resolver, append) = (Resolver::default(), log.conditional(query(&["taken"], "row:*"), 0));
        assert!(resolver.submit(RequestId(1), Operation::Append(append), Some(&log.state)).is_none());
        let Ok(result) = resolver.next_searches().unwrap()[0].run(&log.view());
        let step = resolver.finish_searches([(RequestId(1), result)].into(), Some(&log.state)).pop();
        let Some(Step::Propose { operation, .. }) = step else { panic!("{step:?}") };
        log.append(event("x", changed));
        log.append(tombstone("row:3", SystemEntryKind::Delete));
        assert_eq!(log.apply(operation), Err(expected));
    }
}

#[test]
fn a_redaction_outlives_the_expiry_of_its_entry() {
    let mut log = Log::with_rules(&[jobs_expire()]);
    for entry in
        [shared_job(), event("x", "b:1"), event("x", "b:2"), tombstone("user:1", SystemEntryKind::Erase)]
    {
        log.append(entry);
    }
    log.purge();
    for _ in 0..2 {
        log.age(400 * HOUR);
        log.seal();
    }
    assert_eq!(log.stored_through(4), [2, 3]);
    let queries = [query(&[], "b:1"), query(&["x"], "b:1"), query(&[], "b:2")];
    assert_eq!(queries.map(|query| log.check_snapshot(&query, 3)), [Some(Reset::Expired), None, None]);
}
