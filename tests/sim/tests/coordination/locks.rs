//! Invariants of one lock: tokens are unique and grow, a client keeps the lock for as long as it may believe so and no longer
//! than its TTL, waiters are served in order, and no append passes with an old token.

use super::*;
use synod_log::state_machine::locks::{LockAction, LockOperation, LockRequest, LockStatus, LockToken};
use synod_log::value::{Append, Preconditions};

const NAME: &str = "lock";
const TTL: u64 = 4 * SECOND;
const CASES: [&str; 6] = ["handover", "expiry", "abandoned", "append", "fenced append", "restore"];

/// A holder or waiter of the model.
struct Contender {
    holder: String,
    renewed: u64,
    /// The RPCs that have reached the log, of which one may have told it that it holds the lock.
    nonces: Vec<u64>,
}

struct World {
    log: Log,
    in_flight: Vec<LockAction>,
    /// The holder first.
    queue: Vec<Contender>,
    /// The holder's token, once it was seen.
    token: Option<u64>,
    /// Every token so far.
    tokens: Vec<u64>,
}

impl World {
    fn recent_token(&mut self) -> u64 {
        self.tokens.iter().copied().nth_back(self.log.pick(2)).unwrap_or(1)
    }

    fn send(&mut self) {
        let client = self.log.random.below(5);
        let (holder, nonce) = (client.to_string(), 2 * client + self.log.random.below(2));
        let action = match self.log.pick(12) {
            0 => LockAction::Release(self.recent_token()),
            1 => LockAction::Leave(holder),
            2 | 3 => LockAction::Abandon(nonce),
            4 | 5 => LockAction::Renew(self.recent_token()),
            kind => {
                let request =
                    LockRequest { holder, value: "value".into(), ttl: Duration::from_micros(TTL), nonce };
                LockAction::Acquire { request, waits: kind > 6 }
            }
        };
        self.in_flight.push(action);
    }

    fn remove(&mut self, case: &'static str, is_removed: impl Fn(usize, &Contender) -> bool) {
        if self.queue.first().is_some_and(|holder| is_removed(0, holder)) {
            self.token = None;
            self.log.coverage.extend([case].into_iter().chain(self.queue.get(1).map(|_| "handover")));
        }
        let kept = self.queue.drain(..).enumerate().filter(|(position, other)| !is_removed(*position, other));
        self.queue = kept.map(|(_, contender)| contender).collect();
    }

    fn compare(&mut self) {
        let LockStatus { token, holder, waiters, .. } = self.log.state.locks().status(NAME);
        assert_eq!(holder, self.queue.first().map_or("", |first| &first.holder), "the holder");
        assert_eq!(waiters as usize, self.queue.len().saturating_sub(1));
        if !self.queue.is_empty() && self.token.is_none() {
            assert!(Some(&token) > self.tokens.last(), "token {token} does not grow");
            self.tokens.push(*self.token.insert(token));
        }
        assert_eq!(token, self.token.unwrap_or(0));
    }

    fn expire(&mut self) {
        self.log.apply(Operation::TestOnly).0.unwrap();
        let now = self.log.now;
        self.remove("expiry", |_, contender| contender.renewed + TTL <= now);
        self.compare();
    }

    fn apply(&mut self, action: LockAction) {
        let operation =
            Operation::Lock(Box::new(LockOperation { name: NAME.into(), action: action.clone() }));
        let (before, predicted) = (self.log.state.locks().clone(), self.log.state.no_op_outcome(&operation));
        let (result, now, current) = (self.log.apply(operation).0, self.log.now, self.token);
        assert!(predicted.is_none_or(|predicted| predicted == result && before == *self.log.state.locks()));
        match action {
            LockAction::Acquire { request: LockRequest { holder, nonce, .. }, waits } => {
                if let Some(known) = self.queue.iter_mut().find(|known| known.holder == holder) {
                    known.renewed = now;
                    known.nonces.push(nonce);
                } else {
                    self.queue.push(Contender { holder: holder.clone(), renewed: now, nonces: vec![nonce] });
                }
                self.remove("timeout", |position, other| position > 0 && !waits && other.holder == holder);
            }
            LockAction::Renew(token) if current == Some(token) => self.queue[0].renewed = now,
            LockAction::Renew(_) => return assert_eq!(result, Err(ApplyError::LockLost)),
            LockAction::Release(token) => {
                self.remove("release", |position, _| position == 0 && current == Some(token))
            }
            LockAction::Leave(holder) => self.remove("release", |_, other| other.holder == holder),
            LockAction::Abandon(nonce) => self.remove("abandoned", |position, other| match position {
                0 => other.nonces.iter().all(|own| *own == nonce),
                _ => other.nonces.last() == Some(&nonce),
            }),
        }
        result.unwrap();
    }

    fn append(&mut self) {
        let token = self.recent_token();
        let lock = Some(LockToken { name: NAME.into(), token });
        let preconditions = Some(Box::new(Preconditions { lock, ..Preconditions::default() }));
        let (result, entries) =
            self.log.apply(Operation::Append(Append { preconditions, ..Append::plain(vec!["x".into()]) }));
        let expected = if self.token == Some(token) { (None, 1) } else { (Some(ApplyError::LockLost), 0) };
        assert_eq!((result.err(), entries.len()), expected, "an append with token {token}");
        self.log.coverage.insert(if entries.is_empty() { "fenced append" } else { "append" });
    }

    /// The holder in the backup blocks the lock for one more TTL.
    fn restore(&mut self, backup: SystemState) {
        let (holder, state) = (backup.locks().status(NAME).holder, &mut self.log.state);
        let members = [(MemberId(self.log.now), "restored".to_owned())].into();
        *state = backup;
        state.apply(state.applied().next(), &Value::Recovered { members }.encode()).unwrap();
        // No request reaches another log than its own.
        self.in_flight.clear();
        self.token = None;
        self.queue = Vec::from_iter((!holder.is_empty()).then(|| Contender {
            holder,
            renewed: self.log.now,
            nonces: Vec::new(),
        }));
        self.compare();
        for wait in [TTL - 1, 1] {
            self.log.now += wait;
            self.expire();
        }
        self.log.coverage.insert("restore");
    }
}

fn run(log: Log) -> Coverage {
    let mut world = World { log, in_flight: Vec::new(), queue: Vec::new(), token: None, tokens: Vec::new() };
    let mut backup = None;
    for _ in 0..STEPS {
        world.log.pass_time(SECOND / 4);
        world.expire();
        match world.log.pick(100) {
            0 => match backup.take() {
                Some(backup) => world.restore(backup),
                None => backup = Some(world.log.state.clone()),
            },
            1..10 => world.append(),
            10..50 => world.send(),
            _ => world.log.deliver(&mut world.in_flight).into_iter().for_each(|action| world.apply(action)),
        }
        world.compare();
    }
    world.log.coverage
}

#[test]
fn locks_exclude_and_fence() {
    simulate(100, run, &CASES);
}

#[test]
#[ignore = "suite: simulation"]
fn locks_hold_over_many_seeds() {
    simulate(5_000, run, &CASES);
}
