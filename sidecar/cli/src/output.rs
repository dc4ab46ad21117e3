//! `-o json`: prints the API's messages in the form that HTTP has (docs: reference/api.md, "Command line").

use crate::Format;
use crate::connect::print_json;
use crate::failure::{OutputFailed, print_line};
use anyhow::Context;
use prost::Name;
use std::fmt::Display;
use synod_proto::json::Json;

/// Prints a response as indented JSON.
pub(crate) fn print_response(response: &impl Name) -> anyhow::Result<()> {
    print_json(&Json(response))
}

/// Prints one item of a list or a watch as a line of JSON.
pub(crate) fn print_item(item: &impl Name) -> anyhow::Result<()> {
    print_line(serde_json::to_string(&Json(item))?)
}

/// Prints the result of a change. If that fails, the error says that the change was made.
pub(crate) fn print_change(output: Format, text: impl Display, response: &impl Name) -> anyhow::Result<()> {
    let printed = if output == Format::Json { print_item(response) } else { print_line(&text) };
    printed.with_context(|| OutputFailed(text.to_string()))
}
