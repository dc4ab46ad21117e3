//! Stock gRPC clients, used as in their documentation and with default options, against real members: each
//! one appends, reads a rejection, and follows the log across a killed leader.

mod documented;
mod http_retries;
mod java_example;

use crate::common::{Cluster, TIMEOUT, until};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Whether rejections carry a `google.rpc.Status` in their details, from which each library
/// then reads the reason.
const DETAILS: bool = true;
/// The reason for an append whose condition does not hold.
const REASON: &str = "BEYOND_TAIL";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/process/stock")
}

fn proto_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto/proto")
}

/// Runs one of the directory's scripts that install a library, and returns the path that it prints.
async fn install_library(script: &str, arguments: &[&Path]) -> PathBuf {
    let output = Command::new(folder().join(script)).args(arguments).stderr(Stdio::inherit()).output().await;
    let output = output.unwrap();
    assert!(output.status.success(), "{script} failed");
    String::from_utf8(output.stdout).unwrap().trim().into()
}

/// A client program that reads one command per line, and responds with one line.
struct Program {
    _child: Child,
    commands: ChildStdin,
    status: Lines<BufReader<ChildStdout>>,
}

impl Program {
    fn start(command: &mut Command) -> Program {
        if DETAILS {
            command.arg("--details");
        }
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let (commands, status) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Program { _child: child, commands, status: BufReader::new(status).lines() }
    }

    async fn send(&mut self, command: &str) {
        self.commands.write_all(format!("{command}\n").as_bytes()).await.unwrap();
    }

    async fn response(&mut self) -> String {
        let line = tokio::time::timeout(TIMEOUT, self.status.next_line()).await;
        line.expect("the client answers").unwrap().expect("the client runs")
    }

    async fn query(&mut self, command: &str) -> String {
        self.send(command).await;
        self.response().await
    }
}

/// A cluster of three, its leader, and a follower.
async fn cluster() -> (Cluster, usize, usize) {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    (cluster, leader, (leader + 1) % 3)
}

fn target(path: &Path) -> String {
    format!("unix://{}", path.display())
}

/// The test for every program: `writer` and `reader` are two instances of it, connected to a follower.
async fn check_client_program(mut cluster: Cluster, leader: usize, mut writer: Program, mut reader: Program) {
    assert_eq!(writer.query("append first").await, "appended 1");
    let reason = if DETAILS { REASON } else { "" };
    let rejected = writer.query("refused").await;
    assert_eq!(rejected.trim_end(), format!("refused OUT_OF_RANGE {reason}").trim_end());
    reader.send("subscribe 1").await;
    assert_eq!(reader.response().await, "entry 1 first");
    for number in 2..=20 {
        if number == 10 {
            cluster.members[leader].kill();
        }
        assert_eq!(writer.query(&format!("append entry-{number}")).await, format!("appended {number}"));
        assert_eq!(reader.response().await, format!("entry {number} entry-{number}"));
    }
}

async fn check_python_program(script: &str) {
    let (cluster, leader, follower) = cluster().await;
    let generated = cluster.dir.path().join("generated");
    let interpreter = install_library("python", &[&generated]).await;
    let start = || {
        let mut command = Command::new(&interpreter);
        command.arg(folder().join(script)).arg(target(&cluster.members[follower].socket));
        Program::start(command.env("PYTHONPATH", &generated).env("PYTHONUNBUFFERED", "1"))
    };
    let (writer, reader) = (start(), start());
    check_client_program(cluster, leader, writer, reader).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn python_grpcio() {
    check_python_program("client.py").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn python_grpc_aio() {
    check_python_program("client_aio.py").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn node_grpc_js() {
    let (cluster, leader, follower) = cluster().await;
    let packages = install_library("node", &[]).await;
    let start = || {
        let mut command = Command::new("node");
        command
            .arg(folder().join("client.js"))
            .arg(target(&cluster.members[follower].socket))
            .arg(proto_dir());
        Program::start(command.env("NODE_PATH", &packages))
    };
    let (writer, reader) = (start(), start());
    check_client_program(cluster, leader, writer, reader).await;
}

/// Tests a client program that is built in the test's directory; the script prints how to run it.
async fn check_built_program(script: &str, command: impl Fn(&Path) -> Command) {
    let (cluster, leader, follower) = cluster().await;
    let place = install_library(script, &[&cluster.dir.path().join("client")]).await;
    let start = || {
        let mut command = command(&place);
        Program::start(command.arg(target(&cluster.members[follower].socket)))
    };
    let (writer, reader) = (start(), start());
    check_client_program(cluster, leader, writer, reader).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn go_grpc_go() {
    check_built_program("grpc-go", |program| Command::new(program)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn java_grpc_java() {
    check_built_program("grpc-java", |classes| {
        let mut java = Command::new("java");
        java.arg("-cp").arg(classes).arg("Client");
        java
    })
    .await;
}

/// One call with grpcurl, which uses grpc-go: returns its output, or the error.
async fn grpcurl(program: &Path, socket: &Path, method: &str, request: &str) -> Result<String, String> {
    let output = grpcurl_command(program, socket, method, request).output().await.unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

fn grpcurl_command(program: &Path, socket: &Path, method: &str, request: &str) -> Command {
    let mut command = Command::new(program);
    // Without a .proto file: the socket describes its services.
    command.args(["-plaintext", "-unix", "-d", request]).arg(socket);
    command.arg(format!("synod.v1.Log/{method}")).kill_on_drop(true);
    command
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn go_grpcurl() {
    let (mut cluster, leader, follower) = cluster().await;
    let program = install_library("go", &[]).await;
    let socket = cluster.members[follower].socket.clone();
    let rejected = grpcurl(
        &program,
        &socket,
        "Append",
        r#"{"entries": [{"payload": "aGk="}], "conditions": [{"fail_if": {}, "after": 1000000}]}"#,
    );
    let rejected = rejected.await.unwrap_err();
    assert!(rejected.contains("OutOfRange"), "{rejected}");
    assert!(!DETAILS || rejected.contains(&format!(r#""reason": "{REASON}""#)), "{rejected}");
    let mut following = grpcurl_command(&program, &socket, "Subscribe", r#"{"from": 1}"#);
    let mut following = following.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines();
    for number in 1..=10 {
        if number == 5 {
            cluster.members[leader].kill();
        }
        // The key equals the entry, so that repeated tries append it once.
        let request =
            format!(r#"{{"entries": [{{"payload": "aGk{number:x}"}}], "key": {{"key": "aGk{number:x}"}}}}"#);
        let appended = until("grpcurl appends", || grpcurl(&program, &socket, "Append", &request)).await;
        assert!(appended.contains(&format!(r#""firstIndex": "{number}""#)), "{appended}");
        let index = loop {
            let line = tokio::time::timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap().unwrap();
            if let Some((_, index)) = line.split_once(r#""index": "#) {
                break index.to_owned();
            }
        };
        assert_eq!(index, format!(r#""{number}","#));
    }
}
