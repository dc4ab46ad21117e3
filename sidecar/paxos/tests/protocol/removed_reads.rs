//! What a removed member may still learn (docs: reference/remote-access.md, "Who is trusted").

use super::{append, payload_texts};
use crate::common::lab::{Lab, m};
use synod_log::membership::Change;
use synod_paxos::AdminCommand;

#[test]
fn removed_member_learns_its_removal_and_no_later_entry() {
    let mut lab = Lab::with_leader(3);
    lab.crash(3);
    lab.input(1, append(1, None, "before"));
    lab.settle();
    let cluster = lab.status(1).cluster.unwrap();
    let change = Change::Remove { member: m(3) };
    lab.admin(1, AdminCommand::Change { cluster, expected_version: 1, operation: [1; 16], change });
    lab.run_heartbeat_intervals(20);
    lab.input(1, append(2, None, "after"));
    lab.run_heartbeat_intervals(5);
    assert_eq!(payload_texts(&mut lab, 2), ["before", "after"]);
    lab.restart(3);
    lab.run_heartbeat_intervals(100);
    assert!(lab.member(3).node.system().unwrap().is_removed(m(3)));
    assert_eq!(payload_texts(&mut lab, 3), ["before"]);
}
