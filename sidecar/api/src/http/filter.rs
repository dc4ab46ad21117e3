//! Queries by type and tags, as parameters and as JSON.

use super::input;
use super::problem::Problem;
use crate::convert;
use schemars::JsonSchema;
use serde::de::{Deserializer, Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;
use synod_log::limits;
use synod_net::access::is_category;
use synod_proto::v1;

/// A list of at most `MAX` values. Parsing fails at the bound, so that more values use no memory.
#[derive(Debug, Serialize)]
pub(super) struct List<T, const MAX: usize>(pub(super) Vec<T>);

impl<T, const MAX: usize> List<T, MAX> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T, const MAX: usize> Default for List<T, MAX> {
    fn default() -> Self {
        List(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for List<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Values<T, const MAX: usize>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Values<T, MAX> {
            type Value = List<T, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut values = Vec::new();
                while let Some(value) = list.next_element()? {
                    if values.len() == MAX {
                        return Err(A::Error::custom(format_args!("this list has at most {MAX} values")));
                    }
                    values.push(value);
                }
                Ok(List(values))
            }
        }
        from.deserialize_seq(Values(PhantomData))
    }
}

/// Selects the entries that match any item. Without items, every entry matches.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[schemars(rename = "Query")]
pub(super) struct JsonQuery(
    #[schemars(with = "Vec<QueryItem>", length(max = limits::QUERY_ITEMS))]
    List<QueryItem, { limits::QUERY_ITEMS }>,
);

/// One alternative of a query. It needs at least one type, stream, category or tag.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct QueryItem {
    /// The entry has any of these types; empty for any type.
    #[serde(default)]
    #[schemars(with = "Vec<String>", length(max = limits::QUERY_TERMS))]
    types: List<String, { limits::QUERY_TERMS }>,
    /// The entry is in all of these streams. Responses list them in `tags`.
    #[serde(default, skip_serializing_if = "List::is_empty")]
    #[schemars(with = "Vec<String>", length(max = limits::TAGS))]
    streams: List<StreamName, { limits::TAGS }>,
    /// The entry is in a stream of each of these categories. Responses list them in `tags`.
    #[serde(default, skip_serializing_if = "List::is_empty")]
    #[schemars(with = "Vec<String>", length(max = limits::TAGS))]
    categories: List<CategoryName, { limits::TAGS }>,
    /// The entry has all of these tags. `order:*` is any tag of the category `order`, so put names that contain a user's
    /// input in `streams`.
    #[serde(default)]
    #[schemars(with = "Vec<String>", length(max = limits::TAGS))]
    tags: List<String, { limits::TAGS }>,
}

/// The name of one stream: never a wildcard.
#[derive(Debug, Deserialize, Serialize)]
#[serde(try_from = "String")]
struct StreamName(String);

impl TryFrom<String> for StreamName {
    type Error = String;

    fn try_from(name: String) -> Result<StreamName, String> {
        convert::check_stream(&name).map_err(|failure| failure.message)?;
        Ok(StreamName(name))
    }
}

/// The name of a category.
#[derive(Debug, Deserialize, Serialize)]
#[serde(try_from = "String")]
struct CategoryName(String);

impl TryFrom<String> for CategoryName {
    type Error = String;

    fn try_from(name: String) -> Result<CategoryName, String> {
        if !is_category(&name) {
            return Err("a category is the part of a tag before its colon, such as \"order\"".to_owned());
        }
        Ok(CategoryName(name))
    }
}

impl From<QueryItem> for v1::QueryItem {
    fn from(item: QueryItem) -> v1::QueryItem {
        let mut tags = item.tags.0;
        tags.extend(item.streams.0.into_iter().map(|StreamName(name)| name));
        tags.extend(item.categories.0.into_iter().map(|CategoryName(name)| name + ":*"));
        v1::QueryItem { types: item.types.0, tags }
    }
}

impl From<JsonQuery> for v1::Query {
    fn from(JsonQuery(List(items)): JsonQuery) -> v1::Query {
        v1::Query { items: items.into_iter().map(v1::QueryItem::from).collect() }
    }
}

impl From<v1::Query> for JsonQuery {
    fn from(query: v1::Query) -> JsonQuery {
        let item = |item: v1::QueryItem| QueryItem {
            types: List(item.types),
            streams: List::default(),
            categories: List::default(),
            tags: List(item.tags),
        };
        JsonQuery(List(query.items.into_iter().map(item).collect()))
    }
}

/// The query for the entries with this tag.
pub(super) fn of_stream(tag: String) -> v1::Query {
    v1::Query { items: vec![v1::QueryItem { types: Vec::new(), tags: vec![tag] }] }
}

/// The validated values of a parameter.
fn parse_names<T: TryFrom<String, Error = String>>(values: &[String]) -> Result<Vec<T>, Problem> {
    values.iter().map(|value| T::try_from(value.clone()).map_err(Problem::invalid)).collect()
}

/// The query that the parameters `type`, `stream`, `category`, `tag` and `query` describe; `None` if none is given.
pub(super) fn from_parameters(parameters: &input::Query) -> Result<Option<v1::Query>, Problem> {
    let item = v1::QueryItem::from(QueryItem {
        types: List(parameters.texts("type").to_vec()),
        streams: List(parse_names(parameters.texts("stream"))?),
        categories: List(parse_names(parameters.texts("category"))?),
        tags: List(parameters.texts("tag").to_vec()),
    });
    let has_item = !item.types.is_empty() || !item.tags.is_empty();
    match parameters.text("query") {
        None => Ok(has_item.then(|| v1::Query { items: vec![item] })),
        Some(_) if has_item => Err(Problem::invalid("give either query, or type, stream, category and tag")),
        Some(text) => match serde_json::from_str::<JsonQuery>(text) {
            Ok(query) => Ok(Some(query.into())),
            Err(error) => Err(Problem::invalid(format!(
                "query is not [{{\"types\": [...], \"tags\": [...]}}, ...]: {error}"
            ))),
        },
    }
}
