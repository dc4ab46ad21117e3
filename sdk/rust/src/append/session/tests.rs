//! Tests the session's requests against a model of the log: whatever is lost, delayed or rejected, callers get
//! correct responses.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use synod_proto::v1::AppendRequest;

/// What the log remembers of a session.
#[derive(Default)]
struct Session {
    last: u64,
    acknowledged: u64,
    rows: BTreeMap<u64, (AppendRequest, Result<Appended, RequestError>)>,
}

fn rejected(kind: impl Into<crate::ErrorKind>) -> RequestError {
    let kind = kind.into();
    RequestError::local(kind, kind.word()).of_append(kind.reason.append_outcome())
}

fn no_leader() -> RequestError {
    rejected(Reason::NoLeader)
}

/// A log with sessions, by the rules of docs: design/appends.md, "Sessions".
#[derive(Default)]
struct Log {
    entries: Vec<Bytes>,
    sessions: BTreeMap<u64, Session>,
    opened: u64,
}

impl Log {
    fn open(&mut self) -> u64 {
        self.opened += 1;
        self.sessions.insert(self.opened, Session::default());
        self.opened
    }

    fn apply(&mut self, request: &AppendRequest) -> Result<Appended, RequestError> {
        let Some(Identity::Session(call)) = &request.identity else { panic!("a call without a session") };
        let Some(session) = self.sessions.get_mut(&call.session) else {
            return Err(rejected(Reason::Forgotten.of(Resource::Session)));
        };
        let same =
            |row: &AppendRequest| row.entries == request.entries && row.conditions == request.conditions;
        if let Some((row, outcome)) = session.rows.get(&call.sequence) {
            if !same(row) {
                return Err(rejected(Reason::Conflict.of(Resource::Key)));
            }
            return outcome.clone().map(|appended| Appended { duplicate: true, ..appended });
        }
        if call.sequence <= session.acknowledged {
            return Err(rejected(Reason::Forgotten.of(Resource::Sequence)));
        }
        if call.sequence != session.last + 1 {
            return Err(RequestError { tail: Some(session.last + 1), ..rejected(Reason::SequenceGap) });
        }
        session.last = call.sequence;
        session.acknowledged = session.acknowledged.max(call.acknowledged);
        session.rows.retain(|sequence, _| *sequence > call.acknowledged);
        let tail = self.entries.len() as u64;
        let outcome = if request.conditions.iter().any(|condition| condition.after > tail) {
            let error = rejected(Reason::BeyondTail);
            Err(RequestError { tail: Some(tail), ..error })
        } else {
            self.entries.extend(request.entries.iter().map(|entry| entry.payload.clone()));
            let last_index = self.entries.len() as u64;
            Ok(Appended { first_index: tail + 1, last_index, duplicate: false })
        };
        session.rows.insert(call.sequence, (request.clone(), outcome.clone()));
        outcome
    }
}

/// An attempt between client and log. It may be applied as long as it is in transit, even if no caller waits
/// for it.
struct InTransit {
    sequence: u64,
    request: AppendRequest,
    /// The connection on which its response is awaited.
    awaited_on: Option<u32>,
}

struct TestCaller {
    payload: Bytes,
    /// `None` after the caller has gone.
    response: Option<oneshot::Receiver<Result<Appended, AppendError>>>,
}

struct World {
    ordered: Ordered,
    log: Log,
    in_transit: Vec<InTransit>,
    connection: u32,
    now: Instant,
    reported: Vec<TestCaller>,
}

#[derive(Clone, Debug)]
enum Action {
    /// A request with this many milliseconds until its deadline.
    Call(u16),
    Send,
    /// Applies an attempt in transit, and responds it if somebody waits.
    Apply(usize),
    /// Rejects an attempt in transit, for certain.
    Reject(usize),
    /// Answers an attempt with an unknown outcome.
    Unknown(usize),
    Cut,
    ExpireSession,
    Pass(u16),
    /// One of the callers stops waiting.
    Leave(usize),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => (1..400_u16).prop_map(Action::Call),
        4 => Just(Action::Send),
        6 => (0..6_usize).prop_map(Action::Apply),
        2 => (0..6_usize).prop_map(Action::Reject),
        1 => (0..6_usize).prop_map(Action::Unknown),
        1 => Just(Action::Cut),
        1 => Just(Action::ExpireSession),
        2 => (1..300_u16).prop_map(Action::Pass),
        1 => (0..40_usize).prop_map(Action::Leave),
    ]
}

impl World {
    fn new() -> World {
        let (ordered, log) = (Ordered::new(), Log::default());
        World {
            ordered,
            log,
            in_transit: Vec::new(),
            connection: 0,
            now: Instant::now(),
            reported: Vec::new(),
        }
    }

    fn act(&mut self, action: &Action) {
        match action {
            Action::Call(span) => {
                let (response, reported) = oneshot::channel();
                let payload = Bytes::from(format!("call {}", self.reported.len()));
                let deadline = self.now + Duration::from_millis(u64::from(*span));
                let content = vec![payload.clone()].into();
                self.ordered.push(Job { content, deadline, response, permit: None });
                self.reported.push(TestCaller { payload, response: Some(reported) });
            }
            Action::Send => self.send(),
            Action::Apply(at) => {
                let Some(one) = self.pick(*at) else { return };
                let outcome = self.log.apply(&one.request);
                let failed = |error: RequestError| match (error.reason, error.tail) {
                    (Reason::SequenceGap, Some(due)) => Attempt::OutOfSequence { due, error },
                    _ => Attempt::Failed(error),
                };
                self.respond(&one, outcome.map_or_else(failed, Attempt::Appended));
            }
            Action::Reject(at) => {
                if let Some(one) = self.pick(*at) {
                    self.respond(&one, Attempt::Failed(no_leader()));
                }
            }
            Action::Unknown(at) => {
                let Some(mut one) = self.pick(*at) else { return };
                let unknown = rejected(Reason::OutcomeUnknown);
                self.respond(&one, Attempt::Failed(unknown));
                one.awaited_on = None;
                self.in_transit.push(one);
            }
            Action::Cut => {
                self.connection += 1;
                self.ordered.on_disconnect(&transport_error("cut"));
            }
            Action::ExpireSession => self.log.sessions.clear(),
            Action::Leave(at) => {
                if let Some(reported) = self.reported.get_mut(*at) {
                    reported.response = None;
                }
            }
            Action::Pass(span) => {
                self.now += Duration::from_millis(u64::from(*span));
                self.ordered.expire(self.now);
            }
        }
    }

    fn send(&mut self) {
        if self.ordered.needs_session() {
            let session = self.log.open();
            self.ordered.opened(session);
        }
        while let Some((sequence, Outgoing { request, .. })) = self.ordered.take(self.now) {
            self.in_transit.push(InTransit { sequence, request, awaited_on: Some(self.connection) });
        }
    }

    fn pick(&mut self, at: usize) -> Option<InTransit> {
        (!self.in_transit.is_empty()).then(|| self.in_transit.remove(at % self.in_transit.len()))
    }

    fn respond(&mut self, one: &InTransit, attempt: Attempt) {
        if one.awaited_on == Some(self.connection) {
            self.ordered.on_response(one.sequence, attempt, self.now);
        }
    }

    /// Repairs the network: everything is sent and applied in order, until every caller has its response.
    fn heal(&mut self) {
        for _ in 0..10_000 {
            if self.ordered.is_idle() {
                break;
            }
            self.send();
            self.act(&Action::Apply(0));
            self.act(&Action::Pass(1));
        }
        assert!(self.ordered.is_idle(), "somebody was never told: {:?}", self.ordered);
        // Attempts that are still in transit may arrive late.
        while !self.in_transit.is_empty() {
            self.act(&Action::Apply(0));
        }
    }

    fn check(mut self) {
        let mut last = 0;
        for reported in &mut self.reported {
            let indexes: Vec<u64> = (1..)
                .zip(&self.log.entries)
                .filter(|(_, entry)| **entry == reported.payload)
                .map(|(index, _)| index)
                .collect();
            assert!(indexes.len() <= 1, "{:?} stands at {indexes:?}", reported.payload);
            let Some(response) = &mut reported.response else { continue };
            match response.try_recv().unwrap() {
                Ok(appended) => {
                    assert_eq!(indexes, [appended.first_index], "{:?}", reported.payload);
                    assert!(appended.first_index > last, "{:?} overtook an earlier call", reported.payload);
                    last = appended.first_index;
                }
                Err(AppendError::NotAppended(error)) => {
                    assert!(indexes.is_empty(), "{:?} was refused ({error}) and stands", reported.payload);
                }
                Err(AppendError::OutcomeUnknown(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
        assert!(!self.log.entries.iter().any(Bytes::is_empty), "a filler was appended");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// docs: design/appends.md, "Sessions: exactly once"; reference/reliability.md, faults 39 and 40: the entry of an
    /// acknowledged request is in the log once, at its index, in the order of the requests. That of a rejected request
    /// never is, and no entry is there twice.
    #[test]
    fn reported_outcomes_match_the_log(actions in proptest::collection::vec(action(), 1..120)) {
        let mut world = World::new();
        for action in &actions {
            world.act(action);
        }
        world.heal();
        world.check();
    }
}

fn job(world: &mut World, span: u16) {
    world.act(&Action::Call(span));
}

/// A rejected request without later ones gives its number back, and needs no filler.
#[test]
fn the_last_number_is_given_back() {
    let mut world = World::new();
    job(&mut world, 10);
    world.send();
    world.act(&Action::Reject(0));
    world.act(&Action::Pass(20));
    assert!(!world.ordered.has_work());
    job(&mut world, 10);
    world.send();
    let Some(Identity::Session(call)) = &world.in_transit[0].request.identity else { panic!() };
    assert_eq!((call.sequence, call.acknowledged), (1, 0));
}

/// A number that may have been used must be used up before the next request can be decided.
#[test]
fn filler_replaces_timed_out_append() {
    let mut world = World::new();
    job(&mut world, 10);
    world.send();
    world.act(&Action::Cut);
    world.act(&Action::Pass(20));
    job(&mut world, 1_000);
    world.send();
    let filler = &world.in_transit[1].request;
    assert_eq!(filler.conditions, [Condition::last_index_is(IMPOSSIBLE_INDEX)]);
    assert_eq!(filler.entries, [synod_proto::v1::NewEntry::default()]);
    world.heal();
    let first = world.reported[0].response.as_mut().unwrap().try_recv().unwrap();
    assert!(matches!(first, Err(AppendError::OutcomeUnknown(_))), "{first:?}");
    assert!(world.reported[1].response.as_mut().unwrap().try_recv().unwrap().is_ok());
}

/// A request without a caller is not retried, and does not block others.
#[test]
fn a_caller_that_goes_away_leaves_no_trace() {
    let mut world = World::new();
    job(&mut world, 1_000);
    job(&mut world, 1_000);
    world.send();
    job(&mut world, 1_000);
    world.act(&Action::Reject(0));
    world.act(&Action::Reject(0));
    // The first request is sent and temporarily rejected; the third was never sent.
    world.act(&Action::Leave(0));
    world.act(&Action::Leave(2));
    world.heal();
    assert!(world.reported[1].response.as_mut().unwrap().try_recv().unwrap().is_ok());
    assert_eq!(world.log.entries, ["call 1"]);
}

/// docs: operate/recover.md: a recovery can lose acknowledged entries, and with them the session's last numbers. Later
/// requests go into a new session.
#[test]
fn a_log_that_lost_its_last_entries_gets_a_new_session() {
    let mut world = World::new();
    (0..3).for_each(|_| job(&mut world, 1_000));
    world.heal();
    world.log.entries.truncate(1);
    let session = world.log.sessions.values_mut().next().unwrap();
    (session.last, session.acknowledged) = (1, 1);
    session.rows.retain(|sequence, _| *sequence <= 1);
    job(&mut world, 1_000);
    world.heal();
    let last = world.reported[3].response.as_mut().unwrap().try_recv().unwrap();
    assert_eq!(last.unwrap().first_index, 2);
}

/// docs: reference/reliability.md, fault 40: a request that may have been appended in an expired session has an unknown
/// outcome. One that certainly was not goes into the next session, once.
#[test]
fn an_expired_session_duplicates_nothing() {
    let mut world = World::new();
    job(&mut world, 1_000);
    job(&mut world, 1_000);
    world.send();
    // The first is appended and its response lost; the second is certainly rejected.
    world.act(&Action::Apply(0));
    world.act(&Action::Reject(0));
    assert!(world.reported[0].response.as_mut().unwrap().try_recv().unwrap().is_ok());
    job(&mut world, 1_000);
    world.send();
    let lost = world.in_transit.pop().unwrap();
    world.log.apply(&world.in_transit.remove(0).request).unwrap();
    world.act(&Action::Cut);
    drop(lost);
    world.act(&Action::ExpireSession);
    world.heal();
    for at in [1, 2] {
        let reported = world.reported[at].response.as_mut().unwrap().try_recv().unwrap();
        assert!(
            matches!(reported, Err(AppendError::OutcomeUnknown(ref e)) if e.kind() == Reason::Forgotten.of(Resource::Session)),
            "{reported:?}"
        );
    }
    assert_eq!(world.log.entries.len(), 2);
}

#[test]
fn a_timeout_does_not_report_the_rejection_of_another_append() {
    let mut world = World::new();
    (0..2).for_each(|_| job(&mut world, 100));
    world.send();
    world.act(&Action::Reject(0));
    let second = world.in_transit.remove(0);
    world.respond(&second, Attempt::Failed(rejected(Reason::Fenced)));
    world.act(&Action::Pass(200));
    for (caller, reason) in world.reported.iter_mut().zip([Reason::NoLeader, Reason::Fenced]) {
        let reported = caller.response.as_mut().unwrap().try_recv().unwrap();
        assert!(
            matches!(reported, Err(AppendError::NotAppended(ref e)) if e.reason == reason),
            "{reported:?}"
        );
    }
}

#[test]
fn an_error_states_one_outcome() {
    let mut world = World::new();
    job(&mut world, 100);
    world.send();
    let attempt = world.in_transit.remove(0);
    world.respond(&attempt, Attempt::Failed(rejected(Reason::OutcomeUnknown)));
    job(&mut world, 100);
    world.act(&Action::Pass(200));
    let expected = ["idempotency key (OUTCOME_UNKNOWN)", "before the deadline (NO_LEADER)"];
    for (caller, end) in world.reported.iter_mut().zip(expected) {
        let text = caller.response.as_mut().unwrap().try_recv().unwrap().unwrap_err().to_string();
        assert!(text.ends_with(end), "{text}");
    }
}
