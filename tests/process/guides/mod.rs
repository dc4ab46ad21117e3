//! Runs the commands, programs and outputs of README.md and the guides as they are written: see `page`.

mod last_release;
mod page;

use page::{On, PAGES, Shell, follow, is_like, lines, runbooks_of};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Replacements for cargo, docker and npm: the programs and packages are already there, and the
/// remaining commands are only checked.
const TOOL_STUBS: [(&str, &str); 3] =
    [("cargo", include_str!("cargo")), ("docker", include_str!("docker")), ("npm", include_str!("npm"))];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

/// Follows a page on this machine, with the programs that were built for this test.
fn works(name: &str) -> TempDir {
    works_as_in(&root(), name, str::to_owned)
}

/// Follows a page of the manual in the tree `manual`, with that tree's examples. `known` edits the page's blocks.
fn works_as_in(manual: &Path, name: &str, known: impl Fn(&str) -> String) -> TempDir {
    let (root, scratch) = (root(), tempfile::Builder::new().prefix("guide-").tempdir().unwrap());
    let (folder, tools) = (scratch.path(), scratch.path().join(".tools"));
    fs::create_dir_all(folder.join("target")).unwrap();
    for profile in ["target/debug", "target/try"] {
        symlink(Path::new(env!("CARGO_BIN_EXE_synod")).parent().unwrap(), folder.join(profile)).unwrap();
    }
    // A page that runs `make try` must get its program from that. The others say that the reader has run it.
    if !fs::read_to_string(manual.join(name)).unwrap().contains("\nmake try\n") {
        fs::create_dir(folder.join("target/bin")).unwrap();
        symlink(env!("CARGO_BIN_EXE_synod"), folder.join("target/bin/synod")).unwrap();
    }
    fs::create_dir(&tools).unwrap();
    for (tool, script) in TOOL_STUBS {
        fs::write(tools.join(tool), script).unwrap();
        fs::set_permissions(tools.join(tool), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let path = format!("{}:{}", tools.display(), std::env::var("PATH").unwrap());
    let mut shell = Shell::start(&root, folder, &[("PATH", path)]);
    if manual != root {
        // A copy, so that the examples' relative paths lead to this tree's SDKs.
        fs::remove_file(folder.join("examples")).unwrap();
        assert!(
            Command::new("cp").arg("-r").arg(manual.join("examples")).arg(folder).status().unwrap().success()
        );
    }
    follow(manual, name, On::Machine, folder, &mut shell, known);
    drop(shell);
    scratch
}

#[test]
#[ignore = "suite: process"]
fn readme() {
    works("README.md");
}

#[test]
#[ignore = "suite: interop"]
fn start() {
    works("docs/start/quickstart.md");
}

#[test]
#[ignore = "suite: interop"]
fn concepts() {
    works("docs/start/concepts.md");
}

#[test]
#[ignore = "suite: interop"]
fn typescript() {
    works("docs/start/typescript.md");
}

#[test]
#[ignore = "suite: interop"]
fn deploy() {
    works("docs/operate/deploy.md");
}

#[test]
#[ignore = "suite: interop"]
fn remote() {
    works("docs/guides/remote.md");
}

#[test]
#[ignore = "suite: interop"]
fn go() {
    works("docs/start/go.md");
}

#[test]
#[ignore = "suite: interop"]
fn rust() {
    works("docs/start/rust.md");
}

#[test]
#[ignore = "suite: interop"]
fn upgrade() {
    works("docs/operate/upgrade.md");
}

#[test]
#[ignore = "suite: interop"]
fn recover() {
    works("docs/operate/recover.md");
}

#[test]
#[ignore = "suite: interop"]
fn backup() {
    works("docs/operate/backup.md");
}

#[test]
#[ignore = "suite: interop"]
fn troubleshooting() {
    works("docs/operate/troubleshooting.md");
}

#[test]
#[ignore = "suite: interop"]
fn limits() {
    works("docs/reference/limits.md");
}

#[test]
#[ignore = "suite: interop"]
fn python() {
    works("docs/start/python.md");
}

#[test]
#[ignore = "suite: interop"]
fn streams() {
    works("docs/guides/streams.md");
}

#[test]
#[ignore = "suite: interop"]
fn queues() {
    works("docs/guides/queues.md");
}

#[test]
#[ignore = "suite: interop"]
fn scheduling() {
    works("docs/guides/scheduling.md");
}

#[test]
#[ignore = "suite: interop"]
fn locks() {
    works("docs/guides/locks.md");
}

#[test]
#[ignore = "suite: interop"]
fn tables() {
    works("docs/guides/tables.md");
}

#[test]
#[ignore = "suite: interop"]
fn recipes() {
    works("docs/guides/recipes.md");
}

#[test]
#[ignore = "suite: interop"]
fn idempotency() {
    works("docs/guides/idempotency.md");
}

#[test]
#[ignore = "suite: interop"]
fn job_recipes() {
    works("docs/guides/job-recipes.md");
}

#[test]
#[ignore = "suite: interop"]
fn event_sourcing() {
    works("docs/start/event-sourcing.md");
}

#[test]
#[ignore = "suite: interop"]
fn move_a_log() {
    works("docs/operate/move.md");
}

#[test]
#[ignore = "suite: interop"]
fn migrate() {
    works("docs/guides/migrate.md");
}

#[test]
#[ignore = "suite: interop"]
fn retention() {
    works("docs/guides/retention.md");
}

#[test]
#[ignore = "suite: interop"]
fn delete() {
    works("docs/guides/delete.md");
}

#[test]
#[ignore = "suite: interop"]
fn sizing() {
    works("docs/operate/sizing.md");
}

#[test]
#[ignore = "suite: interop"]
fn tiering() {
    works("docs/operate/tiering.md");
}

#[test]
#[ignore = "suite: interop"]
fn release() {
    works("docs/operate/release.md");
}

#[test]
#[ignore = "suite: interop"]
fn zones() {
    works("docs/operate/zones.md");
}

#[test]
#[ignore = "suite: interop"]
fn sites() {
    works("docs/operate/sites.md");
}

#[test]
#[ignore = "suite: interop"]
fn gitops() {
    works("docs/operate/gitops.md");
}

#[test]
#[ignore = "suite: interop"]
fn sharding() {
    works("docs/operate/sharding.md");
}

#[test]
#[ignore = "suite: interop"]
fn hosts() {
    works("docs/operate/hosts.md");
}

#[test]
#[ignore = "suite: interop"]
fn analytics() {
    works("docs/guides/analytics.md");
}

#[test]
#[ignore = "suite: interop"]
fn web_ui() {
    works("docs/guides/web-ui.md");
}

#[test]
#[ignore = "suite: interop"]
fn local_kubernetes() {
    works("docs/guides/local-kubernetes.md");
}

#[test]
#[ignore = "suite: interop"]
fn state_machines() {
    works("docs/guides/state-machines.md");
}

#[test]
#[ignore = "suite: interop"]
fn testing() {
    works("docs/guides/testing.md");
}

#[test]
#[ignore = "suite: judges"]
fn celery() {
    works("docs/guides/celery.md");
}

#[test]
#[ignore = "suite: judges"]
fn python_eventsourcing() {
    works("docs/guides/python-eventsourcing.md");
}

#[test]
fn every_guide_is_followed() {
    let mut all = BTreeSet::from(["README.md".to_owned(), "docs/reference/limits.md".to_owned()]);
    for folder in ["docs/start", "docs/guides", "docs/operate"] {
        let files = fs::read_dir(root().join(folder)).unwrap();
        let files = files.map(|file| format!("{folder}/{}", file.unwrap().file_name().to_string_lossy()));
        // The folder of the runbooks has its own test.
        all.extend(files.filter(|file| file.ends_with(".md")));
    }
    // This page has no commands.
    all.remove("docs/start/comparison.md");
    assert_eq!(all, PAGES.iter().map(ToString::to_string).collect());
    for page in PAGES {
        assert!(include_str!("mod.rs").contains(&format!("works(\"{page}\")")), "no test follows {page}");
    }
}

#[test]
fn output_that_differs_is_found() {
    let printed = |output: &str, page: &str| is_like(&lines(output), &lines(page));
    assert!(printed("NAME   AGE\nlog-0  3s\nlog-1  4s\n", "NAME AGE\nlog-0 ...\n..."));
    assert!(printed("one 1 two\n", "one ... two") && printed("one\n", "...\none\n..."));
    for page in ["one ... three", "one 1", "...\none 1 two three", "", "one 1 two\nmore"] {
        assert!(!printed("one 1 two\n", page), "{page}");
    }
}

/// Commands within a sentence are not run, but their names and options must exist.
#[test]
fn commands_in_sentences_exist() {
    let makefile = fs::read_to_string(root().join("Makefile")).unwrap();
    let mut count = 0;
    for page in PAGES {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let outside = text.split("```").step_by(2).flat_map(|part| part.split('`').skip(1).step_by(2));
        for (code, words) in outside.map(|code| (code, code.split_whitespace().collect::<Vec<_>>())) {
            match words[..] {
                ["make", target, ..] => assert!(makefile.contains(&format!("\n{target}:")), "{page}: {code}"),
                ["synod", ref words @ ..] if !words.is_empty() => {
                    let name = |word: &&&str| {
                        !word.starts_with('-') && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
                    };
                    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
                    let help = command.args(words.iter().take_while(name)).arg("--help").output().unwrap();
                    let reported = String::from_utf8_lossy(&help.stdout);
                    let known = |option: &&str| reported.split([' ', ',', '\n']).any(|word| word == *option);
                    let options = words.iter().filter(|word| word.starts_with('-'));
                    assert!(help.status.success() && options.clone().all(known), "{page}: {code}");
                }
                _ => continue,
            }
            count += 1;
        }
    }
    assert!(count > 15, "only {count} commands were found");
}

/// The value of a numeric expression in the code; a duration is converted to milliseconds.
fn evaluate_expression(expression: &str) -> u64 {
    let within =
        |name: &str| expression.trim().strip_prefix(name)?.strip_suffix(')').map(evaluate_expression);
    if let Some(seconds) = within("Duration::from_secs(") {
        return seconds * 1_000;
    }
    if let Some(milliseconds) = within("Duration::from_millis(") {
        return milliseconds;
    }
    if let Some((number_of, bits)) = expression.split_once("<<") {
        return evaluate_expression(number_of) << evaluate_expression(bits);
    }
    expression.trim().replace('_', "").parse().unwrap_or_else(|_| panic!("{expression} is no number"))
}

/// The number at the beginning of a table cell such as `1 MiB of ...`; a duration is
/// converted to milliseconds.
fn parse_quantity(cell: &str) -> u64 {
    let mut words = cell.split([' ', ';']).filter(|word| !word.is_empty());
    let count: u64 = words.next().unwrap().trim_end_matches(',').replace(',', "").parse().unwrap();
    count
        * match words.next().map(|unit| unit.trim_end_matches(',')) {
            Some("KiB") => 1 << 10,
            Some("MiB") => 1 << 20,
            Some("s") => 1_000,
            _ => 1,
        }
}

/// A row of docs/reference/limits.md names its constant in a comment: `<!-- FILE NAME -->`.
#[test]
fn limits_are_those_of_the_code() {
    let page = fs::read_to_string(root().join("docs/reference/limits.md")).unwrap();
    let mut count = 0;
    for (row, place) in page.lines().filter_map(|line| line.split_once("<!-- ")) {
        let (file, name) = place.split_once(" -->").unwrap().0.split_once(' ').unwrap();
        let code = fs::read_to_string(root().join(file)).unwrap();
        let constant =
            code.split_once(&format!("const {name}: ")).unwrap_or_else(|| panic!("{file} has no {name}"));
        let expression = constant.1.split_once(" = ").unwrap().1.split_once(';').unwrap().0;
        assert_eq!(
            parse_quantity(row.split('|').nth(2).unwrap()),
            evaluate_expression(expression),
            "{row}: {name} = {expression}"
        );
        count += 1;
    }
    assert!(count > 20, "only {count} rows name a constant");
}

/// Every metric on the page exists: docs/reference/metrics.md is compared with what members and operator export.
#[test]
#[ignore = "suite: interop"]
fn monitor() {
    works("docs/operate/monitor.md");
    let read = |name: &str| fs::read_to_string(root().join(name)).unwrap();
    let (page, metrics) = (read("docs/operate/monitor.md"), read("docs/reference/metrics.md"));
    let mut count = 0;
    for name in page.split('`').filter(|word| word.starts_with("synod_")) {
        assert!(metrics.contains(&format!("| `{name}` |")), "there is no metric {name}");
        count += 1;
    }
    assert!(count > 20, "only {count} metrics were found");
}

/// The pages of the alerts: their commands need a Kubernetes, and `make suite NAME=e2e` runs them.
#[test]
#[ignore = "suite: interop"]
fn runbooks() {
    let pages = runbooks_of(&root());
    assert!(!pages.is_empty());
    for page in pages {
        works(&page);
    }
}
