//! Tags, conditions and operations on queues, locks and schedules with arbitrary content.

use super::requests::RequestGenerator;
use super::requests::TERM_KEY;
use std::time::Duration;
use synod_log::locks::{LockAction, LockOperation, LockRequest};
use synod_log::query::{Query, QueryItem, TermHash, TermHasher};
use synod_log::queues::{
    Acknowledgement, JobAction, Match, QueueAction, QueueConfig, QueueOperation, QueueUpdate, Receipt, Scan,
    Seek, Settlement, Withdrawal,
};
use synod_log::schedules::{MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation};
use synod_log::value::{Append, Condition, IndexCheck, Operation, Preconditions};
use synod_log::{Index, Time};

impl RequestGenerator {
    /// Usually one of a few names, so that requests refer to the same streams and queues.
    fn common_name(&mut self) -> String {
        match self.byte() {
            240.. => self.name(),
            byte => (byte % 3).to_string(),
        }
    }

    /// Usually a small number, so that it is an existing index or token.
    fn likely_number(&mut self) -> u64 {
        match self.byte() {
            224.. => self.number(),
            byte => (byte % 6).into(),
        }
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.byte() % 4).map(|_| item(self)).collect()
    }

    fn query(&mut self) -> Query {
        let items =
            self.list(|g| QueryItem { types: g.list(Self::common_name), tags: g.list(Self::common_name) });
        // A query that is rejected never reaches the core.
        Query::new(items).unwrap_or(Query { items: Vec::new() })
    }

    fn receipts(&mut self) -> Vec<Receipt> {
        self.list(|g| Receipt { index: Index(g.likely_number()), token: g.likely_number() })
    }

    pub(super) fn tagged_append(&mut self) -> Append {
        let (mut append, options) = (self.append(), self.byte());
        for entry in &mut append.entries {
            *entry = entry
                .clone()
                .with_tags(&self.common_name(), &self.list(Self::common_name))
                .unwrap_or_default();
            if options & 64 != 0 {
                *entry = entry
                    .clone()
                    .with_due(synod_log::timers::due::Due::After(Duration::from_secs(self.number())));
            }
        }
        let condition = (options & 1 != 0).then(|| Condition {
            retained_only: options & 2 != 0,
            exact: options & 32 != 0,
            ..Condition::new(&self.query(), Index(self.likely_number()), TermHasher(TERM_KEY))
        });
        let ack = (options & 4 != 0).then(|| Acknowledgement {
            queue: self.common_name(),
            receipts: self.receipts(),
            keeps_leases: options & 128 != 0,
        });
        append.preconditions = Some(Box::new(Preconditions { condition, ack, ..Preconditions::default() }));
        if options & 8 != 0 {
            append.index_key();
        }
        if options & 16 != 0 {
            let (change_count, through) = (self.likely_number(), Index(self.likely_number()));
            append.set_check(IndexCheck {
                change_count,
                through,
                conflict: self.optional_number().map(Index),
            });
        }
        append
    }

    fn queue_config(&mut self) -> QueueConfig {
        let mut config = QueueConfig::new(self.query());
        match self.byte() % 12 {
            0 => config.order_by = self.name(),
            1 => config.lease = Duration::from_millis(self.number()),
            2 => config.backoff = Duration::from_millis(self.number()),
            3 => config.max_backoff = Duration::from_secs(self.number()),
            4 => config.max_attempts = self.number_u32(),
            5 => config.max_in_flight = self.number_u32(),
            6 => config.max_dead_letters = self.number_u32(),
            7 => config.dead_letter_ttl = self.optional_number().map(Duration::from_secs),
            8 => config.timeout = self.optional_number().map(Duration::from_secs),
            9 => config.max_leased = self.number_u32(),
            10 => config.millirate = self.number_u32(),
            _ => {}
        }
        config
    }

    fn scan(&mut self) -> Scan {
        let (queue, after, through) =
            (self.likely_number(), Index(self.likely_number()), Index(self.likely_number()));
        let matches = self.list(|g| Match {
            index: Index(g.likely_number()),
            jiffy: g.likely_number() / 5,
            group: g.optional_number().map(TermHash),
            bytes: g.number_u32(),
        });
        Scan::new(queue, after, through, matches)
    }

    pub(super) fn lock_operation(&mut self) -> Operation {
        let (holder, number) = (self.common_name(), self.likely_number());
        let action = match self.byte() % 8 {
            0 => LockAction::Renew { token: number, ttl: None, value: None },
            1 => LockAction::Release(number),
            2 => LockAction::Renew {
                token: number,
                ttl: Some(Duration::from_secs(self.likely_number())),
                value: None,
            },
            3 => LockAction::Leave(holder),
            kind => {
                let (value, ttl) = (self.name().into(), Duration::from_secs(self.likely_number()));
                LockAction::Acquire {
                    request: LockRequest { holder, value, ttl },
                    wait: Duration::from_secs(if kind > 4 { number } else { 0 }),
                }
            }
        };
        Operation::Lock(Box::new(LockOperation { name: self.common_name(), action }))
    }

    pub(super) fn schedule_operation(&mut self) -> Operation {
        let (cron, time_zone) = (self.common_name(), self.common_name());
        let config = ScheduleConfig {
            cron,
            time_zone,
            entry: self.entry(),
            missed: MissedTicks::All,
            skip_if_unfinished_in: None,
        };
        let action = match self.byte() % 4 {
            0 => ScheduleAction::Delete,
            _ => ScheduleAction::Put {
                config,
                next: Time(self.number()),
                start: self.optional_number().map(Time),
            },
        };
        Operation::Schedule(Box::new(ScheduleOperation { name: self.common_name(), action }))
    }

    pub(super) fn queue_operation(&mut self) -> Operation {
        let (name, span) = (self.common_name(), self.optional_number().map(Duration::from_secs));
        let indexes = |g: &mut Self| (g.byte() % 2 == 1).then(|| g.list(|g| Index(g.likely_number())));
        let action = match self.byte() % 14 {
            0 => {
                QueueAction::Create { config: self.queue_config(), after: self.optional_number().map(Index) }
            }
            1 => QueueAction::Delete,
            10 => QueueAction::Update(QueueUpdate {
                revision: self.likely_number(),
                config: self.queue_config(),
                is_paused: self.byte() < 64,
                may_drop_query: self.byte() < 64,
                seek: self.optional_number().map(|after| Seek::After(Index(after))),
            }),
            kind @ (11 | 12) => {
                let action = if kind == 11 { JobAction::Cancel } else { JobAction::RetryNow };
                let Scan { queue: id, main, .. } = self.scan();
                let request =
                    Withdrawal::new(name, action, main.matches.iter().map(|job| job.index).collect());
                return Withdrawal { id, pending: main.matches.into_iter().skip(1).collect(), ..request }
                    .into();
            }
            2 => QueueAction::Requeue(indexes(self)),
            3 => QueueAction::Discard(indexes(self)),
            4 => QueueAction::Settle(self.receipts(), span.map_or(Settlement::Ack, Settlement::Snooze)),
            5 => QueueAction::Settle(self.receipts(), Settlement::Extend(span)),
            6 => QueueAction::Settle(self.receipts(), Settlement::Retry { delay: span, error: self.name() }),
            7 => QueueAction::Settle(self.receipts(), Settlement::DeadLetter(self.name())),
            _ => QueueAction::Claim {
                max: self.number_u32(),
                scan: self.scan(),
                worker: self.common_name(),
                id: Some(self.likely_number()).filter(|id| *id > 0).map(synod_log::queues::ClaimId),
            },
        };
        Operation::Queue(Box::new(QueueOperation { name, action }))
    }
}
