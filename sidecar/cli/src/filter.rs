//! The options that select entries by stream, tag and type.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use synod_client::{Query, QueryItem};
use synod_proto::v1;

/// Selects the entries that match every option that is given.
#[derive(Clone, Debug, Args)]
pub(super) struct Filter {
    /// Only entries of this stream; if repeated, of any of them. A stream is the entries with one tag.
    #[arg(long = "stream", value_name = "TAG", value_parser = parse_tag, help_heading = "Filter")]
    streams: Vec<String>,
    /// Only entries of the streams of this category: order for order:17. If repeated, of any of them.
    #[arg(long = "category", value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), help_heading = "Filter")]
    categories: Vec<String>,
    /// Only entries with this tag; if repeated, with all of them.
    #[arg(long = "tag", value_name = "TAG", value_parser = parse_tag, help_heading = "Filter")]
    tags: Vec<String>,
    /// Only entries of this type; if repeated, of any of them.
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new(), help_heading = "Filter")]
    types: Vec<String>,
}

/// The SDK rejects these tags too, but its message cannot name the option to use.
fn parse_tag(tag: &str) -> Result<String, String> {
    if tag.is_empty() {
        return Err("a value is required".to_owned());
    }
    match synod_log::query::wildcard_category(tag) {
        Some(category) => {
            Err(format!("the id * is reserved: for all streams of the category, pass --category {category}"))
        }
        None => Ok(tag.to_owned()),
    }
}

impl Filter {
    /// The ids of its options.
    pub(super) const OPTIONS: [&str; 4] = ["streams", "categories", "tags", "types"];

    /// Returns `None` if no option is given.
    pub(super) fn query(&self) -> Option<Query> {
        let item = |stream: Option<&String>| Query::item(&self.types, self.tags.iter().chain(stream));
        let has_item = !self.tags.is_empty() || !self.types.is_empty();
        let query = self
            .streams
            .iter()
            .map(Some)
            .map(item)
            .reduce(Query::or)
            .or_else(|| has_item.then(|| item(None)));
        if self.categories.is_empty() {
            return query;
        }
        let query = query.unwrap_or_else(Query::all);
        self.categories.iter().map(|category| query.clone().in_category(category)).reduce(Query::or)
    }
}

/// Converts a query to the API's message.
pub(super) fn to_wire(query: &Query) -> v1::Query {
    let items = query.items().iter().cloned();
    let items =
        items.map(|QueryItem { types, tags, categories, .. }| v1::QueryItem { types, tags, categories });
    v1::Query { items: items.collect() }
}

/// Describes a query in words, such as `type paid or refunded, category order`.
pub(super) fn describe_query(query: &v1::Query) -> String {
    let item = |item: &v1::QueryItem| {
        let types = (!item.types.is_empty()).then(|| format!("type {}", item.types.join(" or ")));
        let tags = item.tags.iter().map(|tag| format!("tag {tag}"));
        let categories = item.categories.iter().map(|category| format!("category {category}"));
        Vec::from_iter(types.into_iter().chain(tags).chain(categories)).join(", ")
    };
    match query.items.as_slice() {
        [] => "every entry".to_owned(),
        items => Vec::from_iter(items.iter().map(item)).join("; or "),
    }
}
