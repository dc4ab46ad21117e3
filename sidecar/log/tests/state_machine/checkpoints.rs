//! Named checkpoints.

use super::*;
use synod_log::Digest;
use synod_log::grants::Share;
use synod_log::value::{Checkpoint, CheckpointOperation};

fn at(index: u64) -> Checkpoint {
    Checkpoint { index: Index(index), length: 0, digest: Digest([0; 32]) }
}

fn save(name: &str, index: u64) -> CheckpointOperation {
    CheckpointOperation::Save { name: name.into(), checkpoint: at(index) }
}

#[test]
fn each_name_protects_its_own_entries() {
    let mut state = state(Limits::default());
    for _ in 0..4 {
        command(&mut state, append(Identity::None, None, "entry")).0.unwrap();
    }
    let replace = |checkpoints| CheckpointOperation::Replace { name: "fast".into(), checkpoints };
    for (operation, limit) in [
        (save("fast", 3), 3),
        (save("slow", 1), 1),
        (save("fast", 4), 1),
        (save("slow", 2), 2),
        (CheckpointOperation::Delete { name: "slow".into() }, 4),
        (replace(vec![at(3)]), 3),
        (replace(Vec::new()), u64::MAX),
    ] {
        command(&mut state, Operation::Checkpoint(operation.clone())).0.unwrap();
        assert_eq!(state.trim_limit(), Index(limit), "{operation:?}");
        assert_eq!(SystemState::decode(state.encode()).as_ref(), Ok(&state));
    }
}

#[test]
fn each_grant_has_a_share_of_the_names() {
    let mut state = state(Limits::default());
    for (grant, names) in [(Some("a"), 32), (Some("b"), 16), (None, 16)] {
        let mut save = |n| {
            let share = grant.map(|grant| Share { grant: grant.to_owned().into(), percent: 50 });
            command(&mut state, Operation::Checkpoint(save(&format!("{grant:?}/{n}"), 0)).with_grant(share)).0
        };
        (0..names).for_each(|n| assert_eq!(save(n), Ok(Reply::CheckpointSaved)));
        assert_eq!(save(names), Err(ApplyError::TooManyCheckpoints));
        assert_eq!(save(0), Ok(Reply::CheckpointSaved));
    }
}
