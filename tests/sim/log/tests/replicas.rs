//! The replicas of an application: fixed ranges of seeds, and the faults of 0.5.0 that the checks must be able to find.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use synod_log::Settings;
use synod_sim::replicas::checks::{NO_COMMAND_MISSING, ONLY_OWN_ENTRIES, SAME_INPUT, SAME_STATE};
use synod_sim::replicas::{Commands, Episode, Plan, Sdk, Totals, run};

fn sweep(seeds: RangeInclusive<u64>) {
    let totals = Totals::of(seeds);
    println!("{:#?}", totals.situations);
    if let Some((seed, violation)) = totals.failed.first_key_value() {
        panic!(
            "seed {seed}: {}: {}\nsee it with: synod-sim replicas --trace {seed}",
            violation.property, violation.evidence
        );
    }
    assert!(totals.unreached().is_empty(), "never reached: {:?}", totals.unreached());
}

#[test]
fn first_300_seeds_pass() {
    sweep(1..=300);
}

#[test]
#[ignore = "suite: simulation"]
fn first_4000_seeds_pass() {
    sweep(1..=4_000);
}

/// Machines that skip the other entries of a shared log. In these runs a restore overtakes an answer, a verdict comes long after its
/// skip, and a remote replica returns to its first member.
#[test]
fn many_skipped_entries_stop_no_correct_replica() {
    for seed in [915, 3757, 2865, 1886] {
        assert_eq!(run(&Plan::of(seed), false).violations, [], "seed {seed}");
    }
}

/// Pods keep the state that a newer release has built. In the last run, that release differs amid frequent skips.
#[test]
fn a_stored_state_does_not_prevail_after_a_rollback() {
    for seed in [5054, 7415, 5715] {
        assert_eq!(run(&Plan::of(seed), false).violations, [], "seed {seed}");
    }
}

#[test]
fn a_skipped_command_is_noticed_among_many_invalid_entries() {
    assert_eq!(run(&Plan::of(4800), false).violations, []);
}

/// The older release has restored a checkpoint that lacks a command.
#[test]
fn a_skipped_command_blocks_no_release_that_has_applied_it() {
    assert_eq!(run(&Plan::of(6172), false).violations, []);
}

/// A faulty release's only replica answers a closed round twice.
#[test]
fn a_repeated_answer_verifies_no_replica() {
    assert_eq!(run(&Plan::of(8459), false).violations, []);
}

/// The release's first replica starts beside a member that has no command yet.
#[test]
fn a_lagging_member_does_not_test_a_release_with_the_empty_state() {
    assert_eq!(run(&Plan::of(10182), false).violations, []);
}

#[test]
fn a_run_is_a_function_of_its_seed() {
    let trace = |seed| run(&Plan::of(seed), true).trace;
    assert!(trace(1) == trace(1) && trace(1) != trace(2));
}

/// An application with default settings beside three members, in a log without faults.
fn ordinary_application(episode: Episode) -> Plan {
    Plan {
        seed: 0,
        format_level: Settings::MACHINES_LEVEL,
        sdk: Sdk::Instructed,
        commands: Commands::Types,
        has_digest: false,
        stores_position: false,
        has_stable_snapshots: false,
        local_pods: 3,
        remote_pods: 0,
        has_reader: false,
        skips_foreign_entries: false,
        checkpoint_every: 20,
        retention: None,
        truncates_streams: false,
        has_foreign_streams: false,
        faults: 0,
        episodes: vec![episode],
    }
}

/// The properties that some seed violates under these conditions.
fn violated(plan: &Plan) -> BTreeSet<&'static str> {
    let violations = (1..=20).flat_map(|seed| run(&Plan { seed, ..plan.clone() }, false).violations);
    violations.map(|violation| violation.property).collect()
}

/// Requires that the SDKs and the format level of 0.5.0 violate the property, and that the present ones violate none.
fn assert_only_earlier_version_violates(property: &str, plan: &Plan) {
    let earlier = Plan { format_level: Settings::MACHINES_LEVEL - 1, sdk: Sdk::Subscribing, ..plan.clone() };
    let found = violated(&earlier);
    assert!(found.contains(property), "only {found:?} were found");
    assert_eq!(violated(plan), BTreeSet::new());
}

#[test]
fn foreign_tombstones_reach_apply_only_in_an_unregistered_machine() {
    let plan = Plan { has_foreign_streams: true, ..ordinary_application(Episode::Traffic) };
    assert_only_earlier_version_violates(ONLY_OWN_ENTRIES, &plan);
}

#[test]
fn a_purged_tombstone_splits_only_unregistered_replicas() {
    let plan =
        Plan { has_foreign_streams: true, stores_position: true, ..ordinary_application(Episode::Absence) };
    assert_only_earlier_version_violates(SAME_INPUT, &plan);
}

#[test]
fn a_new_type_is_lost_in_a_rollout_only_by_unregistered_replicas() {
    assert_only_earlier_version_violates(NO_COMMAND_MISSING, &ordinary_application(Episode::AddedType));
}

#[test]
fn a_skipped_command_splits_only_unregistered_replicas() {
    assert_only_earlier_version_violates(SAME_STATE, &ordinary_application(Episode::AddedOperation));
}

#[test]
fn idle_replicas_agree_again_after_their_machine_was_unregistered() {
    let plan = Plan { local_pods: 2, ..ordinary_application(Episode::Unregistration) };
    for faults in [0, 1] {
        assert_eq!(violated(&Plan { has_digest: true, faults, ..plan.clone() }), BTreeSet::new());
        assert_eq!(violated(&Plan { has_stable_snapshots: true, faults, ..plan.clone() }), BTreeSet::new());
    }
}

#[test]
fn idle_replicas_agree_again_after_faults() {
    let plan = Plan { has_digest: true, faults: 3, ..ordinary_application(Episode::Silence) };
    assert_eq!(violated(&plan), BTreeSet::new());
}
