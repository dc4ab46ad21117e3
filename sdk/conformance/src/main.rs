//! Runs the cases that every Synod SDK must pass, against an adapter for it and a real cluster (README.md).

mod adapter;
mod cases;
mod cluster;
mod compare;
mod expand;
mod remote;
mod run;
mod survival;

use anyhow::{Context, bail};
use remote::Transport;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

const USAGE: &str = "usage: conformance [OPTION...] -- ADAPTER [ARGUMENT...]

Starts `synod dev` and the adapter, and runs each case through it.

  --cases FILE  other cases than the program's own
  --contract    only the cases of the SDK contract
  --only TEXT   only cases whose group or name has this text; may be repeated
  --slow        also the cases that wait for a minute
  --survival    the survival test instead of the cases; adapters are separated by `--`
  --quiet       print only failures and the summary
  --list        print the names of the cases
  --transport socket|proxy|direct
                how the adapter reaches its member; default: socket

The program `synod` is $SYNOD, or the one on PATH.";

/// What the command line says.
#[derive(Debug, Default)]
struct Options {
    cases: Option<PathBuf>,
    only: Vec<String>,
    contract: bool,
    transport: Transport,
    survival: bool,
    slow: bool,
    quiet: bool,
    list: bool,
    adapter: Vec<String>,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> anyhow::Result<Options> {
        let mut options = Options::default();
        while let Some(argument) = arguments.next() {
            let mut value =
                || arguments.next().with_context(|| format!("{argument} needs a value\n\n{USAGE}"));
            match argument.as_str() {
                "--cases" => options.cases = Some(value()?.into()),
                "--only" => options.only.push(value()?),
                "--transport" => options.transport = Transport::parse(&value()?)?,
                "--contract" => options.contract = true,
                "--survival" => options.survival = true,
                "--slow" => options.slow = true,
                "--quiet" => options.quiet = true,
                "--list" => options.list = true,
                "--" => {
                    options.adapter = arguments.collect();
                    break;
                }
                other => bail!("{other} is not an option\n\n{USAGE}"),
            }
        }
        if options.adapter.is_empty() && !options.list {
            bail!("say which adapter to run\n\n{USAGE}");
        }
        Ok(options)
    }
}

fn main() -> ExitCode {
    match run_cases() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("conformance: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Whether every case passed.
fn run_cases() -> anyhow::Result<bool> {
    let options = Options::parse(std::env::args().skip(1))?;
    if options.survival {
        return survival::run(&options.adapter, &options.only);
    }
    let mut cases = match &options.cases {
        Some(path) => {
            let text = std::fs::read_to_string(path);
            cases::parse(&text.with_context(|| format!("{} cannot be read", path.display()))?)?
        }
        None if options.contract => cases::parse(cases::CONTRACT)?,
        None => {
            let files =
                [cases::parse(cases::API)?, cases::parse(cases::CONTRACT)?, cases::parse(cases::REMOTE)?];
            files.into_iter().flatten().collect()
        }
    };
    cases.retain(|case| options.slow || !case.is_slow);
    let wanted = |case: &cases::Case| {
        options
            .only
            .iter()
            .any(|text| case.name.contains(text.as_str()) || case.group.contains(text.as_str()))
    };
    cases.retain(|case| options.only.is_empty() || wanted(case));
    if options.list {
        for case in &cases {
            println!("{}: {}", case.group, case.name);
        }
        return Ok(true);
    }
    cases.retain(|case| {
        let skip = case.skips.iter().find(|(transport, _)| *transport == options.transport);
        if let Some((_, why)) = skip.filter(|_| !options.quiet) {
            println!("  skip  {}: {why}", case.name);
        }
        skip.is_none()
    });
    if cases.is_empty() {
        bail!("no case has this text in its name: --list shows them");
    }
    let begin = Instant::now();
    let failed = run::run_all_cases(&cases, &options.adapter, options.transport, options.quiet)?;
    let seconds = begin.elapsed().as_secs();
    println!("\n{} of {} cases passed in {seconds} s", cases.len() - failed.len(), cases.len());
    for name in &failed {
        println!("  failed: {name}");
    }
    Ok(failed.is_empty())
}
