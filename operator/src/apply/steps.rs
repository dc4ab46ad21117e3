//! Executes one step.

use futures::future::{join_all, ready};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::{DeleteParams, PostParams, Preconditions};
use serde_json::{Value, json};
use synod_proto::admin::v1::SpecRecord;

use crate::build;
use crate::context::Context;
use crate::context::budget_key;
use crate::error::{Error, ignore_not_found};
use crate::members::{MemberError, MemberRequest, MemberResponse};
use crate::model::names::{
    ANNOTATION_CLUSTER, ANNOTATION_MEMBER, ANNOTATION_VOLUME, ClusterId, LABEL_RETIRED, MemberId,
};
use crate::model::observation::{ObservedSet, UnboundPvc, Write};
use crate::model::settings::Settings;
use crate::model::sites::PodRef;
use crate::observe::Observation;
use crate::plan::{Change, Plan, PvcIdentity, RESTORE_ORDINAL, RoleLabel, Step, StopPermit};
use crate::validate::Desired;

use super::budget::{label_pod, update_counted_pods};
use super::{Applier, Outcome, objects, pvcs, stateful_set};

/// Executes a step. Scaling is already done, because the StatefulSet was applied with the plan's size. Steps that only
/// record something are left to the status stage.
pub(super) async fn execute_step(
    applier: &mut Applier<'_>,
    observation: &Observation,
    plan: &Plan,
    step: &Step,
) -> Result<Outcome, Error> {
    let step_ctx = StepContext { ctx: applier.ctx, desired: applier.desired, observation };
    if let Some(permit) = plan.permit
        && let Some(objection) = step_ctx.request_permit(permit).await?
    {
        return Ok(Outcome::Blocked(format!("waiting for the permit to stop a voter: {objection}")));
    }
    take_step(applier, &step_ctx, plan, step).await
}

async fn take_step(
    applier: &mut Applier<'_>,
    step_ctx: &StepContext<'_>,
    plan: &Plan,
    step: &Step,
) -> Result<Outcome, Error> {
    let StepContext { ctx, desired, .. } = *step_ctx;
    match step {
        Step::Scale { .. } | Step::Adopt { .. } | Step::RecordBootstrap { .. } | Step::ConfirmBootstrap => {}
        Step::RecordRestore { .. }
        | Step::CompleteRestore { .. }
        | Step::JoinLog { .. }
        | Step::RecordSites => {}
        Step::PromoteSite { via, cluster, record } => step_ctx.put_record(*via, *cluster, record).await?,
        Step::Restore(request) => {
            step_ctx.send(RESTORE_ORDINAL, MemberRequest::Restore(request.clone())).await?
        }
        Step::CancelRestore => step_ctx.send(RESTORE_ORDINAL, MemberRequest::CancelRestore).await?,
        Step::Initialize { cluster, members, targets } => {
            step_ctx.initialize(*cluster, members, targets).await?;
        }
        Step::SyncMetadata { labels, identities, budget } => {
            return sync_metadata(applier, step_ctx, labels, identities, budget.then_some(plan)).await;
        }
        Step::RecreateSet => stateful_set::delete_for_recreation(ctx, desired, step_ctx.set()?).await?,
        Step::DeleteUnboundPvc(pvc) => step_ctx.delete_unbound_pvc(pvc).await?,
        Step::SetFallback { enabled } => {
            stateful_set::set_fallback(ctx, desired, step_ctx.set()?, *enabled).await?
        }
        Step::Join { ordinal, cluster, digest } => {
            step_ctx.send(*ordinal, MemberRequest::Join { cluster: *cluster, digest: digest.clone() }).await?
        }
        Step::AddLearner(change) => {
            let pod = desired.name.pod(change.ordinal);
            step_ctx.send(change.via, MemberRequest::AddLearner(change.clone(), pod)).await?;
        }
        Step::Promote(change) => return step_ctx.promote(change).await,
        Step::DemoteVoter(change) | Step::DemoteDroppedVoter(change, _) => {
            step_ctx.send(change.via, MemberRequest::DemoteVoter(change.clone())).await?
        }
        Step::StopPod { ordinal, uid } => step_ctx.delete_pod(*ordinal, uid, false).await?,
        Step::RemoveMember(change) | Step::RemoveDroppedMember(change, _) => {
            step_ctx.send(change.via, MemberRequest::Remove(change.clone())).await?
        }
        &Step::ChangeSettings { via, cluster, version, settings } => {
            step_ctx.send(via, MemberRequest::ChangeSettings { cluster, version, settings }).await?;
        }
        &Step::SetTiering { via, cluster, tiering } => {
            let request = MemberRequest::SetTiering(cluster, tiering);
            return step_ctx.send_or_wait(via, request, "the tiering settings").await;
        }
        Step::ReturnLeadership { from, member, cluster, .. } => {
            // A transfer that fails interrupts appends too.
            ctx.with_leader_return(&desired.name.uid, |timer| timer.record_attempt(ctx.now()));
            step_ctx.send(*from, MemberRequest::Transfer { cluster: *cluster, to: *member }).await?;
        }
        Step::TransferLeader { from, member, cluster, .. } => {
            step_ctx.send(*from, MemberRequest::Transfer { cluster: *cluster, to: *member }).await?;
        }
        Step::TakeLeadership { ordinal, member, cluster, .. } => {
            let request = MemberRequest::Transfer { cluster: *cluster, to: *member };
            return step_ctx.send_or_wait(PodRef::Own(*ordinal), request, "the leadership").await;
        }
        Step::Renew { ordinal, member, left } => {
            step_ctx.send(*ordinal, MemberRequest::Renew(*member, *left)).await?
        }
        Step::DeletePod { ordinal, uid, force } => step_ctx.delete_pod(*ordinal, uid, *force).await?,
        Step::Evict { ordinal, uid } => return step_ctx.evict(*ordinal, uid).await,
        Step::DeletePvc { ordinal, uid, version } => step_ctx.delete_pvc(*ordinal, uid, version).await?,
        Step::RetirePvc { ordinal, uid, version, member } => {
            step_ctx.retire_pvc(*ordinal, uid, version, *member).await?
        }
    }
    Ok(Outcome::Done)
}

/// Writes pod labels and PVC annotations individually, and then the budget of the plan, if one is given.
async fn sync_metadata(
    applier: &mut Applier<'_>,
    step_ctx: &StepContext<'_>,
    labels: &[RoleLabel],
    identities: &[PvcIdentity],
    budget: Option<&Plan>,
) -> Result<Outcome, Error> {
    let observed = &step_ctx.observation.observed;
    let mut written = Vec::new();
    // In parallel: with a hung webhook each rejection takes seconds, and the first would expire before the last is known.
    let results = join_all(labels.iter().map(|label| label_pod(step_ctx.ctx, step_ctx.desired, label))).await;
    for (label, result) in labels.iter().zip(results) {
        let (key, uid) = Write::Label(label.ordinal).key(observed);
        if applier.attempt(&key, uid, ready(result)).await? {
            written.push(label.clone());
        }
    }
    update_counted_pods(applier, observed, &written).await?;
    let mut complete = written.len() == labels.len();
    for (identity, result) in identities
        .iter()
        .zip(join_all(identities.iter().map(|identity| step_ctx.annotate_pvc(identity))).await)
    {
        let (key, uid) = Write::Pvc(identity.ordinal).key(observed);
        complete &= applier.attempt(&key, uid, ready(result)).await?;
    }
    // This budget assumes that all labels were written. After a rejection, the next plan corrects it.
    if let Some(plan) = budget.filter(|_| complete) {
        complete =
            applier.attempt(&budget_key(step_ctx.desired), "", step_ctx.write_budget(plan.budget)).await?;
    }
    Ok(if complete { Outcome::Done } else { Outcome::Deferred })
}

/// What every step needs.
struct StepContext<'a> {
    ctx: &'a Context,
    desired: &'a Desired,
    observation: &'a Observation,
}

impl StepContext<'_> {
    async fn promote(&self, change: &Change) -> Result<Outcome, Error> {
        match self.send(change.via, MemberRequest::Promote(change.clone())).await {
            // Fetching the history files may take long, so this is a wait and not a stale plan.
            Err(Error::Member { source: MemberError::NotCaughtUp(why), .. }) => Ok(Outcome::Blocked(why)),
            sent => sent.map(|()| Outcome::Done),
        }
    }

    fn set(&self) -> Result<&ObservedSet, Error> {
        let gone = || Error::Changed { object: format!("StatefulSet {}", self.desired.name.name) };
        self.observation.observed.set.as_ref().ok_or_else(gone)
    }

    fn pvcs(&self) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.ctx.client.clone(), &self.desired.name.namespace)
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.ctx.client.clone(), &self.desired.name.namespace)
    }

    /// Sends a member a request whose response has no content.
    async fn send(&self, pod: impl Into<PodRef>, request: MemberRequest) -> Result<(), Error> {
        self.ask(pod.into(), request).await.map(drop)
    }

    async fn ask(&self, pod: PodRef, request: MemberRequest) -> Result<MemberResponse, Error> {
        let response = self.observation.send(self.ctx, self.desired, pod, request).await;
        response.map_err(|source| Error::Member { pod: self.desired.pod_name(pod), source })
    }

    async fn put_record(&self, via: PodRef, cluster: ClusterId, record: &SpecRecord) -> Result<(), Error> {
        self.send(via, MemberRequest::PutRecord(cluster, record.clone())).await
    }

    /// Returns the objection, if the permit is not given.
    async fn request_permit(&self, permit: StopPermit) -> Result<Option<String>, Error> {
        match self.ask(permit.via, MemberRequest::RequestStopPermit(permit)).await? {
            MemberResponse::Objection(objection) => Ok(Some(objection)),
            _ => Ok(None),
        }
    }

    /// As [`StepContext::send`], but a rejection is not treated as a stale plan, which would retry at once.
    async fn send_or_wait(&self, pod: PodRef, request: MemberRequest, what: &str) -> Result<Outcome, Error> {
        match self.send(pod, request).await {
            Err(Error::Member { source: source @ MemberError::Rejected { .. }, pod }) => {
                Ok(Outcome::Blocked(format!("{pod} does not accept {what}: {source}")))
            }
            sent => sent.map(|()| Outcome::Done),
        }
    }

    async fn initialize(
        &self,
        cluster: ClusterId,
        members: &[(u32, MemberId)],
        targets: &[u32],
    ) -> Result<(), Error> {
        let members: Vec<(String, MemberId)> =
            members.iter().map(|(o, id)| (self.desired.name.pod(*o), *id)).collect();
        // Use the settings that were recorded with the list of bootstrap members: the spec may have changed since the first of
        // them was initialized.
        let recorded = self.observation.observed.status.bootstrap.as_ref().and_then(|b| b.settings.as_ref());
        let recorded = recorded.filter(|_| !mutant!(BootstrapUsesCurrentSettings)).map(Settings::from);
        let settings = recorded.unwrap_or(self.desired.initial_settings());
        for ordinal in targets {
            self.send(*ordinal, MemberRequest::Initialize { cluster, members: members.clone(), settings })
                .await?;
        }
        Ok(())
    }

    async fn annotate_pvc(&self, identity: &PvcIdentity) -> Result<(), Error> {
        let pvc = self.observation.observed.pvcs.get(&identity.ordinal);
        let patch = json!({ "metadata": {
            "annotations": {
                ANNOTATION_MEMBER: identity.member.to_string(),
                ANNOTATION_CLUSTER: identity.cluster.map(|c| c.to_string()),
                ANNOTATION_VOLUME: pvc.and_then(|c| c.volume.as_ref()),
            },
            "labels": { LABEL_RETIRED: Value::Null },
        }});
        self.patch_pvc(identity.ordinal, &identity.uid, patch).await
    }

    async fn write_budget(&self, min_available: Option<u32>) -> Result<(), Error> {
        match min_available {
            Some(n) => {
                let object = build::disruption_budget(self.desired, n);
                objects::ensure_now(self.ctx, self.desired, &object).await
            }
            None => {
                objects::remove(
                    self.ctx,
                    self.desired,
                    build::Kind::PodDisruptionBudget,
                    &self.desired.name.name,
                )
                .await
            }
        }
    }

    async fn patch_pvc(&self, ordinal: u32, uid: &str, patch: Value) -> Result<(), Error> {
        let operation = format!("patching PVC {}", self.desired.name.pvc(ordinal));
        pvcs::write(self.ctx, self.desired, ordinal, uid, patch, operation).await
    }

    /// The delete also requires the PVC's version, because the disk may have got another member since
    /// the plan was made.
    async fn delete_pvc(&self, ordinal: u32, uid: &str, version: &str) -> Result<(), Error> {
        let pvc = self.desired.name.pvc(ordinal);
        let mut params = uid_precondition(uid);
        if let Some(conditions) = params.preconditions.as_mut().filter(|_| !mutant!(PvcDeletedByStalePlan)) {
            conditions.resource_version = Some(version.to_owned());
        }
        let deleted = self.pvcs().delete(&pvc, &params).await;
        ignore_not_found(deleted).map_err(Error::api(format!("deleting PVC {pvc}")))?;
        Ok(())
    }

    async fn retire_pvc(
        &self,
        ordinal: u32,
        uid: &str,
        version: &str,
        member: MemberId,
    ) -> Result<(), Error> {
        let labels = json!({ LABEL_RETIRED: member.to_string() });
        self.patch_pvc(ordinal, uid, json!({ "metadata": { "resourceVersion": version, "labels": labels } }))
            .await
    }

    /// The pod goes too: the StatefulSet controller does not watch PVCs, and would take minutes to create another one.
    async fn delete_unbound_pvc(&self, pvc: &UnboundPvc) -> Result<(), Error> {
        let unchanged =
            Preconditions { uid: Some(pvc.uid.clone()), resource_version: Some(pvc.version.clone()) };
        let deleted = self.pvcs().delete(&pvc.name, &DeleteParams::default().preconditions(unchanged)).await;
        let deleted = ignore_not_found(deleted).map_err(Error::api(format!("deleting PVC {}", pvc.name)))?;
        match self.observation.observed.pods.get(&pvc.ordinal) {
            Some(pod) if deleted.is_some() && !pod.has_started => {
                self.delete_pod(pvc.ordinal, &pod.uid, false).await
            }
            _ => Ok(()),
        }
    }

    async fn delete_pod(&self, ordinal: u32, uid: &str, force: bool) -> Result<(), Error> {
        let pod = self.desired.name.pod(ordinal);
        let params = if force { uid_precondition(uid).grace_period(0) } else { uid_precondition(uid) };
        let deleted = self.pods().delete(&pod, &params).await;
        ignore_not_found(deleted).map_err(Error::api(format!("deleting pod {pod}")))?;
        Ok(())
    }

    async fn evict(&self, ordinal: u32, uid: &str) -> Result<Outcome, Error> {
        // Kubernetes evicts no pod that several budgets select. Then no drain can take another voter at the same time either,
        // which is all that an eviction adds to the plan's own checks.
        let has_several_budgets = self.observation.observed.has_several_budgets(ordinal);
        inject!(SecondBudgetIgnored, has_several_budgets = false);
        if has_several_budgets || mutant!(RestartBypassesEviction) {
            return self.delete_pod(ordinal, uid, false).await.map(|()| Outcome::Done);
        }
        let pod = self.desired.name.pod(ordinal);
        // Written by hand: kube's own method names the options differently from the API, so that the
        // UID would be lost.
        let preconditions = (!mutant!(DeletesWithoutUid)).then(|| json!({ "uid": uid }));
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": { "name": pod, "namespace": self.desired.name.namespace },
            "deleteOptions": { "preconditions": preconditions },
        });
        let (pods, params) = (self.pods(), PostParams::default());
        let requested = pods.create_subresource::<Value, Value>("eviction", &pod, &params, &eviction);
        match ignore_not_found(requested.await) {
            Ok(_) => Ok(Outcome::Done),
            Err(kube::Error::Api(status)) if status.code == 429 => {
                Ok(Outcome::Blocked(format!("the disruption budget does not allow {pod} to restart now")))
            }
            Err(source) => Err(Error::Api { operation: format!("evicting pod {pod}"), source }),
        }
    }
}

/// Restricts a delete to this one object.
fn uid_precondition(uid: &str) -> DeleteParams {
    if mutant!(DeletesWithoutUid) {
        return DeleteParams::default();
    }
    DeleteParams::default().preconditions(Preconditions { uid: Some(uid.to_owned()), resource_version: None })
}
