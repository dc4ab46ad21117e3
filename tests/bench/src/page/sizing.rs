//! The figures of docs/operate/sizing.md.

use crate::applications::plan::{self, System};
use crate::applications::results::{Field, Measurement, Results};
use crate::applications::tables::{cell, markdown, number, thousands};

/// The rows that stand for the loads of an application, with their names in the guide.
const LOADS: [(&str, &str); 8] = [
    ("comparison/lone", "appends, 1 client"),
    ("timeline/appends", "appends, 256 clients"),
    ("appends/plain", "the same without a type or tag"),
    ("commands/loads", "loads of a stream, 256 clients"),
    ("commands/lone", "commands, 1 client"),
    ("commands/separate", "commands, 64 separate clients"),
    ("commands/many", "commands, 256 clients"),
    ("commands/cached", "the same with all streams cached"),
];

/// The rate, the latency and the CPU time of each load.
pub(super) fn load(results: &Results) -> String {
    let mut rows = Vec::new();
    for (id, name) in LOADS.into_iter().filter(|(id, _)| !results.turns(id, System::Synod).is_empty()) {
        let fields: [Field; 5] = [
            Measurement::rate,
            |turn| turn.load.p99_ms,
            Measurement::leader_us,
            Measurement::follower_us,
            |turn| 1e6 / turn.leader_us(),
        ];
        let cells = fields.map(|field| cell(&results.values(id, System::Synod, field)));
        rows.push([name.to_owned()].into_iter().chain(cells).collect());
    }
    markdown(
        "load|a second|p99 ms|µs at the leader|µs at a follower|a second for each core of the leader",
        &rows,
    )
}

/// The resident memory of the largest member under each load.
pub(super) fn memory(results: &Results) -> String {
    let mut rows = Vec::new();
    // The other rows share their members with these, and so their peak.
    for id in ["timeline/appends", "commands/many", "commands/cached"] {
        let work = plan::workloads().find(|work| work.id == id);
        let (Some(work), Some(row)) = (work, results.rows.get(id)) else { continue };
        let Some(turn) = results.turns(id, System::Synod).pop() else { continue };
        let budget = work.data.budget(&row.sizes).to_string();
        rows.push(vec![
            work.title.to_owned(),
            budget,
            format!("{:.0}", turn.idle_mib),
            format!("{:.0}", turn.peak_mib),
        ]);
    }
    markdown("load|budget, MiB|new and idle, MiB|peak, MiB", &rows)
}

/// The space of an entry, from a turn that began with an empty log.
pub(super) fn disk(turn: &Measurement) -> String {
    format!(
        "In the benchmark, {} entries with a type, a tag and 100 bytes of JSON took {} MB at a member, or {:.0} bytes each.",
        thousands(turn.load.operations),
        number(turn.disk_bytes as f64 / 1e6),
        turn.disk_bytes as f64 / turn.load.operations.max(1) as f64,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_is_divided_by_the_time_at_the_leader() {
        let mut results = Results::default();
        let (each_server_us, servers_us) = (vec![20.0, 9.0, 11.0], 40.0);
        let turn = Measurement { each_server_us, servers_us, ..Measurement::with_rate(30_000.0) };
        results.row_mut("timeline/appends").measurements.push(turn);
        let table = load(&results);
        assert!(table.ends_with("| appends, 256 clients | 30,000 | 20.0 | 10.0 | 50,000 |\n"), "{table}");
    }
}
