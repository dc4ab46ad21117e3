//! `make bench NAME=operator`: measures how fast the operator is on the local Kubernetes and what it costs, and compares
//! that with its targets (docs: design/operator-rules.md, "Process"). None of this is a test, because a busy
//! machine gives other results.

use std::process::ExitCode;

use synod_e2e::bench::{Measurement, idle, operations};

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let measurements: Vec<Measurement> = match arguments.next().as_deref() {
        None => operations::measure(3),
        Some("--rounds") => {
            operations::measure(arguments.next().and_then(|count| count.parse().ok()).unwrap_or(3))
        }
        Some("--many") => {
            let clusters = arguments.next().and_then(|count| count.parse().ok()).unwrap_or(500);
            idle::measure(clusters)
        }
        Some(other) => {
            eprintln!("unknown argument {other}; use --rounds N or --many CLUSTERS");
            return ExitCode::from(2);
        }
    };
    print!("{}", synod_e2e::bench::table(&measurements));
    ExitCode::SUCCESS
}
