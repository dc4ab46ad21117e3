//! Requests that schemathesis generates from the OpenAPI document: valid ones, ones at the bounds, invalid
//! ones, and sequences of them. Every request must get a response, which must match the document and must not
//! be an internal error.

use super::*;
use tokio::io::{copy, sink};
use tokio::net::TcpListener;

/// Largest number of requests of each kind.
const EXAMPLES: &str = "40";
/// The checks to run. All are part of schemathesis, except for the first, which is in checks.py.
const CHECKS: &str = "says_why,status_code_conformance,content_type_conformance,response_headers_conformance,\
                      response_schema_conformance,negative_data_rejection,unsupported_method,allow_header_conformance";

/// An address on loopback that forwards to the socket, because the tester does not support Unix sockets.
async fn tcp_proxy_for(socket: &Path) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, socket) = (listener.local_addr().unwrap(), socket.to_owned());
    tokio::spawn(async move {
        while let Ok((from, _)) = listener.accept().await {
            let socket = socket.clone();
            tokio::spawn(async move {
                let (mut member_out, mut member_in) = UnixStream::connect(socket).await.unwrap().into_split();
                let (mut tester_out, mut tester_in) = from.into_split();
                // The tester handles errors of the connection. Each half shuts down its direction when it is dropped.
                tokio::spawn(async move { drop(copy(&mut member_out, &mut tester_in).await) });
                if copy(&mut tester_out, &mut member_in).await.is_err() {
                    // The member has rejected a huge URL. The tester reads that response only after it has sent everything.
                    drop(copy(&mut tester_out, &mut sink()).await);
                }
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn all_responses_conform_to_the_schema() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/process/http");
    let installed = Command::new(here.join("schemathesis")).stderr(Stdio::inherit()).output().await.unwrap();
    assert!(installed.status.success());
    let program = String::from_utf8(installed.stdout).unwrap();
    let cluster = Cluster::start_formed(1).await;
    let address = tcp_proxy_for(&cluster.members[0].socket).await;
    let mut tester = Command::new(program.trim());
    tester.arg("--config-file").arg(here.join("schemathesis.toml"));
    tester.arg("run").arg(format!("http://{address}/openapi.json")).args(["--checks", CHECKS]);
    // Streams do not end: events_continue_after_leader_kill, roles_come_as_events and bad_input cover them.
    for stream in [
        "/v1/entries/stream",
        "/v1/role",
        "/v1/lock-changes",
        "/v1/locks/{name}/watch",
        "/v1/tables/{table}/watch",
    ] {
        tester.args(["--exclude-path", stream]);
    }
    tester.args(["--phases", "coverage,fuzzing,stateful"]);
    tester.args(["--max-examples", EXAMPLES, "--request-timeout", "60", "--seed", "1", "--no-color"]);
    tester.env("SCHEMATHESIS_HOOKS", "checks").env("PYTHONPATH", &here).env("PYTHONDONTWRITEBYTECODE", "1");
    let output = tester.current_dir(cluster.dir.path()).kill_on_drop(true).output().await.unwrap();
    let response = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{response}{}", String::from_utf8_lossy(&output.stderr));
    let passed =
        response.lines().find_map(|line| line.trim().split_once(" generated, ")?.1.split_once(" passed"));
    let passed: usize = passed.unwrap_or_else(|| panic!("{response}")).0.parse().unwrap();
    println!("{passed} requests");
    assert!(passed > 300, "{response}");
    curl_ok(&cluster.members[0].socket, "/v1/tail", &[]).await;
}
