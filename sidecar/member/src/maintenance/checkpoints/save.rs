//! Saves a state: to this disk, then to a quorum's disks, then in the log.

use super::file::{CheckpointWriter, FileId, WriteLock};
use super::store::PENDING_TIMEOUT;
use super::{CHUNK_BYTES, Checkpoints, Error, to_proto};
use crate::maintenance::file_store::transfer;
use crate::replica::driver::{ApplicationState, RequestError};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::grants::Share;
use synod_log::limits;
use synod_log::machines::{MachineAction, MachineOperation, Ticket};
use synod_log::membership::Configuration;
use synod_log::value::{Checkpoint, CheckpointOperation, Operation};
use synod_net::runtime::backoff::Backoff;
use synod_net::runtime::blocking::run_blocking;
use synod_paxos::status::MemberState;
use synod_paxos::{Consistency, Digest, Index, MemberId, Rejection};
use synod_proto::peer::v1::HoldCheckpointRequest;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// Pause between two attempts to make a member fetch a checkpoint: the first one, and the longest.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// Timeout for applying everything that was acknowledged before.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of the membership.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(500);
/// An upload that blocks another transfer is ended if it delivers fewer than `RATE_BYTES` in `RATE_WINDOW`.
const RATE_WINDOW: Duration = Duration::from_secs(5);
const RATE_BYTES: usize = 1 << 20;

/// Where a state is saved, and for whom.
#[derive(Clone, Debug)]
pub struct SaveTarget {
    /// The name of the checkpoints.
    pub name: String,
    /// The grant of a remote client.
    pub share: Option<Share>,
    /// Set if a replica was asked for this checkpoint.
    pub ticket: Option<Ticket>,
    /// The fingerprint of that replica's digest.
    pub fingerprint: Option<Digest>,
}

impl SaveTarget {
    fn operation(&self, checkpoint: Checkpoint) -> Operation {
        let name = self.name.clone();
        let operation = match self.ticket.clone() {
            Some(ticket) => {
                let action = MachineAction::Save { checkpoint, ticket, fingerprint: self.fingerprint };
                MachineOperation { name, action }.into()
            }
            None => Operation::Checkpoint(CheckpointOperation::Save { name, checkpoint }),
        };
        operation.with_grant(self.share.clone())
    }
}

/// A state that is being received.
pub struct Upload {
    checkpoints: Checkpoints,
    target: SaveTarget,
    /// The largest length that the grant's share of the disk allows.
    allowance: u64,
    index: Index,
    /// The checkpoint, if it was announced at the beginning.
    announced: Option<Checkpoint>,
    /// `None` if the complete state is already here, so that the received bytes are not needed.
    writer: Option<CheckpointWriter>,
    write_lock: Option<WriteLock>,
    /// Length of the state so far, in bytes.
    length: u64,
    /// Start of the current rate window, and the bytes received in it.
    window: (Instant, usize),
    _permit: OwnedSemaphorePermit,
}

impl Checkpoints {
    /// Checks whether a state at `index` may be saved, as far as this member knows.
    async fn check_index(&self, name: &str, index: Index, digest: Option<Digest>) -> Result<(), Error> {
        let ApplicationState { checkpoints, configuration, mut last_index, .. } = self.application().await?;
        if configuration.is_none() {
            return Err(Error::NotActive);
        }
        if index > last_index {
            last_index = self.caught_up().await?;
        }
        if index > last_index {
            return Err(Error::BeyondTail { tail: last_index });
        }
        let checkpoints = checkpoints.get(name);
        let is_named = checkpoints.iter().any(|named| named.index == index && Some(named.digest) == digest);
        if let Some(newest) = checkpoints.last()
            && index < newest.index
            && !is_named
        {
            return Err(Error::Superseded { newest: newest.index });
        }
        let removed = self.shared().handle().watch_history().borrow().manifest.last_changed;
        if index < removed && !is_named {
            return Err(Error::Compacted { first: removed.next() });
        }
        Ok(())
    }

    /// Fails if the log would reject the name, so that no member stores a state for it.
    async fn check_name(&self, target: &SaveTarget, index: Index) -> Result<(), Error> {
        let handle = self.0.shared.handle();
        let dry_run = || {
            let operation = target.operation(Checkpoint { index, length: 0, digest: Digest([0; 32]) });
            handle.inspect(move |system| system.no_op_outcome(&operation)?.err())
        };
        if dry_run().await?.flatten().is_none() {
            return Ok(());
        }
        // A name may just have been deleted through another member.
        self.caught_up().await?;
        dry_run().await?.flatten().map_or(Ok(()), |error| Err(RequestError::Rejected(error.into()).into()))
    }

    /// Fails if listing a state that is already here would use the reserve: it takes no file, but a slot.
    async fn check_space_to_list(&self, name: &str, checkpoint: Checkpoint) -> Result<(), Error> {
        if self.application().await?.checkpoints.get(name).contains(&checkpoint) {
            return Ok(());
        }
        let this = self.clone();
        run_blocking(move || if this.0.store.has(&checkpoint) { this.0.store.check_space(0) } else { Ok(()) })
            .await
    }

    /// The largest state that the client may save, of which `received` bytes are here. Like its rows in a table, a grant's
    /// checkpoints get a share of the space that everything else leaves free.
    async fn allowance(&self, target: &SaveTarget, received: u64) -> Result<u64, Error> {
        let Some(Share { grant, percent }) = &target.share else { return Ok(u64::MAX) };
        let (this, listed) = (self.clone(), self.application().await?.checkpoints);
        let free = run_blocking(move || this.0.store.free_bytes()).await;
        let names =
            listed.holds().filter(|(name, owner, _)| owner.as_ref() == Some(grant) || *name == target.name);
        let own: u64 =
            names.flat_map(|(name, ..)| listed.get(name)).map(|checkpoint| checkpoint.length).sum();
        let dropped = listed
            .get(&target.name)
            .iter()
            .nth_back(limits::CHECKPOINTS - 1)
            .map_or(0, |oldest| oldest.length);
        Ok((free.saturating_add(own + received) / 100 * u64::from(*percent)).saturating_sub(own - dropped))
    }

    /// Drops abandoned uploads and the name's older checkpoints if there is no room for two more. Otherwise they could keep
    /// every new one out, while the newest holds back retention.
    async fn make_room(&self, target: &SaveTarget, announced: Option<Checkpoint>) -> Result<(), Error> {
        let (this, listed) = (self.clone(), self.application().await?.checkpoints);
        let (listed, allowance) = (listed.get(&target.name), self.allowance(target, 0).await?);
        let expected = announced.or(listed.last().copied()).map_or(0, |checkpoint| checkpoint.length);
        let is_short = run_blocking(move || {
            let is_short = expected > allowance.min(this.0.store.free_bytes()) / 2;
            this.0.store.drop_abandoned_parts(announced, is_short);
            is_short
        });
        if is_short.await && listed.len() > 1 {
            let operation = Operation::Checkpoint(CheckpointOperation::Prune { name: target.name.clone() });
            let handle = self.0.shared.handle();
            handle
                .propose_and_wait(operation, Some(Instant::now() + handle.extend(CATCH_UP_TIMEOUT)))
                .await?;
        }
        Ok(())
    }

    /// Returns the last index once this member has applied everything that was acknowledged before: an append
    /// through this member may be acknowledged earlier than that, and a member that has just started may have
    /// forgotten what it had applied.
    async fn caught_up(&self) -> Result<Index, Error> {
        let handle = self.0.shared.handle();
        match handle
            .read_point(Consistency::Linearizable, Instant::now() + handle.extend(CATCH_UP_TIMEOUT))
            .await
        {
            Ok(last) => Ok(last),
            Err(error) => match handle.status().await?.status.state {
                MemberState::Joining | MemberState::Recovering => Err(Error::Behind),
                _ => Err(error.into()),
            },
        }
    }

    /// Begins to receive a state. `announced` is its checkpoint at `index`, if known; `offset` is the number of
    /// its bytes that are already here.
    ///
    /// # Errors
    /// If the state could not be saved; nothing is kept.
    pub async fn begin(
        &self,
        target: SaveTarget,
        index: Index,
        announced: Option<Checkpoint>,
        offset: u64,
    ) -> Result<Upload, Error> {
        let permit = self.0.saves.clone().try_acquire_owned().map_err(|_| Error::Busy)?;
        self.check_index(&target.name, index, announced.map(|announced| announced.digest)).await?;
        self.check_name(&target, index).await?;
        self.make_room(&target, announced).await?;
        let allowance =
            self.allowance(&target, announced.map_or(0, |announced| self.received_bytes(&announced))).await?;
        let mut upload = Upload {
            checkpoints: self.clone(),
            target,
            allowance,
            index,
            announced,
            writer: None,
            write_lock: None,
            length: offset,
            window: (Instant::now(), 0),
            _permit: permit,
        };
        let this = self.clone();
        let Some(announced) = announced else {
            if offset != 0 {
                return Err(Error::Offset { received: 0 });
            }
            upload.writer = Some(run_blocking(move || this.0.store.begin()).await?);
            return Ok(upload);
        };
        self.check_space_to_list(&upload.target.name, announced).await?;
        let write_lock = self.0.store.lock_for_write(FileId::of(&announced)).await;
        upload.write_lock = Some(write_lock.clone());
        let writer = run_blocking(move || {
            let store = &this.0.store;
            if this.open_reader(&announced).map_err(|error| store.failed(error))?.is_some() {
                return Ok(None);
            }
            // Check the offset before asking for disk space: a wrong offset could imply any length.
            match store.received_bytes(&announced) {
                received if received != offset => Err(Error::Offset { received }),
                _ if announced.length > allowance => Err(Error::ShareFull { allowance }),
                _ => store.resume(&announced, write_lock).map(Some),
            }
        });
        upload.writer = writer.await?;
        // The wait for the file does not count against the client.
        upload.window.0 = Instant::now();
        match upload.writer.as_ref().map(CheckpointWriter::length) {
            Some(received) if received != offset => Err(Error::Offset { received }),
            _ => Ok(upload),
        }
    }

    /// Handles a peer's request to store a copy of a checkpoint. Returns when it is durable.
    pub(crate) async fn hold(&self, name: &str, checkpoint: Checkpoint, from: MemberId) -> Result<(), Error> {
        let named = self.application().await?.checkpoints;
        if let Some(newest) = named.get(name).last()
            && checkpoint.index < newest.index
            && !named.get(name).contains(&checkpoint)
        {
            return Err(Error::Superseded { newest: newest.index });
        }
        self.check_space_to_list(name, checkpoint).await?;
        self.0.store.mark_expected(name, &checkpoint);
        self.ensure_local(checkpoint, Some(from)).await
    }

    /// Makes `member` fetch a checkpoint that is here, retrying until it has.
    async fn replicate_to(&self, name: &str, checkpoint: Checkpoint, member: MemberId) -> MemberId {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut logged_error = None;
        loop {
            let replicating = async {
                let request = HoldCheckpointRequest {
                    between: self.0.context.between(member),
                    checkpoint: Some(to_proto(&checkpoint)),
                    name: name.to_owned(),
                };
                transfer::connect(&self.0.context, member).await?.hold_checkpoint(request).await
            };
            match replicating.await {
                Ok(_) => return member,
                Err(status) => {
                    let why = status.message().to_owned();
                    if logged_error.as_ref() != Some(&why) {
                        tracing::info!(%member, why, index = checkpoint.index.0, "a member does not have the checkpoint yet");
                        logged_error = Some(why);
                    }
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Waits until a quorum of the newest configuration has the checkpoint on
    /// disk, and returns that configuration.
    async fn replicate(
        &self,
        name: &str,
        checkpoint: Checkpoint,
        holders: &mut BTreeSet<MemberId>,
    ) -> Result<Configuration, Error> {
        let mut replicating = FuturesUnordered::new();
        let (mut requested, mut since) = (BTreeSet::new(), Instant::now());
        let shared = self.0.shared.clone();
        loop {
            // Stop replicating if a newer checkpoint has superseded this one in the meantime.
            self.check_index(name, checkpoint.index, Some(checkpoint.digest)).await?;
            let configuration = self.application().await?.configuration.ok_or(Error::NotActive)?;
            if configuration.has_quorum(holders) {
                return Ok(configuration);
            }
            // While no quorum has space for it, holders must be asked again, or their copies expire.
            self.0.store.mark_expected(name, &checkpoint);
            if since.elapsed() > PENDING_TIMEOUT / 2 {
                since = Instant::now();
                let before = std::mem::replace(holders, BTreeSet::from([self.me()]));
                requested.retain(|member| !before.contains(member));
            }
            // Learners are included: they may become voters soon.
            for member in configuration.members.keys().filter(|member| !holders.contains(member)) {
                if requested.insert(*member) {
                    replicating.push(self.replicate_to(name, checkpoint, *member));
                }
            }
            tokio::select! {
                Some(member) = replicating.next() => drop(holders.insert(member)),
                () = tokio::time::sleep(MEMBERSHIP_INTERVAL) => {}
                () = shared.stopped() => return Err(Error::Stopping),
            }
        }
    }

    /// Appends the entry that names the checkpoint, unless the log names it already.
    async fn commit_to_log(&self, target: &SaveTarget, checkpoint: Checkpoint) -> Result<(), Error> {
        if self.application().await?.checkpoints.get(&target.name).contains(&checkpoint) {
            return Ok(());
        }
        let handle = self.0.shared.handle();
        tokio::select! {
            named = handle.propose_and_wait(target.operation(checkpoint), None) => named?,
            () = self.0.shared.stopped() => return Err(RequestError::Rejected(Rejection::OutcomeUnknown).into()),
        };
        Ok(())
    }

    /// Called when the state is on this disk: replicates it to a quorum, then lets the log name it.
    async fn publish(&self, target: &SaveTarget, checkpoint: Checkpoint) -> Result<(), Error> {
        let mut holders = BTreeSet::from([self.me()]);
        let counted = self.replicate(&target.name, checkpoint, &mut holders).await?;
        self.commit_to_log(target, checkpoint).await?;
        // If the membership changed in the meantime, a quorum of the new configuration must have the state.
        match self.replicate(&target.name, checkpoint, &mut holders).await {
            Ok(now) if now.version == counted.version => {}
            Ok(now) => {
                tracing::info!(version = now.version, "the members changed while a checkpoint was saved");
            }
            // The log named it, and has named newer ones since.
            Err(Error::Superseded { .. }) => {}
            Err(error) => return Err(error),
        }
        self.0.metrics.checkpoints_saved.inc();
        self.0.wake.notify_one();
        Ok(())
    }
}

impl Upload {
    /// Counts `bytes` that the client has sent.
    ///
    /// # Errors
    /// [`Error::TooSlow`] if the upload trickles while another transfer waits for the same file, or while no
    /// further upload is admitted. The part that was saved can be resumed.
    pub fn check_rate(&mut self, bytes: usize) -> Result<(), Error> {
        let (began, received) = (self.window.0, self.window.1 + bytes);
        self.window = if received >= RATE_BYTES { (Instant::now(), 0) } else { (began, received) };
        if self.window.0.elapsed() < RATE_WINDOW {
            return Ok(());
        }
        let inner = &self.checkpoints.0;
        let has_waiter =
            self.announced.is_some_and(|announced| inner.store.has_waiter(&FileId::of(&announced)));
        if has_waiter || inner.saves.available_permits() == 0 { Err(Error::TooSlow) } else { Ok(()) }
    }

    /// Appends the next bytes, and waits for the disk.
    ///
    /// # Errors
    /// If the bytes cannot be saved. Except after [`Error::Full`], the part that was saved before can be
    /// resumed.
    pub async fn push(&mut self, bytes: Bytes) -> Result<(), Error> {
        debug_assert!(bytes.len() <= CHUNK_BYTES, "the server checks a chunk's length");
        self.length += bytes.len() as u64;
        if let Some(writer) = self.writer.take() {
            if self.length > self.allowance {
                run_blocking(move || writer.discard()).await;
                return Err(Error::ShareFull { allowance: self.allowance });
            }
            if self.announced.is_some_and(|announced| self.length > announced.length) {
                run_blocking(move || writer.discard()).await;
                return Err(Error::Mismatch);
            }
            let checkpoints = self.checkpoints.clone();
            self.writer = Some(run_blocking(move || checkpoints.0.store.push(writer, &bytes)).await?);
        }
        Ok(())
    }

    /// Called when all bytes were received: `length` of them, with this digest if the caller knows it.
    /// Returns when a quorum has the state and the log names it.
    ///
    /// # Errors
    /// If the state is not the announced one, or the disk fails, none of it is kept. Otherwise it stays on
    /// disk, and saving it again sends no byte twice.
    pub async fn finish(mut self, length: u64, digest: Option<Digest>) -> Result<Checkpoint, Error> {
        let announced = self.announced;
        let fits = |checkpoint: &Checkpoint| {
            checkpoint.length == length
                && digest.is_none_or(|digest| digest == checkpoint.digest)
                && announced.is_none_or(|announced| announced == *checkpoint)
        };
        let checkpoint = match self.writer.take() {
            None => announced.ok_or(Error::Unknown)?,
            Some(writer) => {
                let checkpoint =
                    Checkpoint { index: self.index, length: writer.length(), digest: writer.digest() };
                if !fits(&checkpoint) {
                    run_blocking(move || writer.discard()).await;
                    return Err(Error::Mismatch);
                }
                if self.write_lock.is_none() {
                    self.write_lock =
                        Some(self.checkpoints.0.store.lock_for_write(FileId::of(&checkpoint)).await);
                }
                let checkpoints = self.checkpoints.clone();
                run_blocking(move || checkpoints.0.store.commit(writer, &checkpoint)).await?;
                checkpoint
            }
        };
        if !fits(&checkpoint) {
            return Err(Error::Mismatch);
        }
        self.checkpoints.0.store.mark_expected(&self.target.name, &checkpoint);
        // Peers may be pulling it from here, and other callers may be saving the same state.
        self.write_lock = None;
        self.checkpoints.publish(&self.target, checkpoint).await?;
        Ok(checkpoint)
    }
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upload")
            .field("index", &self.index)
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}
