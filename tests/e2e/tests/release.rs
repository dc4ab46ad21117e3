//! `make install`: from a clone to a running log, with images that the nodes pull from a real registry.

use std::fs;
use std::net::TcpStream;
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

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_make_install_runs_images_from_a_registry() {
    let test = Test::new("release");
    test.uninstall_operator();
    // In the control plane's network namespace, which both this machine and the nodes can reach.
    let layout = test.local().layout();
    let address = format!("{}:5000", layout.link.cluster());
    let crane = run::output(&mut Command::new(root().join("release/crane"))).unwrap();
    let mut serve = Command::new("ip");
    serve.args(["netns", "exec", &layout.netns(), crane.trim(), "registry", "serve", "--address", &address]);
    let _registry = Registry(serve.stderr(Stdio::null()).spawn().unwrap());
    test.wait("the registry", 30, || TcpStream::connect(&address).ok());
    for node in test.local().nodes() {
        let folder = node.state.join("registries").join(&address);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("hosts.toml"), format!("server = \"http://{address}\"\n")).unwrap();
    }

    let path = format!("{}:{}", test.local().tools_dir().display(), std::env::var("PATH").unwrap());
    let mut make = Command::new("make");
    make.current_dir(root()).args(["install", &format!("REGISTRY={address}/team")]);
    // The test runner sets these. ring's build script watches them, so both programs would be built again.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            make.env_remove(name);
        }
    }
    run::output(make.env("PATH", path).env("KUBECONFIG", test.local().kubeconfig())).unwrap();

    test.apply(&fs::read_to_string(root().join("manifests/examples/log.yaml")).unwrap());
    test.wait_log("log", 3);
    assert_eq!(test.exec("log-0", "synod", &["synod", "append", "hello"]).trim(), "1");
    let image = test.get("pod", "log-0")["status"]["containerStatuses"][0]["imageID"].to_string();
    assert!(image.contains(&format!("{address}/team/synod-sidecar@sha256:")), "{image}");
    // The other tests install their own operator and admission policy.
    test.uninstall_operator();
    if test
        .kubectl(&["get", "--raw", "/apis/admissionregistration.k8s.io/v1"])
        .contains("MutatingAdmissionPolicy")
    {
        test.kubectl(&["delete", "-f", &root().join("target/install/injection.yaml").display().to_string()]);
    }
}
