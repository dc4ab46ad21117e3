//! The part of an error that a job keeps.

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

/// Cuts an error to [`JOB_ERROR_BYTES`].
///
/// Java and JavaScript name the exception in the first line of a stack trace, and Python in the last. So both lines are
/// kept, and any room that is left goes to the lines before the last one.
pub(super) fn shorten(error: &str) -> String {
    if error.len() <= JOB_ERROR_BYTES {
        return error.to_owned();
    }
    let error = error.trim();
    let mut lines = error.lines();
    let (first, last) = match (lines.next(), lines.next_back()) {
        (Some(first), Some(last)) if error.len() > JOB_ERROR_BYTES => (first, last),
        _ => return prefix(error, JOB_ERROR_BYTES),
    };
    // Each of the two gets half of the room, and whatever the other does not need.
    let room = JOB_ERROR_BYTES - GAP.len();
    let first = prefix(first, room - last.len().min(room / 2));
    let mut end = prefix(last, room - first.len());
    for line in lines.rev() {
        if first.len() + line.len() + "\n".len() + end.len() > room {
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
    fn long_lines_keep_their_beginnings_and_a_mark() {
        assert_eq!(shorten(&"€".repeat(100)), "€".repeat(84) + "…");
        for (first, last) in [(0, 100), (100, 0), (100, 100), (42, 42)] {
            let kept = shorten(&format!("first{}\n\nlast{}", "€".repeat(first), "€".repeat(last)));
            assert!(kept.starts_with("first") && kept.contains("\nlast"), "{kept}");
            assert!((JOB_ERROR_BYTES - 2..=JOB_ERROR_BYTES).contains(&kept.len()), "{kept}");
        }
    }
}
