//! Requests that `synod-cluster` rejects, with advice and before it changes anything.
//!
//! The network tests run in a separate network namespace; they need root, as the cluster does.

use std::path::Path;
use std::process::{Command, Output};

use synod_cluster::{Layout, find_root};

fn program() -> &'static str {
    env!("CARGO_BIN_EXE_synod-cluster")
}

fn stderr_of(output: &Output) -> String {
    assert!(!output.status.success(), "it was not refused");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
#[ignore = "suite: process"]
fn up_requires_root() {
    // In a user namespace without a mapping, no user is root.
    let output =
        Command::new("unshare").args(["--user", program(), "up", "--name", "refused"]).output().unwrap();
    let text = stderr_of(&output);
    assert!(text.contains("need root") && text.contains("sudo -E make"), "{text}");
}

#[test]
#[ignore = "suite: process"]
fn addresses_in_use_are_named_and_nothing_is_changed() {
    let script = "ip link add taken type bridge && ip address add 10.255.254.1/24 dev taken && \
                  \"$1\" up --name refused --link 10.255.254.4/30; status=$?; ip -o link >&2; exit $status";
    let output =
        Command::new("unshare").args(["--net", "sh", "-c", script, "sh", program()]).output().unwrap();
    let text = stderr_of(&output);
    assert!(text.contains("10.255.254.4/30") && text.contains("in use by the interface taken"), "{text}");
    assert!(text.contains("SYNOD_CLUSTER_LINK="), "{text}");
    assert!(!text.contains(": sy"), "a link was made: {text}");
    assert!(!text.contains("packages"), "packages come before the addresses: {text}");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    assert!(!root.join("target/cluster/refused").exists());
}

#[test]
#[ignore = "suite: process"]
fn up_keeps_a_cluster_of_another_kubernetes_version() {
    let root = find_root(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
    let run = Layout::new(&root, "refused", None).unwrap().run;
    let about = r#"{"name": "refused", "state": "/", "nodes": 3, "link": "10.255.255.0/30", "key": ""}"#;
    // With a /run of its own, this machine has such a cluster for the program alone.
    let script = "mount -t tmpfs none /run && mkdir \"$2\" && echo \"$3\" > \"$2/about.json\" && \
                  \"$1\" up --name refused --kubernetes 1.33; status=$?; ls \"$2\" >&2; exit $status";
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "sh", "-c", script, "sh", program()]).arg(run).arg(about);
    let text = stderr_of(&unshare.output().unwrap());
    assert!(text.contains("`refused` runs Kubernetes 1.34, not 1.33"), "{text}");
    assert!(text.contains("`synod-cluster down --name refused`") && text.ends_with("about.json\n"), "{text}");
}

#[test]
fn invalid_arguments_are_rejected() {
    for (args, wanted) in [
        (&["up", "--name", "No_Name"][..], "cannot name a cluster"),
        (&["up", "--nodes", "0"], "1 to 20 nodes"),
        (&["up", "--nodes", "21"], "1 to 20 nodes"),
        (&["up", "--link", "10.244.0.0/30"], "not a range of four addresses"),
        (&["status", "--name", "absent"], "start it with `synod-cluster up --name absent`"),
        (&["down", "--root", "/"], "is not in a checkout"),
        (&["up", "--unknown"], "unexpected argument"),
        (&["up", "--kubernetes", "1.2"], "possible values: 1.34, 1.36, 1.33"),
    ] {
        let output = Command::new(program()).args(args).output().unwrap();
        let text = stderr_of(&output);
        assert!(text.contains(wanted), "{args:?}: {text}");
    }
}

#[test]
#[ignore = "suite: process"]
fn down_of_an_absent_cluster_succeeds() {
    let output = Command::new(program()).args(["down", "--name", "absent", "--quiet"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stderr.is_empty());
}
