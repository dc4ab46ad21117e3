//! A real cluster on this machine, and its faults.

use crate::remote::{AccessChange, Remote, Transport, unique_address};
use anyhow::{Context, bail};
use serde_json::Value;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// How long a cluster may take to do what it is asked for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The member behind the adapter's socket.
const OWN_MEMBER: usize = 0;

/// `synod dev` with three members.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) program: PathBuf,
    /// `None` if the adapter uses the member's socket.
    pub(crate) remote: Option<Remote>,
    pub(crate) dev: synod_client::testing::Cluster,
    /// Settings were changed that have to be taken back.
    settings_changed: bool,
    access_changed: bool,
}

impl Cluster {
    pub(crate) fn start(transport: Transport) -> anyhow::Result<Cluster> {
        let program = PathBuf::from(std::env::var_os("SYNOD").unwrap_or_else(|| "synod".into()));
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let address = (transport != Transport::Socket).then(unique_address);
        let options = address.iter().flat_map(|address| [format!("--listen={address}"), "--auth".to_owned()]);
        let options = Vec::from_iter(options);
        let dev =
            runtime.block_on(synod_client::testing::Cluster::start_with_options(&program, 3, &options))?;
        let mut remote = address.map(|address| Remote::new(dev.directory(), &address)).transpose()?;
        if let Some(remote) = remote.as_mut().filter(|_| transport == Transport::Proxy) {
            remote.start_proxy(&program)?;
        }
        let mut cluster = Cluster { program, remote, dev, settings_changed: false, access_changed: false };
        cluster.reset_access()?;
        Ok(cluster)
    }

    /// The variables with which the adapter finds its member.
    pub(crate) fn environment(&self) -> Vec<(&'static str, OsString)> {
        let local = || vec![("SYNOD_SOCKET", self.dev.socket(OWN_MEMBER).into())];
        self.remote.as_ref().map_or_else(local, Remote::environment)
    }

    pub(crate) fn change_access(&mut self, change: &AccessChange) -> anyhow::Result<()> {
        self.access_changed = true;
        self.remote.as_mut().context("`access` needs a remote transport")?.change(change)?;
        if matches!(change, AccessChange::Allow(_) | AccessChange::Quota(_)) {
            self.wait_for_grants()
        } else {
            Ok(())
        }
    }

    fn reset_access(&mut self) -> anyhow::Result<()> {
        self.access_changed = false;
        self.remote.as_mut().map_or(Ok(()), Remote::reset)?;
        self.wait_for_grants()
    }

    fn wait_for_grants(&self) -> anyhow::Result<()> {
        let Some(version) = self.remote.as_ref().map(Remote::version) else { return Ok(()) };
        self.until("the own member has loaded the access file", || {
            (self.status(OWN_MEMBER)?["access_version"] == version).then_some(())
        })
    }

    pub(crate) fn run(&self, arguments: &[&str], socket: &Path) -> anyhow::Result<String> {
        let output = Command::new(&self.program)
            .args(arguments)
            .env_remove("SYNOD_ENDPOINT")
            .env("SYNOD_SOCKET", socket)
            .env("SYNOD_DEV_DIR", self.dev.directory())
            .output()?;
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stderr);
            bail!("synod {}: {}", arguments.join(" "), text.trim());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a command at the leader, so that it works while the adapter's member is cut off.
    pub(crate) fn run_at_leader(&self, arguments: &[String]) -> anyhow::Result<()> {
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        self.run(&arguments, self.dev.socket(self.leader()?)).map(drop)
    }

    /// A member's status; `None` if it does not respond.
    pub(crate) fn status(&self, member: usize) -> Option<Value> {
        let text = self.run(&["status", "-o", "json"], self.dev.socket(member)).ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Waits until `poll` returns a value.
    pub(crate) fn until<T>(&self, what: &str, mut poll: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(seen) = poll() {
                return Ok(seen);
            }
            if Instant::now() > end {
                bail!("the cluster did not come to this in {} s: {what}", WAIT_TIMEOUT.as_secs());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn member_states(&self) -> anyhow::Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.run(&["dev", "show"], Path::new(""))?)?)
    }

    fn is_running(&self, member: usize) -> bool {
        let states = self.member_states().unwrap_or_default();
        states.get(member).is_some_and(|state| state["state"] == "running" && state["is_cut"] == false)
    }

    pub(crate) fn leader(&self) -> anyhow::Result<usize> {
        self.until("a member leads", || {
            (0..3).find(|member| {
                self.is_running(*member)
                    && self.status(*member).is_some_and(|status| status["role"] == "leader")
            })
        })
    }

    /// Moves the leadership to the adapter's member if `own` is set, otherwise to another one.
    pub(crate) fn move_leadership(&self, own: bool) -> anyhow::Result<()> {
        self.until(if own { "the own member leads" } else { "another member leads" }, || {
            let leader = self.leader().ok()?;
            if (leader == OWN_MEMBER) == own {
                // The others know it, too.
                let leads = self.status(leader)?["member"].clone();
                return (0..3)
                    .all(|member| self.status(member).is_some_and(|s| s["leader"] == leads))
                    .then_some(());
            }
            let to =
                self.status(if own { OWN_MEMBER } else { OWN_MEMBER + 1 })?["member"].as_str()?.to_owned();
            let dir = self.dev.directory().join(format!("dev-{leader}"));
            let dir = dir.to_str()?;
            // If it is rejected, the next poll retries.
            drop(self.run(&["admin", "transfer-leader", "--data-dir", dir, "--to", &to], Path::new("")));
            None
        })
    }

    /// A fault of `synod dev`, at the member that is meant: `own`, `leader`, or `follower`, which is not the own one.
    pub(crate) fn inject_fault(&self, fault: &str, member: &str) -> anyhow::Result<()> {
        match fault {
            "heal_all" => return self.heal(),
            "demote" => return self.change_demotion("prepare"),
            "abort_demotion" => return self.change_demotion("abort"),
            "backup" | "restore" => return self.run(&["dev", fault], Path::new("")).map(drop),
            _ => {}
        }
        let number = match member {
            "own" => OWN_MEMBER,
            "leader" => self.leader()?,
            "follower" => {
                let leader = self.leader()?;
                (0..3)
                    .find(|member| *member != leader && *member != OWN_MEMBER)
                    .context("there is no follower")?
            }
            other => bail!("{other:?} is no member: own, leader or follower"),
        };
        self.run(&["dev", fault, &number.to_string()], Path::new("")).map(drop)
    }

    fn change_demotion(&self, action: &str) -> anyhow::Result<()> {
        let dir = format!("--data-dir={}/dev-{OWN_MEMBER}", self.dev.directory().display());
        let successor = "--successor=00000000-0000-0000-0000-000000000001";
        self.run(&["admin", "demotion", action, successor, &dir], Path::new("")).map(drop)
    }

    /// Changes settings by an entry in the log.
    pub(crate) fn set(&mut self, options: &serde_json::Map<String, Value>) -> anyhow::Result<()> {
        let leader = self.leader()?;
        let dir = self.dev.directory().join(format!("dev-{leader}"));
        let mut arguments = vec!["admin".to_owned(), "settings".to_owned(), "--data-dir".to_owned()];
        arguments.push(dir.display().to_string());
        for (name, value) in options {
            arguments.extend([
                format!("--{name}"),
                value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            ]);
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.settings_changed = true;
        self.run(&arguments, Path::new("")).map(drop)
    }

    /// Sets the retention rules. Nothing undoes that, so the case needs a fresh cluster.
    pub(crate) fn set_retention(&self, retention: &Value) -> anyhow::Result<()> {
        let [file, dir] =
            ["retention.json", "dev-0"].map(|name| self.dev.directory().join(name).display().to_string());
        std::fs::write(&file, retention.to_string())?;
        self.run(
            &["admin", "retention", "set", &file, "--yes", "--allow-immediate", "--data-dir", &dir],
            Path::new(""),
        )
        .map(drop)
    }

    /// Undoes what the case has done to the cluster.
    pub(crate) fn restore(&mut self) -> anyhow::Result<()> {
        self.heal()?;
        if self.access_changed {
            self.reset_access()?;
        }
        if self.settings_changed {
            let all = serde_json::json!({"retain-entries": 0, "session-rows": 100_000, "session-idle": "1h", "deduplication-window": "10m"});
            self.set(all.as_object().context("settings are an object")?)?;
            self.settings_changed = false;
        }
        Ok(())
    }

    fn heal(&self) -> anyhow::Result<()> {
        let mut had_fault = false;
        for (number, state) in self.member_states()?.iter().enumerate() {
            let number = number.to_string();
            let mut repair = |fault: &str| {
                had_fault = true;
                self.run(&["dev", fault, &number], Path::new(""))
            };
            match state["state"].as_str() {
                Some("running") => {}
                Some("paused") => drop(repair("resume")?),
                _ => drop(repair("start")?),
            }
            if state["is_cut"] == true || state["slow_ms"] != 0 {
                repair("heal")?;
            }
        }
        if !had_fault {
            return Ok(());
        }
        self.until("every member takes part", || {
            let ready =
                |member| self.status(member).is_some_and(|s| s["ready"] == true && !s["leader"].is_null());
            (0..3).all(ready).then_some(())
        })
    }
}
