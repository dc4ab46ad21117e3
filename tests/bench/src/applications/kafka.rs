//! Three Kafka brokers. The first is also the controller, which takes no part in an append.

use super::results::Measurement;
use crate::cluster::free_address;
use crate::compare::server::{Server, Servers};
use crate::figure::median;
use crate::profile::Profile;
use anyhow::{Context, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The timeouts are an hour because the brokers are suspended between their turns.
const SETTINGS: &str = "
listener.security.protocol.map=CLIENT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=REPLICATION
controller.listener.names=CONTROLLER
min.insync.replicas=2
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1
broker.session.timeout.ms=3600000
replica.lag.time.max.ms=3600000
replica.socket.timeout.ms=3600000
request.timeout.ms=3600000
controller.quorum.fetch.timeout.ms=3600000
controller.quorum.request.timeout.ms=3600000
";

/// Those of Kafka's start script, with the heap's page faults moved to the start, and compiler threads that stay, so that
/// their CPU time can be read.
const JVM_OPTIONS: &str = "-Xms1g -Xmx1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
    -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 \
    -XX:+AlwaysPreTouch -XX:-UsePerfData -XX:-UseDynamicNumberOfCompilerThreads";
const FORMAT: &str = "-XX:TieredStopAtLevel=1 kafka.tools.StorageTool format -t c3lub2QtYmVuY2gtcGVlcg -c";

fn java(jars: &Path, profile: &Profile) -> Command {
    let program = std::env::var("JAVA_HOME").map_or("java".to_owned(), |home| home + "/bin/java");
    let mut command = profile.command(program);
    command.arg("-cp").arg(jars.join("*")).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command
}

pub(super) fn version(jars: &Path) -> anyhow::Result<String> {
    let jvm = java(jars, &Profile::Local).arg("--version").output().context("install Java 25 or newer")?;
    let jvm = String::from_utf8(jvm.stdout)?;
    let version_of = |jar: fs::DirEntry| {
        Some(jar.file_name().to_str()?.strip_prefix("kafka-clients-")?.strip_suffix(".jar")?.to_owned())
    };
    let kafka = fs::read_dir(jars)?.flatten().find_map(version_of).context("Kafka's jars are missing")?;
    Ok(format!("Kafka {kafka} on Java {}", jvm.split_whitespace().nth(1).unwrap_or_default()))
}

/// Starts the brokers. The load program waits until they are ready.
pub(super) async fn start(jars: &Path, dir: &Path, profile: &Profile) -> anyhow::Result<Servers> {
    let controller = free_address()?;
    let mut servers = Servers::default();
    let mut formatting = Vec::new();
    for number in 0..3 {
        let (client, replication) = (free_address()?, free_address()?);
        let mut roles = "broker";
        let mut listeners = format!("CLIENT://{client},REPLICATION://{replication}");
        if number == 0 {
            roles = "broker,controller";
            listeners += &format!(",CONTROLLER://{controller}");
        }
        let settings = format!(
            "{SETTINGS}process.roles={roles}\nnode.id={number}\ncontroller.quorum.voters=0@{controller}\n\
             listeners={listeners}\nadvertised.listeners=CLIENT://{client},REPLICATION://{}\n\
             log.dirs={}/{number}\n",
            profile.route(replication)?,
            dir.display(),
        );
        let file = dir.join(format!("{number}.properties"));
        fs::write(&file, settings)?;
        let mut format = tokio::process::Command::from(java(jars, &Profile::Local));
        format.args(FORMAT.split(' ')).arg(&file).kill_on_drop(true);
        formatting.push(async move { format.output().await.map(|output| (file, output)) });
        servers.addresses.push(client.to_string());
    }
    for (file, output) in futures::future::try_join_all(formatting).await? {
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut command = java(jars, profile);
        command.args(JVM_OPTIONS.split(' ')).arg("kafka.Kafka").arg(&file);
        servers.servers.push(Server::start(command, &file.with_extension("log"))?);
    }
    Ok(servers)
}

/// The CPU time of a process's JIT compilers in seconds; 0 unless it is a JVM.
pub(super) fn compiler_cpu(process: &str) -> f64 {
    let mut seconds = 0.0;
    for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        if fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.contains("CompilerThre")) {
            seconds += crate::cluster::usage(&format!("{process}/task/{}", thread.file_name().display())).cpu;
        }
    }
    seconds
}

/// Whether the median of the last three rates is at most 3% above that of the three before them, and the JIT compilers took at
/// most 3% of the machine. The rate alone also stalls while they are busy.
pub(super) fn is_warm(runs: &[Measurement]) -> bool {
    let Some(recent) = runs.last_chunk::<6>() else { return false };
    let (before, last) = recent.split_at(3);
    let rate = |runs: &[Measurement]| median(runs.iter().map(Measurement::rate).collect());
    rate(last) <= 1.03 * rate(before) && median(last.iter().map(|run| run.compiler_load).collect()) <= 0.03
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warm_up_continues_while_the_rate_rises_or_the_compiler_works() {
        let runs =
            |rate, compiler_load| vec![Measurement { compiler_load, ..Measurement::with_rate(rate) }; 3];
        let is_warm_at =
            |rate, compiler_load| is_warm(&[runs(100.0, 0.0), runs(rate, compiler_load)].concat());
        assert!(is_warm_at(100.0, 0.0));
        assert!(!is_warm_at(110.0, 0.0));
        assert!(!is_warm_at(100.0, 0.2));
    }
}
