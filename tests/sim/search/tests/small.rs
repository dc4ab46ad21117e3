//! Complete searches of the small cases.

use synod_search::bounds::{Bounds, Reductions};
use synod_search::report::{Case, Limits, Report, search};

fn check(case: Case, crashes: u8, slow_disks: bool) {
    let mut bounds = case.bounds(false);
    bounds.crashes = crashes;
    bounds.slow_disks = slow_disks;
    let report = search(case, bounds, Limits::default());
    println!("{report}");
    assert!(report.is_success(), "{report}");
    assert!(report.complete, "every state within the bounds is visited");
}

/// docs: design/testing.md, "Layers of testing", 3: 3 members, 2 slots, two competing leaders, one crash.
#[test]
#[ignore = "suite: search"]
fn leaders_compete_and_one_member_crashes() {
    check(Case::Leaders, 1, false);
}

/// The same with slow writes: no property depends on when a write becomes durable.
#[test]
#[ignore = "suite: search"]
fn leaders_compete_with_slow_disks() {
    check(Case::Leaders, 0, true);
}

/// docs: design/testing.md, "Layers of testing", 3: one reconfiguration, 2 members become 3, alpha 2; and one crash.
#[test]
#[ignore = "suite: search"]
fn two_members_become_three() {
    check(Case::Growth, 1, false);
}

fn checked_report(case: Case, change: impl Fn(&mut Bounds)) -> Report {
    let mut bounds = case.bounds(false);
    change(&mut bounds);
    let report = search(case, bounds, Limits { depth_first: true, ..Limits::default() });
    println!("{report}");
    assert!(report.is_success() && report.complete, "{report}");
    report
}

/// Reductions hide nothing: without each one, and without any, the members reach the same votes and applied
/// logs, in the same combinations (docs of the crate, "Reductions").
#[test]
#[ignore = "suite: search"]
fn reductions_hide_nothing() {
    let (all, none) = (Reductions::ALL, Reductions::NONE);
    let fewer = [
        Reductions { mail: false, ..all },
        Reductions { writes: false, ..all },
        Reductions { traces: false, ..all },
        Reductions { quiet: false, ..all },
        none,
    ];
    for (slots, crashes) in [(2, 0), (1, 1)] {
        let search = |reductions| {
            checked_report(Case::Leaders, |b| {
                (b.slots, b.crashes, b.reductions) = (slots, crashes, reductions)
            })
        };
        let with = search(all);
        for reductions in fewer {
            let without = search(reductions);
            assert_eq!(with.checked, without.checked, "{slots} slots, {crashes} crashes, {reductions:?}");
            assert!(with.states <= without.states, "{reductions:?}");
        }
    }
}

/// The same with two rounds: each leader campaigns twice, or one of them does and a member crashes, so that
/// messages of four ballots are in transit.
#[test]
#[ignore = "suite: search"]
fn reductions_hide_nothing_in_later_rounds() {
    let all = Reductions::ALL;
    // Without `mail`, a complete search is only possible without crashes and with one leader that campaigns
    // once.
    let only_mail = Reductions { mail: true, ..Reductions::NONE };
    for (rounds, crashes, reductions) in [
        ([2, 2], 0, only_mail),
        ([2, 1], 1, only_mail),
        ([1, 2], 1, only_mail),
        ([2, 1], 0, Reductions { mail: false, ..all }),
    ] {
        let search = |reductions| {
            checked_report(Case::Leaders, |b| {
                (b.slots, b.crashes, b.reductions) = (1, crashes, reductions);
                b.timeouts.values_mut().zip(rounds).for_each(|(left, rounds)| *left = rounds);
            })
        };
        let (with, without) = (search(all), search(reductions));
        assert_eq!(with.checked, without.checked, "{rounds:?}, {crashes} crashes, {reductions:?}");
        assert!(with.states < without.states);
    }
}

/// The same while a member becomes a voter.
#[test]
#[ignore = "suite: search"]
fn reductions_hide_nothing_during_a_promotion() {
    let search = |reductions| checked_report(Case::Growth, |b| (b.crashes, b.reductions) = (0, reductions));
    let (with, without) = (search(Reductions::ALL), search(Reductions::NONE));
    assert_eq!(with.checked, without.checked);
    assert!(with.states < without.states);
}

/// docs: design/recovery.md, "An undecided WAL record": a lost tail, a real handshake, heartbeats, and another leader.
#[test]
#[ignore = "suite: search"]
fn a_follower_loses_the_end_of_its_wal() {
    checked_report(Case::Recovery, |_| {});
}
