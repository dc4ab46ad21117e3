//! The metrics of the applications' replicas. Each member exports those of the whole cluster.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_net::runtime::clock;
use synod_proto::v1::{MachineInfo, ReplicaState};

const STATES: [(ReplicaState, &str); 4] = [
    (ReplicaState::Agreed, "agreed"),
    (ReplicaState::Unverified, "unverified"),
    (ReplicaState::Differs, "differs"),
    (ReplicaState::Stopped, "stopped"),
];

pub(super) fn register_machines(registry: &mut Registry, machines: &[MachineInfo]) {
    let replicas = Family::<[(&str, String); 2], Gauge>::default();
    let lags = Family::<[(&str, String); 1], Gauge>::default();
    let ages = Family::<[(&str, String); 1], Gauge>::default();
    for machine in machines {
        let label = ("machine", machine.name.clone());
        for (state, word) in STATES {
            let count = machine.replicas.iter().filter(|replica| replica.state() == state).count();
            replicas.get_or_create(&[label.clone(), ("state", word.to_owned())]).set(count as i64);
        }
        let running = machine.replicas.iter().filter(|replica| replica.state() != ReplicaState::Stopped);
        let lag = running.map(|replica| replica.lag).max().unwrap_or(0);
        let labels = [label];
        lags.get_or_create(&labels).set(lag.cast_signed());
        if let Some(saved) = machine.checkpoint_time.as_ref().and_then(synod_proto::micros) {
            let seconds = clock::wall_time().0.saturating_sub(saved) / 1_000_000;
            ages.get_or_create(&labels).set(seconds.cast_signed());
        }
    }
    registry.register(
        "machine_replicas",
        "Replicas of a machine, by what the comparisons say of them",
        replicas,
    );
    registry.register("machine_replica_lag_entries", "Largest lag of a machine's running replicas", lags);
    registry.register("machine_checkpoint_age_seconds", "Age of a machine's newest checkpoint", ages);
}
