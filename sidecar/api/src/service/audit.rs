//! Which operations of clients the audit log records.

use super::RequestContext;
use synod_log::machines::MachineAction;
use synod_log::queues::{JobAction, QueueAction};
use synod_log::schedules::ScheduleAction;
use synod_log::value::{CheckpointOperation, ConsumerOperation, Operation};
use synod_net::audit::{Actor, Event, PendingEvent};

fn job_rpc(action: JobAction) -> &'static str {
    match action {
        JobAction::Cancel => "Queues.CancelJobs",
        JobAction::RetryNow => "Queues.RetryJobs",
    }
}

/// The RPC and the object of an administrative change; `None` for the routine work of a client.
fn describe(operation: &Operation) -> Option<(&'static str, String)> {
    Some(match operation {
        Operation::Consumer(ConsumerOperation::Set { name, .. } | ConsumerOperation::Lease { name, .. }) => {
            ("Consumers.RegisterConsumer", name.clone())
        }
        Operation::Consumer(ConsumerOperation::Seek { name, index }) => {
            ("Consumers.SeekConsumer", format!("{name} to {index}"))
        }
        Operation::Consumer(ConsumerOperation::Remove { name }) => ("Consumers.DeleteConsumer", name.clone()),
        Operation::Checkpoint(CheckpointOperation::Delete { name }) => {
            ("Checkpoints.DeleteCheckpoints", name.clone())
        }
        Operation::Machine(machine)
            if matches!(machine.action, MachineAction::Update(_) | MachineAction::Unregister) =>
        {
            ("Machines.UpdateMachine", machine.name.clone())
        }
        Operation::Schedule(schedule) => match schedule.action {
            ScheduleAction::Put { .. } => ("Schedules.PutSchedule", schedule.name.clone()),
            ScheduleAction::Delete => ("Schedules.DeleteSchedule", schedule.name.clone()),
            ScheduleAction::Advance(_) => return None,
        },
        Operation::Append(append) => {
            append.withdrawal().map(|jobs| (job_rpc(jobs.action), jobs.queue.clone()))?
        }
        Operation::Queue(queue) => {
            let action = match queue.action {
                QueueAction::Create { .. } => "Queues.CreateQueue",
                QueueAction::Delete | QueueAction::DeleteEmpty { .. } => "Queues.DeleteQueue",
                QueueAction::Update(_) | QueueAction::Backfill(_) => "Queues.UpdateQueue",
                QueueAction::Jobs { action, .. } => job_rpc(action),
                QueueAction::Requeue(_) => "Queues.RetryJobs",
                QueueAction::Discard(_) => "Queues.CancelJobs",
                QueueAction::Claim { .. } | QueueAction::Settle(..) | QueueAction::CancelClaim(_) => {
                    return None;
                }
            };
            (action, queue.name.clone())
        }
        _ => return None,
    })
}

impl RequestContext {
    /// Begins the event of an operation that is about to be proposed, if it has one.
    pub(super) fn begin_audit(&self, operation: &Operation) -> Option<PendingEvent> {
        let (action, detail) = describe(operation.split().1)?;
        let actor = match &self.remote {
            Some(remote) => remote.principal.actor(),
            None => {
                // No token proves it, so it must not look like the subject of one.
                let subject = self.on_behalf_of.as_ref().map(|name| format!("claimed:{name}"));
                Actor { uid: self.uid, subject, ..Actor::default() }
            }
        };
        Some(actor.begin(Event::Change, action, detail))
    }
}
