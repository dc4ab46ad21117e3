//! `kubectl synod`: looks after a cluster, with the user's own rights.
//!
//! It has no certificate and no client: kubectl reads and annotates objects, and `kubectl exec` runs the
//! sidecar's commands in the pods. Whatever changes a cluster goes through the operator.

mod change;
mod convert;
mod kubectl;
mod recover;
mod report;
mod tables;
mod why;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand, ValueEnum};
use serde_json::{Value, json};
use thiserror::Error;

pub use kubectl::Kubectl;
pub use why::explain_status;

use crate::model::names::{CONTAINER, LABEL_CLUSTER};

/// The resource, so that kubectl finds it whatever else is called so.
const RESOURCE: &str = "paxosclusters.synod.dev";
/// Time that the operator gets to do what a command asks for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Exit code of a command whose outcome is unknown.
const OUTCOME_UNKNOWN: u8 = 3;
/// Time between two looks.
const PERIOD: Duration = Duration::from_millis(500);

/// Looks after Synod's replicated logs.
///
/// Begin with `kubectl synod status NAME`; `kubectl get paxos` lists the names. If something is wrong,
/// `kubectl synod why NAME` says what, and what would help.
///
/// It runs kubectl with your own rights: reading PaxosClusters and pods, and exec in the pods.
#[derive(Debug, Parser)]
#[command(name = "kubectl synod", bin_name = "kubectl synod", version, max_term_width = 80)]
pub struct Arguments {
    /// Those before the command; they reach the command's own.
    #[command(flatten)]
    _kubectl: Kubectl,

    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the state of a cluster and of each member
    Status(Asked),
    /// Say what a cluster waits for, since when, and what would help
    Why(Asked),
    /// List the members as their leader sees them
    Members(Asked),
    /// List all configurations and leaderships so far
    History(Asked),
    /// Append entries to the log
    Append(Append),
    /// Print the log's last entries, then live with -f
    Tail(Tail),
    /// List the consumers: named positions that the log is not trimmed past
    Consumers(Consumers),
    /// Transfer leadership to another member
    TransferLeader(change::Transfer),
    /// Restart the pods one after the other, the leader last
    Restart(Cluster),
    /// Give a member a new, empty volume; it gets the log from its peers
    ///
    /// The old volume is deleted once the log goes on without the member. The operator replaces one member at a
    /// time, and none that the quorum needs.
    Replace(change::Replace),
    /// Issue a new certificate authority, and new certificates for all members
    ///
    /// No pod restarts. Certificates are renewed without this command, too, long before they expire.
    RotateCertificates(Cluster),
    /// Go on after most volumes were destroyed for good
    ///
    /// First run it with the name only: nothing is changed, and a report says what would be kept and lost.
    Recover(recover::Recover),
    /// Make a copy that was restored from another namespace a log of its own
    ///
    /// It replaces the restored pods, certificates and other objects, keeps the volumes, and gives the log a new id. It
    /// changes nothing in a cluster that is not such a copy.
    Fork(Cluster),
    /// Print a PaxosCluster that runs a Deployment's pods, each with a member of a log
    Convert(convert::Convert),
    /// Collect what somebody needs who helps you, without secrets and entries
    Report(Report),
}

#[derive(Clone, Debug, Args)]
struct Cluster {
    /// The PaxosCluster: `kubectl get paxos` lists them
    name: String,

    #[command(flatten)]
    kubectl: Kubectl,
}

#[derive(Debug, Args)]
struct Asked {
    #[command(flatten)]
    cluster: Cluster,

    /// The output format
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Debug, Args)]
struct Append {
    #[command(flatten)]
    asked: Asked,

    /// The entries, appended together; prints the index of each
    #[arg(required = true)]
    entries: Vec<String>,
}

#[derive(Debug, Args)]
struct Tail {
    #[command(flatten)]
    asked: Asked,

    /// The number of last entries to print
    #[arg(short = 'c', long, default_value_t = 10)]
    count: u64,

    /// Begin at this index instead; the first is 1
    #[arg(long)]
    from: Option<u64>,

    /// Continue with new entries, until Ctrl-C
    #[arg(short, long)]
    follow: bool,
}

#[derive(Debug, Args)]
struct Consumers {
    #[command(flatten)]
    asked: Asked,

    /// Forget this consumer: the log may be trimmed past it
    #[arg(long, value_name = "CONSUMER")]
    remove: Option<String>,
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
    /// For people
    Text,
    /// For scripts
    Json,
}

impl Format {
    /// Chooses between a text and JSON.
    fn of(self, text: impl FnOnce() -> String, json: &Value) -> String {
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
    /// A command in a pod failed, and has said why. Its exit code says what is known of an append.
    #[error("the command ended with exit code {0}")]
    Ended(u8),
    /// kubectl failed while a command ran in a pod, and has said why.
    #[error("the connection to {0} was lost: what the command was asked for may have been done")]
    Lost(String),
    /// kubectl printed something other than JSON.
    #[error("kubectl answered with something that cannot be read: {0}")]
    Answer(#[from] serde_json::Error),
    /// No pod of the cluster answers.
    #[error("no member of '{cluster}' answers: {why}")]
    NobodyAnswers {
        /// The cluster.
        cluster: String,
        /// The reason for each pod.
        why: String,
    },
    /// The command does not fit the cluster's state.
    #[error("{0}")]
    Refused(String),
    /// A file cannot be written.
    #[error("cannot write: {0}")]
    Output(#[from] std::io::Error),
}

impl PluginError {
    /// The exit code; those of commands in the pods are passed on (docs: guides/troubleshooting.md, "Commands").
    pub fn code(&self) -> u8 {
        match self {
            PluginError::Ended(code) => *code,
            PluginError::Lost(_) => OUTCOME_UNKNOWN,
            _ => 1,
        }
    }
}

/// Runs one command and returns what is printed.
///
/// # Errors
/// If kubectl fails or, where a member is needed, none answers.
pub fn run(arguments: &Arguments) -> Result<String, PluginError> {
    match &arguments.command {
        Command::Status(asked) => status(asked),
        Command::Why(asked) => why::run(asked),
        Command::Members(asked) => {
            let answer = asked.cluster.leader_says("members")?;
            Ok(asked.output.of(|| tables::members(&answer), &answer))
        }
        Command::History(asked) => {
            let answer = asked.cluster.leader_says("history")?;
            Ok(asked.output.of(|| tables::history(&answer), &answer))
        }
        Command::Append(append) => {
            let mut command = vec!["append", "-o", append.asked.format(), "--"];
            command.extend(append.entries.iter().map(String::as_str));
            append.asked.cluster.pass(&command)
        }
        Command::Tail(tail) => tail.run(),
        Command::Consumers(consumers) => match &consumers.remove {
            Some(name) => consumers.asked.cluster.pass(&["consumers", "remove", "--", name]),
            None => consumers.asked.cluster.pass(&["consumers", "list", "-o", consumers.asked.format()]),
        },
        Command::TransferLeader(transfer) => transfer.run(),
        Command::Restart(cluster) => change::restart(cluster),
        Command::Replace(replace) => replace.run(),
        Command::RotateCertificates(cluster) => change::rotate(cluster),
        Command::Recover(recover) => recover.run(),
        Command::Fork(cluster) => recover::fork::run(cluster),
        Command::Convert(convert) => convert.run(),
        Command::Report(report) => report::run(&report.cluster, report.to.as_deref()),
    }
}

fn status(asked: &Asked) -> Result<String, PluginError> {
    let object = asked.cluster.object()?;
    let answers = asked.cluster.ask_all(&asked.cluster.pods()?, "status");
    let all = json!({
        "cluster": { "spec": object["spec"], "status": object["status"] },
        "members": by_pod(&answers),
    });
    Ok(asked.output.of(|| tables::status(&object, &answers), &all))
}

/// The answers as JSON, by pod.
fn by_pod(answers: &[tables::Answer]) -> BTreeMap<&String, Value> {
    let answer = |answer: &Result<Value, PluginError>| match answer {
        Ok(status) => status.clone(),
        Err(why) => json!({ "error": why.to_string() }),
    };
    answers.iter().map(|(pod, found)| (pod, answer(found))).collect()
}

/// Looks until there is something; `None` if the operator has not done it in time.
fn awaited<T>(poll: impl FnMut() -> Result<Option<T>, PluginError>) -> Result<Option<T>, PluginError> {
    awaited_for(WAIT_TIMEOUT, poll)
}

/// The same with another time limit.
fn awaited_for<T>(
    timeout: Duration,
    mut poll: impl FnMut() -> Result<Option<T>, PluginError>,
) -> Result<Option<T>, PluginError> {
    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Some(found) = poll()? {
            return Ok(Some(found));
        }
        std::thread::sleep(PERIOD);
    }
    Ok(None)
}

impl Asked {
    /// The output format as the sidecar's commands name it.
    fn format(&self) -> &'static str {
        if self.output == Format::Json { "json" } else { "text" }
    }
}

impl Tail {
    fn run(&self) -> Result<String, PluginError> {
        let (count, from) = (self.count.to_string(), self.from.map(|from| from.to_string()));
        let mut command = vec!["tail", "-o", self.asked.format()];
        match &from {
            Some(from) => command.extend(["--from", from]),
            None => command.extend(["-n", &count]),
        }
        if self.follow {
            command.push("-f");
        }
        self.asked.cluster.pass(&command)
    }
}

impl Cluster {
    /// The PaxosCluster.
    fn object(&self) -> Result<Value, PluginError> {
        match self.kubectl.json(&["get", RESOURCE, &self.name]) {
            Err(PluginError::Kubectl(why)) if why.contains("(NotFound)") => {
                Err(PluginError::Refused(format!(
                    "there is no PaxosCluster {} here. All of them, with their namespaces: kubectl get paxos -A",
                    self.name
                )))
            }
            other => other,
        }
    }

    /// A command of this plugin for the same cluster, to be copied.
    fn command(&self, command: &str) -> String {
        let words = [
            &["kubectl".into(), "synod".into(), command.into(), self.name.clone()][..],
            &self.kubectl.flags(),
        ];
        words.concat().iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
    }

    /// Sets an annotation of the PaxosCluster, which the operator acts upon.
    fn annotate(&self, key: &str, value: &str) -> Result<(), PluginError> {
        let pair = format!("{key}={value}");
        self.kubectl.run(&["annotate", RESOURCE, &self.name, &pair, "--overwrite"]).map(drop)
    }

    /// Names of the cluster's pods.
    fn pods(&self) -> Result<Vec<String>, PluginError> {
        let selector = format!("{LABEL_CLUSTER}={}", self.name);
        let list = self.kubectl.json(&["get", "pods", "-l", &selector])?;
        let items = list["items"].as_array().into_iter().flatten();
        Ok(items.filter_map(|p| p["metadata"]["name"].as_str().map(str::to_owned)).collect())
    }

    /// Runs a sidecar command in one pod.
    fn ask(&self, pod: &str, command: &str) -> Result<Value, PluginError> {
        let sidecar = ["synod-sidecar", command, "-o", "json"];
        let text = self.kubectl.exec(pod, CONTAINER, &sidecar)?;
        Ok(serde_json::from_str(&text)?)
    }

    fn ask_all(&self, pods: &[String], command: &str) -> Vec<tables::Answer> {
        std::thread::scope(|scope| {
            let asked: Vec<_> =
                pods.iter().map(|pod| (pod, scope.spawn(move || self.ask(pod, command)))).collect();
            let answered = asked.into_iter().map(|(pod, thread)| {
                let answer = thread.join().unwrap_or_else(|_| Err(PluginError::Kubectl("it failed".into())));
                (pod.clone(), answer)
            });
            answered.collect()
        })
    }

    /// The pod and the answer of the leader, or of another member if that does not answer.
    fn first_answer(&self, command: &str) -> Result<(String, Value), PluginError> {
        let object = self.object()?;
        let mut pods = self.pods()?;
        let leader = object["status"]["leader"].as_str().unwrap_or_default().to_owned();
        pods.sort_by_key(|pod| *pod != leader);
        let (mut why, mut outsider) = (Vec::new(), None);
        for pod in pods {
            match self.ask(&pod, command) {
                Ok(answer) if knows_no_log(&answer) => outsider = outsider.or(Some((pod, answer))),
                Ok(answer) => return Ok((pod, answer)),
                Err(error) => why.push(format!("{pod}: {error}")),
            }
        }
        if let Some(found) = outsider {
            return Ok(found);
        }
        let why = if why.is_empty() { "it has no pods".to_owned() } else { why.join("; ") };
        Err(PluginError::NobodyAnswers { cluster: self.name.clone(), why })
    }

    fn leader_says(&self, command: &str) -> Result<Value, PluginError> {
        self.first_answer(command).map(|(_, answer)| answer)
    }

    /// Runs a sidecar command at a member that answers, with its output as it comes. The command itself is run
    /// once: an append that is tried again could be in the log twice.
    fn pass(&self, command: &[&str]) -> Result<String, PluginError> {
        let (pod, _) = self.first_answer("status")?;
        let sidecar: Vec<&str> = ["synod-sidecar"].iter().chain(command).copied().collect();
        self.kubectl.pass(&pod, CONTAINER, &sidecar)?;
        Ok(String::new())
    }
}

/// Whether an answer to `status`, `members` or `history` is of a member that belongs to no log, as one with a new disk.
fn knows_no_log(answer: &Value) -> bool {
    let is_empty = |list: &Value| list.as_array().is_some_and(Vec::is_empty);
    is_empty(answer)
        || is_empty(&answer["configurations"])
        || answer.get("cluster_id").is_some_and(Value::is_null)
}

/// A word as a shell takes it.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:@".contains(c);
    if word.chars().all(is_plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After volumes were lost, the member that still has the log is asked.
    #[test]
    fn a_member_with_a_new_disk_knows_no_log() {
        for answer in [json!([]), json!({ "configurations": [] }), json!({ "cluster_id": null })] {
            assert!(knows_no_log(&answer), "{answer}");
        }
        for answer in
            [json!([{ "name": "shop-0" }]), json!({ "configurations": [1] }), json!({ "cluster_id": "6f1c" })]
        {
            assert!(!knows_no_log(&answer), "{answer}");
        }
    }

    #[test]
    fn a_command_can_be_copied_with_its_flags() {
        let cluster = |namespace: &str| Cluster {
            name: "shop".into(),
            kubectl: Kubectl::default().elsewhere(namespace),
        };
        assert_eq!(cluster("web").command("why"), "kubectl synod why shop --namespace=web");
        assert_eq!(cluster("it's").command("why"), r"kubectl synod why shop '--namespace=it'\''s'");
    }

    /// As with kubectl's own commands, `-n` may come first.
    #[test]
    fn the_namespace_may_come_before_the_command() {
        for words in [
            ["-n", "web", "status", "shop"],
            ["status", "-n", "web", "shop"],
            ["status", "shop", "-n", "web"],
        ] {
            let arguments = Arguments::parse_from(["kubectl synod"].into_iter().chain(words));
            let Command::Status(asked) = arguments.command else { panic!("{words:?}") };
            assert_eq!(asked.cluster.kubectl.flags(), ["--namespace=web"], "{words:?}");
        }
    }

    #[test]
    fn every_command_can_be_parsed_and_explains_itself() {
        use clap::CommandFactory;
        let command = Arguments::command();
        command.clone().debug_assert();
        for sub in command.get_subcommands() {
            assert!(sub.get_about().is_some(), "{}", sub.get_name());
            for argument in sub.get_arguments() {
                assert!(argument.get_help().is_some(), "{} {}", sub.get_name(), argument.get_id());
            }
        }
    }
}
