//! `append` and `read`. Each option is passed to the same command of `synod` in a member, which validates it.

use std::fmt::Display;

use clap::Args;

use super::{ClusterArgs, PluginError};

#[derive(Debug, Args)]
pub(super) struct Append {
    #[command(flatten)]
    args: ClusterArgs,

    /// The type of each entry, such as withdrawn
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,

    /// Append to this stream, such as account:alice
    #[arg(long, value_name = "TAG")]
    stream: Option<String>,

    /// Add a tag to each entry; may be repeated
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,

    /// The entries, appended as one batch; prints the index of each
    #[arg(required = true)]
    entries: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct Read {
    #[command(flatten)]
    args: ClusterArgs,

    /// Only entries of this stream; if repeated, of any of them
    #[arg(long = "stream", value_name = "TAG")]
    streams: Vec<String>,

    /// Only entries of the streams of this category; if repeated, of any of them
    #[arg(long = "category", value_name = "NAME")]
    categories: Vec<String>,

    /// Only entries of this type; if repeated, of any of them
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,

    /// Begin at this index [default: 1, the first]
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,

    /// Begin with the last N entries
    #[arg(long, value_name = "N")]
    last: Option<u64>,

    /// Keep printing new entries until Ctrl-C
    #[arg(short, long)]
    follow: bool,

    /// Other options of `synod read`, such as --to and --mode; `-- --help` lists them
    #[arg(last = true, value_name = "OPTIONS")]
    other_options: Vec<String>,
}

/// The option `name`, once for each value.
fn options(name: &str, values: impl IntoIterator<Item: Display>) -> Vec<String> {
    values.into_iter().map(|value| format!("--{name}={value}")).collect()
}

fn run(args: &ClusterArgs, name: &str, arguments: &[Vec<String>]) -> Result<String, PluginError> {
    let mut command = vec![name, "-o", args.format()];
    command.extend(arguments.iter().flatten().map(String::as_str));
    args.cluster.exec_streaming(&command)
}

impl Append {
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let arguments = [
            options("type", &self.event_type),
            options("stream", &self.stream),
            options("tag", &self.tags),
            vec!["--".to_owned()],
            self.entries.clone(),
        ];
        run(&self.args, "append", &arguments)
    }
}

impl Read {
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let arguments = [
            options("stream", &self.streams),
            options("category", &self.categories),
            options("type", &self.types),
            options("from", self.from),
            options("last", self.last),
            Vec::from_iter(self.follow.then(|| "--follow".to_owned())),
            self.other_options.clone(),
        ];
        run(&self.args, "read", &arguments)
    }
}
