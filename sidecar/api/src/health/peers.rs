//! The metrics of each peer. They are built at each scrape from the newest configuration, so a removed member has no series.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;
use synod_member::replica::driver::StatusReport;
use synod_paxos::status::PeerStatus;

/// The name and the id, because a lost member and its replacement have the same name.
type Labels = [(&'static str, String); 2];

pub(super) fn register_peers(registry: &mut Registry, report: &StatusReport) {
    let labels = |member| -> Labels { [("peer", report.name_of(member)), ("peer_id", member.to_string())] };
    let is_configured = |peer: &&PeerStatus| {
        report.configuration.as_ref().is_some_and(|(latest, _)| latest.members.contains_key(&peer.member))
    };
    let mut gauge = |name: &str, help: &str, read: fn(&PeerStatus) -> Option<f64>| {
        let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for peer in report.status.peers.iter().filter(is_configured) {
            if let Some(value) = read(peer) {
                family.get_or_create(&labels(peer.member)).set(value);
            }
        }
        registry.register(name, help, family);
    };
    gauge("peer_round_trip_seconds", "Recent round-trip time to a connected peer", |peer| {
        peer.round_trip.map(|round_trip| round_trip.as_secs_f64())
    });
    gauge("peer_lag_entries", "Entries that this member has applied and a connected peer has not", |peer| {
        peer.lag_entries.map(|entries| entries as f64)
    });
    gauge("peer_lag_seconds", "How long a peer takes to store what is chosen; at the leader only", |peer| {
        peer.lag.map(|lag| lag.as_secs_f64())
    });
    let unreachable = Family::<Labels, Gauge>::default();
    for peer in report.status.peers.iter().filter(is_configured) {
        unreachable.get_or_create(&labels(peer.member)).set(0);
    }
    // The leader may be in a configuration that this member has not learned.
    if let Some(leader) = report.status.unreachable_leader {
        unreachable.get_or_create(&labels(leader)).set(1);
    }
    let help = "1 for the peer that leads, while this member has no working link to it";
    registry.register("leader_unreachable", help, unreachable);
}
