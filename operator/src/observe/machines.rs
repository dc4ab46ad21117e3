//! Asks the leader about the application's state machines. No step depends on the answer, so a failure never fails the reconcile.

use synod_proto::v1::ListMachinesResponse;
use tracing::debug;

use super::Observation;
use crate::context::Context;
use crate::members::{MemberError, MemberRequest, MemberResponse};
use crate::plan::View;
use crate::validate::Desired;

impl Observation {
    /// Adds the leader's list of machines, if there is a leader and it answers.
    pub(crate) async fn add_machines(&mut self, ctx: &Context, desired: &Desired) {
        let Some((leader, _)) = View::new(desired, &self.observed).leader else { return };
        self.observed.machines = match self.send(ctx, desired, leader, MemberRequest::ListMachines).await {
            Ok(MemberResponse::Machines(machines)) => Some(machines),
            Ok(_) => None,
            // A member of version 0.5.0 knows of no machine.
            Err(MemberError::Rejected { code: tonic::Code::Unimplemented, .. }) => {
                Some(ListMachinesResponse::default())
            }
            Err(error) => {
                debug!(%error, "the leader has not listed the state machines");
                None
            }
        };
    }
}
