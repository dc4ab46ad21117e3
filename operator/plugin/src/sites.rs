//! `kubectl synod admin site`, and the sites in `status`. docs: operate/sites.md.

use clap::{Args, Subcommand};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::json;

use super::kubectl::to_yaml;
use super::object::ClusterObject;
use super::{Cluster, PluginError, WAIT_TIMEOUT, poll_until};
use synod_operator::crd::{MemberRole, MemberStatus, Site, TlsMode};
use synod_operator::model::names::{
    ANNOTATION_NAMESPACE, ANNOTATION_PROMOTE_SITE, ANNOTATION_ROTATE, ClusterName, LABEL_CLUSTER,
    LABEL_MANAGED_BY, MANAGED_BY, site_of_pod,
};

#[derive(Debug, Subcommand)]
pub(super) enum SiteCommand {
    /// Print this site's certificate authority as the Secret that another site needs
    ///
    /// Pipe it into `kubectl --context OTHER apply --server-side -f -`. It has the CA's private key, so do not store it in Git.
    /// Repeat this for every other site when the CA is rotated.
    Ca(Ca),
    /// Make this site the primary one, whose spec is in force
    ///
    /// The primary site applies the list of sites, the backup, the settings, the retention, the queues and the schedules, and
    /// the leader moves to it. The log needs a quorum, but the former primary site may be gone.
    Promote(Cluster),
}

#[derive(Debug, Args)]
pub(super) struct Ca {
    #[command(flatten)]
    cluster: Cluster,

    /// The name of the other site's PaxosCluster, which need not exist yet
    #[arg(long = "for", value_name = "SITE")]
    site: String,
}

impl SiteCommand {
    pub(super) fn run(&self) -> Result<String, PluginError> {
        match self {
            SiteCommand::Ca(ca) => ca.run(),
            SiteCommand::Promote(cluster) => promote(cluster),
        }
    }
}

impl Ca {
    fn run(&self) -> Result<String, PluginError> {
        let object = self.cluster.object()?;
        let mode = object.spec()?.tls.mode;
        if mode != TlsMode::Managed {
            return Err(PluginError::Rejected(format!(
                "tls.mode is {mode:?}: the operator has no CA for this cluster"
            )));
        }
        let own = ClusterName::new(object.namespace(), object.name(), object.uid(), "");
        let secret: Secret = self.cluster.kubectl.json(&["get", "secret", &own.ca_secret()])?;
        let mut annotations = json!({ ANNOTATION_NAMESPACE: own.namespace });
        // Otherwise the other site would repeat the last rotation when it becomes primary.
        if let Some(rotation) = secret.annotations().get(ANNOTATION_ROTATE) {
            annotations[ANNOTATION_ROTATE] = rotation.as_str().into();
        }
        // With these labels, the other site's operator adopts the Secret.
        to_yaml(&json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "data": secret.data,
            "metadata": {
                "name": own.of_site(&self.site).ca_secret(), "namespace": own.namespace, "annotations": annotations,
                "labels": { LABEL_CLUSTER: self.site, LABEL_MANAGED_BY: MANAGED_BY },
            },
        }))
    }
}

fn is_primary(object: &ClusterObject) -> bool {
    object.status.sites.as_ref().is_some_and(|sites| sites.is_primary(object.uid()))
}

fn promote(cluster: &Cluster) -> Result<String, PluginError> {
    let (name, mut requested) = (&cluster.name, None);
    let promoted = poll_until(|| {
        let object = cluster.object()?;
        let Some(sites) = object.status.sites.as_ref().filter(|sites| sites.listed(name).is_some()) else {
            let why = format!("{name} is not in the list of sites of a log: {}", cluster.command("why"));
            return Err(PluginError::Rejected(why));
        };
        if is_primary(&object) {
            return Ok(Some(()));
        }
        // The status may have had an earlier term, for which the request is void.
        if requested.replace(sites.term) != Some(sites.term) {
            eprintln!("... asking the operator to take over from {}", sites.primary);
            cluster.annotate(ANNOTATION_PROMOTE_SITE, &sites.term.to_string())?;
        }
        Ok(None)
    })?;
    promoted.map(|()| format!("{name} is the primary site\n")).ok_or_else(|| {
        let (seconds, why) = (WAIT_TIMEOUT.as_secs(), cluster.command("why"));
        PluginError::Rejected(format!(
            "{name} is not primary after {seconds} s; the request stays until the log has a quorum: {why}"
        ))
    })
}

/// One line for each site, after a blank one; empty for a log without sites.
pub(super) fn describe(object: &ClusterObject) -> String {
    let status = &object.status;
    let Some(record) = &status.sites else { return String::new() };
    let line = |site: &Site| {
        let at_site =
            |member: &&MemberStatus| site_of_pod(&member.pod) == site.name && member.role != MemberRole::None;
        let members = status.members.iter().chain(&status.remote_members).filter(at_site);
        let voters = members.clone().filter(|member| member.role == MemberRole::Voter).count();
        let (healthy, total) = (members.clone().filter(|member| member.healthy).count(), members.count());
        let role = match record.listed(&site.name) {
            None => " (dropped)",
            Some(_) if site.name == record.primary => " (primary)",
            Some(_) => "",
        };
        let wanted = record.voters_of(&site.name);
        let change = if voters == wanted as usize { String::new() } else { format!(" instead of {wanted}") };
        let plural = if voters == 1 { "" } else { "s" };
        format!(
            "  {}{role}: {voters} voter{plural}{change}, {healthy} of {total} members healthy\n",
            site.name
        )
    };
    format!("\nSites:\n{}", record.all().map(line).collect::<String>())
}
