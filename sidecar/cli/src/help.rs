//! The layout of `--help`: the first page fits one screen, the administrator's commands are grouped by task,
//! and a command's own options come first.

use clap::Command;

/// The heading of the options that select a member.
pub(super) const CONNECTION: &str = "Connection";

/// The first page of the help.
const ROOT_TEMPLATE: &str = "{about-with-newline}{usage-heading} {usage}\n\n{subcommands}\n\n\
                             `synod COMMAND --help` describes a command. --version prints the version.";

/// Every visible command of `admin`, under its heading.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Monitor", &["members", "cluster-history", "role"]),
    ("Manage the data", &["retention", "tiering", "purge", "erasure", "grants", "export", "import"]),
    ("Back up and fail over", &["backup", "restore", "demotion"]),
    ("Repair", &["inspect", "fsck", "recover", "abandon-file", "accept-loss", "reset-clock"]),
    (
        "Run a cluster without the operator",
        &[
            "initialize",
            "join",
            "add-learner",
            "add-voter",
            "remove",
            "renew",
            "transfer-leader",
            "settings",
            "prestop",
        ],
    ),
    ("Set up a shell", &["completion"]),
];

/// Applies the layout to the root command.
pub(super) fn with_layout(root: Command) -> Command {
    with_output_last(root.help_template(ROOT_TEMPLATE).mut_subcommand("admin", with_groups))
}

fn with_groups(admin: Command) -> Command {
    // clap has no headings for subcommands, so it renders each group as the list of a command of its own.
    let style = *admin.get_styles().get_header();
    let groups = GROUPS.map(|(heading, names)| {
        let commands = names.iter().map(|name| {
            let about = admin.find_subcommand(name).and_then(Command::get_about);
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
    admin.help_template(template)
}

/// Moves `--output`, which most commands have, after the other options.
fn with_output_last(command: Command) -> Command {
    command
        .mut_args(|option| if option.get_id() == "output" { option.display_order(900) } else { option })
        .mut_subcommands(with_output_last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::any::TypeId;
    use std::collections::BTreeSet;
    use std::time::Duration;

    /// A command and all commands below it.
    fn tree(command: &Command) -> Vec<Command> {
        std::iter::once(command.clone()).chain(command.get_subcommands().flat_map(tree)).collect()
    }

    #[test]
    fn every_quoted_command_exists() {
        crate::quoted_commands::assert_all_exist(crate::command());
    }

    #[test]
    fn help_fits_one_screen() {
        crate::command().debug_assert();
        let help = crate::command().render_long_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
    }

    #[test]
    fn help_lists_every_admin_command_in_one_group() {
        let mut admin = crate::command().find_subcommand("admin").unwrap().clone();
        let visible = admin.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<String> = visible.map(|command| command.get_name().to_owned()).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
        let help = admin.render_long_help().to_string();
        for (heading, names) in GROUPS {
            assert!(help.contains(&format!("\n\n{heading}:\n  {} ", names[0])), "{help}");
        }
    }

    #[test]
    fn own_options_come_before_shared_ones() {
        const SHARED: [&str; 5] = ["output", "endpoint", "token-file", "ca-file", "log-id"];
        // The proxy is a server: the endpoint and its credentials are its own options.
        let clients = tree(&crate::command()).into_iter().filter(|command| command.get_name() != "proxy");
        for mut command in clients {
            let help = command.render_help().to_string();
            let position = |name: &str| {
                help.find(&format!("      --{name} <")).or_else(|| help.find(&format!(", --{name} <")))
            };
            let first_shared = SHARED.into_iter().filter_map(position).min().unwrap_or(usize::MAX);
            let own = command.get_arguments().filter(|option| option.get_help_heading().is_none());
            for name in own.filter_map(clap::Arg::get_long).filter(|name| !SHARED.contains(name)) {
                assert!(position(name).is_none_or(|at| at < first_shared), "--{name}: {help}");
            }
        }
    }

    #[test]
    fn only_generic_verbs_name_several_commands() {
        // Each does the same to the thing that its parent command names.
        const GENERIC: [&str; 13] = [
            "backup", "delete", "get", "list", "pause", "put", "restore", "resume", "run", "save", "status",
            "update", "watch",
        ];
        let mut seen = BTreeSet::new();
        for command in tree(&crate::command()) {
            let name = command.get_name().to_owned();
            assert!(
                GENERIC.contains(&name.as_str()) || seen.insert(name.clone()),
                "{name} names two commands"
            );
        }
    }

    #[test]
    fn durations_need_a_unit_and_have_none_in_their_name() {
        let mut durations = 0;
        for option in tree(&crate::command()).iter().flat_map(Command::get_arguments) {
            let name = option.get_long().unwrap_or_default();
            let variable = option.get_env().unwrap_or_default().to_string_lossy().to_lowercase();
            let mut words = name.split('-').chain(variable.split('_'));
            assert!(!words.any(|word| ["ms", "millis", "secs", "seconds"].contains(&word)), "--{name}");
            let parser = option.get_value_parser();
            let is_duration = parser.type_id() == TypeId::of::<Duration>();
            let value_name = option.get_value_names().and_then(<[_]>::first);
            assert_eq!(is_duration, value_name.is_some_and(|name| name == "DURATION"), "--{name}");
            if is_duration {
                let alone = Command::new("test").arg(clap::Arg::new("value").value_parser(parser.clone()));
                let accepts = |text| alone.clone().try_get_matches_from(["test", text]).is_ok();
                assert!(accepts("30s") && !accepts("30") && !accepts("1M"), "--{name}");
                durations += 1;
            }
        }
        assert!(durations > 20, "{durations}");
    }
}
