//! `export-log`: writes the log on the volumes of stopped members in the export format of today's Synod (docs: reference/export-format.md).
//!
//! The script `build` adds this folder to the program of an old release, together with that release's folder `exporter` as the
//! module `release`. So the release's own code reads the volume, and replays its slots by its own rules.

mod lines;
mod release;
mod volume;

use clap::Args;
use lines::Lines;
use std::io::{BufWriter, stdout};
use std::path::PathBuf;
use volume::Volume;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The data directories of a majority of the voters, which must be stopped. Nothing is written to them.
    #[arg(required = true)]
    dirs: Vec<PathBuf>,
    /// An empty directory, to which a volume is copied if its member was killed.
    #[arg(long, value_name = "DIR")]
    scratch: PathBuf,
}

/// What the new log lacks, or does differently. Each is a sentence for the user.
type Warnings = Vec<String>;

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let mut warnings = Warnings::new();
    let volume = Volume::open_newest(&options.dirs, &options.scratch, &mut warnings)?;
    let mut lines = Lines::new(BufWriter::with_capacity(256 << 10, stdout()), volume.state.last_index());
    release::export(volume, &mut lines, &mut warnings)?;
    lines.finish()?;
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

/// The rule that would continue the old behaviour makes loads and tables fail, so only the user can choose it.
const STREAMS_WARNING: &str = "the default retention of the old log also removed the entries of streams. The new log keeps those, so give \
    each category that must stay bounded a rule (docs/guides/retention.md)";

/// The new log must assume that any name has lost entries up to this index.
fn gaps_warning(through: release::Index) -> String {
    format!(
        "the old log has not recorded which types and streams have lost entries up to index {through}. So a reader of any of them \
         may get COMPACTED, and must then start over or set `retained_only`"
    )
}
