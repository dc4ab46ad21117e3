//! Tags, conditions and operations on queues with arbitrary content.

use super::requests::RequestGenerator;
use std::time::Duration;
use synod_log::Index;
use synod_log::query::{Query, QueryItem, TermHash};
use synod_log::state_machine::queues::{
    Acknowledgement, Match, QueueAction, QueueConfig, QueueOperation, Receipt, Scan, Settlement,
};
use synod_log::value::{Append, Condition, IndexCheck, Operation, Preconditions};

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
        }
        let condition = (options & 1 != 0).then(|| Condition {
            retained_only: options & 2 != 0,
            exact: options & 32 != 0,
            ..Condition::new(&self.query(), Index(self.likely_number()))
        });
        let ack = (options & 4 != 0)
            .then(|| Acknowledgement { queue: self.common_name(), receipts: self.receipts() });
        append.preconditions = Some(Box::new(Preconditions { condition, ack, ..Preconditions::default() }));
        if options & 8 != 0 {
            append.index_key();
        }
        if options & 16 != 0 {
            let (removals, through) = (self.likely_number(), Index(self.likely_number()));
            append.set_check(IndexCheck { removals, through, conflict: self.optional_number().map(Index) });
        }
        append
    }

    fn queue_config(&mut self) -> QueueConfig {
        let mut config = QueueConfig::new(self.query());
        match self.byte() % 8 {
            0 => config.order_by = self.name(),
            1 => config.lease = Duration::from_millis(self.number()),
            2 => config.backoff = Duration::from_millis(self.number()),
            3 => config.max_backoff = Duration::from_secs(self.number()),
            4 => config.max_attempts = self.number_u32(),
            5 => config.max_in_flight = self.number_u32(),
            6 => config.max_dead_letters = self.number_u32(),
            _ => {}
        }
        config
    }

    fn scan(&mut self) -> Scan {
        let (queue, after, through) =
            (self.likely_number(), Index(self.likely_number()), Index(self.likely_number()));
        let matches = self.list(|g| Match {
            index: Index(g.likely_number()),
            group: g.optional_number().map(TermHash),
            bytes: g.number_u32(),
        });
        Scan { queue, after, through, matches }
    }

    pub(super) fn queue_operation(&mut self) -> Operation {
        let (name, span) = (self.common_name(), self.optional_number().map(Duration::from_secs));
        let indexes = |g: &mut Self| (g.byte() % 2 == 1).then(|| g.list(|g| Index(g.likely_number())));
        let action = match self.byte() % 10 {
            0 => {
                QueueAction::Create { config: self.queue_config(), after: self.optional_number().map(Index) }
            }
            1 => QueueAction::Delete,
            2 => QueueAction::Requeue(indexes(self)),
            3 => QueueAction::Discard(indexes(self)),
            4 => QueueAction::Settle(self.receipts(), Settlement::Ack),
            5 => QueueAction::Settle(self.receipts(), Settlement::Extend(span)),
            6 => QueueAction::Settle(self.receipts(), Settlement::Retry { delay: span, error: self.name() }),
            7 => QueueAction::Settle(self.receipts(), Settlement::DeadLetter(self.name())),
            _ => QueueAction::Claim { max: self.number_u32(), scan: self.scan() },
        };
        Operation::Queue(Box::new(QueueOperation { name, action }))
    }
}
