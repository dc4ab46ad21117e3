//! The layout of `--help`: commands are grouped by task, and a command's own options come first.

use clap::{Command, CommandFactory};

use super::Arguments;

/// Every command, under its heading.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Monitor and troubleshoot", &["status", "why", "members", "cluster-history", "ui", "report"]),
    ("Write and read", &["append", "tail", "consumers", "queue", "schedule", "lock", "table"]),
    ("Administer", &["plan", "transfer-leader", "restart", "replace", "rotate-certificates", "grants"]),
    ("Back up and recover", &["backup", "archives", "restore", "recover", "fork"]),
    ("Switch over and fail over", &["switchover", "promote", "resume"]),
    ("Generate manifests", &["convert", "inject"]),
];

/// Returns the definition of the command line.
pub fn command() -> Command {
    let root = Arguments::command();
    // clap has no headings for subcommands, so it renders each group as the list of a command of its own.
    let style = *root.get_styles().get_header();
    let groups = GROUPS.map(|(heading, names)| {
        let commands = names.iter().map(|name| {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            Command::new(*name).about(about.cloned().unwrap_or_default())
        });
        let group = Command::new(heading).subcommands(commands).disable_help_subcommand(true);
        let list = group.max_term_width(80).help_template("{subcommands}").render_help();
        format!("{style}{heading}:{style:#}\n{}\n", list.ansi())
    });
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}{style}Options:{style:#}\n{{options}}",
        groups.concat()
    );
    root.help_template(template).mut_subcommands(|command| {
        command
            .mut_args(|option| if option.get_id() == "output" { option.display_order(900) } else { option })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_command_in_one_group() {
        let mut root = command();
        let mut commands: Vec<String> = root.get_subcommands().map(|sub| sub.get_name().to_owned()).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
        let help = root.render_long_help().to_string();
        for (heading, names) in GROUPS {
            assert!(help.contains(&format!("\n\n{heading}:\n  {} ", names[0])), "{help}");
        }
    }

    #[test]
    fn own_options_come_before_shared_ones() {
        const SHARED: [&str; 4] = ["output", "namespace", "context", "kubeconfig"];
        for mut command in command().get_subcommands().cloned() {
            let help = command.render_help().to_string();
            let position = |name: &str| {
                help.find(&format!("      --{name} <")).or_else(|| help.find(&format!(", --{name} <")))
            };
            let first_shared = SHARED.into_iter().filter_map(position).min().expect("each has --namespace");
            let names = command.get_arguments().filter_map(clap::Arg::get_long);
            for name in names.filter(|name| !SHARED.contains(name)) {
                assert!(position(name).is_none_or(|at| at < first_shared), "--{name}: {help}");
            }
        }
    }
}
