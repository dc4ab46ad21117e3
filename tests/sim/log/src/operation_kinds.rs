//! The names under which values, operations and outcomes are counted.
//!
//! Each table is an exhaustive `match` and, at the same time, the list of what a sweep must reach. So a new variant does not
//! compile until it has a name, and then fails every long sweep until a workload produces it.

use synod_log::history::Work;
use synod_log::locks::LockAction;
use synod_log::queues::{JobAction, QueueAction, QueueReply, Settlement};
use synod_log::schedules::ScheduleAction;
use synod_log::value::{
    ArchiveOperation, CheckpointOperation, ClockOperation, ConsumerOperation, DemotionOperation,
    GrantOperation, HistoryOperation, Operation, SessionOperation, SystemEntryKind, Value,
};
use synod_log::{ApplyError, Reply};

/// The kinds that no run can reach, each with the reason.
pub const EXEMPT: &[(&str, &str)] = &[
    ("value.recovered", "only an offline recovery or restore writes it"),
    ("operation.force_trim", "only follows an offline recovery or restore"),
    ("operation.demotion.reset", "only a restore writes it"),
    ("operation.history.reset_tiering", "only a restore writes it"),
    ("operation.history.set_epoch_time", "only an offline recovery or restore writes it"),
    ("operation.history.restored", "only a restore writes it"),
    ("operation.history.inventory", "it needs a store, and changes only the status"),
    ("operation.history.forget_copy", "it changes only the status"),
    ("operation.checkpoint.replace", "only a restore writes it"),
    ("operation.provenance", "only the operator and a restore write it"),
    ("operation.machine", "the runs of `synod-sim replicas` have it"),
    ("outcome.machine", "the runs of `synod-sim replicas` have it"),
    ("operation.queue.backfill", "the state machine has a property test for it"),
    ("operation.queue.delete_empty", "a scenario has its race with an append"),
    ("operation.test_only", "no client can request it"),
    ("outcome.too_many_queues", "rows are not reserved, and a run has only a few queues"),
    ("outcome.too_many_locks", "the smallest share has 163 rows"),
];

/// Defines a function that names the variants of each type, and `NAMES`.
macro_rules! tables {
    ($(fn $function:ident($type:ty) in $prefix:literal { $($pattern:pat => $name:literal,)* })*) => {
        pub(crate) const NAMES: &[&str] = &[$($(concat!($prefix, ".", $name),)*)*];

        $(pub(crate) fn $function(subject: &$type) -> &'static str {
            match subject {
                $($pattern => concat!($prefix, ".", $name),)*
            }
        })*
    };
}

tables! {
    fn value_kind(Value) in "value" {
        Value::NoOp => "no_op",
        Value::LeaderStart { .. } => "leader_start",
        Value::Batch { .. } => "batch",
        Value::Configuration(..) => "configuration",
        Value::SnapshotPoint => "snapshot_point",
        Value::Trim { .. } => "trim",
        Value::Recovered { .. } => "recovered",
    }

    fn operation_kind(Operation) in "operation" {
        Operation::Append(..) => "append",
        Operation::FencedAppend { .. } => "fenced_append",
        Operation::Markers { .. } => "markers",
        Operation::ChangeSettings { .. } => "change_settings",
        Operation::Queue(..) => "queue",
        Operation::Lock(..) => "lock",
        Operation::Schedule(..) => "schedule",
        Operation::History(..) => "history",
        Operation::Granted(..) => "granted",
        Operation::ForceTrim(..) => "force_trim",
        Operation::Provenance(..) => "provenance",
        Operation::Machine(..) => "machine",
        Operation::TestOnly => "test_only",
        Operation::Session(SessionOperation::Open) => "session.open",
        Operation::Session(SessionOperation::OpenAs { .. }) => "session.open_as",
        Operation::Session(SessionOperation::Close { .. }) => "session.close",
        Operation::Consumer(ConsumerOperation::Set { .. }) => "consumer.set",
        Operation::Consumer(ConsumerOperation::Advance { .. }) => "consumer.advance",
        Operation::Consumer(ConsumerOperation::Seek { .. }) => "consumer.seek",
        Operation::Consumer(ConsumerOperation::Lease { .. }) => "consumer.lease",
        Operation::Consumer(ConsumerOperation::Remove { .. }) => "consumer.remove",
        Operation::Checkpoint(CheckpointOperation::Save { .. }) => "checkpoint.save",
        Operation::Checkpoint(CheckpointOperation::Delete { .. }) => "checkpoint.delete",
        Operation::Checkpoint(CheckpointOperation::Prune { .. }) => "checkpoint.prune",
        Operation::Checkpoint(CheckpointOperation::Replace { .. }) => "checkpoint.replace",
        Operation::Archive(ArchiveOperation::Hold { .. }) => "archive.hold",
        Operation::Archive(ArchiveOperation::Advance(..)) => "archive.advance",
        Operation::Archive(ArchiveOperation::Release) => "archive.release",
        Operation::Demotion(DemotionOperation::Prepare(..)) => "demotion.prepare",
        Operation::Demotion(DemotionOperation::Commit(..)) => "demotion.commit",
        Operation::Demotion(DemotionOperation::Abort(..)) => "demotion.abort",
        Operation::Demotion(DemotionOperation::Force { .. }) => "demotion.force",
        Operation::Demotion(DemotionOperation::Resume(..)) => "demotion.resume",
        Operation::Demotion(DemotionOperation::Reset) => "demotion.reset",
        Operation::Grants(GrantOperation::SetHoldLimits(..)) => "grants.set_hold_limits",
        Operation::Grants(GrantOperation::Release(..)) => "grants.release",
        Operation::Clock(ClockOperation::Advance(..)) => "clock.advance",
        Operation::Clock(ClockOperation::Rewind(..)) => "clock.rewind",
        Operation::Clock(ClockOperation::Sleep { .. }) => "clock.sleep",
    }

    fn queue_kind(QueueAction) in "operation.queue" {
        QueueAction::Create { .. } => "create",
        QueueAction::Update(..) => "update",
        QueueAction::Backfill(..) => "backfill",
        QueueAction::Delete => "delete",
        QueueAction::Claim { .. } => "claim",
        QueueAction::CancelClaim(..) => "cancel_claim",
        QueueAction::DeleteEmpty { .. } => "delete_empty",
        QueueAction::Requeue(..) => "requeue",
        QueueAction::Discard(..) => "discard",
        QueueAction::Jobs { action: JobAction::Cancel, .. } => "cancel",
        QueueAction::Jobs { action: JobAction::RetryNow, .. } => "retry_now",
        QueueAction::Settle(_, Settlement::Ack) => "ack",
        QueueAction::Settle(_, Settlement::Retry { .. }) => "retry",
        QueueAction::Settle(_, Settlement::Extend(..)) => "extend",
        QueueAction::Settle(_, Settlement::DeadLetter(..)) => "dead_letter",
        QueueAction::Settle(_, Settlement::Release) => "release",
        QueueAction::Settle(_, Settlement::Snooze(..)) => "snooze",
    }

    fn lock_kind(LockAction) in "operation.lock" {
        LockAction::Acquire { .. } => "acquire",
        LockAction::Renew { .. } => "renew",
        LockAction::Release(..) => "release",
        LockAction::Leave(..) => "leave",
    }

    fn schedule_kind(ScheduleAction) in "operation.schedule" {
        ScheduleAction::Put { .. } => "put",
        ScheduleAction::Delete => "delete",
        ScheduleAction::Advance(..) => "advance",
    }

    fn history_kind(HistoryOperation) in "operation.history" {
        HistoryOperation::Begin(Work::Seal(..)) => "begin_seal",
        HistoryOperation::Begin(Work::Rewrite(..)) => "begin_rewrite",
        HistoryOperation::SetPolicy(..) => "set_policy",
        HistoryOperation::Purge => "purge",
        HistoryOperation::Report(..) => "report",
        HistoryOperation::Progress(..) => "progress",
        HistoryOperation::Archived { .. } => "archived",
        HistoryOperation::ArchivePurged { .. } => "archive_purged",
        HistoryOperation::SetEpochTime(..) => "set_epoch_time",
        HistoryOperation::Restored(..) => "restored",
        HistoryOperation::Inventory(..) => "inventory",
        HistoryOperation::ForgetCopy(..) => "forget_copy",
        HistoryOperation::Abandon(..) => "abandon",
        HistoryOperation::AcceptLoss(..) => "accept_loss",
        HistoryOperation::FollowUp(..) => "follow_up",
        HistoryOperation::SetTiering { .. } => "set_tiering",
        HistoryOperation::Checked(..) => "checked",
        HistoryOperation::ResetTiering => "reset_tiering",
    }

    fn entry_kind(SystemEntryKind) in "entry" {
        SystemEntryKind::Delete => "delete",
        SystemEntryKind::Erase => "erase",
        SystemEntryKind::Idle => "idle",
        SystemEntryKind::Redacted => "redacted",
        SystemEntryKind::KeyOnly => "key_only",
        SystemEntryKind::Withdrawal => "withdrawal",
        SystemEntryKind::Redaction => "redaction",
    }

    fn outcome_kind(Result<Reply, ApplyError>) in "outcome" {
        Ok(Reply::Appended { duplicate: false, .. }) => "appended",
        Ok(Reply::Appended { duplicate: true, .. }) => "duplicate",
        Ok(Reply::SessionOpened(..)) => "session_opened",
        Ok(Reply::SessionClosed) => "session_closed",
        Ok(Reply::ConsumerSet(..)) => "consumer_set",
        Ok(Reply::ConsumerCreated(..)) => "consumer_created",
        Ok(Reply::ConsumerRemoved) => "consumer_removed",
        Ok(Reply::SettingsChanged(..)) => "settings_changed",
        Ok(Reply::CheckpointSaved) => "checkpoint_saved",
        Ok(Reply::CheckpointReplaced) => "checkpoint_replaced",
        Ok(Reply::Lock(..)) => "lock",
        Ok(Reply::Scheduled { .. }) => "scheduled",
        Ok(Reply::Demotion { .. }) => "demotion",
        Ok(Reply::Done) => "done",
        Ok(Reply::Queue(QueueReply::Created(..))) => "queue_created",
        Ok(Reply::Queue(QueueReply::Claimed(..))) => "queue_claimed",
        Ok(Reply::Queue(QueueReply::Settled(..))) => "queue_settled",
        Ok(Reply::Queue(QueueReply::Count(..))) => "queue_count",
        Err(ApplyError::Fenced { .. }) => "fenced",
        Err(ApplyError::Identity(..)) => "identity",
        Err(ApplyError::Invalid(..)) => "invalid",
        Err(ApplyError::Settings(..)) => "settings",
        Err(ApplyError::Compacted { .. }) => "compacted",
        Err(ApplyError::BeyondTail { .. }) => "beyond_tail",
        Err(ApplyError::TooManyConsumers) => "too_many_consumers",
        Err(ApplyError::TooManyCheckpoints) => "too_many_checkpoints",
        Err(ApplyError::Machine(..)) => "machine",
        Err(ApplyError::NoSuchConsumer { .. }) => "no_such_consumer",
        Err(ApplyError::ConditionFailed { .. }) => "condition_failed",
        Err(ApplyError::Recheck) => "recheck",
        Err(ApplyError::LeaseLost { .. }) => "lease_lost",
        Err(ApplyError::NoSuchQueue { .. }) => "no_such_queue",
        Err(ApplyError::QueueExists { .. }) => "queue_exists",
        Err(ApplyError::TooManyQueues) => "too_many_queues",
        Err(ApplyError::LockLost) => "lock_lost",
        Err(ApplyError::TooManyLocks) => "too_many_locks",
        Err(ApplyError::TooManySchedules) => "too_many_schedules",
        Err(ApplyError::StaleTick) => "stale_tick",
        Err(ApplyError::Demoted(..)) => "demoted",
        Err(ApplyError::DemotionChange(..)) => "demotion_change",
    }
}

/// Visits the kind of an operation, and that of what it has in a box, which no pattern can look into.
pub(crate) fn visit_kinds(operation: &Operation, visit: &mut dyn FnMut(&'static str)) {
    visit(operation_kind(operation));
    match operation {
        Operation::Granted(_, operation) => visit_kinds(operation, visit),
        Operation::Queue(operation) => visit(queue_kind(&operation.action)),
        Operation::Lock(operation) => visit(lock_kind(&operation.action)),
        Operation::Schedule(operation) => visit(schedule_kind(&operation.action)),
        Operation::History(operation) => visit(history_kind(operation)),
        _ => {}
    }
}
