//! Updates the log's settings to match the spec, with an entry in the log. docs: design/operator-rules.md, rule 10.

use crate::crd::OperationType;
use crate::model::settings::Settings;
use crate::validate::Part;

use super::{Decision, Step, View};

/// Changes the settings if the leader's differ from the spec. The leader has applied the newest ones. If another change
/// comes first, this one is rejected by its version, and planned again.
pub(super) fn decide(view: &View<'_>) -> Decision {
    inject!(SettingsNotUpdated, return Decision::Idle);
    let (Some((via, leader)), Some(cluster)) = (view.leader, view.cluster) else { return Decision::Idle };
    if view.desired.is_invalid(Part::Settings) || !view.is_primary() {
        return Decision::Idle;
    }
    // A sidecar that reports no settings cannot change any.
    let Some(now) = leader.settings else { return Decision::Idle };
    // The retention has its own checks, in `changes`.
    let Settings { retention, deduplication_window_ms, .. } = now.values;
    let wanted = Settings { retention, deduplication_window_ms, ..view.desired.settings };
    if now.values == wanted {
        return Decision::Idle;
    }
    let step = Step::ChangeSettings { via, cluster, version: now.version, settings: wanted };
    Decision::step(step, OperationType::Configure, None)
}
