//! Readers beside the removals of others, over spans of time that random runs do not reach.

use super::removal::{HOUR, category, jobs_expire, query, shared_job};
use super::*;
use synod_log::history::Range;
use synod_log::reads::{Coverage, Feed, Moment, Reset};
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
        consumer.token.deletions = log.state.consumers().registered_at()["slow"];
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

#[test]
fn a_load_outlasts_the_expiry_of_other_streams_jobs() {
    let mut log = Log::with_rules(&[jobs_expire()]);
    for (event_type, tag) in [("x", "a:1"), ("x", "a:2"), ("job", "a:2"), ("x", "a:1"), ("x", "a:2")] {
        log.append(event(event_type, tag));
    }
    let loads = ["a:1", "a:2"].map(|tag| {
        let query = query(&[], tag);
        let moment = Moment::new(log.state.history(), &query, Index(5), log.state.hasher());
        let Ok(moment) = moment.narrow(&log.view(), &query);
        (moment, query)
    });
    log.append(event("x", "a:1"));
    log.age(2 * HOUR);
    log.seal();
    assert_eq!(log.stored_through(5), [1, 2, 4, 5]);
    let (read, unread) =
        (Range { after: Index(0), through: Index(2) }, Range { after: Index(2), through: Index(5) });
    let results =
        loads.map(|(moment, query)| moment.can_continue(&log.view(), &query, read, unread, Index(5)));
    assert_eq!(results, [Ok(true), Ok(false)]);
}

#[test]
fn a_release_continues_a_projection_unless_its_entries_were_passed() {
    let mut log = Log::with_rules(&[]);
    let (old, new) = (query(&["placed"], "a:*"), query(&["placed", "refunded"], "a:*"));
    let has_gap = |log: &Log, coverage: &Coverage, query| {
        let Ok(gap) = coverage.find_gap(&log.view(), query, log.state.last_index());
        gap.is_some()
    };
    log.append(event("placed", "a:1"));
    assert!(!has_gap(&log, &Coverage::of(&old), &new), "the added type has no entries");
    log.append(event("refunded", "a:1"));
    assert!(has_gap(&log, &Coverage::of(&old), &new));
    assert!(!has_gap(&log, &Coverage::of(&query(&[], "a:*")), &new), "the query is narrower");

    let rolled_back = Coverage::of(&new).continued_with(&old, Index(2));
    log.append(event("placed", "a:1"));
    assert!(!has_gap(&log, &rolled_back, &new), "the new release has got the only refund");
    log.append(event("refunded", "a:1"));
    assert_eq!([&old, &new].map(|query| has_gap(&log, &rolled_back, query)), [false, true]);
}

/// A cart is deleted every six hours, for a month. Returns the hours at which a purge has ended, and whether one has overtaken a
/// consumer that runs once in so many hours.
fn purges_beside_a_consumer(format_level: u32, period: u32) -> (Vec<u32>, bool) {
    let (mut log, mut purges, mut cursor) = (Log::at_level(format_level), Vec::new(), Index(0));
    let set = |index| Operation::Consumer(ConsumerOperation::Set { name: "report".into(), index });
    log.apply(set(cursor)).unwrap();
    let consumer = Feed { is_consumer: true, ..log.feed(0) };
    for hour in (6..=30 * 24).step_by(6) {
        let (tag, purged) = (format!("a:{hour}"), log.state.history().manifest.purged_through);
        log.append(event("x", &tag));
        log.append(tombstone(&tag, SystemEntryKind::Delete));
        for wait in [5 * HOUR, HOUR] {
            log.age(wait);
            log.seal();
        }
        purges.extend((log.state.history().manifest.purged_through > purged).then_some(hour));
        assert!(log.state.history().deletions.pending < 28, "a deletion has waited for a week");
        if log.gap(consumer, "a:*", cursor.0).is_some() {
            return (purges, true);
        }
        if hour % period == 0 {
            cursor = log.state.last_index();
            log.apply(set(cursor)).unwrap();
        }
    }
    (purges, false)
}

#[test]
fn an_automatic_purge_spares_a_consumer_that_keeps_up() {
    for period in [24, 60, 78, 84] {
        let (purges, is_overtaken) = purges_beside_a_consumer(Settings::FORMAT_LEVEL, period);
        assert!(!is_overtaken && purges.len() >= 4, "every {period} hours: {purges:?}");
        assert!(purges.windows(2).all(|pair| pair[1] - pair[0] >= 21), "{purges:?}");
    }
    assert!(purges_beside_a_consumer(Settings::FORMAT_LEVEL, 240).1, "a deadline outranks a consumer");
    assert!(
        purges_beside_a_consumer(Settings::PARTIAL_PURGE_LEVEL - 1, 24).1,
        "older members take all deletions"
    );
}
