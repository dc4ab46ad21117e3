//! A site without a log finds the one that its spec names. It changes nothing until that log lists it.

use std::collections::BTreeMap;

use crate::crd::{OperationType, describe_sites};
use crate::model::sites::PodRef;
use crate::plan::{Blocker, BlockerKind, Decision, Step, View};
use crate::validate::SiteLayout;

/// Joins the log, or says why that is not possible.
pub(in crate::plan) fn join(own: &View<'_>) -> Decision {
    let (desired, observed) = (own.desired, own.observed);
    let Some(layout @ SiteLayout { log, wanted: Some(wanted), .. }) = &desired.sites else {
        return Decision::Wait(Blocker::new(BlockerKind::InvalidSpec, "spec.sites is invalid"), None);
    };
    let wait = |kind, why: String| Decision::wait(kind, why, OperationType::Join, None);
    let view = View::of_site(desired, observed);
    let Some(record) = observed.sites.record.as_ref().filter(|_| view.leader.is_some()) else {
        let Blocker { kind, message } = explain_missing_log(&view, layout);
        return wait(kind, message);
    };
    let name = &desired.name.name;
    let Some(sites) = record.sites.as_ref().filter(|sites| sites.listed(name).is_some()) else {
        let primary = record.sites.as_ref().map_or("that runs it", |sites| &sites.primary);
        let why = format!(
            "the log does not list the site {name}: add it to spec.sites of the PaxosCluster {primary}"
        );
        return wait(BlockerKind::NotListed, why);
    };
    let (in_force, wanted) = (describe_sites(&sites.list), describe_sites(wanted));
    if wanted != in_force {
        let why =
            format!("spec.sites.list is {wanted}, but the primary site {} has {in_force}", sites.primary);
        return wait(BlockerKind::SpecDiffers, why);
    }
    Decision::step(Step::JoinLog { cluster: *log }, OperationType::Join, None)
}

fn explain_missing_log(view: &View<'_>, layout: &SiteLayout) -> Blocker {
    let (desired, observed) = (view.desired, view.observed);
    if layout.others.is_empty() {
        let why = "a site joins an existing log, and spec.sites.list names no other site: to create or restore a log, remove \
                   spec.sites";
        return Blocker::new(BlockerKind::InvalidSpec, why);
    }
    if view.config.is_some() {
        let blocker =
            view.quorum_blocker().map_or("its record cannot be read".into(), |blocker| blocker.message);
        return Blocker::new(BlockerKind::SiteUnreachable, format!("the log was found, but {blocker}"));
    }
    if let Some((pod, found)) = observed.all_reports().find_map(|(pod, report)| Some((pod, report.cluster?)))
        && found != layout.log
    {
        let why =
            format!("spec.sites.logId is {}, but {} has the log {found}", layout.log, desired.pod_name(pod));
        return Blocker::new(BlockerKind::InvalidSpec, why);
    }
    let why =
        view.unreachable_sites(|_| true).unwrap_or_else(|| "no member of another site has a log".into());
    Blocker::new(BlockerKind::SiteUnreachable, why)
}

impl View<'_> {
    /// Why the operator does not reach the remote pods that `matters` selects by name, with one pod for each site.
    pub(crate) fn unreachable_sites(&self, matters: impl Fn(&str) -> bool) -> Option<String> {
        let mut reasons = BTreeMap::new();
        for (pod, why) in &self.observed.sites.unreachable {
            let name = self.desired.pod_name(PodRef::Remote(*pod));
            if matters(&name) {
                reasons.entry(pod.site).or_insert_with(|| format!("{name}: {why}"));
            }
        }
        (!reasons.is_empty()).then(|| Vec::from_iter(reasons.into_values()).join("; "))
    }
}
