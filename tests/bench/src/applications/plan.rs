//! The workloads, and the systems that each is run against.

use super::Sizes;
use super::data::DataSet;
use Turn::{Long, Sampled, Short};
use serde::{Deserialize, Serialize};

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize,
)]
pub(crate) enum System {
    #[default]
    Synod,
    Baseline,
    Postgres,
    Kafka,
    KafkaSynced,
    Etcd,
    Nats,
}

impl System {
    /// The systems of the comparison.
    pub(crate) const COMPARED: [System; 6] =
        [System::Synod, System::Postgres, System::Kafka, System::KafkaSynced, System::Etcd, System::Nats];

    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Synod => "Synod",
            System::Baseline => "Synod, baseline",
            System::Postgres => "PostgreSQL",
            System::Kafka => "Kafka, no syncs",
            System::KafkaSynced => "Kafka, synced",
            System::Etcd => "etcd",
            System::Nats => "NATS, synced",
        }
    }

    /// The system whose servers this one uses: both modes of Kafka are topics of one cluster.
    pub(super) fn host(self) -> System {
        if self == System::KafkaSynced { System::Kafka } else { self }
    }

    /// The flags that select it in the Go load program.
    pub(super) fn flags(self) -> &'static str {
        match self {
            System::Synod | System::Baseline => "-system=synod",
            System::Postgres => "-system=postgres",
            System::Kafka => "-system=kafka",
            System::KafkaSynced => "-system=kafka -flush",
            System::Etcd => "-system=etcd",
            System::Nats => "-system=nats",
        }
    }
}

const SYNOD: &[System] = &[System::Synod, System::Baseline];
const ALONE: &[System] = &[System::Synod];
const BESIDE_POSTGRES: &[System] = &[System::Synod, System::Postgres];
const STORES: &[System] = &[System::Synod, System::Baseline, System::Postgres];
const LOGS: &[System] = &[System::Synod, System::Baseline, System::Kafka];
const ALL: &[System] =
    &[System::Synod, System::Baseline, System::Postgres, System::Kafka, System::KafkaSynced];

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// A closed loop of the Go program, with these flags.
    Go(&'static str),
    /// The Go program reads one half of [`DataSet::Log`].
    Scan { is_tagged: bool },
    /// The Go program reads the entries with which [`DataSet::Streams`] was filled.
    ScanStreams,
    /// `decide` in Python's asyncio tasks.
    Python,
}

/// How long and how often each system runs a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// Long enough to include seals.
    Full,
    /// For loads that write too little for a seal, and for the many systems of the comparison.
    Short,
    /// Once, for the plot.
    Long,
    /// Once, for the CPU time by stage.
    Sampled,
}

impl Turn {
    pub(super) fn seconds(self, sizes: &Sizes) -> f64 {
        match self {
            Turn::Full | Sampled => sizes.seconds,
            Short => sizes.short_seconds.min(sizes.seconds),
            Long => sizes.long_seconds,
        }
    }

    /// The rounds that are not sampled.
    pub(super) fn rounds(self, sizes: &Sizes) -> usize {
        match self {
            Turn::Full => sizes.rounds,
            Short => sizes.short_rounds,
            Long => 1,
            Sampled => 0,
        }
    }
}

/// A row of the results.
#[derive(Debug)]
pub(crate) struct Workload {
    /// `PART/ROW`.
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    pub(super) load: Load,
    pub(super) clients: u32,
    pub(super) systems: &'static [System],
    pub(crate) data: DataSet,
    pub(super) turn: Turn,
}

impl Workload {
    /// Whether this is its id, or the name of its part.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.id == name || self.id.split('/').next() == Some(name)
    }

    const fn with(self, turn: Turn) -> Workload {
        Workload { turn, ..self }
    }

    /// The systems of the page of results; none if the row is not on it.
    pub(crate) fn published_systems(&self) -> &'static [System] {
        PUBLISHED.iter().find(|(id, _)| *id == self.id).map_or(&[], |(_, systems)| systems)
    }

    /// The client settings that are tried. The rounds use the fastest.
    pub(super) fn tunings(&self, system: System, is_cloud: bool) -> &'static [&'static str] {
        match (system.host(), self.clients) {
            (System::Postgres, 256) if is_cloud => &["-pool=64", "-pool=128", "-pool=256"],
            (System::Postgres, 256) => &["-pool=16", "-pool=32", "-pool=64", "-pool=128"],
            (System::Kafka, 2..) => &["-linger=0", "-linger=1ms", "-linger=10ms"],
            (System::Nats, 2..) => &["-pipelined=false", "-pipelined=true"],
            _ => &[],
        }
    }
}

/// Workloads that take turns in the same rounds. Those with the same data set share their servers.
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) is_cloud: bool,
    pub(super) workloads: &'static [Workload],
}

const fn row(
    id: &'static str,
    title: &'static str,
    load: Load,
    clients: u32,
    systems: &'static [System],
    data: DataSet,
) -> Workload {
    Workload { id, title, load, clients, systems, data, turn: Turn::Full }
}

const COMMAND: Load = Load::Go("-work=command");
const SEPARATE: Load = Load::Go("-work=command -separate -pool=64");
const DECIDE: Load = Load::Go("-work=decide");
const HOT: Load = Load::Go("-work=hot");
const HOT_SNAPSHOTS: Load = Load::Go("-work=hot -snapshots");
const LOAD: Load = Load::Go("-work=load");
const LOAD_NEW: Load = Load::Go("-work=load-new");
const APPEND: Load = Load::Go("-work=append");
const PLAIN: Load = Load::Go("-work=append -plain");
const KEYED: Load = Load::Go("-work=append -keyed");
/// Leaves the streams that other rows load as they are.
const KEYED_ELSEWHERE: Load = Load::Go("-work=append -keyed -category=payment");
const CONDITIONAL: Load = Load::Go("-work=conditional");
const BATCH: Load = Load::Go("-work=append -batch=100");
const PLAIN_BATCH: Load = Load::Go("-work=append -batch=100 -plain");

// One line for each row reads as a table.
#[rustfmt::skip]
pub(super) const PARTS: &[Part] = &[
    Part { name: "commands", is_cloud: false, workloads: &[
        row("commands/lone", "commands, 1 client", COMMAND, 1, STORES, DataSet::Streams).with(Short),
        row("commands/remembered", "commands with remembered state, 1 client", DECIDE, 1, STORES, DataSet::Streams).with(Short),
        row("commands/many", "commands, 256 clients", COMMAND, 256, STORES, DataSet::Streams),
        row("commands/separate", "commands, 64 separate clients", SEPARATE, 64, STORES, DataSet::Streams),
        row("commands/loads", "loads of a stream, 256 clients", LOAD, 256, STORES, DataSet::Streams).with(Short),
        row("commands/scan", "reading all streams in order", Load::ScanStreams, 1, SYNOD, DataSet::Streams).with(Short),
        row("commands/hot-1", "one stream, 1 writer", HOT, 1, SYNOD, DataSet::Streams).with(Short),
        row("commands/hot-64", "one stream, 64 writers", HOT, 64, SYNOD, DataSet::Streams).with(Short),
        row("commands/snapshots-1", "one stream with snapshots, 1 writer", HOT_SNAPSHOTS, 1, SYNOD, DataSet::Streams).with(Short),
        row("commands/snapshots-64", "one stream with snapshots, 64 writers", HOT_SNAPSHOTS, 64, SYNOD, DataSet::Streams).with(Short),
        row("commands/python-1", "Python's `decide`, 1 asyncio task", Load::Python, 1, SYNOD, DataSet::Streams).with(Short),
        row("commands/python-64", "Python's `decide`, 64 asyncio tasks", Load::Python, 64, SYNOD, DataSet::Streams).with(Short),
        row("commands/cached", "commands, 256 clients, a budget of 512 MiB", COMMAND, 256, STORES, DataSet::CachedStreams),
    ] },
    Part { name: "cloud", is_cloud: true, workloads: &[
        row("cloud/lone", "commands, 1 client, cloud", COMMAND, 1, STORES, DataSet::Streams).with(Short),
        row("cloud/remembered", "commands with remembered state, 1 client, cloud", DECIDE, 1, STORES, DataSet::Streams).with(Short),
        row("cloud/many", "commands, 256 clients, cloud", COMMAND, 256, STORES, DataSet::Streams),
        row("cloud/append", "appends, 1 client, cloud", APPEND, 1, ALL, DataSet::Streams).with(Short),
    ] },
    Part { name: "cold", is_cloud: false, workloads: &[
        row("cold/many", "commands, 256 clients, data beyond the budget", COMMAND, 256, STORES, DataSet::ColdStreams),
    ] },
    Part { name: "appends", is_cloud: false, workloads: &[
        row("appends/plain", "plain appends, 256 clients", PLAIN, 256, SYNOD, DataSet::PlainLog),
        row("appends/many", "appends, 256 clients", APPEND, 256, ALL, DataSet::Log),
        row("appends/conditional", "conditional appends, 256 clients", CONDITIONAL, 256, SYNOD, DataSet::Log),
        row("appends/keyed", "keyed appends, 256 clients", KEYED, 256, SYNOD, DataSet::Log),
        row("appends/plain-scan", "reading plain entries in order", Load::Scan { is_tagged: false }, 1, LOGS, DataSet::Log).with(Short),
        row("appends/scan", "reading in order", Load::Scan { is_tagged: true }, 1, LOGS, DataSet::Log).with(Short),
        row("appends/plain-batches", "plain appends, 16 clients, batches of 100", PLAIN_BATCH, 16, LOGS, DataSet::Log),
        row("appends/batches", "appends, 16 clients, batches of 100", BATCH, 16, ALL, DataSet::Log),
    ] },
    Part { name: "timeline", is_cloud: false, workloads: &[
        row("timeline/appends", "appends, 256 clients, one long turn", APPEND, 256, ALONE, DataSet::Log).with(Long),
    ] },
    Part { name: "comparison", is_cloud: false, workloads: &[
        row("comparison/lone", "appends, 1 client", APPEND, 1, &System::COMPARED, DataSet::Log).with(Short),
        row("comparison/many", "appends, 256 clients, short turns", APPEND, 256, &System::COMPARED, DataSet::Log).with(Short),
    ] },
    Part { name: "stages", is_cloud: false, workloads: &[
        row("stages/appends", "appends, 256 clients, sampled", APPEND, 256, SYNOD, DataSet::Log).with(Sampled),
    ] },
    Part { name: "files", is_cloud: false, workloads: &[
        row("files/loads-few", "loads, few history files", LOAD, 256, SYNOD, DataSet::FewFiles),
        row("files/loads-many", "loads, many history files", LOAD, 256, SYNOD, DataSet::ManyFiles),
        row("files/new-few", "loads of new streams, few history files", LOAD_NEW, 256, SYNOD, DataSet::FewFiles),
        row("files/new-many", "loads of new streams, many history files", LOAD_NEW, 256, SYNOD, DataSet::ManyFiles),
        row("files/keyed-few", "keyed appends, few history files", KEYED_ELSEWHERE, 256, SYNOD, DataSet::FewFiles),
        row("files/keyed-many", "keyed appends, many history files", KEYED_ELSEWHERE, 256, SYNOD, DataSet::ManyFiles),
    ] },
];

/// What `synod-bench results` measures.
const PUBLISHED: &[(&str, &[System])] = &[
    ("commands/lone", STORES),
    ("commands/many", BESIDE_POSTGRES),
    ("commands/separate", BESIDE_POSTGRES),
    ("commands/loads", STORES),
    ("commands/scan", SYNOD),
    ("commands/cached", BESIDE_POSTGRES),
    ("appends/plain", SYNOD),
    ("appends/many", SYNOD),
    ("timeline/appends", ALONE),
    ("comparison/lone", &System::COMPARED),
    ("comparison/many", &System::COMPARED),
    ("stages/appends", SYNOD),
];

pub(crate) fn workloads() -> impl Iterator<Item = &'static Workload> {
    PARTS.iter().flat_map(|part| part.workloads)
}

/// The title of the workload with this id.
pub(crate) fn title(id: &'static str) -> &'static str {
    workloads().find(|work| work.id == id).map_or(id, |work| work.title)
}
