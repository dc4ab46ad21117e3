//! Changes of the settings.

use super::*;
use synod_log::history::FileFormat;

/// Limits that decide how an entry is applied are checked at apply, and changed by an entry.
#[test]
fn limits_and_settings_are_replicated() {
    let mut state = state(Limits::default());
    let settings = Settings {
        limits: Limits { entry_bytes: 2, request_bytes: 4, ..Limits::default() },
        leases: false,
        ..*state.settings()
    };
    let change = |expected_version| Operation::ChangeSettings { expected_version, settings };
    let changed = command(&mut state, change(1)).0;
    assert_eq!(changed, Ok(Reply::SettingsChanged(Settings { version: 2, ..settings })));
    let moved = Err(ApplyError::Settings(SettingsError::VersionConflict { actual: 2 }));
    assert_eq!(command(&mut state, change(1)).0, moved);
    let large = ApplyError::Invalid(CommandError::EntryTooLarge { bytes: 3, limit: 2 });
    assert_eq!(command(&mut state, append(Identity::None, None, "abc")), (Err(large), 0));
    assert_eq!(command(&mut state, append(Identity::None, None, "ab")), (appended_at(1, false), 1));
    // "The format level rises only through the log", by one, and to what this program reads.
    let higher = Settings { format_level: Settings::MAX_FORMAT_LEVEL + 1, ..settings };
    let change = Operation::ChangeSettings { expected_version: 2, settings: higher };
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let value = Value::Batch {
        ballot: BALLOT,
        advance: Duration::ZERO,
        time: None,
        commands: vec![Command { origin, operation: change }],
    };
    let slot = state.applied().next();
    assert!(state.apply(slot, &value.encode()).is_err(), "unknown to this program: the member halts");
}

/// A member of 0.5.0 cannot read divided blocks. A task that has begun keeps its format, so that all members write the same file.
#[test]
fn files_have_divided_blocks_from_format_level_13_on() {
    let format_of_a_seal = |format_level| {
        let mut genesis = genesis();
        genesis.settings.format_level = format_level;
        let mut state = SystemState::new(&genesis);
        state.apply(Slot(1), &Value::LeaderStart { ballot: BALLOT, key: TERM_KEY }.encode()).unwrap();
        invariants::begin_seal(&mut state);
        change_settings(&mut state, |settings| settings.format_level = 13);
        state.history().task.as_ref().unwrap().file_format()
    };
    assert_eq!([12, 13].map(format_of_a_seal), [FileFormat::WholeBlocks, FileFormat::DividedBlocks]);
}
