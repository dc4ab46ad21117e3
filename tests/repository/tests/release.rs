//! `release/package` is deterministic, and everything that it writes names the images by digest. `release/install`
//! builds for the nodes.

use std::fs;
use std::path::Path;
use std::process::Command;

use synod_repository::workspace;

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
    assert!(!manifest.contains("registry.invalid/synod-"), "an image is still named by its tag");
    let policy = read("injection.yaml");
    assert!(
        policy.contains("registry.test/team/synod-sidecar@sha256:")
            && !policy.contains("registry.invalid/synod-")
    );
}

/// Copies what the scripts read, and stands in for the tools of an ARM64 laptop whose cluster has x86-64 nodes.
/// The "programs" that its cargo builds contain their target and linker.
const ARM_LAPTOP: &str = r#"
cp -r "$(dirname "$0")"/../{release,manifests,charts,Cargo.toml,LICENSE} .
mkdir tools
PATH="$PWD/tools:$PATH"
tool() { printf '#!/usr/bin/env bash\n%s\n' "$2" > "tools/$1"; chmod +x "tools/$1"; }
tool uname 'if [ "$1" = -m ]; then echo aarch64; else echo "$SYSTEM"; fi'
tool docker 'while [[ "$1" != rust:* ]]; do shift; done; SYSTEM=Linux "${@:2}"'
tool rustc 'if [ "$1" = -vV ]; then echo host: aarch64-unknown-linux-gnu; else echo /; fi'
tool kubectl 'case "$*" in *current-context) echo kind-shop ;; *nodes*) echo amd64 amd64 ;; esac'
tool kind 'test -s "$3"'
tool x86_64-linux-gnu-gcc ''
tool cargo '[ "$3" = --target ] || exit 0; mkdir -p "$6/$4/$8"
  echo "$4 $CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER" | tee "$6/$4/$8"/{synod,synod-operator,kubectl-synod}'
"#;

#[test]
fn arm_laptop_installs_on_x86_nodes() {
    for system in ["Linux", "Darwin"] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let run = |script: &str| shell(dir.path(), script);
        // An earlier build for another platform must stay out of the images.
        run(&format!("{ARM_LAPTOP} mkdir -p target/programs/linux-arm64; SYSTEM={system} release/install"));
        let program = run("cat target/install/programs/*/synod");
        assert_eq!(program, "x86_64-unknown-linux-gnu x86_64-linux-gnu-gcc\n");
        let platforms = run(r#"grep -rIhoE '"architecture":"\w+"' target/install/images | sort -u"#);
        assert_eq!(platforms, "\"architecture\":\"amd64\"\n");
        assert_eq!(
            run("readlink target/bin/kubectl-synod"),
            "../try/kubectl-synod\n",
            "the plugin is native"
        );
    }
}
