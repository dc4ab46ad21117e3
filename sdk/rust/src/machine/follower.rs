//! The task of a replica: it keeps a stream of instructions open, and has them executed in order.
//!
//! The member remembers nothing of a stream that has ended. Each new stream therefore says where the state is, and the member
//! continues from there.

use super::calls::Abilities;
use super::instructions::Executor;
use super::link::{is_stream_missing, replica_error};
use super::shared::{Interruption, Shared};
use super::{Machine, ReplicaError, ReplicaOptions, ReplicaStatus};
use crate::Reason;
use crate::error::RequestError;
use crate::retry::{Backoff, IDLE_TIMEOUT, MAX_TIMEOUT, deadline_after};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use synod_proto::v1::follow_machine_response::Instruction;
use synod_proto::v1::{FollowMachineRequest, FollowMachineResponse, RestoreCheckpoint, StoredPosition};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::Streaming;

/// A replica counts as cut off after this time without a stream. A shorter break is routine, as when a token is renewed.
const CUT_OFF_DELAY: Duration = Duration::from_secs(2);
/// A longer host name is cut to this length.
const MAX_HOST_BYTES: usize = 64;

/// A start that has not received its first status.
pub(super) struct PendingStart {
    /// How long the start waits for any instruction.
    pub(super) timeout: Duration,
    /// The index of the position, or of the last checkpoint that was restored.
    pub(super) index: u64,
    /// Receives `index`.
    pub(super) done: oneshot::Sender<u64>,
}

pub(super) struct Follower<M: Machine> {
    shared: Arc<Shared<M>>,
    executor: Executor<M>,
    /// The request of the next stream, except for `applied`, `skipped` and `started`.
    request: FollowMachineRequest,
    start: Option<PendingStart>,
    stream: Option<Streaming<FollowMachineResponse>>,
    backoff: Backoff,
    /// The most telling error since the last instruction that was completed.
    last_error: Option<RequestError>,
}

/// Returns the part of a stream's request that the options and the machine decide.
pub(super) fn first_request(
    options: &ReplicaOptions,
    release: String,
    abilities: Abilities,
) -> Result<FollowMachineRequest, RequestError> {
    let time = options.position_time.map(|time| {
        let micros = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        synod_proto::timestamp(u64::try_from(micros).unwrap_or(u64::MAX))
    });
    Ok(FollowMachineRequest {
        release,
        host: host_name(),
        query: crate::query::filter(options.query.clone())?,
        tombstones: options.tombstones.clone(),
        stored: options
            .position
            .as_ref()
            .map(|position| StoredPosition { log_id: position.log_id.clone(), time }),
        checkpoint_every: options.checkpoint_every.unwrap_or(0),
        checkpoint_interval: options
            .checkpoint_interval
            .map(|span| synod_proto::duration(span.min(MAX_TIMEOUT))),
        has_digest: abilities.has_digest,
        has_scratch: abilities.has_scratch,
        ..FollowMachineRequest::default()
    })
}

/// On Kubernetes, this is the pod's name.
fn host_name() -> String {
    let host = std::env::var("HOSTNAME").or_else(|_| std::fs::read_to_string("/proc/sys/kernel/hostname"));
    host.unwrap_or_default().chars().filter(char::is_ascii_graphic).take(MAX_HOST_BYTES).collect()
}

impl<M: Machine> Follower<M> {
    pub(super) fn new(
        shared: Arc<Shared<M>>,
        abilities: Abilities,
        request: FollowMachineRequest,
        start: PendingStart,
    ) -> Follower<M> {
        Follower {
            executor: Executor::new(shared.clone(), abilities),
            shared,
            request,
            start: Some(start),
            stream: None,
            backoff: Backoff::default(),
            last_error: None,
        }
    }

    /// Executes instructions until the replica stops. The stream stays open until the member has been told of a fault.
    pub(super) async fn run(mut self) {
        loop {
            if let Err(interruption) = self.execute_next().await {
                return self.shared.fail(interruption).await;
            }
        }
    }

    async fn execute_next(&mut self) -> Result<(), Interruption> {
        let message = match self.start.as_ref().map(|start| deadline_after(start.timeout)) {
            Some(deadline) => match timeout_at(deadline, self.receive()).await {
                Ok(message) => message?,
                Err(_) => return Err(self.start_timeout_error().into()),
            },
            None => self.receive().await?,
        };
        match self.execute(message).await {
            Ok(()) => self.last_error = None,
            Err(Interruption::Error(error)) => self.close_stream(error)?,
            Err(fault) => return Err(fault),
        }
        Ok(())
    }

    fn start_timeout_error(&mut self) -> ReplicaError {
        let silence = || RequestError::from_status(&tonic::Status::deadline_exceeded("no instruction"));
        self.last_error.take().unwrap_or_else(silence).into()
    }

    /// Returns the next instruction, from a new stream if necessary.
    async fn receive(&mut self) -> Result<FollowMachineResponse, ReplicaError> {
        if let Some(stream) = &mut self.stream {
            match next_message(stream).await {
                Ok(message) => return Ok(message),
                Err(error) => self.close_stream(error)?,
            }
        }
        let (shared, cut_off_at) = (self.shared.clone(), Instant::now() + CUT_OFF_DELAY);
        let mut reopened = std::pin::pin!(self.reopen());
        if let Ok(message) = timeout_at(cut_off_at, &mut reopened).await {
            return message;
        }
        // The status of the next stream reverses this.
        shared.board.publish(ReplicaStatus::CutOff);
        reopened.await
    }

    /// Drops the stream after an error, and returns the error if it is final.
    fn close_stream(&mut self, error: ReplicaError) -> Result<(), ReplicaError> {
        match error {
            ReplicaError::Request(error) if !error.is_final() || is_stream_missing(&error) => {
                tracing::debug!(%error, "the replica opens its stream again");
                self.stream = None;
                // A timeout says less than the cause that a member or a proxy has reported before.
                if !error.is_late() || self.last_error.is_none() {
                    self.last_error = Some(error);
                }
                Ok(())
            }
            error => Err(error),
        }
    }

    /// Opens streams until one has an instruction.
    async fn reopen(&mut self) -> Result<FollowMachineResponse, ReplicaError> {
        loop {
            if let Some(error) = &self.last_error {
                let delay = self.backoff.next_delay().max(error.retry_after.unwrap_or_default());
                sleep_until(deadline_after(delay)).await;
            }
            match self.open().await {
                Ok(message) => return Ok(message),
                Err(error) => self.close_stream(error)?,
            }
        }
    }

    async fn open(&mut self) -> Result<FollowMachineResponse, ReplicaError> {
        let progress = self.shared.progress();
        self.request.applied = progress.is_defined.then_some(progress.applied);
        self.request.skipped.clone_from(&self.executor.unreported);
        self.request.started = self.start.is_none();
        if self.request.started || !progress.is_defined {
            self.request.stored = None;
        }
        let stream = self.shared.link.follow(self.request.clone()).await?;
        next_message(self.stream.insert(stream)).await
    }

    async fn execute(&mut self, message: FollowMachineResponse) -> Result<(), Interruption> {
        let id = message.id;
        match message.instruction {
            None => {}
            Some(Instruction::Entries(entries)) => self.executor.apply(entries).await?,
            Some(Instruction::Status(status)) => {
                self.backoff.reset();
                self.shared.board.accept(&status);
                if let Some(start) = self.start.take() {
                    // If the start was cancelled, this task is about to end.
                    start.done.send(start.index).ok();
                }
            }
            Some(Instruction::Restore(restore)) => return self.restore(id, restore).await,
            Some(Instruction::Compare(compare)) => {
                return self.executor.compare(id, compare.fingerprint()).await;
            }
            Some(Instruction::Save(save)) => return self.executor.save(id, save.ticket).await,
            Some(Instruction::Test(test)) => return self.executor.test(id, test.checkpoint).await,
        }
        self.executor.acknowledge(id).await
    }

    async fn restore(&mut self, id: u64, instruction: RestoreCheckpoint) -> Result<(), Interruption> {
        let kind = instruction.fingerprint();
        let checkpoint = instruction.checkpoint.unwrap_or_default();
        if !self.executor.restore(id, &checkpoint).await? {
            return Ok(());
        }
        self.request.stored = None;
        if let Some(start) = &mut self.start {
            start.index = checkpoint.index;
        }
        self.executor.compare(id, kind).await
    }
}

async fn next_message(
    stream: &mut Streaming<FollowMachineResponse>,
) -> Result<FollowMachineResponse, ReplicaError> {
    let message = match timeout(IDLE_TIMEOUT, stream.message()).await {
        Ok(Ok(Some(message))) => return Ok(message),
        Ok(Err(status)) => return Err(replica_error(status)),
        Ok(Ok(None)) => "the member ended the stream",
        Err(_) => "the member sends nothing on the stream",
    };
    Err(RequestError::local(Reason::Transport, message).into())
}
