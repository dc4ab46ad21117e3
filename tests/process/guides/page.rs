//! Runs the commands of a Markdown page in order, as a new user would: one shell for each page, in a
//! directory that looks like a clone of the repository.
//!
//! The info string of a fenced block specifies the kind of the block. A reader sees only the first
//! word, as the language:
//!
//! | info string | meaning |
//! |---|---|
//! | `sh` | commands; each must succeed |
//! | `sh fails` | commands, the last of which must fail |
//! | `sh cluster` | commands that need a Kubernetes: `tests/kubernetes/e2e/tests/guides.rs` runs them |
//! | `text` | the whole output of the commands before it; `...` is any text, a line of `...` any lines |
//! | `yaml FILE`, `rust FILE` and so on | a file that the reader makes; if the repository has that file, an excerpt of it |
//!
//! Any other block fails the test, because nothing covers it.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Time without output after which a command counts as failed.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Marks the end of a block's output; the exit code follows it.
const END: &str = "-- end of block --";

/// All pages that are tested, in the order in which a reader finds them.
pub(crate) const PAGES: &[&str] = &[
    "README.md",
    "docs/start/quickstart.md",
    "docs/start/concepts.md",
    "docs/start/typescript.md",
    "docs/operate/deploy.md",
    "docs/guides/remote.md",
    "docs/start/go.md",
    "docs/start/rust.md",
    "docs/guides/state-machines.md",
    "docs/guides/testing.md",
    "docs/operate/upgrade.md",
    "docs/operate/monitor.md",
    "docs/operate/troubleshooting.md",
    "docs/operate/recover.md",
    "docs/operate/backup.md",
    "docs/operate/move.md",
    "docs/reference/limits.md",
    "docs/start/python.md",
    "docs/guides/streams.md",
    "docs/guides/queues.md",
    "docs/guides/scheduling.md",
    "docs/guides/locks.md",
    "docs/guides/tables.md",
    "docs/guides/recipes.md",
    "docs/guides/idempotency.md",
    "docs/guides/job-recipes.md",
    "docs/guides/retention.md",
    "docs/guides/delete.md",
    "docs/guides/analytics.md",
    "docs/guides/web-ui.md",
    "docs/start/event-sourcing.md",
    "docs/guides/migrate.md",
    "docs/guides/celery.md",
    "docs/guides/python-eventsourcing.md",
    "docs/operate/sizing.md",
    "docs/operate/tiering.md",
    "docs/operate/zones.md",
    "docs/operate/sites.md",
    "docs/operate/release.md",
    "docs/operate/gitops.md",
    "docs/operate/sharding.md",
    "docs/operate/hosts.md",
    "docs/guides/local-kubernetes.md",
];

/// The pages of the alerts.
pub(crate) fn runbooks_of(root: &Path) -> Vec<String> {
    let files = fs::read_dir(root.join("docs/operate/runbooks")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut pages: Vec<String> = names.map(|name| format!("docs/operate/runbooks/{name}")).collect();
    pages.sort();
    pages
}

/// The environment that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum On {
    /// This machine, without Kubernetes.
    Machine,
    /// A Kubernetes cluster.
    Cluster,
}

/// A fenced block.
#[derive(Debug)]
pub(crate) struct Block {
    /// The line of its fence.
    pub(crate) line: usize,
    /// The words of its info string.
    pub(crate) info: Vec<String>,
    /// Its content.
    pub(crate) text: String,
}

impl Block {
    /// The environment for its commands; `None` if it contains no commands.
    pub(crate) fn runs_on(&self) -> Option<On> {
        match self.info.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["sh"] | ["sh", "fails"] => Some(On::Machine),
            ["sh", "cluster"] => Some(On::Cluster),
            _ => None,
        }
    }
}

/// The fenced blocks of a page.
pub(crate) fn blocks(page: &str) -> Vec<Block> {
    let (mut blocks, mut open): (Vec<Block>, Option<Block>) = (Vec::new(), None);
    let mut indent = 0;
    for (number, line) in (1..).zip(page.lines()) {
        match (&mut open, line.trim_start().strip_prefix("```")) {
            (None, Some(info)) => {
                indent = line.len() - line.trim_start().len();
                let info = info.split_whitespace().map(str::to_owned).collect();
                open = Some(Block { line: number, info, text: String::new() });
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(block), None) => {
                // As a reader copies it from the page: without the indentation of the list that it is in.
                let own = line.len() - line.trim_start().len();
                block.text.push_str(&line[own.min(indent)..]);
                block.text.push('\n');
            }
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a block does not end: {open:?}");
    blocks
}

/// A shell that runs the blocks of one page.
pub(crate) struct Shell {
    child: Child,
    commands: ChildStdin,
    output: Receiver<String>,
}

impl Shell {
    /// Starts a shell in `folder`, which gets a link to everything in the repository.
    pub(crate) fn start(root: &Path, folder: &Path, environment: &[(&str, String)]) -> Shell {
        for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
            let name = entry.file_name();
            if name != "target" && !name.to_string_lossy().starts_with('.') {
                symlink(entry.path(), folder.join(name)).unwrap();
            }
        }
        let mut bash = Command::new("bash");
        bash.args(["--noprofile", "--norc"]).current_dir(folder).envs(environment.iter().cloned());
        // A reader does not run the commands from a Makefile, where make prints more.
        for name in ["MAKEFLAGS", "MAKELEVEL", "MFLAGS"] {
            bash.env_remove(name);
        }
        let mut child = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (lines, output) = channel();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || {
            for line in stdout.split(b'\n').map_while(Result::ok) {
                // The receiver may be gone.
                let _ = lines.send(String::from_utf8_lossy(&line).into_owned());
            }
        });
        let mut shell = Shell { commands: child.stdin.take().unwrap(), child, output };
        // Background processes end with the shell.
        let end = format!("code=$?; echo; echo '{END}' $code; kill $(jobs -p) 2> /dev/null; wait");
        shell.tell(&format!("exec 2>&1; trap \"{end}\" EXIT", end = end.replace('$', "\\$")));
        shell
    }

    fn tell(&mut self, command: &str) {
        // If the shell has ended, its output contains the reason.
        let _ = writeln!(self.commands, "{command}");
    }

    /// Runs commands, and returns their output and exit code.
    pub(crate) fn run(&mut self, folder: &Path, text: &str, stops: bool) -> (String, String) {
        fs::write(folder.join(".block"), text).unwrap();
        let mode = if stops { "-e" } else { "+e" };
        self.tell(&format!("set {mode}; . ./.block < /dev/null; code=$?; set +e; echo; echo '{END}' $code"));
        let mut lines: Vec<String> = Vec::new();
        loop {
            let Ok(line) = self.output.recv_timeout(TIMEOUT) else {
                panic!("no more output, and no end:\n{text}\n{}", lines.join("\n"));
            };
            if let Some(code) = line.strip_prefix(END) {
                return (lines.join("\n").trim_end().to_owned(), code.trim().to_owned());
            }
            lines.push(line);
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.tell("exit");
        let _ = self.child.wait();
    }
}

/// Runs the blocks of a page for the environment `on`, and checks their output.
pub(crate) fn follow(
    root: &Path,
    name: &str,
    on: On,
    folder: &Path,
    shell: &mut Shell,
    known: impl Fn(&str) -> String,
) {
    let page = fs::read_to_string(root.join(name)).unwrap();
    follow_blocks(root, (name, blocks(&page)), on, folder, shell, known);
}

/// As [`follow`], with some blocks of the page `name`.
pub(crate) fn follow_blocks(
    root: &Path,
    (name, blocks): (&str, Vec<Block>),
    on: On,
    folder: &Path,
    shell: &mut Shell,
    known: impl Fn(&str) -> String,
) {
    let mut printed: Option<(On, String)> = None;
    for block in blocks {
        let at = format!("{name}:{}", block.line);
        let text = known(&block.text);
        if let Some(place) = block.runs_on() {
            let mut output = String::new();
            if place == on {
                let fails = block.info.len() == 2 && on == On::Machine;
                let (said, code) = shell.run(folder, &text, !fails);
                assert_eq!(code != "0", fails, "{at}: exit code {code}\n{text}\n{said}");
                output = said;
            }
            printed = Some((place, output));
            continue;
        }
        match &block.info[..] {
            [language] if language == "text" => {
                let (place, output) =
                    printed.take().unwrap_or_else(|| panic!("{at}: the output of no command"));
                let is_as_shown = place != on || is_like(&lines(&output), &lines(&text));
                assert!(is_as_shown, "{at} shows\n{text}\nand this came:\n{output}");
            }
            [_, file] => {
                match fs::read_to_string(root.join(file)) {
                    Ok(whole) => assert!(flat(&whole).contains(&flat(&text)), "{at} is not in {file}"),
                    Err(_) => {
                        let path = folder.join(file);
                        fs::create_dir_all(path.parent().unwrap()).unwrap();
                        fs::write(path, &text).unwrap();
                    }
                }
                printed = None;
            }
            info => panic!("{at}: no test covers a block `{}`", info.join(" ")),
        }
    }
}

/// Lines with single spaces, because the column widths of a table depend on its content.
pub(crate) fn lines(text: &str) -> Vec<String> {
    text.trim().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// The text without indentation, since an excerpt has less of it.
fn flat(text: &str) -> String {
    text.lines().map(|line| format!("{}\n", line.trim())).collect()
}

/// Whether the output lines match the ones on the page.
pub(crate) fn is_like(lines: &[String], shown: &[String]) -> bool {
    match (lines, shown) {
        ([], []) => true,
        (_, [first, rest @ ..]) if first == "..." => {
            (0..=lines.len()).any(|skipped| is_like(&lines[skipped..], rest))
        }
        ([line, lines @ ..], [first, rest @ ..]) => is_line_like(line, first) && is_like(lines, rest),
        _ => false,
    }
}

fn is_line_like(line: &str, shown: &str) -> bool {
    match shown.split_once("...") {
        None => line == shown,
        Some((before, after)) => line.strip_prefix(before).is_some_and(|rest| {
            rest.char_indices()
                .map(|(at, _)| at)
                .chain([rest.len()])
                .any(|at| is_line_like(&rest[at..], after))
        }),
    }
}
