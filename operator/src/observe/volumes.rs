//! Asks the members what their volumes contain. That reads their disks, so it is done only before a volume is given up.

use futures::future::join_all;

use super::Observation;
use crate::context::Context;
use crate::members::{MemberRequest, MemberResponse};
use crate::model::sites::PodRef;
use crate::plan::View;
use crate::validate::Desired;

impl Observation {
    /// Adds the reports of the members that respond, during a scale-down or a storage migration, and before a site
    /// gives up a vote.
    pub(crate) async fn add_volumes(&mut self, ctx: &Context, desired: &Desired) {
        let view = View::new(desired, &self.observed);
        let is_scaling_down = (1..view.size()).contains(&desired.replicas);
        if !is_scaling_down && view.ordinals_to_migrate().is_empty() && !view.may_give_up_a_vote() {
            return;
        }
        let this = &*self;
        let query = |pod: PodRef| async move {
            match this.send(ctx, desired, pod, MemberRequest::InspectVolume).await {
                Ok(MemberResponse::Volume(report)) => Some((pod, report)),
                _ => None,
            }
        };
        let pods: Vec<PodRef> = this.observed.all_reports().map(|(pod, _)| pod).collect();
        for (pod, report) in join_all(pods.into_iter().map(query)).await.into_iter().flatten() {
            match pod {
                PodRef::Own(ordinal) => drop(self.observed.volumes.insert(ordinal, report)),
                PodRef::Remote(pod) => {
                    self.observed.sites.members.entry(pod).and_modify(|member| member.volume = Some(report));
                }
            }
        }
    }
}
