//! Escapes what clients have written before it reaches a terminal.

use std::fmt::Display;

/// Whether a character is a control code, a line break or a `Default_Ignorable_Code_Point` of Unicode, which includes those
/// that reorder text. The web UI escapes the same.
fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(
            u32::from(character),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f
                | 0x2028..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfff8
                | 0x1_bca0..=0x1_bca3 | 0x1_d173..=0x1_d17a | 0xe_0000..=0xe_0fff
        )
}

/// Escapes any bytes into one line, so that an entry cannot look like two, or like another one.
pub(crate) fn escape_bytes(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character == '\\' || is_invisible(character) {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

/// Escapes the invisible characters beyond ASCII in finished output, which may quote names and tags. The notation is that of
/// JSON, so a JSON text keeps its value.
pub(crate) fn escape_output(output: impl Display) -> String {
    let mut text = String::new();
    for character in output.to_string().chars() {
        if character.is_ascii() || !is_invisible(character) {
            text.push(character);
        } else {
            text.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_one_line() {
        assert_eq!(
            escape_bytes(b"a\tb\nc\\n\x1b[31m\xff\xc3\xa9\r\xe2\x80\xae"),
            "a\\tb\\nc\\\\n\\u{1b}[31m\\xff\u{e9}\\r\\u{202e}"
        );
        assert_eq!(escape_bytes(b""), "");
    }

    #[test]
    fn escaped_json_keeps_its_value() {
        let value = serde_json::json!({"name": "\\\u{202e}\u{9b}\u{e0041}"});
        let escaped = escape_output(format_args!("{value:#}"));
        assert!(escaped.is_ascii(), "{escaped}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
