//! Commands that members forward to the leader.

use super::{append, payload_texts};
use crate::common::lab::Lab;
use std::time::Duration;
use synod_paxos::messages::Forward;
use synod_paxos::{Incoming, Input, Message, Output, RequestId};

/// "Unanswered" commands are sent again, and a leader takes each peer's commands in order. A lost command whose client
/// gave up must not block later ones.
#[test]
fn cancelled_forward_does_not_block_later_ones() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, append(1, None, "lost"));
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Forward(_))), 1);
    lab.messages.clear();
    lab.input(2, Input::Cancel(RequestId(1)));
    lab.input(2, append(2, None, "behind"));
    lab.run_heartbeat_intervals(10);
    let acknowledged =
        |output: &Output| matches!(output, Output::CommandReply { request: RequestId(2), outcome: Ok(_) });
    assert!(
        lab.member(2).outputs.iter().any(acknowledged),
        "the command after the lost one gets its response"
    );
    assert_eq!(payload_texts(&mut lab, 1), ["behind"], "the cancelled command is not sent again");
    let before = lab.count_messages(|_| true);
    lab.advance(Duration::from_millis(100));
    lab.advance(Duration::from_millis(400));
    assert_eq!(before, 0);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Forward(_))), 0, "nothing is left to send again");
}

/// A leader takes each peer's forwarded commands in order. It buffers those that arrive early; otherwise every
/// lost or late command would cause later ones to be sent again.
#[test]
fn out_of_order_forwards_are_buffered() {
    let mut lab = Lab::with_leader(3);
    for (request, text) in [(1, "first"), (2, "second"), (3, "third")] {
        lab.input(2, append(request, None, text));
    }
    let is = |turn: u64, i: &Incoming| matches!(i.message, Message::Forward(Forward { sequence, .. }) if sequence == turn);
    let twice = lab.messages.iter().find(|i| is(3, i)).cloned().expect("the third was forwarded");
    for turn in [3, 2, 1] {
        assert!(lab.deliver(|i| is(turn, i)));
    }
    lab.messages.push_back(twice);
    // No time passes, so nothing is sent again.
    lab.settle();
    assert_eq!(
        payload_texts(&mut lab, 1),
        ["first", "second", "third"],
        "each once, in the order of the commands"
    );
}
