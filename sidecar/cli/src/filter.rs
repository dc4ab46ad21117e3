//! The options that select entries by stream, tag and type.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use synod_client::Query;

/// Selects the entries that match every option that is given.
#[derive(Clone, Debug, Args)]
pub(super) struct Filter {
    /// Only entries of this stream; if repeated, of any of them. A stream is the entries with one tag; 'order:*' is every
    /// stream of the category order.
    #[arg(long = "stream", value_name = "TAG", value_parser = NonEmptyStringValueParser::new(), help_heading = "Filter")]
    streams: Vec<String>,
    /// Only entries with this tag; if repeated, with all of them.
    #[arg(long = "tag", value_name = "TAG", value_parser = NonEmptyStringValueParser::new(), help_heading = "Filter")]
    tags: Vec<String>,
    /// Only entries of this type; if repeated, of any of them.
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new(), help_heading = "Filter")]
    types: Vec<String>,
}

impl Filter {
    /// Returns `None` if no option is given.
    pub(super) fn query(&self) -> Option<Query> {
        let item = |stream: Option<&String>| Query::item(&self.types, self.tags.iter().chain(stream));
        let has_item = !self.tags.is_empty() || !self.types.is_empty();
        self.streams.iter().map(Some).map(item).reduce(Query::or).or_else(|| has_item.then(|| item(None)))
    }
}
