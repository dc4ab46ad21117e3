//! Commands that change a cluster. Each only asks the operator, by an annotation or as `kubectl rollout` does.

use clap::Args;
use serde_json::{Value, json};

use super::{Asked, Cluster, PluginError, WAIT_TIMEOUT, awaited};
use crate::model::names::{ANNOTATION_REPLACE, ANNOTATION_ROTATE, ANNOTATION_TRANSFER};

#[derive(Debug, Args)]
pub(super) struct Transfer {
    #[command(flatten)]
    asked: Asked,

    /// The pod that shall lead; without it, a member that keeps up
    #[arg(long, value_name = "POD")]
    to: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Replace {
    #[command(flatten)]
    cluster: Cluster,

    /// The member's pod, or its id as `kubectl synod members` shows it
    member: String,
}

impl Transfer {
    /// Names the current leadership in an annotation, and waits until another one has begun. There is nothing to do if
    /// the chosen pod leads.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let cluster = &self.asked.cluster;
        let status = cluster.leader_says("status")?;
        let leads =
            |pod: &str| Ok(self.asked.output.of(|| format!("{pod} leads\n"), &json!({ "leader": pod })));
        if let Some(to) = self.to.as_deref().filter(|to| status["leader_name"] == **to) {
            return leads(to);
        }
        let (leader, asked) = request(&status, self.to.as_deref()).map_err(PluginError::Refused)?;
        cluster.annotate(ANNOTATION_TRANSFER, &asked)?;
        let next = awaited(|| {
            let now = cluster.leader_says("status")?;
            let is_another =
                now["leader_ballot"].is_string() && now["leader_ballot"] != status["leader_ballot"];
            Ok(is_another.then(|| now["leader_name"].as_str().unwrap_or("another member").to_owned()))
        })?;
        match (next, &self.to) {
            (Some(next), Some(to)) if next != *to => Err(PluginError::Refused(format!(
                "{next} leads now, not {to}: ask again if {to} still should"
            ))),
            (Some(next), _) => leads(&next),
            (None, _) => Err(PluginError::Refused(format!(
                "{leader} still leads after {} s; the operator hands over when it can: {}",
                WAIT_TIMEOUT.as_secs(),
                cluster.command("why")
            ))),
        }
    }
}

/// The leader's pod, and the annotation that ends its leadership.
fn request(status: &Value, to: Option<&str>) -> Result<(String, String), String> {
    let (Some(leader), Some(ballot)) = (status["leader_name"].as_str(), status["leader_ballot"].as_str())
    else {
        return Err("no member leads now: there is nothing to hand over".into());
    };
    let members = status["members"].as_array().cloned().unwrap_or_default();
    let others = members.iter().filter(|m| m["voter"] == true && m["name"] != leader);
    let names: Vec<&str> = others.filter_map(|m| m["name"].as_str()).collect();
    match to {
        Some(pod) if !names.contains(&pod) => {
            Err(format!("{pod} cannot lead: choose one of {}", names.join(", ")))
        }
        None if names.is_empty() => Err(format!("no member but {leader} votes: none could lead")),
        Some(pod) => Ok((leader.to_owned(), format!("{ballot}/{pod}"))),
        None => Ok((leader.to_owned(), ballot.to_owned())),
    }
}

/// Starts a rolling restart.
pub(super) fn restart(cluster: &Cluster) -> Result<String, PluginError> {
    cluster.object()?;
    // The operator rolls what it finds outdated, also if it did not change the pod template itself.
    cluster.kubectl.run(&["rollout", "restart", &format!("statefulset/{}", cluster.name)])?;
    Ok(format!("one pod restarts after the other; what it waits for: {}\n", cluster.command("why")))
}

impl Replace {
    /// Declares a member lost.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let object = self.cluster.object()?;
        let (pod, member) = named(&object["status"], &self.member).map_err(PluginError::Refused)?;
        let before = object["metadata"]["annotations"][ANNOTATION_REPLACE].as_str().unwrap_or_default();
        self.cluster.annotate(ANNOTATION_REPLACE, &with_another(before, &member))?;
        Ok(format!(
            "the member of {pod} ({member}) will be replaced; what it waits for: {}\n",
            self.cluster.command("why")
        ))
    }
}

/// Largest number of members in one annotation: more than a log has.
const MOST_LISTED: usize = 16;

/// A list of members with one more. Earlier requests stay, since they may not be carried out yet.
fn with_another(listed: &str, member: &str) -> String {
    let earlier = listed.split(',').map(str::trim).filter(|id| !id.is_empty() && *id != member);
    let mut all: Vec<&str> = earlier.chain([member]).collect();
    all.drain(..all.len().saturating_sub(MOST_LISTED));
    all.join(",")
}

/// The pod and the id of a member, given one of them.
fn named(status: &Value, wanted: &str) -> Result<(String, String), String> {
    let members = status["members"].as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all: Vec<_> = members.iter().map(|m| (text(&m["pod"]), text(&m["memberId"]))).collect();
    let names = all.iter().map(|(pod, _)| pod.as_str()).collect::<Vec<_>>().join(", ");
    let found = all.iter().find(|(pod, member)| !member.is_empty() && (pod == wanted || member == wanted));
    found.cloned().ok_or_else(|| format!("no member is called {wanted}: choose one of {names}"))
}

/// Asks for a new certificate authority.
pub(super) fn rotate(cluster: &Cluster) -> Result<String, PluginError> {
    let object = cluster.object()?;
    let mode = object["spec"]["tls"]["mode"].as_str().unwrap_or("Managed");
    if mode != "Managed" {
        let why = format!("tls.mode is {mode}: the operator issues no certificates for this cluster");
        return Err(PluginError::Refused(why));
    }
    let now = k8s_openapi::jiff::Timestamp::now().as_second();
    cluster.annotate(ANNOTATION_ROTATE, &now.to_string())?;
    Ok("new certificates will be issued within a minute; no pod restarts\n".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::observed::Transfer as Asked;

    fn status() -> Value {
        let member = |name: &str, voter: bool| json!({ "name": name, "voter": voter });
        json!({
            "leader_name": "shop-0", "leader_ballot": "3.00000000000000a1",
            "members": [member("shop-0", true), member("shop-1", true), member("shop-2", false)],
        })
    }

    #[test]
    fn a_request_to_replace_keeps_those_before() {
        assert_eq!(with_another("", "a1"), "a1");
        assert_eq!(with_another("a1, b2", "c3"), "a1,b2,c3");
        assert_eq!(with_another("a1,b2", "a1"), "b2,a1");
        let many = (0..20).fold(String::new(), |all, id| with_another(&all, &id.to_string()));
        assert_eq!((many.split(',').count(), many.ends_with(",19")), (MOST_LISTED, true));
    }

    #[test]
    fn a_transfer_names_the_leadership_that_ends() {
        let (leader, asked) = request(&status(), Some("shop-1")).unwrap();
        let understood: Asked = asked.parse().unwrap();
        assert_eq!(
            (leader.as_str(), understood.ballot.round, understood.ballot.member.0),
            ("shop-0", 3, 0xa1)
        );
        assert_eq!(understood.to.as_deref(), Some("shop-1"));
        assert!(request(&status(), None).unwrap().1.parse::<Asked>().unwrap().to.is_none());
        for (to, why) in [("shop-2", "shop-1"), ("x", "shop-1")] {
            assert!(request(&status(), Some(to)).unwrap_err().contains(why), "{to}");
        }
        assert!(request(&json!({}), None).unwrap_err().contains("no member leads"));
    }

    #[test]
    fn a_member_is_found_by_its_pod_and_by_its_id() {
        let status = json!({ "members": [{ "pod": "shop-0", "memberId": "a1" }, { "pod": "shop-1" }] });
        let first = Ok(("shop-0".to_owned(), "a1".to_owned()));
        assert_eq!((named(&status, "shop-0"), named(&status, "a1")), (first.clone(), first));
        assert!(named(&status, "").is_err() && named(&status, "shop-1").is_err());
    }
}
