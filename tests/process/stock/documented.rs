//! The programs in docs/reference/api.md, "Quick start with gRPC", exactly as printed there: each appends with a key and
//! reads the log, twice.

use super::*;
use std::fs;

/// A block of code under a heading of the documentation.
fn code_block(heading: &str, language: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/api.md");
    let text = fs::read_to_string(path).unwrap();
    let (_, section) = text.split_once(&format!("\n### {heading}\n")).expect("the heading is there");
    let section = section.split("\n### ").next().unwrap();
    let (_, block) = section.split_once(&format!("```{language}\n")).expect("the block is there");
    block.split_once("```").unwrap().0.to_owned()
}

async fn run_successfully(command: &mut Command, cluster: &Cluster) -> String {
    command.env("SYNOD_SOCKET", &cluster.members[0].socket).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await.expect("it ends").unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Because of its key it appends once, however often it is run.
async fn assert_appends_once(mut command: impl FnMut() -> Command, cluster: &Cluster) {
    for _ in 0..2 {
        assert_eq!(run_successfully(&mut command(), cluster).await, "appended at 1\n1 hello\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn python() {
    let cluster = Cluster::start_formed(1).await;
    let generated = cluster.dir.path().join("generated");
    let interpreter = install_library("python", &[&generated]).await;
    let program = cluster.dir.path().join("first.py");
    fs::write(&program, code_block("Python", "python")).unwrap();
    let command = || {
        let mut command = Command::new(&interpreter);
        command.arg(&program).env("PYTHONPATH", &generated);
        command
    };
    assert_appends_once(command, &cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn node() {
    let cluster = Cluster::start_formed(1).await;
    let packages = install_library("node", &[]).await;
    let dir = cluster.dir.path();
    fs::write(dir.join("first.js"), code_block("Node", "js")).unwrap();
    std::os::unix::fs::symlink(proto_dir(), dir.join("protos")).unwrap();
    let command = || {
        let mut command = Command::new("node");
        command.arg("first.js").current_dir(dir).env("NODE_PATH", &packages);
        command
    };
    assert_appends_once(command, &cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn go() {
    let cluster = Cluster::start_formed(1).await;
    let source = cluster.dir.path().join("first.go");
    fs::write(&source, code_block("Go", "go")).unwrap();
    let program = install_library("grpc-go", &[&cluster.dir.path().join("built"), &source]).await;
    assert_appends_once(|| Command::new(&program), &cluster).await;
}

/// The code around the documented lines in a Java program.
const JAVA: [&str; 2] = [
    "import com.google.protobuf.*;\nimport com.google.rpc.ErrorInfo;\nimport io.grpc.*;\n\
     import io.grpc.protobuf.StatusProto;\nimport java.util.concurrent.TimeUnit;\nimport dev.synod.v1.*;\n\n\
     public final class Client {\npublic static void main(String[] arguments) throws Exception {\n",
    "System.exit(0);\n}\n}\n",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn java() {
    let cluster = Cluster::start_formed(1).await;
    let source = cluster.dir.path().join("Client.java");
    fs::write(&source, [JAVA[0], &code_block("Java", "java"), JAVA[1]].concat()).unwrap();
    let classes = install_library("grpc-java", &[&cluster.dir.path().join("built"), &source]).await;
    let command = || {
        let mut command = Command::new("java");
        command.arg("-cp").arg(&classes).arg("Client");
        command
    };
    assert_appends_once(command, &cluster).await;
}

/// The documented program is this crate's example, which `cargo test` builds.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn rust() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sdk/rust/examples/first_minute.rs");
    let source = fs::read_to_string(example).unwrap();
    assert_eq!(source.split_once("\n\n").unwrap().1, code_block("Rust", "rust"));
    let cluster = Cluster::start_formed(1).await;
    let program = Path::new(env!("CARGO_BIN_EXE_synod")).with_file_name("examples/first_minute");
    assert_eq!(run_successfully(&mut Command::new(&program), &cluster).await, "appended at 1\n1 hello\n");
    assert_eq!(
        run_successfully(&mut Command::new(&program), &cluster).await,
        "appended at 2\n1 hello\n2 hello\n"
    );
}
