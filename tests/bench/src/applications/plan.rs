//! The workloads, and the systems that each is run against.

use super::data::DataSet;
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
}

impl System {
    /// The systems of the charts and of the project's README.
    pub(crate) const PUBLISHED: [System; 4] =
        [System::Synod, System::Postgres, System::Kafka, System::KafkaSynced];

    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Synod => "Synod",
            System::Baseline => "Synod, baseline",
            System::Postgres => "PostgreSQL",
            System::Kafka => "Kafka, no syncs",
            System::KafkaSynced => "Kafka, synced",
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
        }
    }
}

const SYNOD: &[System] = &[System::Synod, System::Baseline];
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
    /// `decide` in Python's asyncio tasks.
    Python,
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
    pub(super) data: DataSet,
}

impl Workload {
    /// Whether this is its id, or the name of its part.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.id == name || self.id.split('/').next() == Some(name)
    }

    /// The measured time of a turn. One client writes too little for a seal in any round, so a longer one would show nothing
    /// more. A single stream grows with the time, so all its rows must have the same.
    pub(super) fn seconds(&self, full: f64) -> f64 {
        if self.clients == 1 || [HOT, HOT_SNAPSHOTS].contains(&self.load) { full / 2.0 } else { full }
    }

    /// The client settings that are tried. The rounds use the fastest.
    pub(super) fn tunings(&self, system: System, is_cloud: bool) -> &'static [&'static str] {
        match (system.host(), self.clients) {
            (System::Postgres, 256) if is_cloud => &["-pool=64", "-pool=128", "-pool=256"],
            (System::Postgres, 256) => &["-pool=16", "-pool=32", "-pool=64", "-pool=128"],
            (System::Kafka, 2..) => &["-linger=0", "-linger=1ms", "-linger=10ms"],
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
    Workload { id, title, load, clients, systems, data }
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
        row("commands/lone", "commands, 1 client", COMMAND, 1, STORES, DataSet::Streams),
        row("commands/remembered", "commands with remembered state, 1 client", DECIDE, 1, STORES, DataSet::Streams),
        row("commands/many", "commands, 256 clients", COMMAND, 256, STORES, DataSet::Streams),
        row("commands/separate", "commands, 64 separate clients", SEPARATE, 64, STORES, DataSet::Streams),
        row("commands/loads", "loads of a stream, 256 clients", LOAD, 256, STORES, DataSet::Streams),
        row("commands/hot-1", "one stream, 1 writer", HOT, 1, SYNOD, DataSet::Streams),
        row("commands/hot-64", "one stream, 64 writers", HOT, 64, SYNOD, DataSet::Streams),
        row("commands/snapshots-1", "one stream with snapshots, 1 writer", HOT_SNAPSHOTS, 1, SYNOD, DataSet::Streams),
        row("commands/snapshots-64", "one stream with snapshots, 64 writers", HOT_SNAPSHOTS, 64, SYNOD, DataSet::Streams),
        row("commands/python-1", "Python's `decide`, 1 asyncio task", Load::Python, 1, SYNOD, DataSet::Streams),
        row("commands/python-64", "Python's `decide`, 64 asyncio tasks", Load::Python, 64, SYNOD, DataSet::Streams),
        row("commands/cached", "commands, 256 clients, a budget of 512 MiB", COMMAND, 256, STORES, DataSet::CachedStreams),
    ] },
    Part { name: "cloud", is_cloud: true, workloads: &[
        row("cloud/lone", "commands, 1 client, cloud", COMMAND, 1, STORES, DataSet::Streams),
        row("cloud/remembered", "commands with remembered state, 1 client, cloud", DECIDE, 1, STORES, DataSet::Streams),
        row("cloud/many", "commands, 256 clients, cloud", COMMAND, 256, STORES, DataSet::Streams),
        row("cloud/append", "appends, 1 client, cloud", APPEND, 1, ALL, DataSet::Streams),
    ] },
    Part { name: "cold", is_cloud: false, workloads: &[
        row("cold/many", "commands, 256 clients, data beyond the budget", COMMAND, 256, STORES, DataSet::ColdStreams),
    ] },
    Part { name: "appends", is_cloud: false, workloads: &[
        row("appends/lone", "appends, 1 client", APPEND, 1, ALL, DataSet::Log),
        row("appends/plain", "plain appends, 256 clients", PLAIN, 256, LOGS, DataSet::Log),
        row("appends/many", "appends, 256 clients", APPEND, 256, ALL, DataSet::Log),
        row("appends/conditional", "conditional appends, 256 clients", CONDITIONAL, 256, SYNOD, DataSet::Log),
        row("appends/keyed", "keyed appends, 256 clients", KEYED, 256, SYNOD, DataSet::Log),
        row("appends/plain-scan", "reading plain entries in order", Load::Scan { is_tagged: false }, 1, LOGS, DataSet::Log),
        row("appends/scan", "reading in order", Load::Scan { is_tagged: true }, 1, LOGS, DataSet::Log),
        row("appends/plain-batches", "plain appends, 16 clients, batches of 100", PLAIN_BATCH, 16, LOGS, DataSet::Log),
        row("appends/batches", "appends, 16 clients, batches of 100", BATCH, 16, ALL, DataSet::Log),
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

pub(crate) fn workloads() -> impl Iterator<Item = &'static Workload> {
    PARTS.iter().flat_map(|part| part.workloads)
}

/// The title of the workload with this id.
pub(crate) fn title(id: &'static str) -> &'static str {
    workloads().find(|work| work.id == id).map_or(id, |work| work.title)
}
