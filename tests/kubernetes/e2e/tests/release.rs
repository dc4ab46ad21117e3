//! `make install`: from a clone to a running log, with images that the nodes pull from a real registry or get
//! as in kind. Also the released chart, the Dockerfiles and compose.yaml.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use synod_cluster::run;
use synod_e2e::{Test, root};

struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a registry from which the nodes can pull, and returns it with its address.
fn start_registry(test: &Test) -> (Registry, String) {
    // In the control plane's network namespace, which both this machine and the nodes can reach.
    let layout = test.local().layout();
    let address = format!("{}:5000", layout.link.cluster());
    let crane = run::output(&mut Command::new(root().join("release/crane"))).unwrap();
    let mut serve = Command::new("ip");
    serve.args(["netns", "exec", &layout.netns(), crane.trim(), "registry", "serve", "--address", &address]);
    let registry = Registry(serve.stderr(Stdio::null()).spawn().unwrap());
    test.wait("the registry", 30, || TcpStream::connect(&address).ok());
    for node in test.local().nodes() {
        let folder = node.state.join("registries").join(&address);
        fs::create_dir_all(&folder).unwrap();
        // containerd 1.6 ignores a file without a table `host`.
        let hosts = format!("server = \"http://{address}\"\n[host.\"http://{address}\"]\n");
        fs::write(folder.join("hosts.toml"), hosts).unwrap();
    }
    (registry, address)
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_make_install_runs_images_from_a_registry() {
    let test = Test::new("release");
    test.uninstall_operator();
    let (_registry, address) = start_registry(&test);

    let folder = tempfile::tempdir().unwrap();
    fs::copy(test.local().kubeconfig(), folder.path().join("kubeconfig")).unwrap();
    let container = install_and_append(&test, folder.path(), &format!("{address}/team"));
    let image = container["imageID"].to_string();
    assert!(image.contains(&format!("{address}/team/synod-sidecar@sha256:")), "{image}");
}

/// The chart and the images are packaged and pushed as in `make release`, from `PROGRAMS` or `target/programs`.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_released_chart_runs_the_readme() {
    let test = Test::new("released-chart");
    test.uninstall_operator();
    let (_registry, address) = start_registry(&test);
    let programs = std::env::var("PROGRAMS").unwrap_or_else(|_| "target/programs".to_owned());
    let dist = tempfile::tempdir().unwrap();
    let mut package = Command::new(root().join("release/package"));
    package.current_dir(root()).arg(programs).arg(dist.path()).arg(format!("{address}/chart"));
    run::output(&mut package).unwrap();
    run::output(Command::new(root().join("release/push")).arg(dist.path())).unwrap();

    let chart = format!("{}/synod-chart-{}.tgz", dist.path().display(), env!("CARGO_PKG_VERSION"));
    let no_values = serde_json::Value::Null;
    test.try_helm(&["install", "synod", &chart, "--wait", "--timeout", "180s"], &no_values).unwrap();
    let curl = synod_cluster::images::readme_image(test.local().layout()).unwrap();
    test.local().load_images(&[curl]).unwrap();
    crate::guides::Manual::current().follow(&test, "README.md", str::to_owned);
    let pod = test.get("pod", "hello-0")["spec"].to_string();
    assert!(pod.contains(&format!("{address}/chart/synod-sidecar@sha256:")), "{pod}");
    test.try_helm(&["uninstall", "synod", "--wait"], &no_values).unwrap();
}

/// kind needs Docker. Its stand-in imports the archive into each node's containerd, with the flags that kind uses.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_make_install_loads_images_into_kind() {
    let test = Test::new("kind");
    test.uninstall_operator();
    let folder = tempfile::tempdir().unwrap();
    let (kubeconfig, kind) = (folder.path().join("kubeconfig"), folder.path().join("kind"));
    fs::copy(test.local().kubeconfig(), &kubeconfig).unwrap();
    let context = test.kubectl(&["config", "current-context"]);
    let rename = ["config", "rename-context", context.trim(), "kind-shop"];
    run::output(test.cluster.kubectl().env("KUBECONFIG", &kubeconfig).args(rename)).unwrap();

    let mut script = String::from("#!/bin/sh -e\ntest \"$1 $2 $4 $5\" = 'load image-archive --name shop'\n");
    for node in test.local().nodes() {
        script.push_str(&format!(
            "'{}' --address '{}' --namespace k8s.io images import --all-platforms --digests - < \"$3\"\n",
            test.local().programs().path("ctr").display(),
            node.socket().display()
        ));
    }
    fs::write(&kind, script).unwrap();
    fs::set_permissions(&kind, fs::Permissions::from_mode(0o755)).unwrap();
    install_and_append(&test, folder.path(), "");
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn podman_runs_the_final_stages_and_the_compose_file() {
    run::output(Command::new(root().join("tests/kubernetes/e2e/podman")).arg(root().join("target/debug")))
        .unwrap();
}

/// Runs `make install` with the `kubeconfig` and the programs in `folder`, appends to a new log, and uninstalls.
/// Returns the status of a member's container.
fn install_and_append(test: &Test, folder: &Path, registry: &str) -> serde_json::Value {
    let tools = test.local().tools_dir();
    let path = format!("{}:{}:{}", folder.display(), tools.display(), std::env::var("PATH").unwrap());
    let mut make = Command::new("make");
    make.current_dir(root()).args(["install", &format!("REGISTRY={registry}")]);
    // The test runner sets these. ring's build script watches them, so both programs would be built again.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            make.env_remove(name);
        }
    }
    run::output(make.env("PATH", path).env("KUBECONFIG", folder.join("kubeconfig"))).unwrap();
    let operator = test.kubectl(&["-n", "synod-system", "get", "deployment", "synod-operator", "-o", "yaml"]);
    assert!(!operator.contains("runAsUser"), "a platform could not assign the user: {operator}");

    test.apply(&fs::read_to_string(root().join("manifests/examples/log.yaml")).unwrap());
    test.wait_log("log", 3);
    assert_eq!(test.exec("log-0", "synod", &["synod", "append", "hello"]).trim(), "1");
    let container = test.get("pod", "log-0")["status"]["containerStatuses"][0].clone();
    // The other tests install their own operator and admission policy.
    test.uninstall_operator();
    if test
        .kubectl(&["get", "--raw", "/apis/admissionregistration.k8s.io/v1"])
        .contains("MutatingAdmissionPolicy")
    {
        test.kubectl(&["delete", "-f", &root().join("target/install/injection.yaml").display().to_string()]);
    }
    container
}
