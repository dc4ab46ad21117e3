//! Clients of a lock, of schedules, and of the log's own leadership.

use super::client::{Client, Request, Requests, append_of};
use crate::models::schedules::Periodic;
use crate::random::Random;
use std::time::Duration;
use synod_log::SessionId;
use synod_log::locks::{LockAction, LockOperation, LockRequest, LockToken, LockValue};
use synod_log::schedules::{MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation};
use synod_log::value::{Operation, SessionOperation};

const LOCK: &str = "lock";
const CONTENDERS: u64 = 5;
/// One more than the smallest share allows.
const SCHEDULE_NAMES: [&str; 3] = ["first", "second", "third"];

pub(super) const LOCKS: Requests = &[(25, acquire), (8, renew), (14, release), (10, append_under_lock)];
pub(super) const SCHEDULES: Requests = &[(12, put_schedule), (2, delete_schedule)];
/// These are part of every mix.
pub(super) const LEADERS: Requests = &[(4, append_with_fence), (1, use_session)];

fn on_lock(action: LockAction) -> Request {
    Operation::Lock(Box::new(LockOperation { name: LOCK.into(), action })).into()
}

/// There are few, so most acquisitions are retries or delayed copies. No client learns whether its last one has succeeded.
fn contender(client: &mut Client<'_>) -> String {
    client.random.below(CONTENDERS).to_string()
}

/// The newest token, or the one before.
fn recent_token(client: &mut Client<'_>) -> u64 {
    client.models.locks.tokens.iter().copied().nth_back(client.random.below(2) as usize).unwrap_or(1)
}

fn acquire(client: &mut Client<'_>) -> Option<Request> {
    let holder = contender(client);
    let ttl = Duration::from_secs(client.random.one_of(&[1, 4]));
    let request = LockRequest { holder, value: "value".into(), ttl };
    let wait = Duration::from_millis(client.random.one_of(&[0, 300, 1_500, 9_000, 9_000]));
    Some(on_lock(LockAction::Acquire { request, wait }))
}

fn renew(client: &mut Client<'_>) -> Option<Request> {
    let ttl = client.random.one_of(&[None, Some(1), Some(5)]).map(Duration::from_secs);
    let value = client.random.one_of(&[None, Some("value"), Some("other"), Some("")]);
    let value = value.map(|value| LockValue(value.into()));
    let request = on_lock(LockAction::Renew { token: recent_token(client), ttl, value });
    (request.operation.level() <= client.state.settings().format_level).then_some(request)
}

fn release(client: &mut Client<'_>) -> Option<Request> {
    Some(on_lock(match client.random.chance(500) {
        true => LockAction::Release(recent_token(client)),
        false => LockAction::Leave(contender(client)),
    }))
}

fn append_under_lock(client: &mut Client<'_>) -> Option<Request> {
    let mut append = append_of(client.entry("y", &[]));
    append.preconditions.get_or_insert_default().lock =
        Some(LockToken { name: LOCK.into(), token: recent_token(client) });
    Some(Operation::Append(append).into())
}

pub(super) fn on_schedule(name: &str, action: ScheduleAction) -> Operation {
    Operation::Schedule(Box::new(ScheduleOperation { name: name.into(), action }))
}

/// Each tick is a job, and an entry of a stream.
fn put_schedule(client: &mut Client<'_>) -> Option<Request> {
    let missed =
        Random::new(client.mix.seed).one_of(&[MissedTicks::Skip, MissedTicks::Once, MissedTicks::All]);
    let stream = client.stream();
    let entry = client.entry("job", &[stream]);
    let config = ScheduleConfig {
        cron: "periodic".into(),
        time_zone: "UTC".into(),
        entry,
        missed,
        skip_if_unfinished_in: None,
    };
    let next = Periodic::tick_after(client.clocks.wall_time(client.member));
    Some(on_schedule(&client.name(&SCHEDULE_NAMES), ScheduleAction::Put { config, next, start: None }).into())
}

fn delete_schedule(client: &mut Client<'_>) -> Option<Request> {
    Some(on_schedule(&client.name(&SCHEDULE_NAMES), ScheduleAction::Delete).into())
}

fn append_with_fence(client: &mut Client<'_>) -> Option<Request> {
    let (fence, _) = client.state.newest_leader()?;
    Some(Operation::FencedAppend { fence, append: append_of(client.entry("y", &[])) }.into())
}

/// Opens or closes an idle session, beside those of the clients that append.
fn use_session(client: &mut Client<'_>) -> Option<Request> {
    // Those clients have odd ids.
    let session = SessionId(1 << 40);
    let operations =
        [SessionOperation::Open, SessionOperation::OpenAs { session }, SessionOperation::Close { session }];
    Some(Operation::Session(client.random.one_of(&operations)).into())
}
