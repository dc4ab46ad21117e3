//! Demotes a log that was down while another one took over. docs: design/operator-rules.md, "Backup and restore".

use kube::ResourceExt;

use crate::context::Context;
use crate::crd::PaxosCluster;
use crate::members::MemberRequest;
use crate::model::backup::ForcedTakeover;
use crate::model::names::ANNOTATION_SUCCESSOR;
use crate::observe::Observation;
use crate::plan::View;
use crate::validate::Desired;

/// Key of the last request in the operator's memory.
const KEY: &str = "Demotion";
/// Seconds before the request is repeated. A log that a user has resumed ignores it.
const REPEAT_SECONDS: i64 = 3_600;

/// Acts on the annotation `synod.dev/successor`, also while the cluster is paused. Returns whether the observation is outdated.
pub(crate) async fn enforce(
    ctx: &Context,
    cluster: &PaxosCluster,
    desired: &Desired,
    observation: &Observation,
) -> bool {
    let Some(text) = cluster.annotations().get(ANNOTATION_SUCCESSOR) else { return false };
    let view = View::new(desired, &observation.observed);
    let (Some(takeover), Some((via, _))) = (ForcedTakeover::parse(text), view.leader) else { return false };
    if view.cluster != Some(takeover.source)
        || ctx.was_applied_within(&desired.name.uid, KEY, text, REPEAT_SECONDS)
    {
        return false;
    }
    if let Err(error) = observation.send(ctx, desired, via, MemberRequest::Demote(takeover)).await {
        tracing::warn!(%error, "cannot demote the log, which has a successor; retrying");
        return false;
    }
    ctx.record_applied(&desired.name.uid, KEY, text, None);
    true
}
