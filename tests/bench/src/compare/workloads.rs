//! The workloads of the comparison.

use crate::report::{ClientMode, System};

/// A workload of the comparison.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(super) kind: Kind,
    pub(super) clients: u32,
    /// Number of entries in a request.
    pub(super) batch: u32,
    /// Clients use a server that does not lead.
    pub(super) follower: bool,
    pub(crate) by: &'static [(System, ClientMode)],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Append,
    /// Asks a quorum.
    Read,
    /// Reads what the server itself has.
    Local,
}

const APPENDS: &[(System, ClientMode)] = &[
    (System::Etcd, ClientMode::Calls),
    (System::Nats, ClientMode::Calls),
    (System::Nats, ClientMode::Shared),
    (System::Postgres, ClientMode::Calls),
    (System::Synod, ClientMode::Calls),
    (System::Synod, ClientMode::Go),
    (System::Synod, ClientMode::Shared),
];
/// The ways to append that are the fastest for many entries.
const BULK_APPENDS: &[(System, ClientMode)] = &[
    (System::Etcd, ClientMode::Calls),
    (System::Nats, ClientMode::Shared),
    (System::Postgres, ClientMode::Calls),
    (System::Synod, ClientMode::Shared),
];
const CALLS: &[(System, ClientMode)] = &[
    (System::Etcd, ClientMode::Calls),
    (System::Nats, ClientMode::Calls),
    (System::Synod, ClientMode::Calls),
];
const READS: &[(System, ClientMode)] = &[
    (System::Etcd, ClientMode::Calls),
    (System::Synod, ClientMode::Calls),
    (System::Synod, ClientMode::Leases),
];
const LOCAL: &[(System, ClientMode)] =
    &[(System::Etcd, ClientMode::Calls), (System::Synod, ClientMode::Calls)];

const fn append(name: &'static str, clients: u32) -> Workload {
    Workload { name, kind: Kind::Append, clients, batch: 1, follower: false, by: APPENDS }
}

const fn read(name: &'static str, clients: u32) -> Workload {
    Workload { kind: Kind::Read, by: READS, ..append(name, clients) }
}

pub(crate) const WORKLOADS: &[Workload] = &[
    append("append, 1 client", 1),
    append("append, 64 clients", 64),
    append("append, 256 clients", 256),
    append("append, 1000 clients", 1_000),
    Workload { batch: 100, by: BULK_APPENDS, ..append("append, 16 clients, 100 entries a call", 16) },
    Workload { follower: true, by: CALLS, ..append("append at a follower, 1 client", 1) },
    read("linearizable read, 1 client", 1),
    read("linearizable read, 256 clients", 256),
    Workload { kind: Kind::Local, by: LOCAL, ..append("local read, 256 clients", 256) },
];

/// Appends that are due at fixed times.
pub(crate) const OPEN_LOOP: Workload = Workload {
    by: &[
        (System::Etcd, ClientMode::Calls),
        (System::Nats, ClientMode::Shared),
        (System::Synod, ClientMode::Calls),
        (System::Synod, ClientMode::Shared),
    ],
    ..append("append, open loop", 1_000)
};

/// Appends at a server that survives, while the leader is killed.
pub(super) const LEADER_KILL: Workload = Workload { follower: true, ..append("leader killed", 1_000) };
