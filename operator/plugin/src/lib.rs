//! `kubectl synod`: inspects and manages a cluster with the user's own permissions.
//!
//! It has no certificate and no API client: kubectl reads and annotates objects, and `kubectl exec` runs the sidecar's
//! commands in the pods. Every change of pods and members goes through the operator.

mod backup;
mod change;
mod convert;
mod dependents;
mod entries;
mod help;
mod inject;
mod kubectl;
mod machines;
mod object;
mod preview;
#[cfg(test)]
#[path = "../../../tests/repository/quoted_commands.rs"]
mod quoted_commands;
mod recover;
mod report;
mod sites;
mod tables;
mod ui;
mod why;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand, ValueEnum};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use thiserror::Error;

pub use help::command;
pub use kubectl::Kubectl;
pub use why::explain_status;

use object::ClusterObject;
use synod_operator::model::names::{CONTAINER, LABEL_CLUSTER};

/// The fully qualified name of the resource.
const RESOURCE: &str = "paxosclusters.synod.dev";
/// Timeout for the operator to execute a request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Exit code of a command whose outcome is unknown.
const OUTCOME_UNKNOWN: u8 = 3;
/// Time between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Inspects and manages Synod's replicated logs, with your kubectl permissions.
#[derive(Debug, Parser)]
#[command(name = "kubectl synod", bin_name = "kubectl synod", version, max_term_width = 80)]
pub struct Arguments {
    /// Accepts the flags before the subcommand too; clap propagates them.
    #[command(flatten)]
    _kubectl: Kubectl,

    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the state of a cluster and of each member
    Status(ClusterArgs),
    /// Explain what a cluster waits for, since when, and how to fix it
    Why(ClusterArgs),
    /// Append entries to the log
    Append(entries::Append),
    /// Print entries: all, a range or the last ones; follow with -f
    Read(entries::Read),
    /// List, delete and erase streams
    ///
    /// Example: kubectl synod stream orders list
    Stream(MemberCommand),
    /// List and delete consumers, which hold back retention
    ///
    /// Example: kubectl synod consumer orders list
    Consumer(MemberCommand),
    /// Manage work queues; inspect, cancel or retry jobs
    ///
    /// Example: kubectl synod queue orders -- jobs webhooks --state retrying
    Queue(MemberCommand),
    /// List and change the schedules that append periodic entries
    ///
    /// Example: kubectl synod schedule orders -- list
    Schedule(MemberCommand),
    /// Show who holds locks
    ///
    /// Example: kubectl synod lock orders list
    Lock(MemberCommand),
    /// Read and write the keys of tables
    ///
    /// Example: kubectl synod table orders -- get config theme
    Table(MemberCommand),
    /// Show replicated state machines and their replicas
    ///
    /// Example: kubectl synod machine orders list
    Machine(MemberCommand),
    /// Serve a web UI on this machine
    ///
    /// It prints the address to open, and runs until Ctrl-C. Nothing is deployed. It is read-only without --allow-actions.
    Ui(ui::Ui),
    /// Say what applying a manifest would do, without changing anything
    ///
    /// It lists restarts, changes of the membership, entries that expire, and jobs that repeat or are skipped. The exit code is 0 if
    /// nothing is at risk, 4 if a change could lose entries or repeat or skip jobs, and 1 if the manifest is rejected.
    Plan(preview::Preview),
    /// Print a PaxosCluster that runs a Deployment's pods
    Convert(convert::Convert),
    /// Print a manifest whose pods can use a log, through a proxy
    ///
    /// It adds the proxy to the Deployments, Jobs, CronJobs and other workloads in a manifest. The application then finds the
    /// log's socket in SYNOD_SOCKET. The pod's ServiceAccount needs a grant in spec.access of the PaxosCluster.
    ///
    /// On Kubernetes 1.36 the label synod.dev/log on a pod is enough, and this command is needed only for several logs.
    /// Running it on its own output replaces the proxies. Comments and the order of fields are not preserved.
    Inject(inject::Inject),
    /// Collect a support bundle, without secrets and log entries
    Report(Report),
    /// Restart, replace, back up, restore, switch over and recover
    #[command(subcommand)]
    Admin(Box<AdminCommand>),
}

#[derive(Debug, Subcommand)]
enum AdminCommand {
    /// List the members as their leader sees them
    Members(ClusterArgs),
    /// List all configurations and leaderships so far
    ClusterHistory(ClusterArgs),
    /// List what each grant holds in the log, or release it
    Grants(Grants),
    /// Transfer leadership to another member
    TransferLeader(change::Transfer),
    /// Restart the pods one at a time, the leader last
    Restart(Cluster),
    /// Replace a member's volume with an empty one, which catches up from its peers
    ///
    /// The old volume is deleted once its member is removed. The operator replaces one member at a time, and none that the
    /// quorum needs.
    Replace(change::Replace),
    /// Rotate the certificate authority and the certificates of all members
    ///
    /// No pod restarts. Certificates are also renewed automatically, long before they expire.
    RotateCertificates(Cluster),
    /// Manage a log that spans Kubernetes clusters
    #[command(subcommand)]
    Site(sites::SiteCommand),
    /// Show the state of the backup, and the points to which the log can be restored
    ///
    /// The backup is continuous, and is configured in spec.backup. The positions are at most 30 s old.
    Backup(backup::Backup),
    /// List the archives of all logs that have had this name
    ///
    /// The PaxosCluster need not exist: with --url, a temporary pod lists the store.
    Archives(backup::Archives),
    /// Restore a log from its archive, beside the original or in its place
    ///
    /// With --to, it prints or creates a second PaxosCluster, and does not change the original. The copy has the members'
    /// settings, but by default not the application or the retention. If the original no longer exists, add spec.restoreFrom
    /// to its manifest instead.
    Restore(backup::Restore),
    /// Let a standby take over from this log, without losing an entry
    ///
    /// It checks the archive and the standby, gives the standby the backup and the grants, and demotes this log, which then
    /// rejects appends. If it is interrupted, run it again, or with --abort. To switch back, swap the two names.
    Switchover(backup::Switchover),
    /// Let a standby take over from a lost source (failover)
    ///
    /// First run it without --force: it changes nothing, and says what may be lost. It also ends the wait of a restore under the
    /// source's name.
    Promote(backup::Promote),
    /// Let a demoted log accept appends again
    ///
    /// It reports the entries that only this log has, and dismisses the successor's marker in the archive. The successor is not
    /// stopped.
    Resume(backup::Resume),
    /// Recover from the permanent loss of most volumes (disaster recovery)
    ///
    /// First run it with the name only: it changes nothing, and reports what would be kept and lost.
    Recover(recover::Recover),
    /// Turn a copy that was restored from another namespace into an independent log
    ///
    /// It replaces the restored pods, certificates and other objects, keeps the volumes, and gives the log a new id. It
    /// changes nothing in a cluster that is not such a copy.
    Fork(Cluster),
}

#[derive(Clone, Debug, Args)]
struct Cluster {
    /// The PaxosCluster: `kubectl get paxos` lists them
    name: String,

    #[command(flatten)]
    kubectl: Kubectl,
}

#[derive(Debug, Args)]
struct ClusterArgs {
    #[command(flatten)]
    cluster: Cluster,

    /// The output format
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Debug, Args)]
struct MemberCommand {
    #[command(flatten)]
    cluster: Cluster,

    /// The arguments of the same command of `synod`, which runs in a member; `-- --help` lists them
    #[arg(default_value = "--help", hide_default_value = true)]
    arguments: Vec<String>,
}

impl MemberCommand {
    fn run(&self, name: &str) -> Result<String, PluginError> {
        let arguments = self.arguments.iter().map(String::as_str);
        self.cluster.exec_streaming(&Vec::from_iter([name].into_iter().chain(arguments)))
    }
}

#[derive(Debug, Args)]
struct Grants {
    #[command(flatten)]
    args: ClusterArgs,

    /// Delete the sessions, consumers, queues and checkpoints of this revoked grant; its entries stay
    #[arg(long, value_name = "GRANT")]
    release: Option<String>,
}

#[derive(Debug, Args)]
struct Report {
    #[command(flatten)]
    cluster: Cluster,

    /// The folder to write; it must not exist [default: synod-report-NAME]
    #[arg(long)]
    to: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Plain text
    Text,
    /// JSON, for scripts
    Json,
}

impl Format {
    /// Chooses between a text and JSON.
    fn render(self, text: impl FnOnce() -> String, json: &Value) -> String {
        if self == Format::Json { format!("{json:#}\n") } else { text() }
    }
}

/// Reasons why a command fails.
#[derive(Debug, Error)]
pub enum PluginError {
    /// kubectl cannot be started.
    #[error("kubectl cannot be run ({0}): install it, and check that it is in PATH")]
    NoKubectl(std::io::Error),
    /// kubectl reported an error.
    #[error("{0}")]
    Kubectl(String),
    /// A command in a pod failed, and has printed its error. Its exit code says whether an append may have happened.
    #[error("the command ended with exit code {0}")]
    Exit(u8),
    /// kubectl failed while a command ran in a pod, and has printed its error.
    #[error("the connection to {0} was lost: the command may have taken effect")]
    ConnectionLost(String),
    /// kubectl printed something other than JSON.
    #[error("cannot parse the output of kubectl: {0}")]
    Response(#[from] serde_json::Error),
    /// No pod of the cluster is reachable.
    #[error("no member of '{cluster}' is reachable: {why}")]
    Unreachable {
        /// The cluster.
        cluster: String,
        /// The reason for each pod.
        why: String,
    },
    /// The command does not fit the cluster's state.
    #[error("{0}")]
    Rejected(String),
    /// A file cannot be written.
    #[error("cannot write: {0}")]
    Output(#[from] std::io::Error),
}

impl PluginError {
    /// The exit code; those of commands in the pods are passed on (docs: operate/troubleshooting.md, "Commands").
    pub fn code(&self) -> u8 {
        match self {
            PluginError::Exit(code) => *code,
            PluginError::ConnectionLost(_) => OUTCOME_UNKNOWN,
            _ => 1,
        }
    }
}

/// Runs one command and returns what is printed.
///
/// # Errors
/// If kubectl fails or, where a member is needed, none responds.
pub fn run(arguments: &Arguments) -> Result<String, PluginError> {
    match &arguments.command {
        Command::Status(args) => status(args),
        Command::Why(args) => why::run(args),
        Command::Append(append) => append.run(),
        Command::Read(read) => read.run(),
        Command::Stream(command) => command.run("stream"),
        Command::Consumer(command) => command.run("consumer"),
        Command::Queue(command) => command.run("queue"),
        Command::Schedule(command) => command.run("schedule"),
        Command::Lock(command) => command.run("lock"),
        Command::Table(command) => command.run("table"),
        Command::Machine(command) => command.run("machine"),
        Command::Ui(ui) => ui.run(),
        Command::Plan(preview) => preview.run(),
        Command::Convert(convert) => convert.run(),
        Command::Inject(inject) => inject.run(),
        Command::Report(report) => report::run(&report.cluster, report.to.as_deref()),
        Command::Admin(command) => administer(command),
    }
}

fn administer(command: &AdminCommand) -> Result<String, PluginError> {
    match command {
        AdminCommand::Members(args) => {
            args.cluster.exec_streaming(&["admin", "members", "-o", args.format()])
        }
        AdminCommand::ClusterHistory(args) => {
            args.cluster.exec_streaming(&["admin", "cluster-history", "-o", args.format()])
        }
        AdminCommand::Grants(Grants { args, release }) => match release {
            Some(name) => {
                args.cluster.exec_streaming(&["admin", "grants", "release", "-o", args.format(), "--", name])
            }
            None => args.cluster.exec_streaming(&["admin", "grants", "list", "-o", args.format()]),
        },
        AdminCommand::TransferLeader(transfer) => transfer.run(),
        AdminCommand::Restart(cluster) => change::restart(cluster),
        AdminCommand::Replace(replace) => replace.run(),
        AdminCommand::RotateCertificates(cluster) => change::rotate_ca(cluster),
        AdminCommand::Site(command) => command.run(),
        AdminCommand::Backup(backup) => backup.run(),
        AdminCommand::Archives(archives) => archives.run(),
        AdminCommand::Restore(restore) => restore.run(),
        AdminCommand::Switchover(switchover) => switchover.run(),
        AdminCommand::Promote(promote) => promote.run(),
        AdminCommand::Resume(resume) => resume.run(),
        AdminCommand::Recover(recover) => recover.run(),
        AdminCommand::Fork(cluster) => recover::fork::run(cluster),
    }
}

fn status(args: &ClusterArgs) -> Result<String, PluginError> {
    let object = args.cluster.object()?;
    let responses = args.cluster.query_all(&args.cluster.pods()?, "status");
    let all = json!({
        "cluster": { "spec": object.manifest["spec"], "status": object.manifest["status"] },
        "members": responses_by_pod(&responses),
    });
    let machines = machines::describe(&args.cluster.name, &object.status);
    Ok(args
        .output
        .render(|| tables::status(&object, &responses) + &sites::describe(&object) + &machines, &all))
}

/// The responses as JSON, by pod.
fn responses_by_pod(responses: &[tables::Response]) -> BTreeMap<&String, Value> {
    let response = |response: &Result<Value, PluginError>| match response {
        Ok(status) => status.clone(),
        Err(why) => json!({ "error": why.to_string() }),
    };
    responses.iter().map(|(pod, found)| (pod, response(found))).collect()
}

/// Polls until there is a result; `None` after the timeout.
fn poll_until<T>(poll: impl FnMut() -> Result<Option<T>, PluginError>) -> Result<Option<T>, PluginError> {
    poll_for(WAIT_TIMEOUT, poll)
}

/// As [`poll_until`], with a custom timeout.
fn poll_for<T>(
    timeout: Duration,
    mut poll: impl FnMut() -> Result<Option<T>, PluginError>,
) -> Result<Option<T>, PluginError> {
    let started = Instant::now();
    while started.elapsed() < timeout {
        if let Some(found) = poll()? {
            return Ok(Some(found));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(None)
}

/// Prints a message, unless it is empty or the last one printed.
fn print_progress(last: &mut String, message: &str) {
    if !message.is_empty() && message != last {
        message.clone_into(last);
        eprintln!("... {message}");
    }
}

impl ClusterArgs {
    /// The output format as the sidecar's commands name it.
    fn format(&self) -> &'static str {
        if self.output == Format::Json { "json" } else { "text" }
    }
}

impl Cluster {
    /// The PaxosCluster.
    fn object(&self) -> Result<ClusterObject, PluginError> {
        self.kubectl.find(RESOURCE, &self.name)?.ok_or_else(|| {
            PluginError::Rejected(format!(
                "there is no PaxosCluster {} here. All of them, with their namespaces: kubectl get paxos -A",
                self.name
            ))
        })
    }

    /// Its name in a message about two clusters, which may have the same one.
    fn label(&self) -> String {
        self.kubectl.qualify(&self.name)
    }

    /// A command of this plugin for the same cluster, to be copied.
    fn command(&self, command: &str) -> String {
        let words = [vec![shell_quote(&self.name)], self.kubectl.format_flags(shell_quote)].concat();
        format!("kubectl synod {command} {}", words.join(" "))
    }

    /// Sets an annotation of the PaxosCluster, which the operator acts upon.
    fn annotate(&self, key: &str, value: &str) -> Result<(), PluginError> {
        let key_pair = format!("{key}={value}");
        self.kubectl.run(&["annotate", RESOURCE, &self.name, &key_pair, "--overwrite"]).map(drop)
    }

    /// Applies a JSON merge patch to the PaxosCluster.
    fn patch(&self, patch: &Value) -> Result<(), PluginError> {
        self.kubectl.run(&["patch", RESOURCE, &self.name, "--type=merge", "-p", &patch.to_string()]).map(drop)
    }

    /// Names of the cluster's pods.
    fn pods(&self) -> Result<Vec<String>, PluginError> {
        let selector = format!("{LABEL_CLUSTER}={}", self.name);
        Ok(self.kubectl.list::<Pod>(&["pods", "-l", &selector])?.iter().map(Pod::name_any).collect())
    }

    /// Runs a sidecar command, whose words are separated by spaces, in one pod.
    fn query(&self, pod: &str, command: &str) -> Result<Value, PluginError> {
        let sidecar = Vec::from_iter(["synod"].into_iter().chain(command.split(' ')).chain(["-o", "json"]));
        let text = self.kubectl.exec(pod, CONTAINER, &sidecar)?;
        Ok(serde_json::from_str(&text)?)
    }

    fn query_all(&self, pods: &[String], command: &str) -> Vec<tables::Response> {
        std::thread::scope(|scope| {
            let args: Vec<_> =
                pods.iter().map(|pod| (pod, scope.spawn(move || self.query(pod, command)))).collect();
            let responses = args.into_iter().map(|(pod, thread)| {
                let response =
                    thread.join().unwrap_or_else(|_| Err(PluginError::Kubectl("it failed".into())));
                (pod.clone(), response)
            });
            responses.collect()
        })
    }

    /// The pod and the response of the leader, or of another member if the leader is unreachable.
    fn query_any(&self, command: &str) -> Result<(String, Value), PluginError> {
        let object = self.object()?;
        let mut pods = self.pods()?;
        let leader = object.status.leader.unwrap_or_default();
        pods.sort_by_key(|pod| *pod != leader);
        let (mut why, mut outsider) = (Vec::new(), None);
        for pod in pods {
            match self.query(&pod, command) {
                Ok(response) if has_no_log(&response) => outsider = outsider.or(Some((pod, response))),
                Ok(response) => return Ok((pod, response)),
                Err(error) => why.push(format!("{pod}: {error}")),
            }
        }
        if let Some(found) = outsider {
            return Ok(found);
        }
        let why = if why.is_empty() { "it has no pods".to_owned() } else { why.join("; ") };
        Err(PluginError::Unreachable { cluster: self.name.clone(), why })
    }

    fn query_leader(&self, command: &str) -> Result<Value, PluginError> {
        self.query_any(command).map(|(_, response)| response)
    }

    /// Runs a sidecar command at a reachable member, and streams its output. It is never retried: a retried append could be
    /// in the log twice.
    fn exec_streaming(&self, command: &[&str]) -> Result<String, PluginError> {
        let (pod, _) = self.query_any("status")?;
        let sidecar: Vec<&str> = ["synod"].iter().chain(command).copied().collect();
        self.kubectl.exec_streaming(&pod, CONTAINER, &sidecar)?;
        Ok(String::new())
    }
}

/// Whether a response to `status` or `admin cluster-history` is from a member without a log, such as one with a new disk.
fn has_no_log(response: &Value) -> bool {
    response["cluster_id"].is_null() && response["configurations"][0].is_null()
}

/// Quotes a word for a shell.
fn shell_quote(word: &str) -> String {
    // Only a NUL cannot be quoted, and no argument of a process has one.
    shlex::try_quote(word).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After volumes were lost, the member that still has the log is queried.
    #[test]
    fn member_with_a_new_disk_knows_no_log() {
        for response in [json!({}), json!({ "configurations": [] }), json!({ "cluster_id": null })] {
            assert!(has_no_log(&response), "{response}");
        }
        for response in [json!({ "configurations": [1] }), json!({ "cluster_id": "6f1c" })] {
            assert!(!has_no_log(&response), "{response}");
        }
    }

    #[test]
    fn command_can_be_copied_with_its_flags() {
        let cluster = |namespace: &str| Cluster {
            name: "shop".into(),
            kubectl: Kubectl::default().in_namespace(namespace),
        };
        assert_eq!(cluster("web").command("why"), "kubectl synod why shop --namespace=web");
        assert_eq!(cluster("it's").command("why"), r#"kubectl synod why shop --namespace="it's""#);
    }

    /// As with kubectl's own commands, `-n` may come first.
    #[test]
    fn namespace_may_come_before_the_command() {
        for words in [
            ["-n", "web", "status", "shop"],
            ["status", "-n", "web", "shop"],
            ["status", "shop", "-n", "web"],
        ] {
            let arguments = Arguments::parse_from(["kubectl synod"].into_iter().chain(words));
            let Command::Status(args) = arguments.command else { panic!("{words:?}") };
            assert_eq!(args.cluster.kubectl.flags(), ["--namespace=web"], "{words:?}");
        }
    }

    #[test]
    fn every_command_can_be_parsed_and_explains_itself() {
        let command = command();
        command.clone().debug_assert();
        let admin = command.find_subcommand("admin").unwrap();
        for sub in command.get_subcommands().chain(admin.get_subcommands()) {
            assert!(sub.get_about().is_some(), "{}", sub.get_name());
            for argument in sub.get_arguments() {
                assert!(argument.get_help().is_some(), "{} {}", sub.get_name(), argument.get_id());
            }
        }
    }
}
