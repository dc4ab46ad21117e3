//! Asks the members what their volumes contain. That reads their disks, so it is done only before a volume is given up.

use futures::future::join_all;

use super::Observation;
use crate::context::Context;
use crate::members::{MemberRequest, MemberResponse};
use crate::plan::View;
use crate::validate::Desired;

impl Observation {
    /// Adds the reports of the members that respond, during a scale-down or a storage migration.
    pub(crate) async fn add_volumes(&mut self, ctx: &Context, desired: &Desired) {
        let view = View::new(desired, &self.observed);
        let is_scaling_down = (1..view.size()).contains(&desired.replicas);
        if !is_scaling_down && view.ordinals_to_migrate().is_empty() {
            return;
        }
        let this = &*self;
        let query = |ordinal: u32| async move {
            match this.send(ctx, desired, ordinal, MemberRequest::InspectVolume).await {
                Ok(MemberResponse::Volume(report)) => Some((ordinal, report)),
                _ => None,
            }
        };
        let reports = join_all(this.observed.reports.keys().copied().map(query)).await;
        self.observed.volumes = reports.into_iter().flatten().collect();
    }
}
