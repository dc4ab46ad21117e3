//! Reads lines of JSON as editors and other programs save them.

use serde::de::DeserializeOwned;
use std::io::{self, BufRead, Read};
use synod_input::text::{line_content, reject_utf16};

/// The lines of a file that are not blank.
pub(super) struct Lines<R> {
    input: R,
    buffer: Vec<u8>,
    /// The number of the current line, as an editor counts.
    pub(super) number: u64,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(input: R) -> Lines<R> {
        Lines { input, buffer: Vec::new(), number: 0 }
    }

    /// Moves to the next line, of which it reads at most `limit` bytes. Returns false at the end of the file.
    pub(super) fn advance(&mut self, limit: u64) -> io::Result<bool> {
        loop {
            self.buffer.clear();
            if self.input.by_ref().take(limit).read_until(b'\n', &mut self.buffer)? == 0 {
                return Ok(false);
            }
            self.number += 1;
            if !self.text().is_empty() {
                return Ok(true);
            }
        }
    }

    fn text(&self) -> &[u8] {
        line_content(&self.buffer).trim_ascii()
    }

    /// The current line, if it begins as an object does and was read to its end; otherwise the cause.
    pub(super) fn object(&self, limit: u64) -> Result<&[u8], String> {
        let text = self.text();
        reject_utf16(text).map_err(|error| error.to_string())?;
        let cause = match text {
            // Without a byte order mark, only the zero beside the brace shows the encoding.
            [b'{', 0, ..] | [0, b'{', ..] => "the text is UTF-16: save it as UTF-8",
            [b'{', ..] if self.buffer.len() as u64 >= limit => {
                return Err(format!("it is longer than {} MiB: write one entry a line", limit >> 20));
            }
            [b'{'] => "an object must be on one line, as `jq -c` writes it",
            object @ [b'{', ..] => return Ok(object),
            [0x1f, 0x8b, ..]
            | [0x28, 0xb5, 0x2f, 0xfd, ..]
            | [0xfd, b'7', b'z', ..]
            | [b'P', b'K', 3, 4, ..] => "the file is compressed: decompress it into a pipe, and import `-`",
            [b'[', ..] => "the file is a JSON array: write one object a line, as `jq -c '.[]'` does",
            _ => "it is no JSON object",
        };
        Err(cause.to_owned())
    }
}

/// Parses a line, or says what is wrong with it and in which column.
pub(super) fn parse<T: DeserializeOwned>(line: &[u8]) -> Result<T, String> {
    serde_json::from_slice(line).map_err(|error| {
        if error.is_eof() {
            return "it ends in the middle of a record, so the file may be truncated".to_owned();
        }
        if str::from_utf8(line).is_err() {
            return "it is not UTF-8: save the file as UTF-8, and put binary payloads into `base64`"
                .to_owned();
        }
        if error.is_syntax() && line.contains(&b'\r') {
            return "it has a carriage return without a line feed: save the file with LF or CRLF".to_owned();
        }
        // The parser sees one line at a time, so its own line number is always 1.
        let message = error.to_string().replace(" at line 1 column ", ", at column ");
        if is_about_rounded_integer(&message) {
            return format!(
                "{message}: a tool such as jq has rounded this number. Use the original file, and edit it only with a tool that \
                 keeps integers of 64 bits exact"
            );
        }
        message
    })
}

/// Whether the parser has rejected a floating-point number that is too large to be an exact integer. Only its message has the number.
fn is_about_rounded_integer(message: &str) -> bool {
    let number =
        message.strip_prefix("invalid type: floating point `").and_then(|rest| rest.split('`').next());
    number.and_then(|number| number.parse().ok()).is_some_and(|number: f64| number >= 2_f64.powi(53))
}
