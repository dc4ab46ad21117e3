//! `kubectl synod admin promote`: an unplanned failover, to a standby or to a restore that waits for its source.

use clap::Args;

use super::member::{Member, Phase};
use super::reject;
use super::watch::describe_position;
use crate::object::ClusterObject;
use crate::{Cluster, ClusterArgs, PluginError, RESOURCE};
use synod_operator::crd::{RestorePhase, RestoreStatus};
use synod_operator::model::names::{ANNOTATION_FORCE_TAKEOVER, ANNOTATION_SUCCESSOR};

/// The reason of a restore whose source has handed over to another log.
const SUPERSEDED: &str = "Superseded";

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    args: ClusterArgs,

    /// Take over, and lose what the source has not archived. Without it, the command only says what would happen
    #[arg(long)]
    force: bool,

    /// The context of the kubeconfig in which to look for the source, to stop it [default: as --context]
    #[arg(long, value_name = "CONTEXT")]
    source_context: Option<String>,
}

impl Promote {
    /// Runs the command. If it is interrupted, running it again continues.
    pub(crate) fn run(&self) -> Result<String, PluginError> {
        let (cluster, name) = (&self.args.cluster, &self.args.cluster.name);
        let mut object = cluster.object()?;
        if object.spec()?.restore_from.is_some() && !object.has_log() {
            object = cluster.watch(|object| {
                // A standby that replaces one which was lost after the commit finds its source superseded.
                let restore = object.restore();
                object.has_log()
                    || restore.reason == SUPERSEDED && restore.source_cluster_id.is_some()
                    || matches!(restore.phase, RestorePhase::Following | RestorePhase::WaitingForSource)
            })?;
        }
        let restore = object.restore();
        let successor = restore.new_cluster_id.as_str();
        let was_forced =
            object.annotation(ANNOTATION_FORCE_TAKEOVER).unwrap_or_default().starts_with(successor);
        if successor.is_empty() || object.has_log() && !(was_forced && self.force) {
            return reject(format!(
                "{name} is not a standby, and waits for no source: there is nothing to promote"
            ));
        }
        let found = self.find_source(&restore);
        let source = found
            .as_ref()
            .filter(|found| found.has_leader)
            .and_then(|found| Member::find(&found.cluster).ok());
        let source = source.filter(|member| restore.source_cluster_id.as_ref() == Some(&member.log));
        if !object.has_log() {
            eprint!(
                "{}",
                describe_risks(&object, source.as_ref().map(|source| &source.cluster), found.is_some())?
            );
            if restore.reason == SUPERSEDED {
                eprintln!(
                    "warning: the source has handed over to another log. If that one exists, it is not stopped, and {name} lacks its entries"
                );
            }
            if !self.force {
                return reject(format!(
                    "nothing is changed. To take over: {} --force",
                    cluster.command("admin promote")
                ));
            }
            source.iter().try_for_each(|source| drain(source, successor))?;
            cluster.force_takeover(&object)?;
        }
        let promoted = cluster.watch(ClusterObject::has_log)?;
        source.iter().for_each(|source| demote(source, &promoted.restore()));
        found.iter().for_each(|found| record_successor(&found.cluster, &promoted.restore()));
        cluster.revert_restore_from(&promoted)?;
        cluster.watch_restore(self.args.output)
    }

    /// The PaxosCluster of the very log that is restored, if it can be read.
    fn find_source(&self, restore: &RestoreStatus) -> Option<Source> {
        // The directory of the archives ends in NAMESPACE/NAME.
        let mut path = restore.source.rsplit('/');
        let name = path.next()?.to_owned();
        let kubectl = self.args.cluster.kubectl.elsewhere(path.next(), self.source_context.as_deref());
        let found = kubectl
            .find::<ClusterObject>(RESOURCE, &name)
            .inspect_err(|error| eprintln!("warning: cannot look for the source: {error}"));
        let status = found.ok()??.status;
        let source = Source { cluster: Cluster { name, kubectl }, has_leader: status.leader.is_some() };
        (status.cluster_id == restore.source_cluster_id).then_some(source)
    }
}

/// The PaxosCluster whose log is replaced.
struct Source {
    cluster: Cluster,
    has_leader: bool,
}

fn restored_index(restore: &RestoreStatus) -> i64 {
    restore.progress.as_ref().map_or(0, |progress| progress.index)
}

/// Has the source's operator demote it as soon as it has a leader.
fn record_successor(source: &Cluster, restore: &RestoreStatus) {
    let index = restored_index(restore);
    let takeover = format!(
        "{}/{}/{index}",
        restore.source_cluster_id.as_deref().unwrap_or_default(),
        restore.new_cluster_id
    );
    if let Err(error) = source.annotate(ANNOTATION_SUCCESSOR, &takeover) {
        eprintln!(
            "warning: cannot annotate {} with {ANNOTATION_SUCCESSOR}={takeover}: {error}",
            source.label()
        );
    }
}

/// Tries to stop the source's appends and to archive the rest, so that nothing is lost after all. Fails only if the source has
/// another successor.
fn drain(source: &Member, successor: &str) -> Result<(), PluginError> {
    let (cluster, name) = (&source.cluster, &source.cluster.name);
    let before = source.demotion(&["status"]).unwrap_or_default();
    match before.phase {
        None => match source.demotion(&["prepare", "--successor", successor]) {
            Ok(_) => {
                eprintln!("... {name} accepts no more appends; if this is interrupted, run the command again")
            }
            Err(error) => eprintln!("warning: cannot stop {name}: {error}"),
        },
        Some(_) if before.successor() == successor => {}
        Some(Phase::Prepared) => {
            return reject(format!(
                "{name} is switching over to another standby: first run `{} --abort`",
                cluster.command("admin switchover")
            ));
        }
        Some(_) => eprintln!(
            "warning: {name} is demoted for the log {}, which is not stopped if it exists",
            before.successor()
        ),
    }
    match source.flush() {
        Ok(index) => eprintln!("... {name} has archived every entry up to index {index}"),
        Err(error) => eprintln!("warning: {name} cannot archive its newest entries: {error}"),
    }
    Ok(())
}

/// Records the takeover in the source's log, and reports what only the source has.
fn demote(source: &Member, restore: &RestoreStatus) {
    let (name, index) = (&source.cluster.name, restored_index(restore).to_string());
    match source.demotion(&["force", "--successor", &restore.new_cluster_id, "--index", &index]) {
        Ok(demotion) => match demotion.only_here() {
            Some(entries) => eprintln!("warning: {name} is demoted, and only it has its {entries}"),
            None => eprintln!("... {name} is demoted, and no entry is lost"),
        },
        Err(error) => eprintln!("warning: {name} may still accept appends: {error}"),
    }
}

/// What a promotion may lose, whether it stops the source, and what the new log will lack.
fn describe_risks(
    object: &ClusterObject,
    reachable_source: Option<&Cluster>,
    has_source_object: bool,
) -> Result<String, PluginError> {
    let (name, spec, restore) = (object.name(), object.spec()?, &object.restore());
    let mut lines = vec![format!(
        "{name} has replayed the log {}{}, and will read the rest of its archive. What the source has not archived is lost: its last \
         seconds, or everything since its backup began to fail.",
        restore.source_cluster_id.as_deref().unwrap_or_default(),
        describe_position(restore)
    )];
    let silence = restore.source_silence_seconds;
    lines.extend(silence.map(|seconds| {
        format!(
            "The archive has not changed for at least {seconds} s; a running source writes to it each minute."
        )
    }));
    let from = spec.restore_from.unwrap_or_default();
    let has_own_key = spec.backup.as_ref().is_some_and(|backup| backup.access.encryption.is_some());
    let is_encrypted = from.access.encryption.is_some() || from.url.is_none() && has_own_key;
    lines.push(match reachable_source {
        Some(source) => format!("The source {} runs, and will be demoted. `kubectl synod admin switchover` would be sure to lose nothing.", source.name),
        None if has_source_object => "The source is not reachable. Its operator will demote it when it returns.".into(),
        None if is_encrypted => "The source is not reachable. If it runs, it accepts appends until it finds the marker in its archive.".into(),
        None => "warning: the source is not reachable, and will NOT be stopped, because its archive is not encrypted. If it runs, \
                 both logs accept appends."
            .into(),
    });
    if spec.backup.is_none() {
        lines.push(format!("warning: {name} has no backup: set spec.backup"));
    }
    if spec.access.is_none_or(|access| access.grants.is_empty()) {
        lines.push(format!(
            "warning: {name} has no grants: remote clients, if you have any, need spec.access"
        ));
    }
    Ok(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::object::example;

    use super::*;

    #[test]
    fn risks_say_whether_the_source_stops_and_what_the_result_lacks() {
        let risks = |spec: &Value| describe_risks(&example(json!({ "spec": spec })), None, false).unwrap();
        let bare = risks(&json!({ "restoreFrom": { "url": "s3://b" } }));
        assert!(
            ["NOT be stopped", "no backup", "no grants"].iter().all(|part| bare.contains(part)),
            "{bare}"
        );
        let mut spec = json!({
            "backup": { "url": "s3://b", "encryption": { "secretName": "keys" } },
            "access": { "grants": [{ "name": "web", "allow": ["read"] }] }, "restoreFrom": {},
        });
        assert!(!risks(&spec).contains("warning"));
        spec["restoreFrom"]["url"] = "s3://other".into();
        assert!(risks(&spec).contains("NOT be stopped"), "the own key says nothing about another store");
    }
}
