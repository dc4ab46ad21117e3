//! Mutants of the tag index and of filtered reads.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "index-takes-and-for-or",
        file: "member/src/replica/tag_index/view.rs",
        original: "query.items.iter().map(item)",
        patched: "ORIGINAL.map(|item| match ACTIVE {
            true => Item { any_of: [item.any_of, item.all_of].concat(), all_of: Vec::new() },
            false => item,
        })",
        // A read compares each candidate with the query, so only a condition shows it.
        killed_by: "reads::conditions_on_old_entries_equal_a_full_scan",
    },
    Mutant {
        name: "damaged-index-read-as-empty",
        file: "member/src/replica/tag_index/view.rs",
        original: "found.inspect_err(|error| self.state.report(error))",
        patched: "ORIGINAL.or_else(|error| {
            if ACTIVE { Ok(Matches { indexes: Vec::new(), resume_at: None }) } else { Err(error) }
        })",
        killed_by: "damage::condition_does_not_pass_over_a_damaged_run",
    },
    Mutant {
        name: "through-from-a-later-view",
        file: "api/src/service/read/page_read.rs",
        original: "(page.through.next(), page.through.min(last))",
        patched: "if ACTIVE && page.through == last {
            let later = view.handle.position().index;
            (later.next(), later)
        } else { ORIGINAL }",
        killed_by: "reads::through_is_from_the_view_of_the_entries",
    },
    Mutant {
        name: "result-ahead-of-the-index",
        file: "member/src/replica/tag_index/view.rs",
        original: "covered < position.last_tagged",
        patched: "ORIGINAL && !ACTIVE",
        killed_by: "damage::requests_wait_for_an_index_that_is_not_ready",
    },
    Mutant {
        name: "only-the-first-entry-indexed",
        file: "member/src/replica/indexer/page.rs",
        original: "logged.entry.for_each_term(hasher, |term| terms.push(term));",
        patched: "if !ACTIVE || index == span.first { ORIGINAL }",
        killed_by: "reads::log_without_tags_has_no_index",
    },
    Mutant {
        name: "watch-passes-its-match",
        file: "member/src/replica/tag_index/watches.rs",
        original: "waiter.trigger(posting.index - 1)",
        patched: "if ACTIVE { waiter.trigger(posting.index) } else { ORIGINAL }",
        killed_by: "subscriptions::subscribers_get_old_and_new_matches_once",
    },
];
