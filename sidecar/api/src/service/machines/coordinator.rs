//! The task that brings the log's record of each machine in line with this member's replicas.

use super::hosts::Hosted;
use crate::service::Service;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use synod_log::MemberId;
use synod_log::machines::hosting::SilentMembers;
use synod_log::machines::{MachineAction, MachineOperation};
use synod_member::replica::driver::{Handle, StatusSummary};
use synod_member::transport::Context;
use synod_net::runtime::clock;
use tokio::time::{Instant, sleep};

/// The resolution of the hosts' timers, and the pause after a proposal has failed.
const TICK: Duration = Duration::from_millis(250);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// After a start, the replicas that the log lists for this member have this long to return. Until then they keep new commands waiting.
const RETURN_TIME: Duration = Duration::from_secs(5);

impl Service {
    /// Serves each log that this process has, one after another, until it stops.
    pub(crate) async fn coordinate_machines(self: Arc<Self>, context: Context) {
        let mut identity = self.shared.identity();
        loop {
            let (member, handle) = (identity.borrow_and_update().member, self.shared.handle());
            tokio::select! {
                biased;
                () = self.shared.stopped() => return,
                () = handle.stopped() => {}
                () = self.report_replicas(&handle, member) => {}
                () = self.watch_for_cut_off(&handle) => {}
                () = self.remove_silent_members(&context, &handle, member) => {}
            }
            drop(handle);
            // Another log has another identity. The sender lives as long as `shared`.
            drop(identity.changed().await);
        }
    }

    async fn report_replicas(&self, handle: &Handle, member: MemberId) {
        let (started, mut machines) = (Instant::now(), handle.machines());
        loop {
            let known = machines.borrow_and_update().clone();
            let with_own_replicas =
                known.all().iter().filter(|machine| machine.roster().members().any(|other| other == member));
            for machine in with_own_replicas.filter(|_| started.elapsed() >= RETURN_TIME) {
                self.machines.add(&self.shared, machine.name().to_owned());
            }
            let hosts = self.machines.all();
            let outcomes = join_all(hosts.iter().map(|hosted| self.propose_next_action(hosted))).await;
            self.machines.remove_unused();
            if outcomes.contains(&Some(false)) {
                sleep(TICK).await;
            } else if !outcomes.contains(&Some(true)) {
                // Without machines there is no timer to serve.
                let is_idle = hosts.is_empty() && known.all().is_empty();
                tokio::select! {
                    () = self.machines.changed.notified() => {}
                    Ok(()) = machines.changed(), if is_idle => {}
                    () = sleep(TICK), if !is_idle => {}
                }
            }
        }
    }

    /// Returns whether the action was applied; `None` if the host has none.
    async fn propose_next_action(&self, hosted: &Hosted) -> Option<bool> {
        let action = hosted.with_view(|host, view| host.next_action(view))?;
        let is_applied = self.propose_for_machine(&hosted.handle, &hosted.name, action).await;
        if is_applied {
            hosted.confirm();
        }
        Some(is_applied)
    }

    /// Returns whether the action was applied. Callers decide again from the state, so the cause of a failure does not matter to them.
    async fn propose_for_machine(&self, handle: &Handle, name: &str, action: MachineAction) -> bool {
        // The reserve of a full disk is for requests that free space.
        if self.shared.space().rejection_reason().is_some() || handle.summary().demotion.is_some() {
            return false;
        }
        let operation = MachineOperation { name: name.to_owned(), action };
        let deadline = Instant::now() + handle.extend(PROPOSAL_TIMEOUT);
        let outcome = handle.propose_and_wait(operation.into(), Some(deadline)).await;
        outcome.inspect_err(|error| tracing::debug!(%error, name, "cannot update a machine's record")).is_ok()
    }

    async fn watch_for_cut_off(&self, handle: &Handle) {
        let has_no_leader =
            |summary: &StatusSummary| summary.leader.is_none() || summary.broken_link.is_some();
        loop {
            self.machines.set_cut_off(false);
            if !handle.wait_for_lasting(has_no_leader).await {
                return;
            }
            self.machines.set_cut_off(true);
            if handle.watch_summary().wait_for(|summary| !has_no_leader(summary)).await.is_err() {
                return;
            }
        }
    }

    /// A member that is down cannot report that its replicas have gone, so the leader does.
    async fn remove_silent_members(&self, context: &Context, handle: &Handle, me: MemberId) {
        let (mut silent, mut machines) = (SilentMembers::default(), handle.machines());
        while let Ok(known) =
            machines.wait_for(|known| !known.all().is_empty()).await.map(|known| known.clone())
        {
            let (linked, leads) = (context.linked_members(), handle.summary().leads);
            let listed = known.all().iter().flat_map(|machine| machine.roster().members());
            let unlinked: BTreeSet<MemberId> =
                listed.filter(|member| leads && *member != me && !linked.contains(member)).collect();
            for member in silent.update(&unlinked, clock::now()) {
                for machine in known.all() {
                    if machine.roster().members().any(|listed| listed == member) {
                        let action = MachineAction::Report { member, groups: Vec::new(), events: Vec::new() };
                        self.propose_for_machine(handle, machine.name(), action).await;
                    }
                }
            }
            sleep(4 * TICK).await;
        }
    }
}
