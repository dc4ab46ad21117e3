//! Runs other programs, captures their output, and converts a failure to an error that names the command.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::error::{Error, Output, Result};

/// The command line as a user would type it, cut at 160 characters.
pub fn format_command(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let program = program.file_name().unwrap_or(command.get_program()).to_string_lossy().into_owned();
    let mut line = program;
    for arg in command.get_args() {
        line.push(' ');
        line.push_str(&arg.to_string_lossy());
    }
    if line.chars().count() > 160 {
        line = line.chars().take(157).chain("...".chars()).collect();
    }
    line
}

/// Runs a command to its end, and returns its standard output.
///
/// # Errors
/// [`Error::Spawn`] if it could not be started, [`Error::Command`] if it failed; the latter contains the last
/// lines of its standard error (or of its output, if that is empty).
pub fn output(command: &mut Command) -> Result<String> {
    run_to_completion(command, None)
}

/// Like [`output`], with `input` on the command's standard input.
///
/// # Errors
/// As [`output`].
pub fn output_with_input(command: &mut Command, input: &[u8]) -> Result<String> {
    run_to_completion(command, Some(input))
}

/// Whether the command succeeds; its output is discarded.
pub fn succeeds(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

fn run_to_completion(command: &mut Command, input: Option<&[u8]>) -> Result<String> {
    let stdin = if input.is_some() { Stdio::piped() } else { Stdio::null() };
    let mut child = command
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|source| Error::Spawn { command: format_command(command), source })?;
    if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
        // The exit status explains why a program ended without reading its input.
        let _ = stdin.write_all(input);
    }
    let done = child
        .wait_with_output()
        .map_err(|source| Error::Spawn { command: format_command(command), source })?;
    let stdout = String::from_utf8_lossy(&done.stdout).into_owned();
    if done.status.success() {
        return Ok(stdout);
    }
    let stderr = String::from_utf8_lossy(&done.stderr).into_owned();
    let text = if stderr.trim().is_empty() { stdout } else { stderr };
    Err(Error::Command {
        command: format_command(command),
        status: done.status.to_string(),
        output: Output(text),
    })
}
