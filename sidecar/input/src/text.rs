//! Text files as editors save them.
//!
//! Tools on Windows end lines with CRLF, and often begin a file with a byte order mark. Neither is visible, so a parser's error
//! about them would not help. This module removes both before any parser sees the text. The redirection of Windows PowerShell
//! writes UTF-16, which is rejected by name.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The byte order mark of UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Largest text, in bytes. The limit ends the read of a wrong file, such as a device.
const MAX_BYTES: u64 = 16 << 20;

/// Reads a text in UTF-8. The result has no byte order mark, and its lines end with LF.
///
/// # Errors
/// If the source cannot be read, is too large, or has another encoding.
pub fn read(source: impl Read) -> io::Result<String> {
    String::from_utf8(read_normalized(source)?).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        invalid(format!("line {line} is not UTF-8: save the text as UTF-8"))
    })
}

/// Like [`read`], for the file at a path.
///
/// # Errors
/// As for [`read`].
pub fn read_file(path: &Path) -> io::Result<String> {
    read(File::open(path)?)
}

/// Like [`read`], for certificates and keys. The comments between PEM blocks may have any encoding, because OpenSSL copies
/// names there as it finds them.
///
/// # Errors
/// If the source cannot be read, is too large, or is binary or UTF-16.
pub fn read_pem(source: impl Read) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_normalized(source)?).into_owned())
}

/// Like [`read_pem`], for the file at a path.
///
/// # Errors
/// As for [`read_pem`].
pub fn read_pem_file(path: &Path) -> io::Result<String> {
    read_pem(File::open(path)?)
}

/// Returns a line without its LF or CRLF, and without a byte order mark. Any line may have the mark, because `cat` joins files
/// that each begin with one.
pub fn line_content(line: &[u8]) -> &[u8] {
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
    line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n")).unwrap_or(line)
}

/// Checks the first bytes of a text.
///
/// # Errors
/// If they are a byte order mark of UTF-16.
pub fn reject_utf16(start: &[u8]) -> io::Result<()> {
    match start {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(invalid("the text is UTF-16: save it as UTF-8")),
        _ => Ok(()),
    }
}

fn read_normalized(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(invalid(format!("the text has more than {} MiB", MAX_BYTES >> 20)));
    }
    reject_utf16(&bytes)?;
    if bytes.contains(&0) {
        return Err(invalid("the content is binary or UTF-16: save it as text in UTF-8"));
    }
    let mut text = Vec::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        // A carriage return without a line feed ends a line too, as it does in YAML and PEM.
        text.extend(line_content(line).iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }));
        if line.ends_with(b"\n") {
            text.push(b'\n');
        }
    }
    Ok(text)
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_and_byte_order_marks_make_no_difference() {
        for saved in ["a\n\né", "a\r\n\r\né", "a\r\ré", "\u{feff}a\r\n\né", "\u{feff}a\n\n\u{feff}é"] {
            assert_eq!(read(saved.as_bytes()).unwrap(), "a\n\né", "{saved:?}");
            assert_eq!(read_pem(saved.as_bytes()).unwrap(), "a\n\né", "{saved:?}");
        }
    }

    #[test]
    fn errors_name_the_encoding() {
        for saved in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0"] {
            for error in [read(saved).unwrap_err(), read_pem(saved).unwrap_err()] {
                assert!(error.to_string().contains("UTF-16"), "{saved:?}: {error}");
            }
        }
        let latin1 = &b"a\r\n\xe9\r\n"[..];
        assert!(read(latin1).unwrap_err().to_string().starts_with("line 2 is not UTF-8"));
        assert_eq!(read_pem(latin1).unwrap(), "a\n\u{fffd}\n");
    }

    #[test]
    fn endless_input_is_rejected() {
        assert!(read(io::repeat(b'a')).unwrap_err().to_string().contains("16 MiB"));
    }

    #[test]
    fn line_keeps_everything_but_its_end_and_mark() {
        assert_eq!(line_content(b"\xef\xbb\xbf a\r\xff\0 \r\n"), b" a\r\xff\0 ");
        assert_eq!(line_content(b"a\r"), b"a\r");
    }
}
