//! Updates the log's settings to match the spec, with an entry in the log. docs: operator-rules.md, rule 10.

use crate::crd::OperationType;
use crate::validate::Part;

use super::{Step, Verdict, View};

/// Changes the settings if the leader reports others than the spec asks for. The leader has
/// applied the newest settings. If another change comes first, this one is rejected because of its
/// version, and planned again.
pub(super) fn verdict(view: &View<'_>) -> Verdict {
    let Some(((via, leader), cluster)) = view.leader.zip(view.cluster) else { return Verdict::Idle };
    if view.desired.is_at_fault(Part::Settings) {
        return Verdict::Idle;
    }
    let wanted = view.desired.settings;
    match leader.settings {
        Some(now) if now.values != wanted && !mutant!(SettingsForgotten) => Verdict::step(
            Step::ChangeSettings { via, cluster, version: now.version, settings: wanted },
            OperationType::Configure,
            None,
        ),
        // A sidecar that reports no settings cannot change any.
        Some(_) | None => Verdict::Idle,
    }
}
