//! Queries the members' status.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use crate::context::Context;
use crate::members::{Access, Target, target};
use crate::members::{MemberError, MemberRequest, MemberResponse};
use crate::model::observation::ObservedPod;
use crate::model::report::{Report, Trust};
use crate::validate::Desired;

/// What the members reported, by ordinal. [`crate::model::observation::Observed`] describes the fields.
#[derive(Default)]
pub(super) struct StatusReports {
    pub(super) reports: BTreeMap<u32, Report>,
    pub(super) unreachable: BTreeMap<u32, String>,
    pub(super) disk_full: BTreeSet<u32>,
}

/// Queries the members of all pods in parallel.
pub(super) async fn query_all(
    ctx: &Context,
    desired: &Desired,
    pods: &BTreeMap<u32, ObservedPod>,
    access: &Access,
) -> StatusReports {
    let requests = pods.iter().map(|(ordinal, pod)| async move {
        (*ordinal, query_member(ctx, access, |trust| target(desired, *ordinal, pod, access, trust)).await)
    });
    let mut responses = StatusReports::default();
    for (ordinal, response) in join_all(requests).await {
        match response {
            Ok(report) => drop(responses.reports.insert(ordinal, report)),
            Err(None) if matches!(access, Access::NotYet) && pods[&ordinal].ip.is_some() => {
                responses
                    .unreachable
                    .insert(ordinal, "the operator has no certificate for it yet".to_owned());
            }
            Err(None) => drop(responses.unreachable.insert(ordinal, "it has no address yet".to_owned())),
            Err(Some(error)) => {
                responses.disk_full.extend(matches!(error, MemberError::DiskFull).then_some(ordinal));
                responses.unreachable.insert(ordinal, error.to_string());
            }
        }
    }
    responses
}

/// Queries one member, trying each set of credentials in turn. The error is `None` if it has no address yet.
pub(super) async fn query_member(
    ctx: &Context,
    access: &Access,
    target: impl Fn(Trust) -> Option<Target>,
) -> Result<Report, Option<MemberError>> {
    let trusts: Vec<Trust> = match access {
        Access::Tls(candidates) => candidates.iter().map(|w| w.trust).collect(),
        Access::Plain | Access::NotYet => vec![Trust::Newest],
    };
    let mut last = None;
    for trust in trusts {
        let Some(target) = target(trust) else { break };
        last = Some(match ctx.members.send(&target, MemberRequest::Status).await {
            Ok(MemberResponse::Report(report)) => return Ok(Report { trust, ..*report }),
            Ok(_) => MemberError::Malformed("it is not a status report".to_owned()),
            // It has accepted these credentials.
            Err(full @ MemberError::DiskFull) => return Err(Some(full)),
            Err(error) => error,
        });
    }
    Err(last)
}
