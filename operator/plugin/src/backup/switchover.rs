//! `kubectl synod admin switchover`: demotes a log in favour of its standby, without losing an entry.
//!
//! It is a two-phase commit whose records are in the source's log, so a second run continues from there.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::member::{Demotion, Member, Phase};
use super::reject;
use super::spec::backup_of;
use super::standby::Standby;
use super::watch::print_warnings;
use crate::object::ClusterObject;
use crate::{Cluster, ClusterArgs, PluginError};
use synod_operator::model::names::{LABEL_LOG, LABEL_LOG_NAMESPACE};

/// Timeout for the standby to replay the demotion. No log accepts appends meanwhile, so the switchover is then aborted.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the standby to catch up, and to create its log.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(120);
const RESTORE_STATUS: &[&str] = &["admin", "backup", "status"];

#[derive(Debug, Args)]
pub(crate) struct Switchover {
    #[command(flatten)]
    args: ClusterArgs,

    /// The standby; or, to switch back, the demoted cluster, whose volumes are then replaced
    #[arg(long, value_name = "NAME", required_unless_present = "abort")]
    to: Option<String>,

    /// Its namespace [default: as --namespace]
    #[arg(long, value_name = "NAMESPACE")]
    to_namespace: Option<String>,

    /// Its context of the kubeconfig [default: as --context]
    #[arg(long, value_name = "CONTEXT")]
    to_context: Option<String>,

    /// Keep the standby's own grants, instead of replacing them with the source's
    #[arg(long)]
    keep_grants: bool,

    /// End an interrupted switchover that is not committed: the source accepts appends again
    #[arg(long)]
    abort: bool,
}

impl Switchover {
    /// Runs the command.
    pub(crate) fn run(&self) -> Result<String, PluginError> {
        let source = Member::find(&self.args.cluster)?;
        let demotion = source.demotion(&["status"])?;
        let Some(name) = self.to.clone().filter(|_| !self.abort) else {
            return self.abort(&source, &demotion);
        };
        let kubectl =
            source.cluster.kubectl.elsewhere(self.to_namespace.as_deref(), self.to_context.as_deref());
        let standby = Standby { cluster: Cluster { name, kubectl } };
        let object = source.cluster.object()?;
        backup_of(&object)?;
        let successor = if demotion.phase.is_none() {
            self.check(&source, &object, &standby)?
        } else {
            check_successor(&source.cluster, &demotion, &standby)?;
            eprintln!("... continuing the switchover that has begun");
            standby.repair_spec(&object, false)?;
            demotion.successor().to_owned()
        };
        let started = Instant::now();
        if demotion.phase != Some(Phase::Committed) {
            prepare(&source, &standby, &successor).map_err(|error| roll_back(&source, &successor, &error))?;
        }
        let index = commit(&source, &standby, &successor).map_err(|error| {
            PluginError::Rejected(format!(
                "{error}\n{} accepts no appends. Run this command again to continue",
                source.cluster.label()
            ))
        })?;
        self.finish(&standby.cluster, index, demotion.phase.is_none().then(|| started.elapsed()))
    }

    /// Does all that can be done while the source accepts appends. Returns the id of the standby's future log.
    fn check(
        &self,
        source: &Member,
        object: &ClusterObject,
        standby: &Standby,
    ) -> Result<String, PluginError> {
        let name = source.cluster.label();
        let flush = || {
            source.flush().or_else(|error| {
                reject(format!("{name} cannot write its archive, and is not demoted: {error}"))
            })
        };
        eprintln!(
            "... checking that {name} can write its archive, and that {} follows it",
            standby.cluster.label()
        );
        flush()?;
        standby.follow(source, object)?;
        standby.take_settings(object, self.keep_grants)?;
        let index = flush()?;
        standby.wait(
            &format!("caught up with index {index}"),
            STANDBY_TIMEOUT,
            RESTORE_STATUS,
            |status| {
                let restore = &status["restore"];
                restore["source_cluster_id"] == source.log
                    && restore["index"].as_u64() >= Some(index)
                    && restore["error"].is_null()
            },
        )?;
        standby.new_log()
    }

    fn finish(&self, target: &Cluster, index: u64, pause: Option<Duration>) -> Result<String, PluginError> {
        let object = target.watch(ClusterObject::has_log)?;
        let (source, name, log) = (
            self.args.cluster.label(),
            target.label(),
            object.status.cluster_id.as_deref().unwrap_or_default(),
        );
        print_warnings(&object);
        if let Err(error) = Member::find(target).and_then(|member| member.flush()) {
            eprintln!("warning: the backup of {name} does not work yet: {error}");
        }
        target.revert_restore_from(&object)?;
        let seconds = pause.map(|pause| pause.as_secs_f64());
        let mut report = format!(
            "{name} has taken over from {source} at index {index}, and lacks no entry. Its log has the new id {log}.\n"
        );
        report
            .extend(seconds.map(|seconds| format!("Neither accepted appends for at most {seconds:.1} s.\n")));
        if object.spec()?.access.is_some() {
            let (name, namespace) = (&target.name, object.namespace());
            report += &format!(
                "Now restart remote clients with the labels {LABEL_LOG}={name} and {LABEL_LOG_NAMESPACE}={namespace}.\n"
            );
        }
        report += &format!("The operator adds the other members: {}\n", target.command("status"));
        Ok(self.args.output.render(
            || report,
            &json!({ "clusterId": log, "index": index, "secondsWithoutAppends": seconds }),
        ))
    }

    fn abort(&self, source: &Member, demotion: &Demotion) -> Result<String, PluginError> {
        let name = source.cluster.label();
        let report = match demotion.phase {
            None => format!("{name} is not demoted: there is nothing to abort.\n"),
            Some(Phase::Prepared) => {
                source.demotion(&["abort", "--successor", demotion.successor()])?;
                format!("The switchover is aborted: {name} accepts appends again.\n")
            }
            Some(Phase::Committed | Phase::Forced) => {
                return reject(format!(
                    "it is too late to abort: the log {} may have taken over. Complete the switchover, and switch back; or see `{} --help`",
                    demotion.successor(),
                    source.cluster.command("admin resume")
                ));
            }
        };
        Ok(self.args.output.render(|| report, &json!({ "aborted": demotion.phase.is_some() })))
    }
}

/// Checks that a demotion is a switchover to this standby.
fn check_successor(source: &Cluster, demotion: &Demotion, standby: &Standby) -> Result<(), PluginError> {
    let (name, successor) = (source.label(), demotion.successor());
    let advice = match demotion.phase {
        Some(Phase::Forced) => {
            return reject(format!(
                "the log {successor} has taken over from {name} by force: {}",
                source.command("why")
            ));
        }
        _ if standby.new_log()? == successor => return Ok(()),
        Some(Phase::Committed) => format!(
            "If that standby was lost before it took over, run `{} --force`",
            standby.cluster.command("admin promote")
        ),
        _ => format!("First run `{} --abort`", source.command("admin switchover")),
    };
    reject(format!(
        "{name} is demoted for the log {successor}, which is not that of {}. {advice}",
        standby.cluster.label()
    ))
}

/// Stops appends, and waits until the standby has every entry.
fn prepare(source: &Member, standby: &Standby, successor: &str) -> Result<(), PluginError> {
    eprintln!(
        "... demoting {}; if this is interrupted, run the command again, or with --abort",
        source.cluster.label()
    );
    let index = source.demotion(&["prepare", "--successor", successor])?.last_index;
    source.flush()?;
    standby.wait("replayed the demotion", PREPARE_TIMEOUT, RESTORE_STATUS, |status| {
        let replayed = &status["restore"]["source_demotion"];
        replayed["successor"] == successor
            && replayed["index"] == index
            && status["restore"]["error"].is_null()
    })?;
    if standby.new_log()? != successor {
        return reject(format!("{} has started over, with another id", standby.cluster.label()));
    }
    Ok(())
}

/// Aborts after `error`, and adds the outcome to it.
fn roll_back(source: &Member, successor: &str, error: &PluginError) -> PluginError {
    let name = source.cluster.label();
    PluginError::Rejected(match source.demotion(&["abort", "--successor", successor]) {
        Ok(_) => format!("{error}\nThe switchover is aborted: {name} accepts appends again"),
        Err(why) => {
            format!("{error}\n{name} may still be demoted ({why}): run this command again, or with --abort")
        }
    })
}

/// Lets the standby take over, and waits until it accepts appends. Returns the source's last index.
fn commit(source: &Member, standby: &Standby, successor: &str) -> Result<u64, PluginError> {
    eprintln!("... {} has every entry; committing", standby.cluster.label());
    let index = source.demotion(&["commit", "--successor", successor])?.last_index;
    // The members keep trying, so only the standby can tell whether the record has arrived.
    if let Err(error) = source.flush() {
        eprintln!("warning: the commit may not be archived yet: {error}");
    }
    standby.wait("taken over", STANDBY_TIMEOUT, &["status"], |status| {
        status["cluster_id"] == successor && status["leader"].is_string()
    })?;
    Ok(index)
}
