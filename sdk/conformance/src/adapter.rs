//! The adapter: a program that makes the calls with its SDK. A line of JSON for each call, and one for each response.

use anyhow::{Context, bail};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// How long a response may take: longer than the longest timeout of a case.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the adapter may take to exit after its input is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// A running adapter.
#[derive(Debug)]
pub(crate) struct Adapter {
    child: Child,
    input: Option<ChildStdin>,
    responses: Receiver<String>,
    /// Responses that arrived before they were asked for.
    early: BTreeMap<u64, Value>,
    next: u64,
}

impl Drop for Adapter {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Adapter {
    pub(crate) fn start(command: &[String], environment: Vec<(&str, OsString)>) -> anyhow::Result<Adapter> {
        let (program, arguments) = command.split_first().context("there is no adapter")?;
        let mut child = Command::new(program)
            .args(arguments)
            .env_remove("SYNOD_ENDPOINT")
            // In the survival test it is the disk that fills up.
            .env_remove("TMPDIR")
            .envs(environment)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("the adapter {program} cannot be started"))?;
        let input = child.stdin.take();
        let output = child.stdout.take().context("the adapter has no output")?;
        let (lines, responses) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if lines.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Adapter { child, input, responses, early: BTreeMap::new(), next: 1 })
    }

    /// Ends it at once. The next one is not started before: it may need what this one holds.
    pub(crate) fn stop(&mut self) {
        // One that has ended already cannot be killed.
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Sends a call; gives the number by which its response is known.
    pub(crate) fn call(&mut self, name: &str, arguments: &Value) -> anyhow::Result<u64> {
        let id = self.next;
        self.next += 1;
        let line = format!("{}\n", json!({"id": id, "call": name, "args": arguments}));
        let input = self.input.as_mut().context("the adapter's input is closed")?;
        input.write_all(line.as_bytes()).context("the adapter takes no more calls")?;
        Ok(id)
    }

    /// The response to a call.
    pub(crate) fn receive(&mut self, id: u64) -> anyhow::Result<Value> {
        let end = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            if let Some(response) = self.early.remove(&id) {
                return Ok(response);
            }
            let line = match self.responses.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => bail!("no answer came in {} s", RESPONSE_TIMEOUT.as_secs()),
                Err(RecvTimeoutError::Disconnected) => bail!("the adapter has ended"),
            };
            let response: Value =
                serde_json::from_str(&line).with_context(|| format!("the adapter printed {line:?}"))?;
            let id = response.get("id").and_then(Value::as_u64);
            self.early.insert(id.with_context(|| format!("the answer {line} has no id"))?, response);
        }
    }

    /// Closes its input, and waits for a successful exit.
    pub(crate) fn finish(mut self) -> anyhow::Result<()> {
        drop(self.input.take());
        let end = Instant::now() + EXIT_TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait()? {
                if status.success() {
                    return Ok(());
                }
                bail!("the adapter ended with {status}");
            }
            if Instant::now() > end {
                bail!("the adapter still runs {} s after the end of its input", EXIT_TIMEOUT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
