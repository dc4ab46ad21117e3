//! Commands that change a cluster. Each only makes a request to the operator, by an annotation or as `kubectl rollout` does.

use clap::Args;
use serde_json::{Value, json};

use super::{Cluster, ClusterArgs, PluginError, WAIT_TIMEOUT, poll_until};
use synod_operator::crd::{MemberStatus, TlsMode};
use synod_operator::model::names::{ANNOTATION_REPLACE, ANNOTATION_ROTATE, ANNOTATION_TRANSFER};

#[derive(Debug, Args)]
pub(super) struct Transfer {
    #[command(flatten)]
    args: ClusterArgs,

    /// The pod that should lead [default: a voter that is caught up]
    #[arg(long, value_name = "POD")]
    to: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Replace {
    #[command(flatten)]
    cluster: Cluster,

    /// The member's pod, or its id as `kubectl synod admin members` shows it
    member: String,
}

impl Transfer {
    /// Writes the current ballot to an annotation, and waits until it changes. Does nothing if the chosen pod already leads.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        let status = cluster.query_leader("status")?;
        let leads =
            |pod: &str| Ok(self.args.output.render(|| format!("{pod} leads\n"), &json!({ "leader": pod })));
        if let Some(to) = self.to.as_deref().filter(|to| leader_name(&status) == Some(to)) {
            return leads(to);
        }
        let (leader, annotation) =
            transfer_request(&status, self.to.as_deref()).map_err(PluginError::Rejected)?;
        cluster.annotate(ANNOTATION_TRANSFER, &annotation)?;
        let next = poll_until(|| {
            let now = cluster.query_leader("status")?;
            let is_another =
                now["leader_ballot"].is_object() && now["leader_ballot"] != status["leader_ballot"];
            Ok(is_another.then(|| leader_name(&now).unwrap_or("another member").to_owned()))
        })?;
        match (next, &self.to) {
            (Some(next), Some(to)) if next != *to => Err(PluginError::Rejected(format!(
                "{next} leads now, not {to}: run the command again to transfer to {to}"
            ))),
            (Some(next), _) => leads(&next),
            (None, _) => Err(PluginError::Rejected(format!(
                "{leader} still leads after {} s; the operator transfers leadership when it can: {}",
                WAIT_TIMEOUT.as_secs(),
                cluster.command("why")
            ))),
        }
    }
}

fn leader_name(status: &Value) -> Option<&str> {
    let members = status["configuration"]["members"].as_array()?;
    members.iter().find(|member| member["member"] == status["leader"])?["name"].as_str()
}

/// The leader's ballot as `ROUND.MEMBER`.
fn leader_ballot(status: &Value) -> Option<String> {
    let ballot = &status["leader_ballot"];
    Some(format!("{}.{}", ballot["round"], ballot["member"].as_str()?))
}

/// The leader's pod, and the value of the annotation that requests the transfer.
fn transfer_request(status: &Value, to: Option<&str>) -> Result<(String, String), String> {
    let (Some(leader), Some(ballot)) = (leader_name(status), leader_ballot(status)) else {
        return Err("no member leads now: there is no leadership to transfer".into());
    };
    let members = status["configuration"]["members"].as_array().cloned().unwrap_or_default();
    let others = members.iter().filter(|m| m["voter"] == true && m["name"] != leader);
    let names: Vec<&str> = others.filter_map(|m| m["name"].as_str()).collect();
    match to {
        Some(pod) if !names.contains(&pod) => {
            Err(format!("{pod} cannot lead: choose one of {}", names.join(", ")))
        }
        None if names.is_empty() => Err(format!("no member but {leader} votes: none could lead")),
        Some(pod) => Ok((leader.to_owned(), format!("{ballot}/{pod}"))),
        None => Ok((leader.to_owned(), ballot)),
    }
}

/// Starts a rolling restart.
pub(super) fn restart(cluster: &Cluster) -> Result<String, PluginError> {
    cluster.object()?;
    // The operator rolls outdated pods, whoever changed the pod template.
    cluster.kubectl.run(&["rollout", "restart", &format!("statefulset/{}", cluster.name)])?;
    Ok(format!("the pods restart one at a time; for progress: {}\n", cluster.command("why")))
}

impl Replace {
    /// Declares a member lost.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let object = self.cluster.object()?;
        let (pod, member) =
            find_member(&object.status.members, &self.member).map_err(PluginError::Rejected)?;
        let before = object.annotation(ANNOTATION_REPLACE).unwrap_or_default();
        self.cluster.annotate(ANNOTATION_REPLACE, &append_member(before, &member))?;
        Ok(format!(
            "the member of {pod} ({member}) will be replaced; for progress: {}\n",
            self.cluster.command("why")
        ))
    }
}

/// Maximum number of members in one annotation: more than a log has.
const MAX_MEMBERS_PER_ANNOTATION: usize = 16;

/// Adds a member to a list. Earlier requests stay, since they may still be pending.
fn append_member(listed: &str, member: &str) -> String {
    let earlier = listed.split(',').map(str::trim).filter(|id| !id.is_empty() && *id != member);
    let mut all: Vec<&str> = earlier.chain([member]).collect();
    all.drain(..all.len().saturating_sub(MAX_MEMBERS_PER_ANNOTATION));
    all.join(",")
}

/// The pod and the id of a member, given one of them.
fn find_member(members: &[MemberStatus], wanted: &str) -> Result<(String, String), String> {
    let mut identified =
        members.iter().filter_map(|member| Some((member.pod.clone(), member.member_id.clone()?)));
    identified.find(|(pod, id)| pod == wanted || id == wanted).ok_or_else(|| {
        let pods = Vec::from_iter(members.iter().map(|member| member.pod.as_str()));
        format!("no member is called {wanted}: choose one of {}", pods.join(", "))
    })
}

/// Requests a new certificate authority.
pub(super) fn rotate_ca(cluster: &Cluster) -> Result<String, PluginError> {
    let mode = cluster.object()?.spec()?.tls.mode;
    if mode != TlsMode::Managed {
        let why = format!("tls.mode is {mode:?}: the operator issues no certificates for this cluster");
        return Err(PluginError::Rejected(why));
    }
    let now = k8s_openapi::jiff::Timestamp::now().as_second();
    cluster.annotate(ANNOTATION_ROTATE, &now.to_string())?;
    Ok("new certificates will be issued within a minute; no pod restarts\n".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_operator::model::observation::Transfer as TransferRequest;

    fn status() -> Value {
        let leader = "00000000000000a1";
        json!({
            "leader": leader, "leader_ballot": { "round": 3, "member": leader },
            "configuration": { "members": [
                { "member": leader, "name": "shop-0", "voter": true },
                { "member": "00000000000000a2", "name": "shop-1", "voter": true },
                { "member": "00000000000000a3", "name": "shop-2", "voter": false },
            ] },
        })
    }

    #[test]
    fn replace_keeps_earlier_requests() {
        assert_eq!(append_member("", "a1"), "a1");
        assert_eq!(append_member("a1, b2", "c3"), "a1,b2,c3");
        assert_eq!(append_member("a1,b2", "a1"), "b2,a1");
        let many = (0..20).fold(String::new(), |all, id| append_member(&all, &id.to_string()));
        assert_eq!((many.split(',').count(), many.ends_with(",19")), (MAX_MEMBERS_PER_ANNOTATION, true));
    }

    #[test]
    fn transfer_request_names_the_current_ballot() {
        let (leader, annotation) = transfer_request(&status(), Some("shop-1")).unwrap();
        let parsed: TransferRequest = annotation.parse().unwrap();
        assert_eq!((leader.as_str(), parsed.ballot.round, parsed.ballot.member.0), ("shop-0", 3, 0xa1));
        assert_eq!(parsed.to.as_deref(), Some("shop-1"));
        assert!(
            transfer_request(&status(), None).unwrap().1.parse::<TransferRequest>().unwrap().to.is_none()
        );
        for (to, why) in [("shop-2", "shop-1"), ("x", "shop-1")] {
            assert!(transfer_request(&status(), Some(to)).unwrap_err().contains(why), "{to}");
        }
        assert!(transfer_request(&json!({}), None).unwrap_err().contains("no member leads"));
    }

    #[test]
    fn member_is_found_by_its_pod_and_by_its_id() {
        let members = json!([{ "pod": "shop-0", "memberId": "a1" }, { "pod": "shop-1" }]);
        let status: Vec<MemberStatus> = serde_json::from_value(members).unwrap();
        let first = Ok(("shop-0".to_owned(), "a1".to_owned()));
        assert_eq!((find_member(&status, "shop-0"), find_member(&status, "a1")), (first.clone(), first));
        assert!(find_member(&status, "").is_err() && find_member(&status, "shop-1").is_err());
    }
}
