//! The layout of `--help`: the first page fits one screen, and a command's own options come first.

use clap::{Command, CommandFactory};

use super::Arguments;

/// The first page of the help.
const ROOT_TEMPLATE: &str = "{about-with-newline}{usage-heading} {usage}\n\n{subcommands}\n\n\
                             Start with `kubectl synod status NAME`; `kubectl get paxos` lists the names.";

/// Returns the definition of the command line.
pub fn command() -> Command {
    with_output_last(Arguments::command().help_template(ROOT_TEMPLATE))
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

    #[test]
    fn every_quoted_command_exists() {
        crate::quoted_commands::assert_all_exist(crate::command());
    }

    #[test]
    fn help_fits_one_screen() {
        let help = command().render_long_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
    }

    #[test]
    fn own_options_come_before_shared_ones() {
        const SHARED: [&str; 4] = ["output", "namespace", "context", "kubeconfig"];
        let root = command();
        let commands = root.get_subcommands().chain(root.find_subcommand("admin").unwrap().get_subcommands());
        for mut command in commands.filter(|command| !command.has_subcommands()).cloned() {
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
