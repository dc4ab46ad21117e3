//! `synod`: the sidecar's program under a short name, for use on the command line.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    synod_cli::main()
}
