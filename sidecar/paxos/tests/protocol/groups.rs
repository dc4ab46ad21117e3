//! A client's appends travel together, and each has its own outcome (docs: design/appends.md, "Groups of appends").

use super::payload_texts;
use crate::common::lab::{Lab, m};
use bytes::Bytes;
use synod_log::value::{Append, Condition, Operation};
use synod_log::{ApplyError, Reply, limits};
use synod_paxos::space::{SpaceLevel, Volume};
use synod_paxos::{Index, Input, Message, Output, Rejection, RequestId};

type Outcome = Result<Reply, Rejection>;

fn plain(texts: &[&'static str]) -> Append {
    Append::plain(texts.iter().copied().map(Bytes::from).collect())
}

/// The requests are numbered from 1.
fn group(appends: impl IntoIterator<Item = Append>) -> Input {
    Input::Group((1..).map(RequestId).zip(appends.into_iter().map(Operation::Append)).collect())
}

fn appended(first: u64, last: u64) -> Outcome {
    Ok(Reply::Appended { first: Index(first), last: Index(last), duplicate: false })
}

/// All responses of a member, by request. Each request from 1 on must have exactly one.
fn outcomes(lab: &mut Lab, n: u64) -> Vec<Outcome> {
    let mut replies = Vec::new();
    for output in &lab.member(n).outputs {
        if let Output::CommandReply { request, outcome } = output {
            replies.push((request.0, outcome.clone()));
        }
    }
    replies.sort_by_key(|(request, _)| *request);
    assert!(replies.iter().zip(1..).all(|((request, _), expected)| *request == expected), "{replies:?}");
    replies.into_iter().map(|(_, outcome)| outcome).collect()
}

fn forwards(lab: &Lab) -> usize {
    lab.count_messages(|message| matches!(message, Message::Forward(_)))
}

#[test]
fn each_append_has_its_own_outcome_at_the_leader_and_at_a_follower() {
    for n in [1, 2] {
        let mut lab = Lab::with_leader(3);
        let stale = plain(&["stale"]).with_condition(Some(Condition::at_tail(Index(0))));
        lab.input(n, group([plain(&["a", "b"]), plain(&[]), stale, plain(&["c"])]));
        assert_eq!(forwards(&lab), usize::from(n == 2), "an invalid append does not split the group");
        lab.run_heartbeat_intervals(2);
        let outcomes = outcomes(&mut lab, n);
        let [first, empty, stale, last] = &outcomes[..] else { panic!("{outcomes:?}") };
        assert_eq!([first, last], [&appended(1, 2), &appended(3, 3)]);
        assert!(matches!(empty, Err(Rejection::Invalid(_))), "{empty:?}");
        assert!(matches!(stale, Err(Rejection::State(ApplyError::ConditionFailed { .. }))), "{stale:?}");
        assert_eq!(payload_texts(&mut lab, 3), ["a", "b", "c"]);
        assert_eq!(lab.status(n).waiting_appends, 0);
    }
}

#[test]
fn follower_that_has_not_applied_a_group_answers_it_from_one_response() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, group([plain(&["a"]), plain(&["b", "c", "d"]), plain(&["e"])]));
    assert_eq!(lab.status(2).waiting_appends, 3);
    while {
        lab.running().into_iter().for_each(|n| lab.sync(n));
        lab.deliver(|incoming| incoming.to != m(2))
    } {}
    assert_eq!(lab.count_messages(|message| matches!(message, Message::ForwardReply(_))), 1);
    assert!(lab.deliver(|incoming| matches!(incoming.message, Message::ForwardReply(_))));
    assert_eq!(lab.status(2).last_index, Index(0));
    let expected = [appended(1, 1), appended(2, 4), appended(5, 5)];
    assert_eq!(outcomes(&mut lab, 2), expected);
    lab.run_heartbeat_intervals(2);
    assert_eq!(outcomes(&mut lab, 2), expected, "and not again when it is applied");
}

#[test]
fn lost_group_is_resent_and_appended_once() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, group([plain(&["a"]), plain(&["b"])]));
    let lost = std::mem::take(&mut lab.messages);
    lab.run_heartbeat_intervals(10);
    assert_eq!(outcomes(&mut lab, 2), [appended(1, 1), appended(2, 2)]);
    lab.messages.extend(lost);
    lab.run_heartbeat_intervals(2);
    assert_eq!(payload_texts(&mut lab, 1), ["a", "b"]);
}

#[test]
fn group_that_exceeds_a_batch_is_split_in_order() {
    let mut lab = Lab::with_leader(3);
    let half = || Append::plain(vec![Bytes::new(); limits::BATCH_ENTRIES / 2]);
    lab.input(2, group([half(), half(), plain(&["last"])]));
    assert_eq!(forwards(&lab), 2);
    lab.run_heartbeat_intervals(2);
    let all = limits::BATCH_ENTRIES as u64;
    let expected = [appended(1, all / 2), appended(all / 2 + 1, all), appended(all + 1, all + 1)];
    assert_eq!(outcomes(&mut lab, 2), expected);
}

#[test]
fn cancelled_group_is_certainly_not_appended_only_if_it_was_not_sent() {
    for (has_leader, rejection) in [(false, Rejection::NoLeader), (true, Rejection::OutcomeUnknown)] {
        let mut lab = if has_leader { Lab::with_leader(3) } else { Lab::new(3, |_, _| {}) };
        lab.input(2, group([plain(&["a"]), plain(&["b"])]));
        for request in [2, 1] {
            lab.input(2, Input::Cancel(RequestId(request)));
        }
        if !has_leader {
            lab.elect(1);
        }
        lab.run_heartbeat_intervals(4);
        assert_eq!(outcomes(&mut lab, 2), [Err(rejection.clone()), Err(rejection)]);
        assert_eq!(payload_texts(&mut lab, 1).len(), if has_leader { 2 } else { 0 });
    }
}

#[test]
fn full_disks_do_not_reject_an_append_that_frees_space_with_its_neighbours() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(20);
    for n in 1..=3 {
        lab.input(n, Input::Volume(Volume { level: SpaceLevel::Full, free: 1 << 20, size: 1 << 26 }));
        lab.input(n, Input::FullDisks((1..=3).filter(|other| *other != n).map(m).collect()));
    }
    lab.run_heartbeat_intervals(4);
    let tombstone = synod_log::value::Entry::tombstone("a:1", synod_log::value::SystemEntryKind::Delete);
    lab.input(1, group([plain(&["a"]), Append::of([tombstone.unwrap()]), plain(&["b"])]));
    lab.run_heartbeat_intervals(2);
    let is_full = |outcome: &Outcome| *outcome == Err(Rejection::QuorumFull);
    assert_eq!(Vec::from_iter(outcomes(&mut lab, 1).iter().map(is_full)), [true, false, true]);
}
