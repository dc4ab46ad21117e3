//! docs: design/protocol.md, "Leader", 6: followers learn at once what their clients wait for. No time passes in these tests, so
//! no heartbeat can tell them.

use super::append;
use crate::common::lab::Lab;
use synod_log::Reply;
use synod_log::value::{ConsumerOperation, Operation};
use synod_paxos::{Consistency, Index, Input, Output, RequestId};

fn last_indexes(lab: &mut Lab) -> [u64; 3] {
    [1, 2, 3].map(|n| lab.status(n).last_index.0)
}

#[test]
fn only_a_follower_with_waiting_clients_is_notified() {
    let mut lab = Lab::with_leader(3);
    for (request, has_readers, expected) in
        [(1, true, [1, 1, 0]), (2, true, [2, 2, 1]), (3, false, [3, 2, 2])]
    {
        lab.member(2).node.set_tail_readers(has_readers);
        lab.input(1, append(request, None, "entry"));
        lab.settle();
        assert_eq!(last_indexes(&mut lab), expected);
    }
}

#[test]
fn a_follower_applies_its_own_command_at_once() {
    let mut lab = Lab::with_leader(3);
    lab.run_leader_heartbeat();
    lab.input(2, append(1, None, "entry"));
    lab.settle();
    assert_eq!(last_indexes(&mut lab), [1, 1, 0]);
    lab.submit(3, 2, Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(1) }));
    lab.settle();
    assert_eq!(lab.response(3, 2), Some(Ok(Reply::ConsumerCreated(Index(1)))));
}

#[test]
fn a_leased_read_at_a_follower_needs_no_heartbeat() {
    let mut lab = Lab::with_settings(3, |settings| settings.leases = true);
    (0..3).for_each(|_| lab.run_leader_heartbeat());
    lab.input(1, append(1, None, "entry"));
    lab.settle();
    lab.input(2, Input::Read { request: RequestId(2), consistency: Consistency::Linearizable });
    lab.settle();
    assert_eq!(lab.status(1).reads_under_lease, 1);
    let is_answer = |output: &Output| matches!(output, Output::ReadReady { outcome: Ok(Index(1)), .. });
    assert!(lab.member(2).outputs.iter().any(is_answer));
}
