//! Bootstrap members that are lost before the log is formed.

use super::world::{World, desired};
use crate::names::MemberId;
use crate::observation::MemberState;
use crate::plan::GateKind;

/// O6: the disk of a bootstrap member is lost after the list was recorded and before all bootstrap members confirmed it.
#[test]
fn o6_a_bootstrap_member_lost_before_the_forming_is_noticed() {
    for told in [0, 1, 2] {
        let mut world = World::new(desired(3, |_| {}));
        while world.o.status.bootstrap.is_none() {
            world.steps(1);
        }
        let first = world.o.status.cluster_id.clone().unwrap();
        for ordinal in 0..told {
            let report = world.o.reports.get_mut(&ordinal).unwrap();
            (report.state, report.cluster) = (MemberState::Joining, Some(super::world::LOG));
        }
        let lost = world.o.reports[&2].member;
        world.o.pvcs.remove(&2);
        world.restart(2);
        let fresh = super::world::report(MemberId(777), None);
        world.o.reports.insert(2, fresh);
        world.o.fresh_id = uuid::Uuid::from_u128(99);
        world.settle();
        let course = world.course();
        assert_eq!(course.iter().filter(|s| s.starts_with("renew")).count(), told as usize, "{course:?}");
        assert!(world.config().get(lost).is_none() && world.config().get(MemberId(777)).is_some());
        assert_ne!(world.o.status.cluster_id.clone().unwrap(), first, "a new list has a new id");
        assert_eq!(world.config().voters().count(), 3);
    }
}

/// The same while volumes change places: the new disk is not where the lost one was. Found by the simulator's seed 4725.
#[test]
fn o6_a_bootstrap_member_is_lost_wherever_the_new_disk_is() {
    let mut world = World::new(desired(3, |_| {}));
    while world.o.status.bootstrap.is_none() {
        world.steps(1);
    }
    let moved = world.o.reports[&2].clone();
    world.o.reports.insert(0, moved);
    world.o.reports.insert(2, super::world::report(MemberId(777), None));
    world.o.fresh_id = uuid::Uuid::from_u128(99);
    world.settle();
    assert!(world.config().get(MemberId(777)).is_some(), "{:?}", world.taken);
    assert_eq!(world.config().voters().count(), 3);
}

/// Most bootstrap members are lost before the remaining one confirmed the list: they may have
/// chosen entries without it.
#[test]
fn o6_most_bootstrap_members_lost_is_for_a_person_to_decide() {
    for (n, lost) in [(3, 1..3), (5, 2..5), (1, 0..1)] {
        let mut world = World::new(desired(n, |_| {}));
        while world.o.status.bootstrap.is_none() {
            world.steps(1);
        }
        for ordinal in lost.clone() {
            let fresh = super::world::report(MemberId(777 + u64::from(ordinal)), None);
            world.o.reports.insert(ordinal, fresh);
        }
        world.o.fresh_id = uuid::Uuid::from_u128(99);
        world.settle();
        let course = world.course();
        assert!(course.iter().all(|s| !s.starts_with("renew")), "{course:?}");
        assert_eq!(course.iter().filter(|s| **s == "record").count(), 1, "{course:?}");
        let gate = world.next().gate.unwrap();
        assert_eq!(gate.kind, GateKind::BootstrapAgreement);
        assert!(gate.message.contains("bring their volumes back"), "{}", gate.message);
    }
}

/// A bootstrap member is lost after others confirmed the list: the log may have entries, so no new one is formed.
#[test]
fn o6_once_anybody_confirmed_a_lost_bootstrap_member_is_replaced_like_any_member() {
    let mut world = World::formed(3);
    world.o.status.bootstrap = serde_json::from_value(serde_json::json!({ "members":
        world.o.reports.iter().map(|(o, r)| serde_json::json!({
            "pod": world.desired.name.pod(*o), "memberId": r.member.to_string(),
        })).collect::<Vec<_>>()
    }))
    .unwrap();
    let fresh = super::world::report(MemberId(777), None);
    world.o.reports.insert(2, fresh);
    world.settle();
    assert_eq!(world.course(), ["confirm", "remove 2", "join 2", "add 2", "promote 2"]);
    assert_eq!(world.o.status.cluster_id.as_deref(), Some(super::world::LOG.to_string().as_str()));
}

/// The same during an election: the other two may have chosen entries, so the bootstrap must not start again.
#[test]
fn a_confirmed_bootstrap_is_not_restarted_while_there_is_no_leader() {
    let mut world = World::formed(3);
    world.o.status.bootstrap.as_mut().unwrap().done = false;
    world.o.reports.values_mut().for_each(|report| (report.leads, report.leader) = (false, None));
    world.o.reports.insert(2, super::world::report(MemberId(777), None));
    let plan = world.next();
    assert_eq!(plan.step, None);
    assert_eq!(plan.gate.unwrap().kind, GateKind::PodsStarting);
}
