//! Seeds of the fuzz targets: what a small cluster of real cores sends and stores, and requests in the
//! form that clients send.

use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::Genesis;
use synod_log::backup::{ProvenanceOperation, SpecRecord};
use synod_log::deletion::{FollowUp, Inventory, KnownCopy, Lane, RestoreRecord};
use synod_log::history::{
    AcceptedLoss, Content, HistoryFile, HistoryOperation, Outcome, Progress, Range, Report, Work,
};
use synod_log::machines::{self, MachineAction, MachineOperation};
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::query::{Query, TermKey};
use synod_log::queues::{
    JobAction, JobPosition, Match, QueueAction, QueueConfig, QueueOperation, Receipt, Scan, Settlement,
};
use synod_log::retention::{Lifetime, Policy, Rule, Selector};
use synod_log::schedules::{Advance, ScheduleAction, ScheduleOperation, TickCursor};
use synod_log::settings::Settings;
use synod_log::state_machine::SystemState;
use synod_log::value::{
    Append, ArchiveOperation, Checkpoint, CheckpointOperation, ClockOperation, Command, Condition,
    ConsumerOperation, DemotionOperation, Entry, Identity, Operation, Origin, SessionOperation,
    SystemEntryKind, Value,
};
use synod_paxos::{
    AdminCommand, Ballot, ClusterId, DurableState, Incarnation, Index, Input, Instant, MemberId, Node,
    Output, RequestId, SessionId, Slot, Time, WriteBatch,
};
use synod_proto::admin::v1 as admin;
use synod_proto::peer::v1 as peer;
use synod_proto::v1;

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// A target, a file's name, and its bytes.
pub(crate) type Seed = (&'static str, String, Vec<u8>);

/// All seeds.
pub(crate) fn all_seeds() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for (at, operation) in operations().into_iter().enumerate() {
        let command = command(operation);
        seeds.push(("call", format!("seed-{at:02}"), command.encode().to_vec()));
    }
    let mut state = SystemState::new(&genesis());
    for (slot, value) in (1..).zip(values()) {
        let bytes = value.encode();
        seeds.push(("value", format!("seed-{slot:02}"), bytes.to_vec()));
        if state.apply(Slot(slot), &bytes).is_ok() {
            seeds.push(("snapshot", format!("seed-{slot:02}"), state.encode().to_vec()));
        }
    }
    let commands = operations().into_iter().flat_map(|operation| vec![command(operation); 2]).collect();
    let time = Some(Time(1));
    let compact = Value::Batch { ballot: Ballot::ZERO, advance: Duration::ZERO, time, commands };
    seeds.push(("value", "seed-compact".into(), compact.encode().to_vec()));
    for (name, operations) in
        [("seed-rare", rare_operations()), ("seed-rare-history", rare_history_operations())]
    {
        seeds.push(("value", name.into(), Value::internal_batch(Ballot::ZERO, operations).encode().to_vec()));
    }
    let single = Genesis { members: BTreeMap::from([(MemberId(9), "alone".to_owned())]), ..genesis() };
    let other = Genesis { alpha: 2, ..genesis() };
    for (at, genesis) in [genesis(), single, other].iter().enumerate() {
        seeds.push(("genesis", format!("seed-{at:02}"), genesis.encode().to_vec()));
    }
    let mut record = vec![1; 25];
    seeds.push(("stored_record", "seed-empty-value".into(), record.clone()));
    record.extend(Value::NoOp.encode());
    seeds.push(("stored_record", "seed-no-op".into(), record));
    for (name, length) in [("number", 8), ("pair", 16), ("joined", 48)] {
        seeds.push(("stored_record", format!("seed-{name}"), (1..=length).collect()));
    }
    for at in 0..24_u64 {
        // Any bytes produce requests.
        let mix = |n: u64| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8;
        let bytes = (1..40 + at * 23).map(|n| mix(n ^ n.rotate_left(17) ^ (at << 32)));
        seeds.push(("accepted", format!("seed-{at:02}"), bytes.collect()));
    }
    let change = Change::Demote { member: MemberId(3) };
    let demotion =
        Value::Configuration(ConfigurationEntry { expected_version: 1, operation: [1; 16], change });
    seeds.push(("value", "seed-demote-voter".into(), demotion.encode().to_vec()));
    seeds.extend(dead_letter_ttl_seeds());
    seeds.extend(machine_seeds());
    seeds.push(job_status_seed());
    seeds.extend(requests());
    seeds.extend(rare_messages(&state.encode()));
    seeds.extend(Recorder::default().run());
    seeds
}

/// A genesis at the oldest level, so that the seeds do not change with a new one.
fn genesis() -> Genesis {
    let settings = Settings { format_level: Settings::MIN_FORMAT_LEVEL, ..Settings::default() };
    Genesis {
        settings,
        ..Genesis::new(CLUSTER, (1..=3).map(|n| (MemberId(n), format!("log-{n}"))).collect())
    }
}

fn command(operation: Operation) -> Command {
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(2), request: RequestId(3) };
    Command { origin, operation }
}

fn operations() -> Vec<Operation> {
    let entries =
        [Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")].map(Entry::from).to_vec();
    let headers = [
        ("content-type", "text/plain"),
        ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
    ];
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let headed = Entry::new(Bytes::from_static(b"headed"), &headers).expect("within its bounds");
    let headed = Append::of([entries[0].clone(), headed]);
    let append = |identity, tail: Option<Index>| {
        let append = Append { identity, ..Append::of(entries.clone()) };
        Operation::Append(append.with_condition(tail.map(Condition::at_tail)))
    };
    let key = Bytes::from_static(b"a key");
    let tombstone = Entry::tombstone("order:1", SystemEntryKind::Erase).expect("a valid tag");
    let rule = Rule { selector: Selector::Category("order".into()), lifetime: Lifetime::KeepLast(1) };
    let (range, mut outcome) = (Range { after: Index(0), through: Index(3) }, Outcome::default());
    outcome.file = Some(HistoryFile::new(
        range,
        Content { length: 99, digest: synod_log::Digest([7; 32]) },
        Default::default(),
    ));
    let report = Report {
        task: 1,
        member: MemberId(1),
        outcome: Some(outcome),
        peers: vec![MemberId(2)],
        is_overdue: false,
    };
    vec![
        append(Identity::None, None),
        append(Identity::None, Some(Index(4))),
        append(Identity::Session { session: SessionId(1), sequence: 1, acknowledged: 0 }, None),
        append(Identity::Key { key: key.clone(), minted_at: None }, None),
        append(Identity::Key { key, minted_at: Some(Index(1)) }, Some(Index(0))),
        Operation::Session(SessionOperation::Open),
        Operation::Session(SessionOperation::Close { session: SessionId(1) }),
        Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(2) }),
        Operation::Consumer(ConsumerOperation::Remove { name: "reader".into() }),
        Operation::ChangeSettings { expected_version: 1, settings: genesis().settings },
        Operation::Consumer(ConsumerOperation::Advance { name: "reader".into(), index: Index(3) }),
        Operation::Consumer(ConsumerOperation::Lease {
            name: "leased".into(),
            index: Index(1),
            expiry: Duration::from_secs(60),
        }),
        Operation::Consumer(ConsumerOperation::Seek { name: "reader".into(), index: Index(1) }),
        Operation::FencedAppend { fence: Slot(2), append: headed.clone() },
        Operation::Append(headed),
        Operation::Append(Append::of([tombstone])),
        HistoryOperation::SetPolicy(Policy { rules: vec![rule], ..Policy::default() }).into(),
        HistoryOperation::Purge.into(),
        HistoryOperation::Begin(Work::Rewrite(range)).into(),
        HistoryOperation::Report(Box::new(report)).into(),
        HistoryOperation::Progress(MemberId(1), Progress::default()).into(),
    ]
}

/// Operations that the recorded volumes lack (docs: design/compatibility.md, "Golden files").
fn rare_operations() -> Vec<Operation> {
    let checkpoint = Checkpoint { index: Index(1), length: 2, digest: synod_log::Digest([7; 32]) };
    let record = SpecRecord { version: 1, data: Bytes::from_static(b"spec") };
    let retry = QueueAction::Jobs {
        action: JobAction::RetryNow,
        indexes: vec![Index(2)],
        generation: 3,
        if_status: None,
    };
    let advance = Advance { revision: 1, cursor: TickCursor { through: Time(2), next: Some(Time(3)) } };
    let advance = ScheduleOperation { name: "name".into(), action: ScheduleAction::Advance(advance) };
    vec![
        Operation::Checkpoint(CheckpointOperation::Prune { name: "name".into() }),
        Operation::Checkpoint(CheckpointOperation::Replace {
            name: "name".into(),
            checkpoints: vec![checkpoint],
        }),
        Operation::Archive(ArchiveOperation::Hold { destination: 1 }),
        Operation::Archive(ArchiveOperation::Release),
        Operation::Queue(Box::new(QueueOperation { name: "name".into(), action: retry })),
        Operation::Schedule(Box::new(advance)),
        Operation::ForceTrim(Slot(1)),
        Operation::Clock(ClockOperation::Rewind(Time(1))),
        Operation::Provenance(ProvenanceOperation::PutRecord(record)),
        Operation::Provenance(ProvenanceOperation::Continue {
            source: CLUSTER,
            successor: ClusterId([8; 16]),
        }),
    ]
}

/// Like [`rare_operations`].
fn rare_history_operations() -> Vec<Operation> {
    let restore =
        RestoreRecord { source: CLUSTER, cluster: ClusterId([8; 16]), location: "url".into(), is_copy: true };
    let copy = KnownCopy { is_standby: true, location: "standby".into(), clean_through: Index(3) };
    let inventory = Inventory {
        location: "url".into(),
        own_archive: "own".into(),
        through: Index(1),
        keep: Some(Duration::from_secs(2)),
        copies: BTreeMap::from([("name".to_owned(), copy)]),
    };
    let loss =
        AcceptedLoss { categories: vec!["order".into()], types: vec!["placed".into()], lost_files: true };
    let to = JobPosition { jiffy: 3, index: Index(4) };
    let expiry =
        FollowUp::Expiry { lane: Lane::CategoryAge, name: "order".into(), version: 2, to, checked: Index(5) };
    vec![
        HistoryOperation::ArchivePurged { destination: 1, through: Index(2) }.into(),
        HistoryOperation::SetEpochTime(Time(1)).into(),
        HistoryOperation::Restored(restore).into(),
        HistoryOperation::Inventory(inventory).into(),
        HistoryOperation::ForgetCopy("name".into()).into(),
        HistoryOperation::Abandon(Range { after: Index(1), through: Index(2) }).into(),
        HistoryOperation::AcceptLoss(loss).into(),
        HistoryOperation::FollowUp(expiry).into(),
        HistoryOperation::SetTiering { is_enabled: true, local_bytes: Some(1) }.into(),
        HistoryOperation::ResetTiering.into(),
    ]
}

/// What level 12 has added: a queue with a `dead_letter_ttl`, a dead letter that has expired, and one that will.
fn dead_letter_ttl_seeds() -> [Seed; 2] {
    let on_queue = |action| Operation::Queue(Box::new(QueueOperation { name: "name".into(), action }));
    let ttl = Duration::from_secs(5);
    let config = QueueConfig {
        dead_letter_ttl: Some(ttl),
        max_attempts: QueueConfig::FORMER_MAX_ATTEMPTS,
        ..QueueConfig::new(Query { items: Vec::new() })
    };
    let jobs = [1, 2].map(|index| Match { index: Index(index), jiffy: 0, group: None, bytes: 3 });
    // The queue has the id 1, and the leases the next two numbers.
    let scan = Scan::new(1, Index(0), Index(2), jobs.into());
    let kill = |index: u64| {
        let receipt = Receipt { index: Index(index), token: index + 1 };
        on_queue(QueueAction::Settle(vec![receipt], Settlement::DeadLetter("failed".into())))
    };
    let batch = |operations: Vec<Operation>| {
        let commands = operations.into_iter().map(command).collect();
        Value::Batch { ballot: Ballot::ZERO, advance: ttl, time: None, commands }.encode()
    };
    let first = batch(vec![
        Operation::Append(Append::plain(vec![Bytes::from_static(b"job"); 2])),
        on_queue(QueueAction::Create { config, after: None }),
        on_queue(QueueAction::Claim { max: 2, scan, worker: String::new(), id: None }),
        kill(1),
    ]);
    let mut genesis = genesis();
    genesis.settings.format_level = Settings::DEAD_LETTER_TTL_LEVEL;
    let mut state = SystemState::new(&genesis);
    state.apply(Slot(1), &first).expect("a valid batch");
    state.apply(Slot(2), &batch(vec![kill(2)])).expect("a valid batch");
    let queue = &state.queues().all()["name"];
    assert_eq!((queue.expired_dead_letters(), queue.dead_letters.len()), (1, 1));
    [("value", first), ("snapshot", state.encode())]
        .map(|(target, bytes)| (target, "seed-dead-letter-ttl".to_owned(), bytes.to_vec()))
}

/// What level 13 has added: every operation on a machine, and a state with a running and a stopped replica.
fn machine_seeds() -> [Seed; 2] {
    use machines::{Cause, Event, EventKind, Fingerprint, Group, Listed, Observation, ReplicaName, Ticket};
    let query = |name: &str| Query {
        items: vec![synod_log::query::QueryItem { types: vec![name.into()], tags: Vec::new() }],
    };
    let replica = |id| ReplicaName { id, pod: format!("log-{id}"), release: "one".into() };
    let hash = synod_log::Digest([7; 32]);
    let (checkpoint, fingerprint) = (
        Checkpoint { index: Index(0), length: 2, digest: hash },
        Some(Fingerprint { is_digest: true, hash }),
    );
    let report = |kinds: Vec<(u64, EventKind)>| MachineAction::Report {
        member: MemberId(1),
        groups: vec![Group {
            query: query("take"),
            replicas: vec![Listed { name: replica(1), saves: true, lagging_at: Some(Index(0)) }],
        }],
        events: kinds.into_iter().map(|(id, kind)| Event { replica: replica(id), kind }).collect(),
    };
    let observation = Observation {
        replica: replica(1),
        after: Index(0),
        through: Index(0),
        skipped: Vec::new(),
        fingerprint,
        took: Duration::from_millis(1),
    };
    let change = machines::Change {
        query: Some(query("take")),
        tombstones: Some(vec!["order".into()]),
        accept_release: Some("one".into()),
        clear_stops: true,
    };
    let register =
        MachineAction::Register { query: query("take"), tombstones: vec!["user".into()], has_state: false };
    let actions = [
        register.clone(),
        MachineAction::Unregister,
        register,
        MachineAction::Survey { through: Index(0), survey: machines::Survey::default() },
        report(vec![(1, EventKind::Tested)]),
        MachineAction::Save {
            checkpoint,
            ticket: Ticket { author: replica(1), is_first: true },
            fingerprint: Some(hash),
        },
        MachineAction::Update(change),
        MachineAction::OpenRound { id: 1, has_fingerprints: true },
        report(vec![
            (1, EventKind::Restored { checkpoint, fingerprint, is_scratch: false }),
            (1, EventKind::Observed(1, observation)),
            (1, EventKind::Compared { author: "one".into(), index: Index(0), is_equal: true }),
            (2, EventKind::Left(Range { after: Index(0), through: Index(0) })),
            (2, EventKind::Stopped(Cause::UnknownCommand("give".into()), Index(0))),
        ]),
        MachineAction::CloseRound(1),
        MachineAction::Widen { query: query("give"), tombstones: Vec::new(), checked_through: Index(0) },
    ];
    let commands =
        actions.map(|action| command(MachineOperation { name: "name".into(), action }.into())).into();
    let batch = Value::Batch { ballot: Ballot::ZERO, advance: Duration::ZERO, time: None, commands }.encode();
    let mut genesis = genesis();
    genesis.settings.format_level = Settings::MACHINES_LEVEL;
    let mut state = SystemState::new(&genesis);
    state.apply(Slot(1), &batch).expect("a valid batch");
    let roster = state.machines().get("name").expect("it is registered").roster();
    assert_eq!((roster.running().count(), roster.stops().len()), (1, 1));
    [("value", batch), ("snapshot", state.encode())]
        .map(|(target, bytes)| (target, "seed-machines".to_owned(), bytes.to_vec()))
}

/// What level 13 has added to queues: cancellations that require each status, alone and as part of an append.
fn job_status_seed() -> Seed {
    use synod_log::queues::JobStatus::{Available, Blocked, Dead, Leased, Retrying, Scheduled};
    use synod_log::queues::Withdrawal;
    let cancel = |status| Withdrawal {
        if_status: Some(status),
        ..Withdrawal::new("name".into(), JobAction::Cancel, vec![Index(2)])
    };
    let mut append = Append::of(vec![Entry::default()]);
    append.set_withdrawal(cancel(Scheduled));
    let alone = [Available, Scheduled, Leased, Retrying, Blocked, Dead].map(|status| cancel(status).into());
    let commands = alone.into_iter().chain([Operation::Append(append)]).map(command).collect();
    let batch = Value::Batch { ballot: Ballot::ZERO, advance: Duration::ZERO, time: None, commands };
    ("value", "seed-job-status".to_owned(), batch.encode().to_vec())
}

fn values() -> Vec<Value> {
    let ballot = Ballot { round: 3, member: MemberId(1) };
    let change = |version, change| {
        Value::Configuration(ConfigurationEntry {
            expected_version: version,
            operation: [version as u8; 16],
            change,
        })
    };
    let mut values = vec![
        Value::NoOp,
        Value::LeaderStart { ballot, key: TermKey([7; 16]) },
        change(1, Change::AddLearner { member: MemberId(4), name: "log-4".into() }),
    ];
    for operation in operations() {
        values.push(Value::Batch {
            ballot,
            advance: Duration::from_millis(5),
            time: None,
            commands: vec![command(operation)],
        });
    }
    let both: Vec<Command> = operations().into_iter().map(command).collect();
    for time in [None, Some(Time(1_900_000_000_000_000))] {
        values.push(Value::Batch { ballot, advance: Duration::ZERO, time, commands: both.clone() });
    }
    values.extend((0..64).map(|_| Value::NoOp));
    values.extend([
        change(2, Change::Promote { member: MemberId(4) }),
        change(3, Change::Remove { member: MemberId(3) }),
        Value::internal_batch(
            ballot,
            [
                DemotionOperation::Reset,
                DemotionOperation::Prepare(CLUSTER),
                DemotionOperation::Commit(CLUSTER),
                DemotionOperation::Abort(CLUSTER),
                DemotionOperation::Resume(CLUSTER),
                DemotionOperation::Force { successor: ClusterId([8; 16]), index: Index(2) },
            ]
            .map(Operation::Demotion),
        ),
        Value::SnapshotPoint,
        Value::Trim { through: Slot(3) },
        Value::Recovered { members: BTreeMap::from([(MemberId(7), "a".into()), (MemberId(8), "b".into())]) },
    ]);
    values.dedup();
    values
}

fn requests() -> Vec<Seed> {
    let append = v1::AppendRequest {
        entries: vec!["hello".into()],
        conditions: vec![v1::Condition::last_index_is(3)],
        ack: None,
        cancel: None,
        lock: None,
        table: String::new(),
        required_queues: Vec::new(),
        fence: Some(9),
        identity: Some(v1::append_request::Identity::Session(v1::SessionCall {
            session: 5,
            sequence: 2,
            acknowledged: 1,
        })),
    };
    let key = v1::IdempotencyKey { key: Bytes::from_static(b"k"), minted_at: Some(1) };
    let keyed =
        v1::AppendRequest { identity: Some(v1::append_request::Identity::Key(key)), ..append.clone() };
    let plain = v1::AppendRequest { identity: None, conditions: Vec::new(), fence: None, ..append.clone() };
    let new = v1::NewEntry {
        payload: Bytes::from_static(b"x"),
        headers: [("a".into(), "b".into())].into(),
        r#type: "t".into(),
        tags: vec!["s".into()],
        ..Default::default()
    };
    let headed = v1::AppendRequest { entries: vec![new], ..append.clone() };
    let stream = v1::AppendStreamRequest::new(1, 100, [append.clone()]);
    let settings = v1::Settings {
        version: 1,
        election: Some(v1::Election { heartbeat_ms: 100, timeout_ms: 1_000 }),
        ..v1::Settings::default()
    };
    let change = admin::ChangeSettingsRequest {
        cluster_id: Bytes::copy_from_slice(&CLUSTER.0),
        expected_version: 1,
        settings: Some(settings),
    };
    let initialize = admin::InitializeRequest {
        cluster_id: Bytes::copy_from_slice(&CLUSTER.0),
        members: vec![admin::GenesisMember { member: 1, name: "log-1".into() }],
        alpha: 64,
        settings: Some(settings),
    };
    [
        ("append-in-session", append.encode_to_vec()),
        ("append-with-key", keyed.encode_to_vec()),
        ("append-plain", plain.encode_to_vec()),
        ("append-with-headers", headed.encode_to_vec()),
        ("append-stream", stream.encode_to_vec()),
        ("change-settings", change.encode_to_vec()),
        ("initialize", initialize.encode_to_vec()),
    ]
    .map(|(name, bytes)| ("socket_request", format!("seed-{name}"), bytes))
    .into()
}

/// Messages that do not occur in the conversation below.
fn rare_messages(state: &Bytes) -> Vec<Seed> {
    use peer::envelope::Message as Wire;
    let ballot = Some(v1::Ballot { round: 3, member: 1 });
    let value = Value::NoOp.encode();
    let record = peer::SlotRecord { slot: 2, ballot, chosen: true, value, checksum: 99 };
    let point = peer::ChainPoint { slot: 1_024, chain: Bytes::from_static(&[4; 16]) };
    [
        ("busy", Wire::Busy(peer::Busy { ballot, ..peer::Busy::default() })),
        ("promisemore", Wire::PromiseMore(peer::PromiseMore { ballot, view: 1, chunk: 2 })),
        ("watermark", Wire::Watermark(peer::Watermark { ballot, chosen_through: 4, voted_through: None })),
        ("alreadychosen", Wire::AlreadyChosen(peer::AlreadyChosen { ballot, trim_through: 4 })),
        (
            "learnrequest",
            Wire::LearnRequest(peer::LearnRequest { from: 1, through: 9, ..Default::default() }),
        ),
        (
            "learned",
            Wire::Learned(peer::Learned { from: 2, records: vec![record], ..peer::Learned::default() }),
        ),
        (
            "snapshotrequest",
            Wire::SnapshotRequest(peer::SnapshotRequest { slot: 5, offset: 64, window: None }),
        ),
        (
            "snapshotchunk",
            Wire::SnapshotChunk(peer::SnapshotChunk {
                slot: 5,
                total: state.len() as u64,
                bytes: state.clone(),
                digest: Bytes::from_static(&[3; 16]),
                ..peer::SnapshotChunk::default()
            }),
        ),
        (
            "diverged",
            Wire::Diverged(peer::Diverged {
                at: Some(point),
                agreed: vec![1, 2],
                earlier_points: Vec::new(),
            }),
        ),
        ("handover", Wire::LeaderTransfer(peer::LeaderTransfer { ballot })),
        ("retire", Wire::Retire(peer::Retire { version: 2, slot: 7 })),
    ]
    .map(|(name, message)| {
        let envelope = peer::Envelope {
            cluster_id: Bytes::copy_from_slice(&CLUSTER.0),
            from: 1,
            incarnation: 1,
            to: 2,
            written: 3,
            disk_full: false,
            message: Some(message),
        };
        let frame = peer::PeerFrame { frame: Some(peer::peer_frame::Frame::Envelope(envelope)) };
        ("peer_message", format!("seed-{name}"), frame.encode_to_vec())
    })
    .into()
}

/// Three members that elect a leader, append, read, grow, restart and transfer leadership. The first message
/// of each kind becomes a seed.
#[derive(Default)]
struct Recorder {
    now: u64,
    members: BTreeMap<MemberId, (Node, DurableState, Vec<WriteBatch>)>,
    mail: Vec<synod_paxos::Incoming>,
    seeds: BTreeMap<String, Vec<u8>>,
}

impl Recorder {
    fn run(mut self) -> Vec<Seed> {
        for n in 1..=3 {
            let mut disk = DurableState::empty(MemberId(n));
            disk.genesis = Some(genesis());
            disk.genesis_confirmed = true;
            self.start(disk);
        }
        self.start(DurableState::empty(MemberId(4)));
        let digest = genesis().digest();
        self.admin(4, AdminCommand::Join { cluster: CLUSTER, digest });
        self.run_heartbeats(3);
        self.now += 3_000;
        self.input(1, Input::Timeout);
        self.run_heartbeats(3);
        let change = Change::AddLearner { member: MemberId(4), name: "log-4".into() };
        let command =
            AdminCommand::Change { cluster: CLUSTER, expected_version: 1, operation: [1; 16], change };
        self.admin(1, command);
        for (n, operation) in operations().into_iter().enumerate() {
            let request = RequestId(n as u64 + 10);
            self.input(n as u64 % 3 + 1, Input::Command { request, operation });
            self.run_heartbeats(1);
        }
        let consistency = synod_paxos::io::Consistency::Linearizable;
        self.input(2, Input::Read { request: RequestId(50), consistency });
        self.run_heartbeats(8);
        self.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(MemberId(2)) });
        self.run_heartbeats(6);
        let seeds = self.seeds.into_iter();
        seeds.map(|(kind, bytes)| ("peer_message", format!("seed-{kind}"), bytes)).collect()
    }

    fn start(&mut self, disk: DurableState) {
        let id = disk.member;
        let node = Node::new(disk.clone(), Instant(0), id.0, TermKey([7; 16])).expect("a readable disk");
        self.members.insert(id, (node, disk, Vec::new()));
        self.input(id.0, Input::ListedPeers(self.members.keys().copied().collect()));
        for other in self.members.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            self.input(id.0, Input::PeerConnected(other));
            self.input(other.0, Input::PeerConnected(id));
        }
    }

    fn admin(&mut self, at: u64, command: AdminCommand) {
        self.input(at, Input::Admin { request: RequestId(900), command });
    }

    /// Advances the time, delivers all messages and completes all writes.
    fn run_heartbeats(&mut self, count: usize) {
        for _ in 0..count {
            self.now += 100;
            for id in self.members.keys().copied().collect::<Vec<_>>() {
                self.input(id.0, Input::Timeout);
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        loop {
            for id in self.members.keys().copied().collect::<Vec<_>>() {
                let (_, disk, writes) = self.members.get_mut(&id).expect("it was just listed");
                let Ok(completed) = synod_paxos::storage::commit(std::mem::take(writes), disk);
                if let Some(completed) = completed {
                    self.input(id.0, Input::Persisted(completed));
                }
            }
            let mail = std::mem::take(&mut self.mail);
            if mail.is_empty() && self.members.values().all(|(_, _, writes)| writes.is_empty()) {
                return;
            }
            for incoming in mail {
                self.input(incoming.to.0, Input::Message(incoming));
            }
        }
    }

    fn input(&mut self, id: u64, input: Input) {
        let now = Instant(self.now * 1_000_000);
        let mut answers = Vec::new();
        let (node, disk, writes) = self.members.get_mut(&MemberId(id)).expect("the recorded run has it");
        node.handle(now, input);
        while let Some(output) = node.poll_output(now) {
            match output {
                Output::Send(outgoing) => {
                    let envelope = synod_member::transport::wire::encode(&outgoing);
                    let frame = peer::PeerFrame { frame: Some(peer::peer_frame::Frame::Envelope(envelope)) };
                    let kind = format!("{:?}", outgoing.message());
                    let kind = kind.split([' ', '{']).next().unwrap_or_default().to_lowercase();
                    self.seeds.entry(kind).or_insert_with(|| frame.encode_to_vec());
                    self.mail.push(outgoing.to_incoming());
                }
                Output::Persist(batch) => writes.push(batch),
                Output::ReadView { view, from, .. } => {
                    let records = disk.records.range(from..).map(|(_, record)| record.clone()).collect();
                    answers.push(Input::ViewRecords { view, records, end: true });
                }
                _ => {}
            }
        }
        answers.into_iter().for_each(|answer| self.input(id, answer));
    }
}
