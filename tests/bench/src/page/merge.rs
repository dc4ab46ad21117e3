//! Merges new results into the page. A report may cover only one command, so rows that it lacks are retained.

/// The parts of the page, each with its title and the number of leading cells that name a row.
const PARTS: [(&str, usize); 5] =
    [("Targets", 2), ("Closed loop", 2), ("Open loop", 2), ("Leader failure", 1), ("Runs", 1)];
/// The cell of a figure that the report lacks.
pub(super) const NOT_MEASURED: &str = "not measured";

/// A part of the page: its table, and what comes after it.
#[derive(Default)]
struct Part<'a> {
    head: Vec<&'a str>,
    rows: Vec<&'a str>,
    rest: String,
}

fn find_part<'a>(text: &'a str, title: &str) -> Part<'a> {
    let begin = format!("## {title}\n");
    let Some((_, text)) = text.split_once(&begin) else { return Part::default() };
    let text = text.split("\n## ").next().unwrap_or_default();
    let mut lines: Vec<&str> = text.lines().filter(|line| line.starts_with('|')).collect();
    let rows = lines.split_off(lines.len().min(2));
    let after =
        text.lines().skip_while(|line| !line.starts_with('|')).skip_while(|line| line.starts_with('|'));
    Part { head: lines, rows, rest: after.collect::<Vec<_>>().join("\n").trim().to_owned() }
}

/// The cells that name a row.
fn row_key(row: &str, cells: usize) -> Vec<&str> {
    row.split('|').skip(1).take(cells).map(str::trim).collect()
}

/// Returns the results of `new`, and those of `old` that it lacks.
pub(super) fn merge(old: &str, new: &str) -> String {
    let mut page = String::new();
    for (title, cells) in PARTS {
        let (old, mut new) = (find_part(old, title), find_part(new, title));
        let measured: Vec<&str> =
            new.rows.iter().filter(|row| !row.contains(NOT_MEASURED)).copied().collect();
        if measured.is_empty() && !old.rows.is_empty() {
            new = old;
        } else {
            let same = |one: &str, other: &str| row_key(one, cells) == row_key(other, cells);
            let kept = old.rows.iter().map(|row| *measured.iter().find(|new| same(new, row)).unwrap_or(row));
            let added = new.rows.iter().filter(|row| !old.rows.iter().any(|old| same(old, row)));
            new.rows = kept.chain(added.copied()).collect();
        }
        let lines: Vec<&str> = new.head.into_iter().chain(new.rows).collect();
        page.push_str(&format!("\n## {title}\n\n{}\n", lines.join("\n")));
        if !new.rest.is_empty() {
            page.push_str(&format!("\n{}\n", new.rest));
        }
    }
    page + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(targets: &str, runs: &str) -> String {
        let targets = format!("\n## Targets\n\n| work | figure |\n|---|---|\n{targets}");
        let empty = ["Closed loop", "Open loop", "Leader failure"];
        let empty = empty.map(|title| format!("\n## {title}\n\n| a | b |\n|---|---|\n"));
        format!("{targets}{}\n## Runs\n\n| of | at |\n|---|---|\n{runs}\nMachine: ours.\n\n", empty.concat())
    }

    #[test]
    fn rows_missing_from_the_report_are_retained() {
        let old = page("| start | entries | 1 |\n| kill | times | 18 |\n", "| kill | a |\n| start | b |\n");
        let new = page("| start | entries | not measured |\n| kill | times | 100 |\n", "| kill | c |\n");
        let both = page("| start | entries | 1 |\n| kill | times | 100 |\n", "| kill | c |\n| start | b |\n");
        assert_eq!(merge(&old, &new), both);
        assert_eq!(merge(&both, &both), both);
    }
}
