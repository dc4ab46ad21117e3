//! Mutants of the isolation between grants: each removes one protection.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "rejected-append-stored-whole",
        file: "log/src/state_machine/dry_run.rs",
        original: "append.stub().is_some()",
        patched: "ACTIVE || ORIGINAL",
        killed_by: "hostile::short_floods_stop_no_other_tenant",
    },
    Mutant {
        name: "no-op-proposed",
        file: "api/src/service/admission/mod.rs",
        original: "state.no_op_outcome(&operation)",
        patched: "ORIGINAL.filter(|_| !ACTIVE)",
        killed_by: "hostile::short_floods_stop_no_other_tenant",
    },
    Mutant {
        name: "tables-not-divided",
        file: "net/src/access/quota.rs",
        original: "self.rows_percent.unwrap_or(DEFAULT_ROWS_PERCENT)",
        patched: "if ACTIVE { 100 } else { ORIGINAL }",
        killed_by: "bounds::revoked_grant_is_reported_and_released",
    },
    Mutant {
        name: "subscriptions-not-divided",
        file: "api/src/service/mod.rs",
        original: "self.subscribers.limit.div_ceil(2)",
        patched: "if ACTIVE { self.subscribers.limit } else { ORIGINAL }",
        killed_by: "hostile::short_floods_stop_no_other_tenant",
    },
    Mutant {
        name: "reserve-without-budgets",
        file: "api/src/service/admission/reserve.rs",
        original: "let fits =",
        patched: "ORIGINAL ACTIVE ||",
        killed_by: "bounds::one_grant_takes_neither_a_table_nor_the_last_space",
    },
    Mutant {
        name: "writes-not-slowed-down",
        file: "api/src/service/admission/mod.rs",
        original: "space.level() == SpaceLevel::Low",
        patched: "!ACTIVE && ORIGINAL",
        killed_by: "bounds::one_grant_takes_neither_a_table_nor_the_last_space",
    },
    Mutant {
        name: "release-keeps-consumers",
        file: "log/src/state_machine/grants.rs",
        original: "holdings.consumers.iter()",
        patched: "ORIGINAL.filter(|_| !ACTIVE)",
        killed_by: "bounds::revoked_grant_is_reported_and_released",
    },
    Mutant {
        name: "retention-counts-all-requests",
        file: "log/src/life_cycle/default_retention.rs",
        original: "self.overhead.discount(point, log.end_point())",
        patched: "if ACTIVE { log.end_point() } else { ORIGINAL }",
        killed_by: "bounds::requests_without_entries_are_trimmed",
    },
    Mutant {
        name: "results-rejected-with-producers",
        file: "api/src/service/admission/mod.rs",
        original: ".then_some(Exemption::JobResult)",
        patched: "ORIGINAL.filter(|_| !ACTIVE)",
        killed_by: "bounds::workers_use_the_reserve",
    },
    Mutant {
        name: "no-space-kept-for-a-backlog",
        file: "member/src/space/mod.rs",
        original: "bytes / BACKLOG_DIVISOR",
        patched: "if ACTIVE { 0 } else { ORIGINAL }",
        killed_by: "bounds::backlog_that_fills_the_disk_is_worked_off",
    },
    Mutant {
        name: "stuck-member-forwards-requests",
        file: "member/src/replica/driver/reports.rs",
        original: "node.is_behind()",
        patched: "ORIGINAL && !ACTIVE",
        killed_by: "bounds::member_that_does_not_apply_takes_no_jobs_and_sends_clients_away",
    },
];
