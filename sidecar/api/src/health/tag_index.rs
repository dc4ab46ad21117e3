//! Metrics of the tag index.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_member::replica::driver::Handle;

pub(super) fn register_tag_index(registry: &mut Registry, handle: &Handle) {
    let (applied, index) = (handle.position().index, handle.tag_index());
    let (usage, metrics) = (index.state().index.usage(), &index.state().metrics);
    let lag = applied.0.saturating_sub(index.current_view().through().0);
    let gauges = [
        ("index_lag_entries", "Applied entries that the tag index does not cover yet", lag),
        ("index_runs", "Files of the tag index", usage.runs as u64),
        ("index_memory_bytes", "Approximate memory of the tag index", usage.memory_bytes as u64),
    ];
    for (name, help, value) in gauges {
        let gauge = Gauge::<i64>::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    }
    let damaged =
        "Times that a file of the tag index was found damaged or missing; it is rebuilt from the log";
    registry.register("index_damaged", damaged, metrics.index_damaged.clone());
    let mismatches = "Intact parts of the tag index that differed from the log; they are rebuilt";
    registry.register("index_mismatches", mismatches, metrics.index_mismatches.clone());
}
