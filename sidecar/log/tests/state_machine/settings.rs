//! Changes of the settings.

use super::*;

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
