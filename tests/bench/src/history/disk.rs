//! The disk space of real JSON events, with their index.

use super::subject::Subject;
use super::{MIB, Options, Rows};
use crate::cluster::{Setup, bytes_on_disk};
use crate::figure::{Bound, Figure};
use anyhow::{Context, ensure};
use serde_json::json;
use std::path::Path;
use synod_client::NewEntry;

/// The events of a Git history: one for each commit, and one for each change of a file. The latter repeat their commit's
/// fields, and so compress better.
async fn git_events(repository: &Path) -> anyhow::Result<[Vec<NewEntry>; 2]> {
    let mut git = tokio::process::Command::new("git");
    git.arg("-C").arg(repository).args(["log", "--reverse", "--no-renames", "--name-status"]);
    let output = git
        .arg("--format=%x01%H%x00%an%x00%aI%x00%s%x00%b%x00")
        .output()
        .await
        .context("git cannot be run")?;
    ensure!(output.status.success(), "git log: {}", String::from_utf8_lossy(&output.stderr));
    let (mut commits, mut changes) = (Vec::new(), Vec::new());
    for commit in String::from_utf8_lossy(&output.stdout).split('\x01') {
        let [id, author, time, subject, body, files] = commit.split('\0').collect::<Vec<_>>()[..] else {
            continue;
        };
        let mut listed = Vec::new();
        for (status, path) in files.lines().filter_map(|line| line.split_once('\t')) {
            let change =
                json!({"commit": id, "author": author, "time": time, "subject": subject, "path": path});
            changes
                .push(NewEntry::new(change.to_string()).event_type(status).tag(format!("file:{path:.200}")));
            listed.push(json!({"status": status, "path": path}));
        }
        let commit = json!({"commit": id, "author": author, "time": time, "subject": subject, "body": body, "files": listed});
        commits
            .push(NewEntry::new(commit.to_string()).event_type("committed").tag(format!("author:{author}")));
    }
    Ok([commits, changes])
}

/// The bytes of the history files, and the growth of the whole data directory.
async fn store(setup: &Setup, events: &[NewEntry]) -> anyhow::Result<[f64; 2]> {
    let subject = Subject::start(setup, 1).await?;
    let dir = &subject.leader().dir;
    let empty = bytes_on_disk(dir)? as f64;
    subject.fill(events.len() as u64, |number| events[number as usize].clone()).await?;
    subject.seal().await?;
    let history = subject.leader().status().await?.history.unwrap_or_default();
    Ok([history.bytes as f64, bytes_on_disk(dir)? as f64 - empty])
}

pub(super) async fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let [commits, changes] = git_events(&options.repository).await?;
    let mut sets = vec![("Git commits", commits), ("changes of files in Git", changes)];
    if let Some(path) = &options.events {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("{} cannot be read", path.display()))?;
        let event = |(number, line): (usize, &str)| {
            NewEntry::new(line.to_owned()).event_type("line").tag(format!("line:{number}"))
        };
        sets.push((
            "events of a file, each in its own stream",
            text.lines().enumerate().map(event).collect(),
        ));
    }
    let mut figures = Vec::new();
    for (name, events) in sets {
        let payload = events.iter().map(|event| event.payload.len()).sum::<usize>() as f64;
        let [files, all] = store(&options.setup, &events).await?;
        let baseline = options.measure_baseline(async |setup| store(setup, &events).await).await?;
        let mut rows = Rows::new(format!("{} {name}, {:.1} MiB", events.len(), payload / MIB));
        rows.add("history files, times the payload", Some(Bound::AtMost(0.35)), files / payload);
        rows.add("growth of the data directory, times the payload", None, all / payload);
        rows.add("the same of the baseline", None, baseline.map(|[_, all]| all / payload));
        figures.extend(rows.figures);
    }
    Ok(figures)
}
