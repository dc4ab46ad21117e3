//! Three members without a network, a clock or threads: real cores on real disks, and every message through its
//! encoding.

use super::phases;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use synod_log::Genesis;
use synod_log::query::TermKey;
use synod_member::storage::{IndexExtent, LogReader, LogStorage, Opened, Options, create, open_with};
use synod_paxos::{
    Applied, ClusterId, DurableState, Incoming, Input, Instant, MemberId, Message, Node, Outgoing, Output,
    RequestId, Slot, Time, WriteBatch,
};
use tempfile::TempDir;

/// The time of every input. It is past the first election timeout, and no later deadline is awaited.
const NOW: Instant = Instant(10_000_000_000);
/// Bytes of an entry.
const ENTRY: usize = 100;

/// A core and its disk.
pub(crate) struct Member {
    node: Node,
    pub(crate) storage: LogStorage,
    reader: LogReader,
    marks: Vec<IndexExtent>,
    noted: Slot,
    writes: Vec<WriteBatch>,
    sent: Vec<Outgoing>,
    answered: u64,
    applied: u64,
    _dir: TempDir,
}

impl Member {
    fn new(member: MemberId, genesis: &Genesis) -> Member {
        let dir = tempfile::tempdir().unwrap();
        let state = DurableState {
            genesis: Some(genesis.clone()),
            genesis_confirmed: true,
            ..DurableState::empty(member)
        };
        create(dir.path(), &state).unwrap();
        // Without the thread that moves records to the database: it is not on the way of an append.
        let options = Options { background: false, ..Options::default() };
        let Opened { state, mut storage, reader } = open_with(dir.path(), None, options).unwrap();
        storage.run_background_work();
        assert!(dir.path().join("log/wal-0").is_file(), "there is no WAL to measure");
        let node = Node::new(state, Instant(0), member.0, TermKey([7; 16])).unwrap();
        Member {
            node,
            storage,
            reader,
            marks: Vec::new(),
            noted: Slot(0),
            writes: Vec::new(),
            sent: Vec::new(),
            answered: 0,
            applied: 0,
            _dir: dir,
        }
    }

    /// Hands an input to the core.
    pub(crate) fn handle(&mut self, input: Input) {
        self.node.set_wall_clock(Time(1));
        self.node.handle(NOW, input);
    }

    /// Takes all outputs of the core.
    pub(crate) fn settle(&mut self) {
        while let Some(output) = self.node.poll_output(NOW) {
            match output {
                Output::Send(message) => self.sent.push(message),
                Output::Persist(batch) => self.writes.push(batch),
                Output::Applied(slot) => self.note(slot),
                Output::CommandReply { outcome, .. } => {
                    outcome.unwrap();
                    self.answered += 1;
                }
                Output::ReadView { view, from, bytes } => {
                    let (records, end) = self.reader.view().unwrap().read(from, bytes).unwrap();
                    self.handle(Input::ViewRecords { view, records, end });
                }
                _ => {}
            }
        }
    }

    fn note(&mut self, Applied { slot, first, entries, skipped, .. }: Applied) {
        self.noted = slot;
        self.applied += entries.len() as u64;
        if let Ok(count @ 1..) = u32::try_from(entries.len()) {
            self.marks.push(IndexExtent { first, slot, count, skipped });
        }
    }

    /// Makes all waiting writes durable.
    fn commit(&mut self) {
        let writes = std::mem::take(&mut self.writes);
        if writes.is_empty() {
            return;
        }
        self.storage.add_extents(std::mem::take(&mut self.marks), self.noted);
        if let Some(completed) = phases::record(self, writes) {
            phases::vote(self, completed);
        }
    }
}

/// Three members, of which the first leads.
pub(crate) struct Members {
    members: BTreeMap<MemberId, Member>,
    wire: VecDeque<Bytes>,
}

const LEADER: MemberId = MemberId(1);

impl Members {
    /// Starts the members and elects the leader.
    pub(crate) fn start() -> Members {
        let ids = [LEADER, MemberId(2), MemberId(3)];
        let genesis = Genesis::new(ClusterId([7; 16]), ids.map(|id| (id, format!("log-{id}"))).into());
        let members = ids.map(|id| (id, Member::new(id, &genesis))).into();
        let mut cluster = Members { members, wire: VecDeque::new() };
        for (id, member) in &mut cluster.members {
            member.handle(Input::ListedPeers(ids.into()));
            for peer in ids.into_iter().filter(|peer| peer != id) {
                member.handle(Input::PeerConnected(peer));
            }
            member.settle();
        }
        cluster.run();
        let leader = cluster.leader();
        leader.handle(Input::Timeout);
        leader.settle();
        cluster.run();
        cluster
    }

    fn leader(&mut self) -> &mut Member {
        self.members.get_mut(&LEADER).unwrap()
    }

    /// Has the leader fill slots with calls of one entry each, one slot after the other.
    pub(crate) fn append(&mut self, slots: u64, calls: u64) {
        for slot in 0..slots {
            let requests = slot * calls..(slot + 1) * calls;
            let entry = |request| Bytes::from(vec![request as u8; ENTRY]);
            phases::propose(
                self.leader(),
                requests.map(|request| (RequestId(request), entry(request))).collect(),
            );
            self.run();
            assert_eq!(self.leader().answered, (slot + 1) * calls, "every call is answered");
        }
        // Followers apply a slot when they accept the next one.
        let applied: Vec<u64> = self.members.values().map(|member| member.applied).collect();
        assert_eq!(applied, [slots * calls, (slots - 1) * calls, (slots - 1) * calls]);
    }

    /// Delivers all messages and makes all writes durable, until nothing is left to do.
    fn run(&mut self) {
        loop {
            for member in self.members.values_mut() {
                member.commit();
                for message in member.sent.drain(..) {
                    self.wire.push_back(phases::encode(&message));
                }
            }
            let Some(bytes) = self.wire.pop_front() else { break };
            let incoming = phases::decode(bytes);
            self.deliver(incoming);
        }
    }

    fn deliver(&mut self, incoming: Incoming) {
        let member = self.members.get_mut(&incoming.to).unwrap();
        match incoming.message {
            Message::Accept(_) => phases::accept(member, incoming),
            Message::Accepted(_) => phases::choose(member, incoming),
            _ => {
                member.handle(Input::Message(incoming));
                member.settle();
            }
        }
    }
}
