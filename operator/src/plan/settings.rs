//! Updates the log's settings to match the spec, with an entry in the log. docs: operator-rules.md, rule 10.

use crate::crd::OperationType;
use crate::validate::Part;

use super::{Decision, Step, View};

/// Changes the settings if the leader's differ from the spec. The leader has applied the newest ones. If another change
/// comes first, this one is rejected by its version, and planned again.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let Some(((via, leader), cluster)) = view.leader.zip(view.cluster) else { return Decision::Idle };
    if view.desired.is_invalid(Part::Settings) {
        return Decision::Idle;
    }
    // A sidecar that reports no settings cannot change any.
    let Some(now) = leader.settings else { return Decision::Idle };
    let wanted = view.desired.settings;
    // The rules come first: a lower default must not take entries that a new rule keeps.
    let Some(policy) = &leader.policy else { return Decision::Idle };
    if *policy != view.desired.policy {
        let step = Step::SetRetention {
            via,
            cluster,
            policy: view.desired.policy.clone(),
            default: wanted.retention,
        };
        return Decision::step(step, OperationType::Configure, None);
    }
    if now.values == wanted || mutant!(SettingsNotUpdated) {
        return Decision::Idle;
    }
    let step = Step::ChangeSettings { via, cluster, version: now.version, settings: wanted };
    Decision::step(step, OperationType::Configure, None)
}
