//! Requests with arbitrary content, generated from any bytes: everything that a caller
//! could put into each field.

use bytes::{Buf, Bytes};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::query::TermKey;
use synod_log::settings::{ElectionSettings, Limits, Retention};
use synod_log::state_machine::SystemState;
use synod_log::value::{
    Append, Checkpoint, CheckpointOperation, Command, Condition, ConsumerOperation, Entry, Identity,
    Operation, Origin, SessionOperation, Value,
};
use synod_log::{
    Ballot, ClusterId, Digest, Genesis, Incarnation, Index, MemberId, RequestId, SessionId, Settings, Time,
};

/// Generates requests from the remaining bytes; past their end every byte reads as zero.
pub(super) struct RequestGenerator(Bytes);

/// Largest number of values generated from one input.
const MAX_VALUES: usize = 16;
pub(super) const TERM_KEY: TermKey = TermKey([7; 16]);
const BALLOT: Ballot = Ballot { round: u64::MAX, member: MemberId(u64::MAX) };

impl RequestGenerator {
    /// Consumes the first byte; `None` if there is none.
    pub(super) fn read(bytes: &[u8]) -> Option<RequestGenerator> {
        (!bytes.is_empty()).then(|| RequestGenerator(Bytes::copy_from_slice(bytes)))
    }

    pub(super) fn byte(&mut self) -> u8 {
        if self.0.has_remaining() { self.0.get_u8() } else { 0 }
    }

    /// A number: small, near the largest of 32 or 64 bits, or any.
    pub(super) fn number(&mut self) -> u64 {
        let small = u64::from(self.byte());
        match self.byte() % 4 {
            0 => small,
            1 => u64::MAX - small,
            2 => u64::from(u32::MAX) - small,
            _ => (0..8).fold(0, |number, _| number << 8 | u64::from(self.byte())),
        }
    }

    pub(super) fn number_u32(&mut self) -> u32 {
        u32::try_from(self.number()).unwrap_or(u32::MAX)
    }

    pub(super) fn optional_number(&mut self) -> Option<u64> {
        (self.byte() % 2 == 1).then(|| self.number())
    }

    /// A name of up to about 260 bytes.
    pub(super) fn name(&mut self) -> String {
        let wanted = usize::from(self.byte()) + usize::from(self.byte() % 8);
        let taken = wanted.min(self.0.remaining());
        let mut name = String::from_utf8_lossy(&self.0.split_to(taken)).into_owned();
        while name.len() < wanted {
            name.push('x');
        }
        name
    }

    fn settings(&mut self, base: Settings) -> Settings {
        let (span, bound) = (Duration::from_nanos, Duration::from_millis);
        let mut settings = base;
        match self.byte() % 12 {
            0 => {
                let (heartbeat, timeout) = (span(self.number()), bound(self.number()));
                settings.election = ElectionSettings { heartbeat, timeout };
            }
            1 => settings.limits = Limits { session_idle: bound(self.number()), ..base.limits },
            2 => settings.limits = Limits { session_rows: self.number_u32(), ..base.limits },
            3 => {
                settings.limits =
                    Limits { entry_bytes: self.number_u32(), request_bytes: self.number_u32(), ..base.limits }
            }
            4 => settings.clock_drift_percent = self.number_u32(),
            5 => settings.chain_interval = self.number_u32(),
            6 => settings.format_level = self.number_u32(),
            7 => settings.version = self.number(),
            10 => settings.deduplication_window = bound(self.number()),
            11 => settings.conflict_window = self.number_u32(),
            _ => {
                let (entries, bytes, age) =
                    (self.optional_number(), self.optional_number(), self.optional_number().map(bound));
                settings.retention = Retention { entries, bytes, age };
            }
        }
        settings
    }

    pub(super) fn genesis(&mut self) -> Genesis {
        let mut members = BTreeMap::from([(MemberId(1), "log-0".to_owned())]);
        if self.byte() % 4 == 1 {
            members.insert(MemberId(self.number()), self.name());
        }
        let mut genesis = Genesis::new(ClusterId([7; 16]), members);
        if self.byte() % 4 == 1 {
            genesis.settings = self.settings(genesis.settings);
        }
        genesis
    }

    /// An entry: one in four has headers.
    pub(super) fn entry(&mut self) -> Entry {
        let payload = Bytes::from(self.name());
        let count = if self.byte().is_multiple_of(4) { self.byte() % 40 } else { 0 };
        let headers = (0..count).map(|_| (self.name(), self.name())).collect();
        // An entry that is rejected never reaches the core.
        Entry::new(payload, &headers).unwrap_or_default()
    }

    pub(super) fn append(&mut self) -> Append {
        let identity = match self.byte() % 3 {
            0 => Identity::None,
            1 => Identity::Session {
                session: SessionId(self.number()),
                sequence: self.number(),
                acknowledged: self.number(),
            },
            _ => Identity::Key { key: self.name().into(), minted_at: self.optional_number().map(Index) },
        };
        let entries = Vec::from_iter((0..self.byte() % 5).map(|_| self.entry()));
        Append { identity, ..Append::of(entries) }
            .with_condition(self.optional_number().map(Index).map(Condition::at_tail))
    }

    fn operation(&mut self, settings: Settings) -> Operation {
        let kind = self.byte();
        match kind % 11 {
            _ if kind >= 192 => self.queue_operation(),
            _ if kind >= 144 => Operation::Append(self.tagged_append()),
            _ if kind >= 132 => self.lock_operation(),
            _ if kind >= 121 => self.schedule_operation(),
            0 if self.byte().is_multiple_of(2) => Operation::Session(SessionOperation::Open),
            0 => Operation::Session(SessionOperation::OpenAs { session: SessionId(self.number()) }),
            1 => Operation::Session(SessionOperation::Close { session: SessionId(self.number()) }),
            2 => {
                Operation::Consumer(ConsumerOperation::Set { name: self.name(), index: Index(self.number()) })
            }
            3 => Operation::Consumer(ConsumerOperation::Advance {
                name: self.name(),
                index: Index(self.number()),
            }),
            9 => Operation::Consumer(ConsumerOperation::Seek {
                name: self.name(),
                index: Index(self.number()),
            }),
            10 => Operation::Consumer(ConsumerOperation::Lease {
                name: self.name(),
                index: Index(self.number()),
                expiry: Duration::from_millis(self.number()),
            }),
            4 => Operation::Consumer(ConsumerOperation::Remove { name: self.name() }),
            5 => {
                let (expected_version, settings) = (self.number(), self.settings(settings));
                Operation::ChangeSettings { expected_version, settings }
            }
            6 => Operation::Checkpoint(CheckpointOperation::Save {
                name: "app".into(),
                checkpoint: Checkpoint {
                    index: Index(self.number()),
                    length: self.number(),
                    digest: Digest([self.byte(); 32]),
                },
            }),
            _ => Operation::Append(self.append()),
        }
    }

    fn change(&mut self) -> Change {
        let member = MemberId(self.number());
        match self.byte() % 3 {
            0 => Change::AddLearner { member, name: self.name() },
            1 => Change::Promote { member },
            _ => Change::Remove { member },
        }
    }

    /// A leader's start, and values made of accepted requests, until the bytes are used up: changes and batches of requests.
    pub(super) fn values(&mut self, state: &SystemState) -> Vec<Value> {
        let mut values = vec![Value::LeaderStart { ballot: BALLOT, key: TERM_KEY }];
        while self.0.has_remaining() && values.len() <= MAX_VALUES {
            if self.byte().is_multiple_of(4) {
                let (expected_version, operation) = (self.number(), [self.byte(); 16]);
                let entry = ConfigurationEntry { expected_version, operation, change: self.change() };
                values.extend(entry.validate().is_ok().then(|| Value::Configuration(entry)));
                continue;
            }
            let origin = Origin {
                member: MemberId(self.number()),
                incarnation: Incarnation(self.number()),
                request: RequestId(self.number()),
            };
            let calls = (0..self.byte() % 4)
                .map(|_| Command { origin, operation: self.operation(*state.settings()) });
            let calls = calls.filter(|call| call.validate().is_ok()).collect();
            let time = self.optional_number().and_then(|micros| Time(micros).for_entry());
            let advance = Duration::from_nanos(self.number());
            values.push(Value::Batch { ballot: BALLOT, advance, time, commands: calls });
        }
        values
    }
}
