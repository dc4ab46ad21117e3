//! The table of reasons in docs/operate/troubleshooting.md, made from `errors.proto`.

use crate::RetryClass;
use crate::v1::{Outcome, Reason};

/// The text of `errors.proto`.
const SOURCE: &str = include_str!("../proto/synod/v1/errors.proto");

/// A table in Markdown: reason, code, retry class, the outcome of an append, and the meaning.
pub fn reasons() -> String {
    let mut table =
        "| reason | code | class | an append | meaning, and what to do |\n|---|---|---|---|---|\n".to_owned();
    for (reason, meaning) in documented() {
        let code = screaming(&format!("{:?}", reason.code()));
        let outcome = match reason.append_outcome() {
            Outcome::NotAppended => "not appended",
            _ => "unknown",
        };
        let class = format!("{:?}", reason.retry_class()).to_lowercase();
        table.push_str(&format!("| `{}` | `{code}` | {class} | {outcome} | {meaning} |\n", reason.word()));
    }
    table
}

/// The names of the reasons of a class, in the order of their numbers.
pub fn reasons_of(class: RetryClass) -> Vec<&'static str> {
    let reasons = documented().into_iter().map(|(reason, _)| reason);
    reasons.filter(|reason| reason.retry_class() == class).map(Reason::word).collect()
}

/// Each reason with the comment above it, in the order of its numbers.
fn documented() -> Vec<(Reason, String)> {
    let (mut comment, mut found) = (Vec::new(), Vec::new());
    for line in SOURCE.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("// ") {
            comment.push(text);
            continue;
        }
        let name = line.split(" = ").next().unwrap_or_default();
        match Reason::from_str_name(name) {
            None | Some(Reason::Unspecified) => {}
            Some(reason) => found.push((reason, comment.join(" "))),
        }
        comment.clear();
    }
    found.sort_by_key(|(reason, _)| i32::from(*reason));
    found
}

/// `FailedPrecondition` as `FAILED_PRECONDITION`.
fn screaming(name: &str) -> String {
    let mut text = String::new();
    for c in name.chars() {
        if c.is_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(c.to_ascii_uppercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that is written from the comments must retry what the SDKs retry.
    #[test]
    fn the_comments_list_the_reasons_that_are_not_final() {
        let text = SOURCE.replace("\n// ", " ");
        for class in [RetryClass::Retry, RetryClass::Wait] {
            let list = format!(": {}.", reasons_of(class).join(", "));
            assert!(text.contains(&list), "errors.proto must list{list}");
        }
    }

    #[test]
    fn every_reason_is_documented() {
        let documented = documented();
        // The numbers of removed reasons are not used again.
        let count = (1..1_000).filter(|number| Reason::try_from(*number).is_ok()).count();
        assert_eq!(documented.len(), count);
        assert!(documented.iter().all(|(_, meaning)| meaning.ends_with('.')), "{documented:?}");
    }
}
