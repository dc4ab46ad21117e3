//! Output for people and for programs. `-o json` prints the API's messages in the form that HTTP has
//! (docs: reference/api.md, "Command line").

use crate::Format;
use crate::connect::print_json;
use crate::escape::escape_bytes;
use crate::failure::{OutputFailed, print_line};
use anyhow::Context;
use prost::Name;
use std::fmt::Display;
use std::io::{IsTerminal, Write};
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

/// Prints a stored value and a line end. A program gets the value's bytes, and a terminal gets them escaped.
pub(crate) fn print_value(value: &[u8]) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    if out.is_terminal() {
        return print_line(escape_bytes(value));
    }
    out.write_all(value)?;
    Ok(out.write_all(b"\n")?)
}

/// Names the columns of a list whose fields are separated by tabs. Only a terminal gets the names, because a script would
/// take them for an item.
pub(crate) fn print_header(output: Format, columns: &[&str]) -> anyhow::Result<()> {
    if output == Format::Text && std::io::stdout().is_terminal() {
        print_line(columns.join("\t"))?;
    }
    Ok(())
}
