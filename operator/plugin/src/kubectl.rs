//! Runs kubectl with the flags that choose the cluster and the user.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Output, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use clap::Args;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::PluginError;
use synod_operator::manifests::NAMESPACE;

/// Timeout for one run of kubectl.
const KUBECTL_TIMEOUT: Duration = Duration::from_secs(30);
/// The signal that ends a program whose output is no longer read. Source: signal(7).
const SIGPIPE: i32 = 13;

/// Makes kubectl convert manifests without a server.
pub(super) const CONVERT: [&str; 4] = ["patch", "--local", "--type=merge", "--patch={}"];

/// A manifest in the YAML 1.1 of Kubernetes, in which `y`, `off` and `0440` need quotes to be text.
pub(super) fn to_yaml(object: &Value) -> Result<String, PluginError> {
    let arguments = [&CONVERT[..], &["-f", "-", "-o", "yaml"]].concat();
    Kubectl::default().run_with_input(&arguments, Some(&object.to_string()))
}

/// Flags that are passed on to kubectl.
#[derive(Clone, Debug, Default, Args)]
pub struct Kubectl {
    /// The namespace [default: the context's]
    #[arg(short, long, global = true, help_heading = "Connection")]
    namespace: Option<String>,

    /// The context of the kubeconfig
    #[arg(long, global = true, help_heading = "Connection")]
    context: Option<String>,

    /// The kubeconfig
    #[arg(long, global = true, help_heading = "Connection")]
    kubeconfig: Option<String>,
}

impl Kubectl {
    /// The same cluster and user, in another namespace.
    pub fn in_namespace(&self, namespace: &str) -> Kubectl {
        Kubectl { namespace: Some(namespace.to_owned()), ..self.clone() }
    }

    /// The same flags, except for those that are given.
    pub(super) fn elsewhere(&self, namespace: Option<&str>, context: Option<&str>) -> Kubectl {
        Kubectl {
            namespace: namespace.or(self.namespace.as_deref()).map(str::to_owned),
            context: context.or(self.context.as_deref()).map(str::to_owned),
            kubeconfig: self.kubeconfig.clone(),
        }
    }

    /// A name as `CONTEXT/NAMESPACE/NAME`, as far as those were given.
    pub(super) fn qualify(&self, name: &str) -> String {
        let parts = [self.context.as_deref(), self.namespace.as_deref(), Some(name)];
        parts.into_iter().flatten().collect::<Vec<_>>().join("/")
    }

    /// An object; `None` if it does not exist.
    pub(super) fn find<T: DeserializeOwned>(&self, kind: &str, name: &str) -> Result<Option<T>, PluginError> {
        let text = self.run(&["get", kind, name, "--ignore-not-found", "-o", "json"])?;
        Ok(if text.trim().is_empty() { None } else { Some(serde_json::from_str(&text)?) })
    }

    /// The objects that `kubectl get` lists with these arguments.
    pub(super) fn list<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<Vec<T>, PluginError> {
        #[derive(Deserialize)]
        struct List<T> {
            items: Vec<T>,
        }
        Ok(self.json::<List<T>>(&[&["get"], arguments].concat())?.items)
    }

    /// The sidecar image of the operator in its default namespace, if the user may read it.
    pub(super) fn sidecar_image(&self) -> Option<String> {
        let path =
            r#"jsonpath={.spec.template.spec.containers[0].env[?(@.name=="SYNOD_SIDECAR_IMAGE")].value}"#;
        let found = self.in_namespace(NAMESPACE).run(&["get", "deployment", "synod-operator", "-o", path]);
        found.ok().filter(|image| !image.is_empty())
    }

    /// Whether `--namespace` was given.
    pub(super) fn has_namespace_flag(&self) -> bool {
        self.namespace.is_some()
    }

    /// The namespace of the flags, or else of the context.
    pub(super) fn current_namespace(&self) -> Result<String, PluginError> {
        let view = ["config", "view", "--minify", "-o", "jsonpath={.contexts[0].context.namespace}"];
        let namespace = self.namespace.clone().map_or_else(|| self.run(&view), Ok).map_err(|error| {
            PluginError::Rejected(format!("cannot find the current namespace ({error}): pass --namespace"))
        })?;
        Ok(if namespace.is_empty() { "default".into() } else { namespace })
    }

    /// The flags as given.
    pub(super) fn flags(&self) -> Vec<String> {
        self.format_flags(str::to_owned)
    }

    /// The flags, with each value passed through `format_value`.
    pub(super) fn format_flags(&self, format_value: fn(&str) -> String) -> Vec<String> {
        let flag = |name: &str, value: &Option<String>| {
            value.as_deref().map(|v| format!("--{name}={}", format_value(v)))
        };
        [
            flag("namespace", &self.namespace),
            flag("context", &self.context),
            flag("kubeconfig", &self.kubeconfig),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    /// The words that begin a kubectl command for the same cluster in another terminal, which may have another directory
    /// and no `KUBECONFIG`.
    pub(super) fn portable_command(&self, namespace: &str) -> std::io::Result<Vec<String>> {
        let mut words = Vec::new();
        if let Some(list) = std::env::var_os("KUBECONFIG").filter(|_| self.kubeconfig.is_none()) {
            let files = std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty());
            let files = files.map(std::path::absolute).collect::<std::io::Result<Vec<_>>>()?;
            let list = std::env::join_paths(files).map_err(std::io::Error::other)?;
            words.extend(["env".to_owned(), format!("KUBECONFIG={}", list.display())]);
        }
        let kubeconfig = self.kubeconfig.as_ref().map(std::path::absolute).transpose()?;
        let portable = Kubectl {
            namespace: Some(namespace.to_owned()),
            context: self.context.clone(),
            kubeconfig: kubeconfig.map(|path| path.display().to_string()),
        };
        words.push("kubectl".to_owned());
        words.extend(portable.flags());
        Ok(words)
    }

    /// Runs a kubectl command, and returns its output.
    ///
    /// # Errors
    /// If kubectl cannot be run, or fails.
    pub fn run(&self, arguments: &[&str]) -> Result<String, PluginError> {
        self.run_with_input(arguments, None)
    }

    /// As [`Kubectl::run`], with text on its standard input.
    pub(super) fn run_with_input(
        &self,
        arguments: &[&str],
        input: Option<&str>,
    ) -> Result<String, PluginError> {
        Ok(String::from_utf8_lossy(&self.output(arguments, input)?.stdout).into_owned())
    }

    /// Runs a kubectl command, and returns the warnings of the API server.
    pub(super) fn warnings_of(&self, arguments: &[&str], input: &str) -> Result<Vec<String>, PluginError> {
        let output = self.output(arguments, Some(input))?;
        let text = String::from_utf8_lossy(&output.stderr);
        Ok(text.lines().filter_map(|line| line.strip_prefix("Warning: ")).map(str::to_owned).collect())
    }

    fn output(&self, arguments: &[&str], input: Option<&str>) -> Result<Output, PluginError> {
        let mut command = Command::new("kubectl");
        command.args(self.flags()).args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() });
        let mut child = command.spawn().map_err(PluginError::NoKubectl)?;
        if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
            // If the write fails, kubectl fails and reports it.
            let _ = stdin.write_all(input.as_bytes());
        }
        let output = wait_with_timeout(child, KUBECTL_TIMEOUT)?;
        if output.status.success() {
            return Ok(output);
        }
        Err(failure(&output.stderr))
    }

    /// Runs a kubectl command with JSON output.
    ///
    /// # Errors
    /// If kubectl cannot be run, fails, or prints something other than JSON.
    pub fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, PluginError> {
        let mut all = arguments.to_vec();
        all.extend(["-o", "json"]);
        Ok(serde_json::from_str(&self.run(&all)?)?)
    }

    /// Runs a command in a container, and returns its standard output.
    ///
    /// # Errors
    /// If kubectl cannot be run, or the command fails.
    pub fn exec(&self, pod: &str, container: &str, command: &[&str]) -> Result<String, PluginError> {
        let mut all = vec!["exec", pod, "-c", container, "--"];
        all.extend(command);
        self.run(&all)
    }

    /// Runs a command in a container, streaming its output, without a timeout. A closed output pipe is not a failure.
    ///
    /// # Errors
    /// If kubectl cannot be run, or the command fails, which has then printed its error.
    pub fn exec_streaming(&self, pod: &str, container: &str, command: &[&str]) -> Result<(), PluginError> {
        let mut kubectl = Command::new("kubectl");
        kubectl.args(self.flags()).args(["exec", pod, "-c", container, "--"]).args(command);
        let mut child =
            kubectl.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().map_err(PluginError::NoKubectl)?;
        let mut code = None;
        for line in child
            .stderr
            .take()
            .into_iter()
            .flat_map(|message| BufReader::new(message).lines().map_while(Result::ok))
        {
            match exit_code(&line) {
                None => eprintln!("{line}"),
                ended => code = ended,
            }
        }
        let status = child.wait().map_err(PluginError::NoKubectl)?;
        match code {
            _ if status.success() || status.signal() == Some(SIGPIPE) => Ok(()),
            Some(code) => Err(PluginError::Exit(code)),
            None => Err(PluginError::ConnectionLost(pod.to_owned())),
        }
    }

    /// Applies an object.
    ///
    /// # Errors
    /// If kubectl cannot be run, or the API server rejects the object.
    pub fn apply(&self, object: &impl Serialize) -> Result<(), PluginError> {
        let text = json!(object).to_string();
        self.run_with_input(
            &["apply", "--server-side", "--field-manager=kubectl-synod", "-f", "-"],
            Some(&text),
        )
        .map(drop)
    }

    /// Creates an object, given as JSON.
    ///
    /// # Errors
    /// If kubectl cannot be run, the object exists, or the API server rejects it.
    pub fn create(&self, object: &Value) -> Result<(), PluginError> {
        self.run_with_input(&["create", "--save-config", "-f", "-"], Some(&object.to_string())).map(drop)
    }
}

/// The error of a kubectl that has failed with this standard error.
pub(super) fn failure(stderr: &[u8]) -> PluginError {
    let words = String::from_utf8_lossy(stderr);
    // A validation error has a heading, and then a line for each field.
    let mut from_heading = words.trim().lines().skip_while(|line| !line.contains(" is invalid:")).peekable();
    if from_heading.peek().is_some() {
        let lines: Vec<&str> = from_heading.filter(|line| exit_code(line).is_none()).collect();
        return PluginError::Kubectl(lines.join("\n"));
    }
    // Skip kubectl's line with the exit code; the one before it has the cause.
    let last = words.trim().lines().rfind(|line| exit_code(line).is_none());
    let last = last.unwrap_or("kubectl failed without a message");
    // This program adds its own prefix.
    PluginError::Kubectl(last.trim_start_matches("error: ").trim_start_matches("synod: ").to_owned())
}

/// The exit code in the line that kubectl adds when a command in a container fails.
fn exit_code(line: &str) -> Option<u8> {
    line.strip_prefix("command terminated with exit code ")?.trim().parse().ok()
}

/// Returns the output of a child process, which is killed after the timeout.
fn wait_with_timeout(mut child: Child, timeout: Duration) -> Result<Output, PluginError> {
    fn spawn_reader(stream: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
        std::thread::spawn(move || {
            let mut text = Vec::new();
            // After an error, the text that was read before is all there is.
            let _ = stream.map(|mut s| s.read_to_end(&mut text));
            text
        })
    }
    let (stdout, stderr) = (spawn_reader(child.stdout.take()), spawn_reader(child.stderr.take()));
    let started = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().map_err(PluginError::NoKubectl)? {
            break status;
        }
        if started.elapsed() > timeout {
            let _ = child.kill();
            let _ = child.wait();
            let message =
                format!("kubectl timed out after {} s: the pod's node may be down", timeout.as_secs());
            return Err(PluginError::Kubectl(message));
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let text = |reader: JoinHandle<Vec<u8>>| reader.join().unwrap_or_default();
    Ok(Output { status, stdout: text(stdout), stderr: text(stderr) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kubectl waits forever for a node that is partitioned.
    #[test]
    fn hung_command_is_killed() {
        let spawn = |program: &str, argument: &str| {
            let mut command = Command::new(program);
            command.arg(argument).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
        };
        let hangs = wait_with_timeout(spawn("sleep", "600"), Duration::ZERO).unwrap_err();
        assert!(hangs.to_string().contains("timed out"), "{hangs}");
        let output = wait_with_timeout(spawn("echo", "here"), Duration::from_secs(60)).unwrap();
        assert_eq!(output.stdout, b"here\n");
    }

    #[test]
    fn flags_go_before_the_command_and_cannot_be_mistaken_for_it() {
        let kubectl = Kubectl { namespace: Some("-x".into()), context: None, kubeconfig: Some("a b".into()) };
        assert_eq!(kubectl.flags(), ["--namespace=-x", "--kubeconfig=a b"]);
    }
}
