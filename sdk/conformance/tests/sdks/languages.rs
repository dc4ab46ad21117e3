//! The conformance suite for each language's SDK.

use crate::{assert_succeeds, folders_with, repository_root};
use std::path::PathBuf;
use std::process::Command;

/// Quiet, so that a failure is not buried under the cases that passed.
fn runner() -> Command {
    let mut runner = Command::new(env!("CARGO_BIN_EXE_conformance"));
    runner.arg("--quiet");
    runner
}

/// The program that drives a language's SDK for the runner.
fn adapter(language: &str) -> PathBuf {
    match language {
        "rust" => env!("CARGO_BIN_EXE_conformance-rust").into(),
        _ => repository_root().join("sdk").join(language).join("conformance"),
    }
}

fn assert_conforms(language: &str) {
    assert_succeeds(runner().arg("--").arg(adapter(language)));
}

#[test]
#[ignore = "suite: conformance"]
fn go() {
    assert_conforms("go");
}

#[test]
#[ignore = "suite: conformance"]
fn python() {
    assert_conforms("python");
}

/// `synod.aio` shares the client, but has its own waits and cancellation.
#[test]
#[ignore = "suite: sdk"]
fn python_asyncio() {
    assert_succeeds(runner().args(["--contract", "--"]).arg(adapter("python")).arg("--aio"));
}

#[test]
#[ignore = "suite: sdk"]
fn rust() {
    assert_conforms("rust");
}

#[test]
#[ignore = "suite: conformance"]
fn typescript() {
    assert_conforms("typescript");
}

/// Runs the suite with these options, in all languages at once.
fn assert_all_conform(options: &[&str]) {
    std::thread::scope(|scope| {
        for language in ["go", "python", "rust", "typescript"] {
            let mut runner = runner();
            runner.args(options).arg("--").arg(adapter(language));
            scope.spawn(move || assert_succeeds(&mut runner));
        }
    });
}

#[test]
#[ignore = "suite: sdk"]
fn tokens_and_grants_through_the_proxy() {
    assert_all_conform(&["--transport", "proxy", "--only", "Remote access"]);
}

#[test]
#[ignore = "suite: sdk"]
fn tokens_and_grants_over_an_endpoint() {
    assert_all_conform(&["--transport", "direct", "--only", "Remote access"]);
}

#[test]
#[ignore = "suite: sdk"]
fn clients_survive_a_late_token_and_a_scale_down() {
    assert_all_survive(&["--only", "late token", "--only", "scale-down"]);
}

#[test]
#[ignore = "suite: interop"]
fn clients_survive_all_routine_events() {
    assert_all_survive(&[]);
}

/// The cluster is on a small file system that only this test sees.
fn assert_all_survive(options: &[&str]) {
    let mount = r#"mkdir -p "$TMPDIR" && mount -t tmpfs -o size=192m tmpfs "$TMPDIR" && exec "$@""#;
    let disk = std::env::temp_dir().join(format!("survival-{}-{}", std::process::id(), options.len()));
    let mut command = Command::new("unshare");
    command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user")).env("TMPDIR", &disk);
    command
        .args(["--mount", "sh", "-c", mount, "sh", env!("CARGO_BIN_EXE_conformance"), "--survival"])
        .args(options);
    for language in ["go", "python", "rust", "typescript"] {
        command.arg("--").arg(adapter(language));
    }
    assert_succeeds(command.arg("--").arg(adapter("python")).arg("--aio"));
    std::fs::remove_dir(disk).expect("the mount point");
}

/// Runs all cases over a remote transport. Each SDK has a test of its own: a full run is bound by the CPU, so eight at once
/// would only wait for each other.
fn assert_conforms_over(transport: &str, language: &str) {
    assert_succeeds(runner().args(["--transport", transport, "--"]).arg(adapter(language)));
}

#[test]
#[ignore = "suite: interop"]
fn go_through_the_proxy() {
    assert_conforms_over("proxy", "go");
}

#[test]
#[ignore = "suite: interop"]
fn python_through_the_proxy() {
    assert_conforms_over("proxy", "python");
}

#[test]
#[ignore = "suite: interop"]
fn rust_through_the_proxy() {
    assert_conforms_over("proxy", "rust");
}

#[test]
#[ignore = "suite: interop"]
fn typescript_through_the_proxy() {
    assert_conforms_over("proxy", "typescript");
}

#[test]
#[ignore = "suite: interop"]
fn go_over_an_endpoint() {
    assert_conforms_over("direct", "go");
}

#[test]
#[ignore = "suite: interop"]
fn python_over_an_endpoint() {
    assert_conforms_over("direct", "python");
}

#[test]
#[ignore = "suite: interop"]
fn rust_over_an_endpoint() {
    assert_conforms_over("direct", "rust");
}

#[test]
#[ignore = "suite: interop"]
fn typescript_over_an_endpoint() {
    assert_conforms_over("direct", "typescript");
}

/// The cases that wait for a minute, in all languages at once.
#[test]
#[ignore = "suite: interop"]
fn slow_cases() {
    assert_all_conform(&[
        "--slow",
        "--only",
        "more bytes in flight",
        "--only",
        "not read for a minute",
        "--only",
        "256 schedules",
    ]);
}

/// What is a language's own: its SDK's tests, its format and what its linters say.
fn is_sound(language: &str) {
    assert_succeeds(&mut Command::new(repository_root().join("sdk").join(language).join("check")));
}

#[test]
#[ignore = "suite: sdk"]
fn go_is_sound() {
    is_sound("go");
}

/// The Go modules build outside this tree, from a registry, as their users have them.
#[test]
#[ignore = "suite: interop"]
fn go_modules_are_as_published() {
    assert_succeeds(&mut Command::new(repository_root().join("sdk/go/check-published")));
}

#[test]
#[ignore = "suite: sdk"]
fn python_is_sound() {
    is_sound("python");
}

#[test]
#[ignore = "suite: sdk"]
fn typescript_is_sound() {
    is_sound("typescript");
}

/// The generated code of every language has all fields of the messages.
#[test]
#[ignore = "suite: sdk"]
fn generated_code_is_current() {
    let sdk = repository_root().join("sdk");
    let languages = folders_with(&sdk, "generate");
    assert_eq!(languages, ["go", "python", "typescript"]);
    for language in languages {
        assert_succeeds(Command::new(sdk.join(language).join("generate")).arg("--check"));
    }
}

#[test]
fn every_sdk_has_a_test() {
    assert_eq!(folders_with(&repository_root().join("sdk"), "conformance"), ["go", "python", "typescript"]);
}
