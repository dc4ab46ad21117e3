//! The program that the sidecar container runs, and that runs Synod without Kubernetes.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    synod_cli::main()
}
