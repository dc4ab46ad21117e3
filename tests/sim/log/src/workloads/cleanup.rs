//! The liveness of the workloads. After the faults have ended, every tick and every job must be delivered, every lock must expire,
//! and every expired or deleted entry must leave the storage.

use super::client::{Client, Request};
use super::coordination::on_schedule;
use super::jobs::claim;
use crate::resolver::on_queue;
use synod_log::deletion::PurgeDelay;
use synod_log::queues::{JobAction, Queue, QueueAction, QueueProgress, QueueUpdate, Receipt, Settlement};
use synod_log::schedules::ScheduleAction;
use synod_log::value::{CheckpointOperation, ConsumerOperation, DemotionOperation, Operation};
use synod_log::{MemberId, Time};

/// What brings a property closer.
#[derive(Debug)]
pub(crate) enum Remedy {
    /// These requests. Without any, the members must act by themselves.
    Send(Vec<Request>),
    /// The true time reaches this.
    WaitUntil(Time),
    /// Hours of log time pass.
    Age,
}

/// A liveness property that does not hold yet.
#[derive(Debug)]
pub(crate) struct Unfinished {
    pub(crate) property: &'static str,
    pub(crate) remedy: Remedy,
}

fn send(property: &'static str, operations: Vec<Operation>) -> Option<Unfinished> {
    Some(Unfinished { property, remedy: Remedy::Send(operations.into_iter().map(Request::from).collect()) })
}

/// The first property that does not hold at a leader which has applied every chosen slot. The `lost` members never return.
pub(crate) fn next(client: &mut Client<'_>, lost: &[MemberId]) -> Option<Unfinished> {
    let (state, now) = (client.state, client.clocks.true_time());
    if let Some(demotion) = state.demotions().current() {
        return send(
            "a demotion can be ended",
            vec![Operation::Demotion(DemotionOperation::Resume(demotion.successor))],
        );
    }
    if !state.schedules().all().is_empty() {
        let finished =
            state.schedules().all().keys().filter(|name| !client.models.schedules.is_behind(name, now));
        return send(
            "every tick is appended",
            finished.map(|name| on_schedule(name, ScheduleAction::Delete)).collect(),
        );
    }
    if let Some((name, queue)) = state.queues().all().first_key_value() {
        return Some(Unfinished { property: "every job is delivered", remedy: drain(client, name, queue) });
    }
    let mut removals = Vec::new();
    for name in state.consumers().positions().keys().take(8) {
        removals.push(Operation::Consumer(ConsumerOperation::Remove { name: name.clone() }));
    }
    for (name, _) in state.checkpoints().by_name() {
        removals.push(Operation::Checkpoint(CheckpointOperation::Delete { name: name.into() }));
    }
    if !removals.is_empty() {
        return send("readers can be removed", removals);
    }
    if state.locks().held() > 0 {
        return send("locks expire in an idle log", Vec::new());
    }
    if let Some(wakeup) = state.next_wakeup() {
        let remedy = Remedy::WaitUntil(client.models.timers.median_due_time().unwrap_or(wakeup));
        return Some(Unfinished { property: "the due clock rests after the last timer", remedy });
    }
    let purge = state.purge_status();
    let is_purged = match &purge.delays[..] {
        [] => purge.through == purge.last_deletion && purge.age.is_none(),
        delays => {
            delays.iter().all(|delay| matches!(delay, PurgeDelay::Member(member) if lost.contains(member)))
        }
    };
    if !is_purged {
        return Some(Unfinished { property: "every deletion is purged", remedy: Remedy::Age });
    }
    client.models.removal.find_garbage(state)?;
    Some(Unfinished { property: "expired entries leave an idle log", remedy: Remedy::Age })
}

/// Finishes the jobs of a queue, and deletes it once it is empty.
fn drain(client: &mut Client<'_>, name: &str, queue: &Queue) -> Remedy {
    let next_due = client.models.jobs.unfinished(name).into_iter().map(|(_, due)| due).min();
    let is_overrun = queue.check_retained(client.state.history().manifest.min_reader_position()).is_err();
    if is_overrun || next_due.is_none() && queue.jobs.used_records() == 0 {
        return Remedy::Send(vec![on_queue(name, QueueAction::Delete).into()]);
    }
    let mut actions = Vec::new();
    if queue.is_paused {
        let (revision, config) = (queue.revision, queue.config.clone());
        actions.push(QueueAction::Update(QueueUpdate {
            revision,
            config,
            is_paused: false,
            may_drop_query: false,
            seek: None,
        }));
    }
    if !queue.dead_letters.is_empty() {
        actions.push(QueueAction::Requeue(None));
    }
    for (&index, job) in queue.jobs.records() {
        let receipt = job.token.map(|token| Receipt { index, token });
        match receipt.filter(|receipt| client.models.jobs.was_issued(name, *receipt)) {
            Some(receipt) => actions.push(QueueAction::Settle(vec![receipt], Settlement::Ack)),
            None if job.due().is_some() => actions.push(QueueAction::Jobs {
                action: JobAction::RetryNow,
                indexes: vec![index],
                generation: 0,
                if_status: None,
            }),
            None => {}
        }
    }
    let mut requests =
        Vec::from_iter(actions.into_iter().map(|action| Request::from(on_queue(name, action))));
    requests.extend(claim(client, name, &QueueProgress::new(queue, client.state)));
    // No time is skipped while a job is due, so a late job cannot be rescued by a later timer.
    match next_due.filter(|due| requests.is_empty() && *due > client.clocks.true_time()) {
        Some(due) => Remedy::WaitUntil(client.models.timers.median_due_time().unwrap_or(due)),
        None => Remedy::Send(requests),
    }
}
