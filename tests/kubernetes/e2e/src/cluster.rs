//! The Kubernetes cluster under test: the local one, or any other (docs: design/testing.md, "Other clusters").

use std::env;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use synod_cluster::image::{Image, ImageSpec};
use synod_cluster::images::{self, Profile};
use synod_cluster::{Cluster, Error, Exec, Result, run};

use crate::{OrPanic, root};

/// The cluster that a test runs on.
#[derive(Debug, Clone)]
pub enum TestCluster {
    /// A cluster of `synod-cluster`, whose nodes are on this machine.
    Local(Box<Cluster>),
    /// A cluster that is reached only through its API server, with the kubectl and Helm of the PATH.
    External {
        /// A kubeconfig whose current context is the cluster.
        kubeconfig: PathBuf,
        /// `HOST/PATH` of a registry that this machine can push to and the nodes can pull from.
        registry: String,
    },
}

impl From<Cluster> for TestCluster {
    fn from(cluster: Cluster) -> Self {
        TestCluster::Local(Box::new(cluster))
    }
}

impl TestCluster {
    /// The cluster that all tests share. `KUBECONFIG` is never read, because it may name a production cluster.
    ///
    /// # Errors
    /// If the local cluster does not run, or an external one has no registry.
    pub fn shared() -> Result<Self> {
        match (env::var_os("SYNOD_TEST_KUBECONFIG").map(PathBuf::from), env::var("SYNOD_TEST_REGISTRY")) {
            (None, _) => crate::local_cluster().map(Self::from),
            // With an empty path, kubectl would use the user's default kubeconfig.
            (Some(kubeconfig), Ok(registry)) if kubeconfig.is_file() => {
                Ok(TestCluster::External { kubeconfig, registry })
            }
            (Some(_), _) => Err(Error::Invalid(
                "SYNOD_TEST_KUBECONFIG must name a file, and needs SYNOD_TEST_REGISTRY; `make suite NAME=external` sets both"
                    .into(),
            )),
        }
    }

    /// The local cluster, for faults and for access to its nodes.
    ///
    /// # Panics
    /// On an external cluster, where the test must be skipped.
    #[track_caller]
    pub fn local(&self) -> &Cluster {
        match self {
            TestCluster::Local(cluster) => cluster,
            TestCluster::External { .. } => panic!(
                "this test cannot run on an external cluster: declare it, as in \
                 #[ignore = \"suite: e2e, needs: host access\"]"
            ),
        }
    }

    /// `kubectl` for this cluster.
    pub fn kubectl(&self) -> Command {
        self.command("kubectl")
    }

    /// `helm` for this cluster.
    pub fn helm(&self) -> Command {
        self.command("helm")
    }

    fn command(&self, program: &str) -> Command {
        let (program, kubeconfig) = match self {
            TestCluster::Local(cluster) => (cluster.programs().path(program), cluster.kubeconfig()),
            TestCluster::External { kubeconfig, .. } => (program.into(), kubeconfig.clone()),
        };
        let mut command = Command::new(program);
        command.env("KUBECONFIG", kubeconfig);
        command
    }

    /// Loads an image on every node or pushes it to the registry, and returns the reference for pods.
    ///
    /// # Errors
    /// If a node or the registry rejects it.
    pub fn load_image(&self, image: &Image) -> Result<String> {
        match self {
            TestCluster::Local(cluster) => {
                cluster.load_images(std::slice::from_ref(image)).map(|()| image.reference.clone())
            }
            TestCluster::External { registry, .. } => push(image, registry),
        }
    }

    /// The reference for pods of an image that `synod-cluster images` has built.
    pub(crate) fn project_image(&self, name: &str) -> Result<String> {
        let prefix = format!("localhost/{name}:");
        let image =
            images::last_built(&root())?.into_iter().find(|image| image.reference.starts_with(&prefix));
        let image = image.ok_or_else(|| Error::Invalid(format!("no image is named {name}")))?;
        match self {
            TestCluster::Local(_) => Ok(image.reference),
            TestCluster::External { .. } if name == "journal" => {
                self.load_image(&pack_journal_with_shell(name)?)
            }
            TestCluster::External { .. } => self.load_image(&image),
        }
    }

    /// Prepares to run `args` in a container of the image `journal`, with its output arriving as it is written.
    pub(crate) fn exec(&self, namespace: &str, pod: &str, container: &str, args: &[&str]) -> Result<Exec> {
        static EXECS: AtomicU64 = AtomicU64::new(0);
        if let TestCluster::Local(cluster) = self {
            return cluster.exec_on_node(namespace, pod, container, args);
        }
        // `kubectl exec` forwards no signals. /dev/shm is writable even with a read-only root file system.
        let pid_file = format!("/dev/shm/exec-{}.pid", EXECS.fetch_add(1, Ordering::Relaxed));
        let shell = |script: &str| {
            let mut command = self.kubectl();
            command
                .args(["-n", namespace, "exec", pod, "-c", container, "--", "sh", "-c", script, &pid_file]);
            command
        };
        let mut command = shell(r#"echo $$ > "$0" && exec "$@""#);
        command.args(args);
        Ok(Exec { command, terminate: shell(r#"read -r pid < "$0" && kill "$pid""#) })
    }
}

/// Pushes an image unless the registry has its tag, which is a hash of its content.
fn push(image: &Image, registry: &str) -> Result<String> {
    let _lock = lock_images();
    let reference = image.reference.replacen("localhost", registry, 1);
    let crane = run::output(&mut Command::new(root().join("release/crane")))?;
    if !run::succeeds(Command::new(crane.trim()).args(["digest", &reference])) {
        run::output(Command::new(crane.trim()).arg("push").arg(&image.archive).arg(&reference))?;
    }
    Ok(reference)
}

/// An image of the program `journal`, with the shell that [`TestCluster::exec`] needs on an external cluster.
pub(crate) fn pack_journal_with_shell(name: &str) -> Result<Image> {
    let _lock = lock_images();
    let journal = images::program_path(&root(), "journal", Profile::Dev);
    let spec = ImageSpec {
        name: name.into(),
        files: vec![(journal, "/bin/journal".into()), ("/bin/sh".into(), "/bin/sh".into())],
        entrypoint: vec!["/bin/journal".into()],
        user: images::USER.into(),
        ..ImageSpec::default()
    };
    spec.write(&root().join("target/images"))
}

/// Tests run in parallel, and would write or push the same archive.
fn lock_images() -> File {
    let folder = root().join("target/e2e");
    fs::create_dir_all(&folder).or_panic();
    let lock = File::create(folder.join("images.lock")).or_panic();
    lock.lock().or_panic();
    lock
}
