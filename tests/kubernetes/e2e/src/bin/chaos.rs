//! `make suite NAME=chaos FOR=1h`: random faults on the local Kubernetes, under load.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use synod_e2e::chaos;
use synod_input::parse_duration;

const USAGE: &str =
    "chaos: use `make suite NAME=chaos FOR=10m`, with s, m or h, and SEED=7 to repeat a run's choices";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let span = arguments.first().and_then(|text| parse_duration(text).ok());
    let seed = match arguments.get(1) {
        Some(text) => text.parse().ok(),
        None => SystemTime::now().duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs()),
    };
    let (Some(span), Some(seed), true) = (span, seed, arguments.len() <= 2) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    println!("SEED={seed}");
    let report = chaos::run(span, seed);
    print!("{}", chaos::table(&report));
    ExitCode::SUCCESS
}
