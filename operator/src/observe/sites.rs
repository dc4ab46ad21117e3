//! Queries the members at the other sites, and then reads the log's record of its sites. A log without sites causes no request.

use std::collections::BTreeSet;

use futures::future::join_all;
use kube::ResourceExt;
use synod_proto::admin::v1::DeclarationResult;
use tracing::debug;

use super::Observation;
use super::members::query_member;
use crate::context::Context;
use crate::crd::PaxosCluster;
use crate::members::{MemberRequest, MemberResponse, job_declarations, remote_target};
use crate::model::names::ANNOTATION_PROMOTE_SITE;
use crate::model::observation::RemoteMember;
use crate::model::report::MemberState;
use crate::model::sites::{LogRecord, RemotePod};
use crate::plan::{View, changes};
use crate::validate::Desired;

impl Observation {
    pub(super) async fn add_sites(&mut self, ctx: &Context, cluster: &PaxosCluster, desired: &Desired) {
        let promotion = cluster.annotations().get(ANNOTATION_PROMOTE_SITE);
        self.observed.sites.promotion = promotion.and_then(|term| term.trim().parse().ok());
        if let Some(layout) = &desired.sites {
            let expected: BTreeSet<RemotePod> = layout.expected_pods().collect();
            self.query_remote(ctx, desired, &expected).await;
            // The configuration may have members that the status does not list yet.
            let view = View::of_site(desired, &self.observed);
            let configured = view.remote_members().filter_map(|member| layout.remote_pod(&member.name));
            let unexpected = configured.filter(|pod| !expected.contains(pod)).collect();
            self.query_remote(ctx, desired, &unexpected).await;
        }
        self.observed.sites.record = self.read_record(ctx, desired).await;
    }

    async fn query_remote(&mut self, ctx: &Context, desired: &Desired, pods: &BTreeSet<RemotePod>) {
        let access = &self.access;
        let requests = pods.iter().map(|&pod| async move {
            (pod, query_member(ctx, access, |trust| remote_target(desired, pod, access, trust)).await)
        });
        let sites = &mut self.observed.sites;
        for (pod, response) in join_all(requests).await {
            match response {
                Ok(report) => {
                    drop(sites.members.insert(pod, RemoteMember { report, backup: None, volume: None }))
                }
                Err(Some(error)) => drop(sites.unreachable.insert(pod, error.to_string())),
                Err(None) => {
                    drop(sites.unreachable.insert(pod, "the operator has no certificate for it".into()))
                }
            }
        }
    }

    async fn read_record(&self, ctx: &Context, desired: &Desired) -> Option<LogRecord> {
        let view = View::of_site(desired, &self.observed);
        // Members with other names show that the log has sites, even if this site has lost both its spec and its status.
        if desired.sites.is_none() && view.remote_members().next().is_none() {
            return None;
        }
        let cluster = view.cluster?;
        // The read is linearizable at a follower too.
        let follower = self.observed.all_reports().find(|(_, report)| {
            report.cluster == Some(cluster) && report.state == MemberState::Active && report.leader.is_some()
        });
        let (via, _) = view.leader.or(follower)?;
        let request = MemberRequest::CheckJobs(job_declarations(cluster, &desired.spec));
        let log = match self.send(ctx, desired, via, request).await {
            Ok(MemberResponse::Jobs(log)) => log,
            response => {
                debug!(?response, "the record of the sites was not read");
                return None;
            }
        };
        let encoded = log.record?;
        let (sites, limits) = changes::read_sites(&encoded, cluster).ok()?;
        let (differing_queues, differing_schedules) = (differing(log.queues), differing(log.schedules));
        Some(LogRecord { encoded, sites, limits, differing_queues, differing_schedules })
    }
}

fn differing(results: Vec<DeclarationResult>) -> Vec<String> {
    results.into_iter().filter(|result| !result.is_current).map(|result| result.name).collect()
}
