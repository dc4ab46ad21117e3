//! Controls the applications of `sdks.py`, one in each SDK. The tests on processes and on Kubernetes share this file.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::Value;

/// The running script. Its adapters end with it, because their input is closed.
pub(super) struct Sdks {
    process: Child,
    responses: BufReader<ChildStdout>,
}

impl Sdks {
    /// Starts the applications with the SDKs of the last release. `root` is that of the repository.
    pub(super) fn start(root: &Path, sockets: &[PathBuf], allows_errors: bool) -> Sdks {
        let mut command = Command::new("python3");
        command.arg(root.join("tests/process/upgrade/sdks.py"));
        command.args(allows_errors.then_some("--allow-errors")).args(sockets);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let responses = BufReader::new(process.stdout.take().unwrap());
        Sdks { process, responses }
    }

    fn send(&mut self, command: &str) -> Value {
        writeln!(self.process.stdin.as_mut().unwrap(), "{command}").unwrap();
        let mut response = String::new();
        self.responses.read_line(&mut response).unwrap();
        serde_json::from_str(&response)
            .unwrap_or_else(|_| panic!("the applications have failed at `{command}`"))
    }

    /// Waits until every application has used every feature again.
    pub(super) fn advance(&mut self) {
        self.send("advance");
    }

    /// Restarts one application after the other with this version's SDK.
    pub(super) fn upgrade(&mut self, sockets: &[PathBuf]) {
        let sockets = Vec::from_iter(sockets.iter().map(|socket| socket.display().to_string()));
        self.send(&format!("upgrade {}", sockets.join(" ")));
    }

    /// Stops the applications, which then check the log. Returns their counts.
    pub(super) fn finish(mut self) -> Value {
        self.send("finish")
    }
}

impl Drop for Sdks {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}
