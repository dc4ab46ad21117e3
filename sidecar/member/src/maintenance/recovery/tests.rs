use super::*;
use synod_log::value::Value;
use synod_paxos::{SlotRecord, recovery, slot_record};

const CLUSTER: ClusterId = ClusterId([7; 16]);

fn genesis() -> Genesis {
    Genesis::new(CLUSTER, (1..=5).map(|member| (MemberId(member), format!("m{member}"))).collect())
}

/// A disk with votes in `slots`, each under the given round.
fn disk(member: u64, chosen_through: u64, slots: impl IntoIterator<Item = (u64, u64)>) -> DurableState {
    let mut disk = DurableState::empty(MemberId(member));
    disk.genesis = Some(genesis());
    disk.chosen_through = Slot(chosen_through);
    for (slot, round) in slots {
        let (slot, ballot) = (Slot(slot), Ballot { round, member: MemberId(1) });
        disk.promised = disk.promised.max(ballot);
        let value = Value::NoOp.encode();
        let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
        disk.records.insert(slot, SlotRecord { slot, ballot, chosen: false, value, checksum });
    }
    disk
}

/// The records that a plan keeps.
fn retained_records(disks: &[DurableState]) -> BTreeMap<Slot, SlotRecord> {
    let plan = recovery::plan(disks).unwrap();
    let bootstrap_member = BTreeMap::from([(MemberId(9), "m9".to_owned())]);
    plan.bootstrap(ClusterId([9; 16]), &bootstrap_member).unwrap().remove(0).records
}

/// What `fetch` leaves out of a survivor's disk changes no value that is kept: only records of chosen slots that are
/// intact here are left out.
#[test]
fn fetching_records_after_the_intact_prefix_is_enough() {
    let own = disk(1, 6, (1..=7).map(|slot| (slot, 1)));
    let other = disk(2, 4, (1..=9).map(|slot| (slot, 2)));
    let mut damaged = own.clone();
    damaged.records.get_mut(&Slot(3)).unwrap().checksum ^= 1;
    for (own, intact) in [(own, 6), (damaged, 2)] {
        let records: Vec<SlotRecord> = own.records.values().cloned().collect();
        assert_eq!(disks::extend_intact_prefix(&own, Slot(0), &records), Slot(intact));
        let mut part = other.clone();
        part.records = part.records.split_off(&Slot(intact + 1));
        let whole = retained_records(&[own.clone(), other.clone()]);
        let partly = retained_records(&[own.clone(), align_trim_point(part, &own)]);
        assert!(whole.keys().eq((1..=10).map(Slot).collect::<Vec<_>>().iter()), "{whole:?}");
        assert!(whole.keys().eq(partly.keys()), "{partly:?}");
        assert!(whole.range(Slot(intact + 1)..).eq(partly.range(Slot(intact + 1)..)), "{whole:?} {partly:?}");
    }
}

#[test]
fn votes_are_those_above_the_chosen_slots() {
    let own = disk(1, 6, (1..=8).map(|slot| (slot, 1)));
    let votes = Votes::of(&own);
    assert_eq!(votes.records.keys().copied().collect::<Vec<_>>(), [Slot(7), Slot(8)]);
    assert_eq!(votes.promised.round, 1);
}

/// What a survivor learns from another one after the plan is kept anyway. A new vote is not, nor is a promise.
#[test]
fn a_survivor_may_learn_what_is_kept_and_vote_for_nothing_else() {
    let (own, other) = (disk(1, 6, (1..=7).map(|slot| (slot, 1))), disk(2, 9, (1..=9).map(|slot| (slot, 1))));
    let plan = recovery::plan(&[own.clone(), other.clone()]).unwrap();
    let votes = Votes::of(&own).with_plan(&plan);
    let open =
        |disk: &DurableState| Votes::of(&DurableState { chosen_through: Slot(6), ..disk.clone() }).records;
    assert!(votes.covers_disk(own.promised, &open(&own)));
    assert!(votes.covers_disk(own.promised, &open(&other)), "it has caught up");
    let voted = disk(1, 6, (1..=10).map(|slot| (slot, 1)));
    assert!(!votes.covers_disk(own.promised, &open(&voted)), "slot 10 is new");
    let other_value = disk(1, 6, (1..=8).map(|slot| (slot, 1 + slot / 8)));
    assert!(!votes.covers_disk(own.promised, &open(&other_value)), "slot 8 has another vote");
    assert!(!votes.covers_disk(own.promised.max(Ballot { round: 9, member: MemberId(2) }), &open(&own)));
    assert!(!votes.covers_disk(own.promised, &BTreeMap::new()), "a vote is gone");
}
