//! The remote clients: a Deployment and a Job in another namespace, which append through the proxy.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use synod_cluster::images::PLUGIN;
use synod_cluster::{Result, run};
use synod_e2e::load::{OutcomeLog, Outcomes, PodWriters};

use crate::context::{APPLICATION, Context, wait};

/// The namespace in manifests/examples/demo-clients.yaml.
const NAMESPACE: &str = "synod-demo-clients";
/// Number of acknowledgements that show that the clients continue.
const MIN_PROGRESS: usize = 10;

/// The running clients.
pub(crate) struct RemoteClients<'a> {
    context: &'a Context,
    outcome_log: OutcomeLog,
    writers: PodWriters,
}

impl<'a> RemoteClients<'a> {
    /// Injects the proxy into a manifest, applies it, and waits until both clients run.
    pub(crate) fn start(context: &'a Context, manifest: &Path) -> Result<RemoteClients<'a>> {
        let cluster = &context.cluster;
        let mut inject = Command::new(cluster.tools_dir().join(PLUGIN));
        inject.args(["inject", "-f"]).arg(manifest);
        let injected =
            run::output(inject.env("PATH", cluster.tools_dir()).env("KUBECONFIG", cluster.kubeconfig()))?;
        run::output_with_input(cluster.kubectl().args(["apply", "-f", "-"]), injected.as_bytes())?;
        let outcome_log = OutcomeLog::default();
        let writers = PodWriters::follow(cluster, NAMESPACE, &outcome_log);
        let clients = RemoteClients { context, outcome_log, writers };
        clients.kubectl(&["wait", "deployment/web", "--for=condition=Available", "--timeout=180s"])?;
        clients.kubectl(&["wait", "job/import", "--for=jsonpath={.status.ready}=1", "--timeout=180s"])?;
        Ok(clients)
    }

    fn kubectl(&self, args: &[&str]) -> Result<String> {
        run::output(self.context.cluster.kubectl().args(["-n", NAMESPACE]).args(args))
    }

    /// Waits for further acknowledgements.
    pub(crate) fn wait_for_progress(&self) -> Result<()> {
        let enough = self.outcome_log.count() + MIN_PROGRESS;
        let has_progressed = || (self.outcome_log.count() >= enough).then_some(());
        wait("the remote clients' acknowledgements", Duration::from_secs(120), has_progressed)
    }

    /// Scales the Deployment to zero, and lets the Job complete, which must still be running. Returns their outcomes.
    pub(crate) fn stop(self) -> Result<Outcomes> {
        self.kubectl(&["scale", "deployment/web", "--replicas=0"])?;
        let pod =
            self.kubectl(&["get", "pods", "-l", "app=import", "-o", "jsonpath={.items[0].metadata.name}"])?;
        let job = self.context.cluster.container(NAMESPACE, &pod, APPLICATION)?;
        run::output(Command::new("sh").args(["-c", &format!("kill {}", job.pid)]))?;
        self.kubectl(&["wait", "job/import", "--for=condition=Complete", "--timeout=120s"])?;
        wait("the Deployment's pod to end", Duration::from_secs(120), || {
            self.kubectl(&["get", "pods", "-l", "app=web", "-o", "name"]).ok().filter(String::is_empty)
        })?;
        self.writers.stop();
        Ok(self.outcome_log.outcomes())
    }
}
