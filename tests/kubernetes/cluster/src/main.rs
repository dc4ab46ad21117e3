//! The command `synod-cluster`: a real Kubernetes on this machine, for Synod's tests and demo.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};
use serde::Serialize;
use synod_cluster::image::Image;
use synod_cluster::image_args::ImageArgs;
use synod_cluster::images::{self, Profile};
use synod_cluster::{
    Cluster, ClusterConfig, Error, Kubernetes, Link, Options, Programs, Progress, Result, find_root, machine,
    operator,
};

/// A real Kubernetes on this machine, without Docker: a control plane and some nodes, each in
/// namespaces of its own.
///
/// `up` installs and builds what is missing (the first time takes some minutes, and a quarter of
/// an hour without micromamba), `down` removes every process, mount, link and namespace again. Both may be repeated
/// at any time, also after an interrupt.
#[derive(Parser)]
#[command(name = "synod-cluster", version, max_term_width = 80)]
struct Cli {
    /// The checkout of Synod [default: the one around the current folder, or around this program]
    #[arg(long, global = true, value_name = "FOLDER")]
    root: Option<PathBuf>,
    /// How results are printed
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(subcommand)]
    command: Action,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// For people
    Text,
    /// For scripts
    Json,
}

#[derive(Args)]
struct ClusterName {
    /// The cluster's name
    #[arg(long, default_value = "dev")]
    name: String,
}

#[derive(Args)]
struct Version {
    /// The version of Kubernetes. It is installed when it is first needed
    #[arg(long, value_name = "VERSION", value_enum, default_value_t)]
    kubernetes: Kubernetes,
}

#[derive(Subcommand)]
enum Action {
    /// Start a cluster, or repair one
    Up {
        #[command(flatten)]
        which: ClusterName,
        /// How many nodes
        #[arg(long, default_value_t = 3)]
        nodes: u8,
        #[command(flatten)]
        version: Version,
        /// Four free addresses for the link between this machine and the cluster [default: derived
        /// from the checkout and the name]
        #[arg(long, env = "SYNOD_CLUSTER_LINK", value_name = "A.B.C.D/30")]
        link: Option<String>,
        /// The cluster domain
        #[arg(long, default_value_t = ClusterConfig::default().domain)]
        domain: String,
        /// Give nodes, pods and Services IPv6 addresses and no others
        #[arg(long)]
        ipv6: bool,
    },
    /// Remove a cluster, except for its logs
    Down {
        #[command(flatten)]
        which: ClusterName,
        /// Print nothing but errors
        #[arg(long)]
        quiet: bool,
    },
    /// Show the status of a cluster
    Status(ClusterName),
    /// Print the path of a cluster's kubeconfig
    Kubeconfig(ClusterName),
    /// Run kubectl on a cluster
    Kubectl {
        #[command(flatten)]
        which: ClusterName,
        /// Arguments for kubectl
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Load an image archive on every node
    Load {
        #[command(flatten)]
        which: ClusterName,
        /// The archive, as `docker save` or `synod-cluster images` write it
        archive: PathBuf,
    },
    /// Build an image of your application from files of this machine, load it on every node, and print its reference
    #[command(after_help = "Example:\n  synod-cluster image orders:1 --add ./orders:/orders -- /orders")]
    Image {
        #[command(flatten)]
        which: ClusterName,
        #[command(flatten)]
        image: ImageArgs,
    },
    /// Install or upgrade the operator, with the images that `images` built last, and load the image that the README uses
    Install(ClusterName),
    /// Build Synod's images, tagged by their content, as archives under target/images
    Images {
        /// Load them on every node of this cluster
        #[arg(long, value_name = "NAME")]
        load: Option<String>,
        /// Optimised and static, as users get them; without it, development builds with their assertions
        #[arg(long)]
        release: bool,
        /// Use the images that were built last
        #[arg(long, conflicts_with = "release")]
        no_build: bool,
    },
    /// Install the Kubernetes programs that are not in the cache
    Programs(Version),
    /// List missing prerequisites and how to install them; changes nothing
    Doctor,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match run(&cli) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: &Cli) -> Result<ExitCode> {
    let progress = Progress::new();
    match &cli.command {
        Action::Up { which, nodes, version, link, domain, ipv6 } => {
            let link = link.as_deref().map(Link::parse).transpose()?;
            let config =
                ClusterConfig { kubernetes: version.kubernetes, domain: domain.clone(), ipv6: *ipv6 };
            let name = which.name.clone();
            let cluster = Cluster::new(&Options { name, nodes: *nodes, root: root(cli)?, link, config })?;
            cluster.up(&progress)?;
            let status = cluster.status()?;
            let (version, nodes) = (&status.kubernetes_version, status.nodes.len());
            let setup = shell_setup(&cluster, &root(cli)?);
            print(cli, &status, || {
                format!("Kubernetes {version} runs with {nodes} nodes. Use it with\n{setup}")
            });
        }
        Action::Down { which, quiet } => {
            let progress = if *quiet { Progress::silent() } else { progress };
            let (name, root, config) = (which.name.clone(), root(cli)?, ClusterConfig::default());
            Cluster::new(&Options { name, nodes: 3, root, link: None, config })?.down(&progress)?;
        }
        Action::Status(which) => return status(cli, &which.name),
        Action::Kubeconfig(which) => println!("{}", attach(cli, &which.name)?.kubeconfig().display()),
        Action::Kubectl { which, args } => {
            let mut command = attach(cli, &which.name)?.kubectl();
            command.args(args);
            let status =
                command.status().map_err(|source| Error::Spawn { command: "kubectl".into(), source })?;
            return Ok(ExitCode::from(u8::try_from(status.code().unwrap_or(1)).unwrap_or(1)));
        }
        Action::Load { which, archive } => attach(cli, &which.name)?.load_archive(archive)?,
        Action::Image { which, image } => {
            let (cluster, folder) = (attach(cli, &which.name)?, root(cli)?.join("target/images"));
            let image = progress.step("Pack the image", None, |_| image.spec().write(&folder))?;
            progress.step("Load it on every node", None, |_| cluster.load_archive(&image.archive))?;
            print(cli, &image, || image.reference.clone());
        }
        Action::Install(which) => install(cli, &progress, &which.name)?,
        Action::Images { load, release, no_build } => {
            let profile = if *release { Profile::Release } else { Profile::Dev };
            let list = match no_build {
                true => images::last_built(&root(cli)?)?,
                false => images::build_all(&root(cli)?, profile, &progress)?,
            };
            load_images(cli, &progress, load.as_deref(), &list)?;
        }
        Action::Programs(version) => {
            let programs = Programs::cached_for(version.kubernetes)?;
            programs.ensure_all(&progress)?;
            print(cli, &programs.search_path(), || "all programs are installed".into());
        }
        Action::Doctor => {
            let checks = machine::doctor();
            let lines = checks.iter().map(|check| {
                format!("{:<28} {:<8} {}", check.what, if check.ok { "ok" } else { "MISSING" }, check.note)
            });
            print(cli, &checks, || lines.collect::<Vec<_>>().join("\n"));
            return Ok(if checks.iter().all(|check| check.ok) {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn status(cli: &Cli, name: &str) -> Result<ExitCode> {
    let status = attach(cli, name)?.status()?;
    print(cli, &status, || {
        let mut text = format!("cluster {}: {}", status.name, if status.up { "up" } else { "NOT UP" });
        for node in &status.nodes {
            text.push_str(&format!("\n{:<26} {}", node.name, if node.ready { "Ready" } else { "NotReady" }));
        }
        for process in &status.processes {
            let pid = process.pid.map_or_else(|| "does not run".into(), |pid| format!("process {pid}"));
            text.push_str(&format!("\n{:<26} {pid}", process.name));
        }
        text
    });
    Ok(if status.up { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn install(cli: &Cli, progress: &Progress, name: &str) -> Result<()> {
    let (cluster, root) = (attach(cli, name)?, root(cli)?);
    let list = images::last_built(&root)?;
    progress.step("Load images on every node", None, |_| cluster.load_images(&list))?;
    progress.step("Load a stand-in for curlimages/curl", None, |_| {
        cluster.load_images(&[images::readme_image(cluster.layout())?])
    })?;
    progress.step("Install the operator", None, |_| operator::install(&cluster, &root, &list))?;
    print(cli, &list, || {
        format!(
            "The operator runs. To use the cluster with kubectl, helm and `kubectl synod`, run\n{}",
            shell_setup(&cluster, &root)
        )
    });
    Ok(())
}

/// The commands that give a shell the cluster's kubeconfig, kubectl and Helm, and Synod's programs.
fn shell_setup(cluster: &Cluster, root: &Path) -> String {
    let plugin = images::program_path(root, images::PLUGIN, Profile::Dev);
    format!(
        "  export KUBECONFIG={}\n  export PATH={}:{}:$PATH",
        cluster.kubeconfig().display(),
        cluster.tools_dir().display(),
        plugin.parent().unwrap_or(root).display(),
    )
}

fn load_images(cli: &Cli, progress: &Progress, load: Option<&str>, list: &[Image]) -> Result<()> {
    if let Some(name) = load {
        let cluster = attach(cli, name)?;
        progress.step("Load images on every node", None, |_| cluster.load_images(list))?;
    }
    print(cli, &list, || {
        let lines = list.iter().map(|image| {
            format!("{:<44} {:>6.1} MiB", image.reference, image.bytes as f64 / f64::from(1 << 20))
        });
        lines.collect::<Vec<_>>().join("\n")
    });
    Ok(())
}

fn root(cli: &Cli) -> Result<PathBuf> {
    if let Some(root) = &cli.root {
        return find_root(root);
    }
    let here =
        std::env::current_dir().map_err(|source| Error::Io { action: "read", path: ".".into(), source })?;
    // The program is usually in the checkout's target folder.
    let own = || find_root(&std::env::current_exe().ok()?).ok();
    find_root(&here).or_else(|error| own().ok_or(error))
}

fn attach(cli: &Cli, name: &str) -> Result<Cluster> {
    Cluster::attach(&root(cli)?, name, &format!("synod-cluster up --name {name}"))
}

fn print<T: Serialize>(cli: &Cli, value: &T, text: impl FnOnce() -> String) {
    match cli.output {
        Format::Text => println!("{}", text()),
        // Strings, numbers and lists of them can always be serialized.
        Format::Json => println!("{}", serde_json::to_string_pretty(value).unwrap_or_default()),
    }
}
