//! The program behind `make demo`, from an empty machine to the verdict.

mod clients;
mod context;
mod install;
mod job;
mod summary;
mod text;
mod verdict;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use synod_cluster::image::Image;
use synod_cluster::images::{self, Profile};
use synod_cluster::{
    Cluster, ClusterConfig, Error, Kubernetes, Link, Options, Progress, Result, find_root, run,
};

use crate::context::{Context, NAME, NAMESPACE};
use crate::job::JobResult;
use crate::summary::{Seconds, Summary};

/// Run Synod on a real three-node Kubernetes cluster on this machine.
///
/// Builds what is missing, installs the operator, applies manifests/examples/demo.yaml, appends a text and reads it
/// back, then keeps writing while the cluster scales up, scales down, and loses its leader in three ways. The writers run in the
/// members' pods, and in a Deployment and a Job in another namespace. Ends with a table and target/demo/summary.json, and leaves everything running. Fails if an acknowledged entry is missing.
#[derive(Parser)]
#[command(name = "synod-demo", version, max_term_width = 80)]
struct Cli {
    /// The cluster's name
    #[arg(long, default_value = "demo")]
    name: String,
    /// Four free addresses for the link between this machine and the cluster [default: derived from
    /// the checkout and the name]
    #[arg(long, env = "SYNOD_CLUSTER_LINK", value_name = "A.B.C.D/30")]
    link: Option<String>,
    /// The version of Kubernetes
    #[arg(long, value_name = "VERSION", value_enum, default_value_t)]
    kubernetes: Kubernetes,
    /// Use Synod's images as they were built last
    #[arg(long)]
    no_build: bool,
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the demo, and returns whether all checks passed.
fn run(cli: &Cli) -> Result<bool> {
    let io = |action: &'static str, path: &Path| {
        let path = path.to_path_buf();
        move |source| Error::Io { action, path, source }
    };
    let here = std::env::current_dir().map_err(io("read", Path::new(".")))?;
    let root = find_root(&here)?;
    let folder = root.join("target/demo");
    fs::create_dir_all(&folder).map_err(io("create", &folder))?;
    let link = cli.link.as_deref().map(Link::parse).transpose()?;
    let (name, config) =
        (cli.name.clone(), ClusterConfig { kubernetes: cli.kubernetes, ..ClusterConfig::default() });
    let cluster = Cluster::new(&Options { name, nodes: 3, root: root.clone(), link, config })?;
    let progress = Progress::new();
    let context = Context { cluster };
    let mut seconds = Seconds::default();

    let images = timed(&mut seconds.build, || {
        context.cluster.prepare_machine(&progress)?;
        if cli.no_build {
            images::last_built(&root)
        } else {
            images::build_all(&root, Profile::Dev, &progress)
        }
    })?;
    timed(&mut seconds.cluster, || {
        // An earlier run may have been interrupted at any point: start from scratch.
        context.cluster.down(&progress)?;
        context.cluster.up(&progress)?;
        progress.step("Load images on every node", None, |_| context.cluster.load_images(&images))
    })?;
    let shown = show(&context, &root, &folder, &images, &progress, &mut seconds);
    let (manifest, found) = shown.inspect_err(|_| {
        let report = folder.join("failure.log");
        if context::write_report(&context, &report).is_ok() {
            eprintln!("Cluster state at the failure: {}", relative_path(&root, &report));
        }
    })?;

    let verdict = verdict::verify(&found.evidence);
    let status = context.cluster.status()?;
    let evidence = found.evidence;
    let summary = Summary {
        kubernetes_version: status.kubernetes_version,
        nodes: status.nodes.len(),
        lines: found.lines,
        sha256_in: evidence.sha256_in,
        sha256_out: evidence.sha256_out,
        appends_acknowledged: evidence.text.len() + evidence.writers.len(),
        writers_acknowledged: evidence.writers.len(),
        remote_acknowledged: found.remote_acknowledged,
        duplicate: found.duplicate,
        rejected: found.rejected,
        longest_write_gap_ms: found.gaps,
        configurations: found.configurations,
        leaders: found.leaders,
        seconds,
        ..Summary::default()
    }
    .with_verdict(&verdict);
    let file = folder.join("summary.json");
    let text = serde_json::to_string_pretty(&summary).unwrap_or_default();
    fs::write(&file, text + "\n").map_err(io("write", &file))?;
    println!("\n{}\nSummary: {}", summary.table(), relative_path(&root, &file));
    println!("{}", next_steps(&context, &root, &manifest));
    Ok(verdict.is_success())
}

/// Installs Synod, applies the example, waits, and runs the job on a running cluster.
fn show(
    context: &Context,
    root: &Path,
    folder: &Path,
    images: &[Image],
    progress: &Progress,
    seconds: &mut Seconds,
) -> Result<(PathBuf, JobResult)> {
    let manifest = timed(&mut seconds.install, || {
        context
            .cluster
            .link_tool(images::PLUGIN, &images::program_path(root, images::PLUGIN, Profile::Dev))?;
        progress.step("helm install synod charts/synod", None, |_| {
            synod_cluster::operator::install(&context.cluster, root, images)
        })?;
        progress.step("kubectl apply -f manifests/examples/demo.yaml", None, |_| {
            let manifest = install::prepare_example(root, "demo.yaml", folder, images)?;
            run::output(context.cluster.kubectl().args(["apply", "-f"]).arg(&manifest))?;
            Ok(manifest)
        })
    })?;
    timed(&mut seconds.ready, || {
        progress.step("kubectl wait --for=condition=Ready", None, |_| install::wait_ready(context))
    })?;
    let clients = install::prepare_example(root, "demo-clients.yaml", folder, images)?;
    let found = timed(&mut seconds.job, || job::run(context, &clients, progress))?;
    Ok((manifest, found))
}

fn timed<T>(seconds: &mut f64, body: impl FnOnce() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    let result = body();
    // People read no more than tenths.
    *seconds = (began.elapsed().as_secs_f64() * 10.0).round() / 10.0;
    result
}

/// Suggestions for what to try while everything runs.
fn next_steps(context: &Context, root: &Path, manifest: &Path) -> String {
    let tools: PathBuf = context.cluster.tools_dir();
    let show = |path: &Path| relative_path(root, path);
    format!(
        "\nEverything is left running. Try:\n\
         \x20 export KUBECONFIG=$PWD/{config} PATH=$PWD/{tools}:$PATH\n\
         \x20 kubectl config set-context --current --namespace {NAMESPACE}\n\
         \x20 kubectl get paxos -o wide\n\
         \x20 kubectl describe paxos/{NAME}\n\
         \x20 kubectl synod status {NAME}\n\
         \x20 kubectl exec {NAME}-0 -c synod -- synod append hello\n\
         \x20 kubectl exec {NAME}-1 -c synod -- synod read -f\n\
         \x20 kubectl scale paxos/{NAME} --replicas=5\n\
         What was applied: {manifest}. To remove it all: make demo-down",
        config = show(&context.cluster.kubeconfig()),
        tools = show(&tools),
        manifest = show(manifest),
    )
}

fn relative_path(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).unwrap_or(path).display().to_string()
}
