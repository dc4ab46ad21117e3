//! What a removed member may still learn (docs: security.md, "Who is trusted").

use super::{append, texts};
use crate::common::lab::{Lab, m};
use std::time::Duration;
use synod_paxos::AdminCommand;
use synod_paxos::configuration::Change;

fn run(lab: &mut Lab, beats: u32) {
    for _ in 0..beats {
        lab.pass(Duration::from_millis(100));
        lab.settle();
    }
}

#[test]
fn removed_member_learns_its_removal_and_no_later_entry() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.campaign(1);
    lab.settle();
    lab.crash(3);
    lab.input(1, append(1, None, "before"));
    lab.settle();
    let cluster = lab.status(1).cluster.unwrap();
    let change = Change::Remove { member: m(3) };
    lab.admin(1, AdminCommand::Change { cluster, expected_version: 1, operation: [1; 16], change });
    run(&mut lab, 20);
    lab.input(1, append(2, None, "after"));
    run(&mut lab, 5);
    assert_eq!(texts(&mut lab, 2), ["before", "after"]);
    lab.restart(3);
    run(&mut lab, 100);
    assert!(lab.seat(3).node.system().unwrap().is_removed(m(3)));
    assert_eq!(texts(&mut lab, 3), ["before"]);
}
