//! The adapter between the conformance suite and the Rust SDK: ../README.md has its protocol.

mod arguments;
mod calls;
mod coordination;
mod decisions;
#[allow(dead_code, reason = "the example has a command line, too")]
#[path = "../../rust/examples/kv.rs"]
mod kv;
mod machine;
mod problem;
mod projections;
mod queues;
mod replicas;

use calls::Adapter;
use problem::Problem;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::Write;
use std::task::Poll;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;

#[derive(Debug, Deserialize)]
struct Request {
    id: u64,
    call: String,
    #[serde(default)]
    args: Value,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let adapter = Adapter::new(synod_client::Client::connect_from_env()?);
    let mut calls = JoinSet::new();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let Request { id, call, args } = serde_json::from_str(&line)?;
        let adapter = adapter.clone();
        let mut result = Box::pin(async move { adapter.call(&call, args).await });
        // An append takes its place in the order when it is polled first.
        let first = futures::poll!(result.as_mut());
        calls.spawn(async move {
            let result = match first {
                Poll::Ready(result) => result,
                Poll::Pending => result.await,
            };
            write_response(id, result)
        });
    }
    while let Some(done) = calls.join_next().await {
        done??;
    }
    adapter.close().await;
    Ok(())
}

fn write_response(id: u64, result: Result<Value, Problem>) -> std::io::Result<()> {
    let line = match result {
        Ok(ok) => json!({"id": id, "ok": ok}),
        Err(problem) => json!({"id": id, "error": problem.to_json()}),
    };
    let mut output = std::io::stdout().lock();
    writeln!(output, "{line}")?;
    output.flush()
}
