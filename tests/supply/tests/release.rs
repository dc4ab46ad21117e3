//! `release/package` is deterministic, and everything that it writes names the images by digest.

use std::fs;
use std::path::Path;
use std::process::Command;

use synod_supply::workspace;

/// Runs a script in `dir`, with the path of `release/package` as `$0`. Returns its output.
fn shell(dir: &Path, script: &str) -> String {
    let mut bash = Command::new("bash");
    bash.current_dir(dir).args(["-euo", "pipefail", "-c", script]).arg(workspace().join("release/package"));
    let output = bash.output().expect("bash runs");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is text")
}

#[test]
fn same_programs_give_the_same_release() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    // The second build has other times and another umask.
    for (name, umask, year) in [("a", "022", 2001), ("b", "077", 2002)] {
        shell(
            dir,
            &format!(
                "umask {umask}
                 for program in {name}/linux-{{amd64,arm64}}/{{synod,synod-operator,kubectl-synod}}; do
                   mkdir -p $(dirname $program); echo ${{program#*/}} > $program; touch -d {year}-01-01 $program
                 done
                 $0 {name} {name}-out registry.test/team"
            ),
        );
    }
    shell(dir, "diff --recursive a-out b-out");
    shell(
        dir,
        "for blob in a-out/images/*/blobs/sha256/*; do echo \"${blob##*/}  $blob\"; done | sha256sum --check",
    );

    let read = |name: &str| fs::read_to_string(dir.join("a-out").join(name)).expect("it was written");
    let (manifest, values) =
        (read("install.yaml"), shell(dir, "tar -xzOf a-out/synod-chart-*.tgz synod/values.yaml"));
    assert_eq!(read("images.txt").lines().count(), 2);
    for reference in read("images.txt").lines() {
        let (name, digest) =
            (reference.split(':').next().expect("a name"), reference.split('@').nth(1).expect("a digest"));
        assert!(manifest.contains(&format!("{name}@{digest}\n")), "{reference}");
        assert!(values.contains(&format!("repository: {name}\n  tag: {digest}\n")), "{reference}");
    }
    assert!(!manifest.contains("synod/synod-"), "an image is still named by its tag");
    let policy = read("injection.yaml");
    assert!(policy.contains("registry.test/team/synod-sidecar@sha256:") && !policy.contains("synod/synod-"));
}
