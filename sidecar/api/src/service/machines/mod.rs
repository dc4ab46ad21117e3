//! Serves the replicas of applications (docs: design/machines.md).
//!
//! `synod_log::machines::hosting` makes every decision. This module supplies what that lacks: the applied state, a clock, reads,
//! proposals and the messages.
//!
//! | file | content |
//! |---|---|
//! | `hosts` | the sessions of this member, and the state that they are shown |
//! | `follow` | one replica's stream |
//! | `stored_position` | whether a replica's state was built from this log |
//! | `coordinator` | the task that proposes what the sessions have found |
//! | `messages`, `listing` | the messages for replicas, and for administrators |

mod coordinator;
mod follow;
mod hosts;
mod listing;
mod messages;
mod stored_position;

pub(super) use hosts::Hosts;
pub(crate) use listing::describe_all;

use super::read::consistency;
use super::read::flow_control::{SLOW_READER_TIMEOUT, with_flow_control};
use super::read::selection::{Mode, Selection};
use super::{RequestContext, ResponseStream, Service};
use crate::convert;
use crate::failure::{self, Result, invalid};
use bytes::Bytes;
use follow::Follower;
use futures::StreamExt;
use hosts::Session;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use synod_log::machines::{Change, MachineAction, MachineError, MachineOperation, Machines, ReplicaName};
use synod_log::value::Entry;
use synod_log::{ApplyError, Index};
use synod_net::access::Permission;
use synod_proto::v1::{
    AdmitCommandRequest, AdmitCommandResponse, FollowMachineRequest, FollowMachineResponse,
    ListMachinesRequest, ListMachinesResponse, Reason, ReportReplicaRequest, ReportReplicaResponse, Resource,
    SyncReplicaRequest, SyncReplicaResponse, UpdateMachineRequest, UpdateMachineResponse,
};
use tokio::time::{Instant, timeout_at};

/// How long a replica waits at a skipped entry for the others. It exceeds the timeout of a round.
const SKIP_VERDICT_TIMEOUT: Duration = Duration::from_secs(7);

/// How long before its deadline a command is refused, at most.
const MAX_REFUSAL_MARGIN: Duration = Duration::from_millis(500);

impl Service {
    pub(crate) async fn follow_machine(
        self: &Arc<Self>,
        context: &RequestContext,
        mut request: FollowMachineRequest,
    ) -> Result<ResponseStream<FollowMachineResponse>> {
        let name = context.checkpoint_name(std::mem::take(&mut request.name))?;
        let query = request.query.take().unwrap_or_default();
        let selection = Selection::requested(context.remote.as_ref(), query, Mode::Raw)?;
        context.check_tombstones(&request.tombstones)?;
        let pod = match context.grant() {
            Some(grant) => format!("{grant}/{}", request.host),
            None => self.shared.identity().borrow().name.clone(),
        };
        let replica = ReplicaName { id: request.replica, pod, release: request.release.clone() };
        let spec = messages::spec(context, replica.clone(), selection.query.clone(), &request)?;

        let permit = self.subscriber_permit(context)?;
        failure::ensure_active(&self.shared)?;
        failure::ensure_not_moved(&self.shared)?;
        stored_position::check(&self.shared, spec.applied, request.stored.as_ref(), context.deadline).await?;

        // A block ends a start, so this member must not act on one that an administrator has just lifted.
        let machines = self.shared.handle().machines().borrow().clone();
        let is_blocked = machines.get(&name).is_some_and(|machine| {
            machine.roster().blocked_releases().any(|release| release == replica.release)
        });
        if is_blocked && !spec.is_started {
            consistency::read_point(&self.shared, None, context.deadline).await?;
        }

        let session = self.machines.open(&self.shared, name, spec);
        let follower = Follower::new(self.clone(), context.clone(), session, replica, selection, permit);
        let messages = futures::stream::try_unfold(follower, |mut follower| async move {
            let message = follower.next_message().await?;
            Ok(Some((message, follower)))
        });
        let slow = |_: &follow::Message| {
            let message = "the replica read nothing for a minute: open the stream again";
            failure::rejected(Reason::Interrupted.of(Resource::Subscription), message)
        };
        let paced = with_flow_control(messages, SLOW_READER_TIMEOUT, slow);
        Ok(Box::pin(paced.map(|message| message.map(|message| message.response))))
    }

    pub(crate) async fn report_replica(
        &self,
        context: &RequestContext,
        request: ReportReplicaRequest,
    ) -> Result<ReportReplicaResponse> {
        let session = self.find_session(context, request.name.clone(), request.replica)?;
        let skipped: Vec<Index> = request.skipped.iter().copied().map(Index).collect();
        if let Some(&last) = skipped.last() {
            session.with_view(|host, key, view| host.note_skips(key, &skipped, view));
            let skip_through = self.wait_for_skip_verdict(&session, last, context.deadline).await?;
            return Ok(ReportReplicaResponse { skip_through: skip_through.0, ..Default::default() });
        }
        let report = messages::report(&request)?;
        let answer = session.with_view(|host, key, view| host.report(key, &report, view));
        session.wake();
        self.machines.wake_coordinator();
        Ok(ReportReplicaResponse { continues: answer.continues, ..Default::default() })
    }

    async fn wait_for_skip_verdict(
        &self,
        session: &Session,
        index: Index,
        deadline: Instant,
    ) -> Result<Index> {
        let give_up_at = deadline.min(Instant::now() + SKIP_VERDICT_TIMEOUT);
        let mut machines = session.handle().machines();
        loop {
            machines.mark_unchanged();
            let is_impatient = Instant::now() >= give_up_at;
            let verdict =
                session.with_view(|host, key, view| host.skip_verdict(key, index, is_impatient, view));
            self.machines.wake_coordinator();
            if let Some(verdict) = verdict {
                session.wake();
                return verdict.map_err(|stop| messages::stopped(&stop, session.name()).into());
            }
            if let Ok(Err(_)) = timeout_at(give_up_at, machines.changed()).await {
                return Err(failure::stopping().into());
            }
        }
    }

    pub(crate) async fn sync_replica(
        &self,
        context: &RequestContext,
        request: SyncReplicaRequest,
    ) -> Result<SyncReplicaResponse> {
        let name = context.checkpoint_name(request.name)?;
        let _permit = self.read_permit(context)?;
        let (_, index) = consistency::read_point(&self.shared, None, context.deadline).await?;
        // Without a stream here, the replica reaches the index as soon as it has opened one at any member.
        if let Some(session) = self.machines.find(&name, request.replica) {
            session.note_read_point(index);
        }
        Ok(SyncReplicaResponse { index: index.0 })
    }

    pub(crate) async fn admit_command(
        &self,
        context: &RequestContext,
        request: AdmitCommandRequest,
    ) -> Result<AdmitCommandResponse> {
        let name = context.checkpoint_name(request.name)?;
        let command =
            Entry::new(Bytes::new(), &BTreeMap::new()).map_err(|error| invalid(error.to_string()))?;
        let command =
            command.with_tags(&request.r#type, &request.tags).map_err(|error| invalid(error.to_string()))?;
        let _permit = self.read_permit(context)?;
        failure::ensure_active(&self.shared)?;
        let mut machines = self.shared.handle().machines();
        // A busy client must get the refusal, which names the pod, before its own timeout.
        let margin = (context.deadline.saturating_duration_since(Instant::now()) / 4).min(MAX_REFUSAL_MARGIN);
        loop {
            let obstacle = obstacle(&machines.borrow_and_update(), &name, &command);
            let Some(obstacle) = obstacle else { return Ok(AdmitCommandResponse {}) };
            tokio::select! {
                changed = machines.changed() => changed.map_err(|_| failure::stopping())?,
                () = self.shared.stopped() => return Err(failure::stopping().into()),
                () = tokio::time::sleep_until(context.deadline - margin) => {
                    return Err(failure::rejected(Reason::Unavailable.of(Resource::Machine), obstacle).into());
                }
            }
        }
    }

    pub(crate) async fn list_machines(
        &self,
        context: &RequestContext,
        request: ListMachinesRequest,
    ) -> Result<ListMachinesResponse> {
        let (handle, _) =
            consistency::read_point(&self.shared, request.consistency, context.deadline).await?;
        let mut listed = describe_all(&handle);
        listed.machines.retain(|machine| context.may_see(&machine.name));
        Ok(listed)
    }

    pub(crate) async fn update_machine(
        &self,
        context: &RequestContext,
        request: UpdateMachineRequest,
    ) -> Result<UpdateMachineResponse> {
        let UpdateMachineRequest { name, mut query, tombstones, accept_release, clear_stops, unregister } =
            request;
        let name = context.checkpoint_name(name)?;
        if let Some((remote, query)) = context.remote.as_ref().zip(query.as_mut()) {
            remote.scope_query("update of a machine", query)?;
        }
        let change = Change {
            query: query.map(|query| convert::query(Some(query))).transpose()?,
            tombstones: tombstones.map(|tombstones| tombstones.categories),
            accept_release: Some(accept_release).filter(|release| !release.is_empty()),
            clear_stops,
        };
        context.check_tombstones(change.tombstones.as_deref().unwrap_or_default())?;
        let action = match (unregister, change == Change::default()) {
            (false, false) => MachineAction::Update(change),
            (true, true) => MachineAction::Unregister,
            (false, true) => return Err(invalid("say what to change in the machine")),
            (true, false) => return Err(invalid("`unregister` allows no other change")),
        };
        // A request for a name that does not exist must cost no slot.
        let (handle, _) = consistency::read_point(&self.shared, None, context.deadline).await?;
        if handle.machines().borrow().get(&name).is_none() {
            return Err(failure::rejection(&ApplyError::from(MachineError::NotFound(name)).into()).into());
        }
        self.execute(context, MachineOperation { name: name.clone(), action }.into()).await?;
        let mut machines = describe_all(&self.shared.handle()).machines.into_iter();
        Ok(UpdateMachineResponse { machine: machines.find(|machine| machine.name == name) })
    }

    fn find_session(&self, context: &RequestContext, name: String, replica: u64) -> Result<Session> {
        self.machines.find(&context.checkpoint_name(name)?, replica).ok_or_else(|| {
            let message =
                "this member has no stream of the replica: open it again, and report to the same member";
            failure::rejected(Reason::NotFound.of(Resource::Machine), message).into()
        })
    }
}

impl RequestContext {
    /// Fails unless the client may read these categories.
    fn check_tombstones(&self, categories: &[String]) -> Result<()> {
        let Some(remote) = &self.remote else { return Ok(()) };
        categories.iter().try_for_each(|category| remote.check_readable("machine", &format!("{category}:")))
    }

    fn may_save_checkpoints(&self) -> bool {
        self.remote
            .as_ref()
            .is_none_or(|remote| remote.principal.grant.allow.contains(&Permission::Checkpoint))
    }
}

/// Says why some replica would not apply this command; `None` if all would.
fn obstacle(machines: &Machines, name: &str, command: &Entry) -> Option<String> {
    let (machine, event_type) = (machines.get(name)?, command.event_type().unwrap_or_default());
    if let Some(ReplicaName { pod, release, .. }) = machine.roster().lacking(command) {
        return Some(format!(
            "the replica in {pod} runs the release {release}, whose query lacks this command of type {event_type:?}: retry \
             when the rollout has replaced it. A pod that must propose a new command before it is ready needs a release in \
             two steps, of which the first only applies the command"
        ));
    }
    (!machine.input().commands().matches(command)).then(|| {
        format!(
            "the machine's query lacks this command of type {event_type:?}, so no replica would apply it: add it with \
             `synod machine update`"
        )
    })
}
