//! The kubectl plugin: put it into PATH under this name, and run `kubectl synod`.
#![forbid(unsafe_code)]

use std::io::Write;
use std::process::ExitCode;

use clap::FromArgMatches;
use synod_plugin::{Arguments, PluginError, command, run};

fn main() -> ExitCode {
    let arguments =
        Arguments::from_arg_matches(&command().get_matches()).unwrap_or_else(|error| error.exit());
    match run(&arguments) {
        Ok(text) => {
            // A closed pipe is normal: `head`, for one, stops reading when it has enough.
            let _ = std::io::stdout().write_all(text.as_bytes());
            ExitCode::SUCCESS
        }
        Err(error) => {
            // A command in a pod has already printed its error.
            if !matches!(error, PluginError::Exit(_)) {
                eprintln!("error: {error}");
            }
            ExitCode::from(error.code())
        }
    }
}
