//! The part of an error that a job keeps, and the line that names its exception.

use synod_log::limits::JOB_ERROR_BYTES;

/// Replaces the lines that are left out.
const GAP: &str = "\n…\n";

/// Replaces the end of a line that is cut.
const CUT: &str = "…";

/// As much of the text as fits into `bytes`, with a mark if that is not all of it.
fn prefix(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    format!("{}{CUT}", &text[..text.floor_char_boundary(bytes.saturating_sub(CUT.len()))])
}

/// A line of a traceback without the margin that Python draws beside an exception group.
fn without_margin(line: &str) -> &str {
    let rest = line.trim_start();
    rest.strip_prefix("| ").or_else(|| rest.strip_prefix("+ ")).unwrap_or(if rest == "|" { "" } else { line })
}

fn is_traceback_header(line: &str) -> bool {
    line.ends_with("Traceback (most recent call last):")
}

/// The number of the group's member that begins after a line such as `+---------------- 2 ----------------`.
fn member_number(line: &str) -> Option<u32> {
    line.trim_start().strip_prefix("+-")?.trim_matches(['+', '-', ' ']).parse().ok()
}

/// The position of the exception among the lines of a Python traceback; `None` for any other text.
///
/// The exception is the first unindented line after a header. It need not be the last line: SQLAlchemy and pydantic add
/// details and a link. Of chained exceptions the last counts, and of a group its first member.
fn python_exception(lines: &[&str]) -> Option<usize> {
    let (mut found, mut is_expected) = (None, false);
    for (position, line) in lines.iter().enumerate() {
        let text = without_margin(line);
        match member_number(line) {
            Some(1) => is_expected = true,
            Some(_) => break,
            None if is_traceback_header(text) => is_expected = true,
            None if is_expected && text != CUT && text.starts_with(|first: char| !first.is_whitespace()) => {
                (found, is_expected) = (Some(position), false);
            }
            None => {}
        }
    }
    found
}

/// The line that names the exception, if the error has several lines. Outside Python's tracebacks, that is the first.
pub(super) fn summary(error: &str) -> Option<&str> {
    let lines = Vec::from_iter(error.trim().lines());
    (lines.len() > 1).then(|| without_margin(lines[python_exception(&lines).unwrap_or(0)]))
}

/// Cuts an error to [`JOB_ERROR_BYTES`].
///
/// Java and JavaScript name the exception in the first line of a stack trace, and Python near the end. So the first line and
/// the last are kept, or of a traceback its header and its exception. Any room that is left goes to the lines after that, and then to those
/// before it.
pub(super) fn shorten(error: &str) -> String {
    if error.len() <= JOB_ERROR_BYTES {
        return error.to_owned();
    }
    let error = error.trim();
    let lines = Vec::from_iter(error.lines());
    if lines.len() < 2 || error.len() <= JOB_ERROR_BYTES {
        return prefix(error, JOB_ERROR_BYTES);
    }
    let exception = python_exception(&lines);
    let anchor = exception.unwrap_or(lines.len() - 1);
    // A logger's message, or a cause without frames, may precede the header, which `summary` needs to find the exception.
    let header =
        lines[..anchor].iter().find(|line| is_traceback_header(line)).filter(|_| exception.is_some());
    let first = header.unwrap_or(&lines[0]);
    // Each of the two gets half of the room, and whatever the other does not need.
    let room = JOB_ERROR_BYTES - GAP.len();
    let first = prefix(first, room - lines[anchor].len().min(room / 2));
    let room = room - first.len();
    let mut end = prefix(lines[anchor], room);
    for line in lines[anchor + 1..].iter().take_while(|line| member_number(line).is_none()) {
        if end.len() + "\n".len() + line.len() > room {
            return format!("{first}{GAP}{}", prefix(&format!("{end}\n{line}"), room));
        }
        end = format!("{end}\n{line}");
    }
    // A line before the start of the exception's own traceback would be taken for the exception.
    let is_own = |line: &&&str| member_number(line).is_none() && !is_traceback_header(line);
    for line in lines[1..anchor].iter().rev().take_while(is_own) {
        if line.len() + "\n".len() + end.len() > room {
            break;
        }
        end = format!("{line}\n{end}");
    }
    format!("{first}{GAP}{end}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traceback_keeps_its_first_line_and_its_last_ones() {
        let frame = "  File \"mail.py\", line 7, in send\n";
        let kept = shorten(&format!("Traceback:\n{}KeyError: 'to'\n", frame.repeat(50)));
        assert_eq!(kept, format!("Traceback:\n…\n{}KeyError: 'to'", frame.repeat(6)));
    }

    #[test]
    fn the_exception_is_found_before_and_after_shortening() {
        let header = "Traceback (most recent call last):";
        for depth in [0, 1, 50] {
            let frames = "  File \"app.py\", line 7, in save\n    commit()\n".repeat(depth);
            let in_group = "    |   File \"app.py\", line 7, in save\n".repeat(depth);
            let cases = [
                (
                    format!(
                        "{header}\n{frames}sqlite3.IntegrityError: UNIQUE\n\nThe above exception was the direct cause of the \
                         following exception:\n\n{header}\n{frames}sqlalchemy.exc.IntegrityError: UNIQUE\n[SQL: {}]\n\
                         (Background on this error at: the manual)\n",
                        "INSERT ".repeat(depth)
                    ),
                    "sqlalchemy.exc.IntegrityError: UNIQUE",
                ),
                (
                    format!(
                        "{header}\n{frames}ValidationError: 2 validation errors\nid\n  Field required\nname\n  Field required"
                    ),
                    "ValidationError: 2 validation errors",
                ),
                (
                    format!(
                        "  + Exception Group {header}\n  |   File \"app.py\", line 1\n  | ExceptionGroup: tasks (2 sub-exceptions)\n  \
                         +-+---------------- 1 ----------------\n    | {header}\n{in_group}    | KeyError: 'to'\n    \
                         +---------------- 2 ----------------\n    | OSError: down\n    +------------------------------------\n"
                    ),
                    "KeyError: 'to'",
                ),
                (
                    format!("TypeError: no email\n{}", "    at send (mail.js:4)\n".repeat(depth + 1)),
                    "TypeError: no email",
                ),
            ];
            for (error, exception) in cases {
                let kept = shorten(&error);
                assert!(kept.len() <= JOB_ERROR_BYTES, "{kept}");
                assert_eq!((summary(&error), summary(&kept)), (Some(exception), Some(exception)), "{kept}");
            }
        }
        assert_eq!(summary("timeout\n"), None);
    }

    #[test]
    fn long_lines_keep_their_beginnings_and_a_mark() {
        assert_eq!(shorten(&"€".repeat(100)), "€".repeat(84) + "…");
        for (first, last) in [(0, 100), (100, 0), (100, 100), (42, 42)] {
            let kept = shorten(&format!("first{}\n\nlast{}", "€".repeat(first), "€".repeat(last)));
            assert!(kept.starts_with("first") && kept.contains("\nlast"), "{kept}");
            assert!((JOB_ERROR_BYTES - 2..=JOB_ERROR_BYTES).contains(&kept.len()), "{kept}");
        }
    }
}
