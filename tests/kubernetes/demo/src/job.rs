//! The job itself: a text is appended and read back, writers continue through every kind of disturbance, and
//! at the end the log of every member is read while the member is cut off from its peers.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use synod_cluster::{Error, Progress, Result, Step, run};
use synod_e2e::load::{Dedup, OutcomeLog, Writer, now_ms};

use crate::clients::RemoteClients;
use crate::context::{APPLICATION, Context, NAME, NAMESPACE, SIDECAR, SYSTEM, wait};
use crate::summary::{Configuration, Gaps, Leader};
use crate::text::Text;
use crate::verdict::{Entry, Evidence, MIN_ACKNOWLEDGED};

/// Time for which the leader's node is cut off.
const PARTITION_DURATION: Duration = Duration::from_secs(30);
/// Time limit of a membership change while the operator is being killed.
const SCALE_TIMEOUT: Duration = Duration::from_secs(300);
/// Time limit for all the entries that the verdict needs.
const WRITE_TIMEOUT: Duration = Duration::from_secs(900);
/// Number of acknowledgements after each disturbance that show that the writers continue.
const MIN_PROGRESS: usize = 200;

/// The results of the job.
pub(crate) struct JobResult {
    pub(crate) evidence: Evidence,
    pub(crate) lines: usize,
    pub(crate) remote_acknowledged: usize,
    pub(crate) duplicate: usize,
    pub(crate) rejected: usize,
    pub(crate) gaps: Gaps,
    pub(crate) configurations: Vec<Configuration>,
    pub(crate) leaders: Vec<Leader>,
}

/// Runs the whole job on a Ready cluster of three. `clients` is the manifest of the remote clients.
pub(crate) fn run(context: &Context, clients: &Path, progress: &Progress) -> Result<JobResult> {
    let pods = Context::pods(3);
    let mut evidence = Evidence { members: 3, ..Evidence::default() };
    let text = progress.step("Fetch a text: this Kubernetes' API description", None, |_| {
        Text::from_api_description(context)
    })?;
    let name = format!("Append its {} lines through {}", text.lines, pods[0]);
    evidence.text = progress.step(&name, None, |_| text.append(context, &pods[0]))?;
    evidence.sha256_in.clone_from(&text.sha256);
    progress.step("Read them back through the other pods", None, |_| {
        let (from, to) = (evidence.text[0].index, evidence.text[text.lines - 1].index);
        for pod in &pods[1..] {
            let digest = Text::read_back_digest(context, pod, from, to)?;
            evidence.sha256_out.insert(pod.clone(), digest);
        }
        Ok(())
    })?;
    let name = "kubectl synod inject: a Deployment and a Job in another namespace";
    let clients = progress.step(name, None, |_| RemoteClients::start(context, clients))?;
    let outcome_log = OutcomeLog::default();
    // Keys, because the writers' pods may be deleted while they run.
    let dedup = Dedup::Keys { minted_at: evidence.text[text.lines - 1].index };
    let writers: Vec<Writer> = (0..2)
        .map(|n| Writer::start(context.target(&pods[n]), &format!("writer-{n}"), dedup, &outcome_log))
        .collect();
    let disturbed = inject_faults(context, progress, &outcome_log, &clients, &pods, &mut evidence);
    progress.step("Stop the writers", None, |_| {
        writers.into_iter().for_each(Writer::stop);
        Ok(())
    })?;
    let gaps = disturbed?;
    let remote =
        progress.step("Scale the Deployment to 0, and let the Job complete", None, |_| clients.stop())?;
    let outcomes = outcome_log.outcomes();
    if let Some(line) = outcomes.unreadable.iter().chain(&remote.unreadable).next() {
        return Err(Error::Invalid(format!("a writer printed no outcome but `{line}`")));
    }
    let remote_acknowledged = remote.acknowledged.len();
    evidence.writers = [outcomes.acknowledged, remote.acknowledged].concat();
    evidence.unknown = &outcomes.unknown | &remote.unknown;
    let (configurations, leaders) = parse_history(&context.history(&pods[0])?);
    for pod in &pods {
        let name = format!("Cut {pod} off from its peers and read its log");
        let log = progress.step(&name, None, |_| read_isolated(context, pod, &evidence))?;
        evidence.logs.insert(pod.clone(), log);
    }
    Ok(JobResult {
        evidence,
        lines: text.lines,
        remote_acknowledged,
        duplicate: outcomes.duplicate + remote.duplicate,
        rejected: outcomes.rejected + remote.rejected,
        gaps,
        configurations,
        leaders,
    })
}

fn inject_faults(
    context: &Context,
    progress: &Progress,
    outcome_log: &OutcomeLog,
    clients: &RemoteClients<'_>,
    pods: &[String],
    evidence: &mut Evidence,
) -> Result<Gaps> {
    let during = |what: &str, body: &mut dyn FnMut(&Step) -> Result<()>| {
        progress.step(what, None, |step| {
            wait_for_progress(outcome_log, step)?;
            let from = now_ms();
            body(step)?;
            clients.wait_for_progress()?;
            wait_for_progress(outcome_log, step)?;
            Ok(outcome_log.longest_gap(from, now_ms()))
        })
    };
    let scale_up = during("Scale to 5, killing the operator meanwhile", &mut |_| scale(context, 5))?;
    let scale_down = during("Scale to 3, killing the operator meanwhile", &mut |_| scale(context, 3))?;
    let leader_deleted = during("Delete the leader's pod", &mut |_| {
        let leader = context.leader(pods)?;
        context.kubectl(&["delete", "pod", &leader, "--wait=true", "--timeout=120s"])?;
        context.wait_ready(3, Duration::from_secs(120))
    })?;
    let leader_killed = during("Kill the leader's sidecar with SIGKILL", &mut |_| {
        let leader = context.leader(pods)?;
        let killed = context.cluster.kill_container(NAMESPACE, &leader, SIDECAR)?;
        let again =
            || context.cluster.container(NAMESPACE, &leader, SIDECAR).ok().filter(|now| now.id != killed.id);
        wait("the sidecar to run again", Duration::from_secs(120), again)?;
        context.wait_ready(3, Duration::from_secs(120))
    })?;
    let partition = during("Cut the leader's node off for 30 s, a writer inside", &mut |step| {
        partition_leader(context, outcome_log, pods, evidence, step)
    })?;
    if outcome_log.count() < MIN_ACKNOWLEDGED {
        // The verdict is about what was acknowledged, never about how fast this machine is.
        progress.step(&format!("Let the writers reach {MIN_ACKNOWLEDGED} entries"), None, |step| {
            wait("the writers' acknowledgements", WRITE_TIMEOUT, || {
                step.at(&format!("{} acknowledged", outcome_log.count()));
                (outcome_log.count() >= MIN_ACKNOWLEDGED).then_some(())
            })
        })?;
    }
    Ok(Gaps { scale_up, scale_down, leader_deleted, leader_killed, partition })
}

/// Waits for further acknowledgements.
fn wait_for_progress(outcome_log: &OutcomeLog, step: &Step) -> Result<()> {
    let enough = outcome_log.count() + MIN_PROGRESS;
    wait("the writers' acknowledgements", Duration::from_secs(60), || {
        step.at(&format!("{} acknowledged", outcome_log.count()));
        (outcome_log.count() >= enough).then_some(())
    })
}

/// Scales the cluster while the operator's pod is killed twice at random moments.
fn scale(context: &Context, replicas: usize) -> Result<()> {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let killer = scope.spawn(|| kill_operator(context, &done));
        let scaled = context
            .kubectl(&["scale", &format!("paxos/{NAME}"), &format!("--replicas={replicas}")])
            .and_then(|_| context.wait_ready(replicas, SCALE_TIMEOUT));
        done.store(true, Ordering::SeqCst);
        scaled?;
        match killer.join() {
            Ok(0) => Err(Error::Invalid("the operator was not killed: the change was over too soon".into())),
            _ => Ok(()),
        }
    })
}

/// Kills the operator's pod, without a grace period, at two random moments. Returns the number of kills.
fn kill_operator(context: &Context, done: &AtomicBool) -> usize {
    let mut kills = 0;
    for _ in 0..2 {
        let mut left = 1_000 + random_below(7_000);
        while left > 0 && !done.load(Ordering::SeqCst) {
            let nap = left.min(50);
            std::thread::sleep(Duration::from_millis(nap));
            left -= nap;
        }
        if done.load(Ordering::SeqCst) {
            break;
        }
        let mut command = context.cluster.kubectl();
        command.args(["-n", SYSTEM, "delete", "pod", "-l", "app.kubernetes.io/name=synod-operator"]);
        kills += usize::from(run::succeeds(command.args(["--grace-period=0", "--force", "--wait=false"])));
    }
    kills
}

/// A number below `bound` that differs from run to run.
fn random_below(bound: u64) -> u64 {
    RandomState::new().build_hasher().finish() % bound
}

fn partition_leader(
    context: &Context,
    outcome_log: &OutcomeLog,
    pods: &[String],
    evidence: &mut Evidence,
    step: &Step,
) -> Result<()> {
    let leader = context.leader(pods)?;
    let node = context.cluster.container(NAMESPACE, &leader, SIDECAR)?.node;
    let other = pods.iter().find(|pod| {
        context.cluster.container(NAMESPACE, pod, SIDECAR).is_ok_and(|container| container.node != node)
    });
    let other = other.ok_or_else(|| Error::Invalid(format!("all members run on {node}")))?;
    let before = context.status(&leader)?;
    evidence.led_before_partition = format_ballot(&before["leader_ballot"]);
    let epoch = before["fencing_epoch"].as_u64().unwrap_or(u64::MAX);
    let inside = Writer::start(context.target(&leader), "writer-inside", Dedup::Session, outcome_log);
    let count = outcome_log.count();
    wait("the writer inside", Duration::from_secs(30), || (outcome_log.count() > count + 50).then_some(()))?;
    step.at(&format!("{node} with {leader} is cut off"));
    let cut = context.cluster.partition_node(&node).and_then(|()| {
        std::thread::sleep(PARTITION_DURATION);
        context.history(other)
    });
    context.cluster.heal_node(&node)?;
    let history = cut?;
    for leadership in history["leaders"].as_array().into_iter().flatten() {
        if leadership["fencing_epoch"].as_u64().is_some_and(|slot| slot > epoch) {
            evidence.led_during_partition.push(format_ballot(&leadership["ballot"]));
        }
    }
    step.at("healed");
    context.cluster.wait_node(&node, true, Duration::from_secs(90))?;
    let ready = context.wait_ready(3, Duration::from_secs(120));
    inside.stop();
    ready
}

/// Reads a member's log with `sequential` consistency while the member is cut off from its peers.
fn read_isolated(context: &Context, pod: &str, evidence: &Evidence) -> Result<Vec<Entry>> {
    let last = evidence.text.iter().chain(&evidence.writers).map(|entry| entry.index).max().unwrap_or(0);
    wait(&format!("{pod} to have applied index {last}"), Duration::from_secs(60), || {
        let status = context.status(pod).ok()?;
        (status["last_index"].as_u64()? >= last).then_some(())
    })?;
    context.cluster.isolate_pod(NAMESPACE, pod)?;
    let read =
        context.exec(pod, APPLICATION, &["journal", "cat", "--consistency", "sequential", "-o", "json"]);
    context.cluster.reconnect_pod(NAMESPACE, pod)?;
    read?
        .lines()
        .map(|line| {
            serde_json::from_str(line)
                .map_err(|error| Error::Invalid(format!("`journal cat` printed `{line}`: {error}")))
        })
        .collect()
}

/// A ballot as `ROUND.MEMBER`; empty if there is none.
fn format_ballot(ballot: &Value) -> String {
    ballot["member"].as_str().map(|member| format!("{}.{member}", ballot["round"])).unwrap_or_default()
}

/// The configurations and leaderships of a history, with members by their pods' names.
fn parse_history(history: &Value) -> (Vec<Configuration>, Vec<Leader>) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let configured = list(&history["configurations"]);
    let names: Vec<(String, String)> = configured
        .iter()
        .flat_map(|configuration| list(&configuration["members"]))
        .map(|named| (text(&named["member"]), text(&named["name"])))
        .collect();
    let name = |member: &Value| {
        let member = text(member);
        let named = names.iter().find(|(id, name)| *id == member && !name.is_empty());
        named.map_or(member, |(_, name)| name.clone())
    };
    let names_of = |configuration: &Value, voters: bool| -> Vec<String> {
        let members = list(&configuration["members"]);
        members
            .iter()
            .filter(|member| member["voter"] == voters)
            .map(|member| name(&member["member"]))
            .collect()
    };
    let configurations = configured
        .iter()
        .map(|configuration| Configuration {
            version: number(&configuration["version"]),
            slot: number(&configuration["slot"]),
            voters: names_of(configuration, true),
            learners: names_of(configuration, false),
        })
        .collect();
    let leaders = list(&history["leaders"])
        .iter()
        .map(|leader| Leader {
            fencing_epoch: number(&leader["fencing_epoch"]),
            ballot: format_ballot(&leader["ballot"]),
            member: name(&leader["ballot"]["member"]),
        })
        .collect();
    (configurations, leaders)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn history_uses_pod_names() {
        let (configurations, leaders) = parse_history(&json!({
            "configurations": [{
                "version": 2, "slot": 7,
                "members": [{"member": "a", "name": "demo-0", "voter": true}, {"member": "b", "name": "", "voter": false}],
            }],
            "leaders": [{"fencing_epoch": 3, "ballot": {"round": 1, "member": "a"}}],
        }));
        assert_eq!(configurations[0].voters, ["demo-0"]);
        assert_eq!(configurations[0].learners, ["b"]);
        assert_eq!((configurations[0].version, configurations[0].slot), (2, 7));
        assert_eq!((leaders[0].member.as_str(), leaders[0].fencing_epoch), ("demo-0", 3));
    }
}
