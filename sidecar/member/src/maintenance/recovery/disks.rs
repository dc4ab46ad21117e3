//! Reads the disks of survivors: this member's own, and those of others through the peers' port.

use crate::storage::{LogReader, StorageError, View};
use crate::transport::{Context, MAX_MESSAGE_BYTES, wire};
use std::sync::Arc;
use std::time::Duration;
use synod_log::Genesis;
use synod_paxos::{DurableState, MemberId, Slot, SlotRecord};
use synod_proto::peer::v1::peer_disk_client::PeerDiskClient;
use synod_proto::peer::v1::peer_disk_server::{PeerDisk, PeerDiskServer};
use synod_proto::peer::v1::{DiskHead, DiskPart, ReadDiskRequest};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Bytes of records, or of the snapshot, in one message.
const PART_BYTES: usize = 1 << 20;
/// Number of messages that wait for the network.
const MAX_QUEUED_PARTS: usize = 2;
/// Timeout for a survivor's next message. It is constant, because a survivor waits for no quorum and no sync.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns this member's disk with its records above the chosen prefix, a view of the others, and the slot through which
/// they are all intact: nothing up to it is needed from other survivors. Blocks.
pub(super) fn read_own_disk(reader: &LogReader) -> Result<(DurableState, View, Slot), StorageError> {
    let (mut state, view) = (reader.head()?, reader.view()?);
    let (mut intact_through, mut open) = (state.trim_through, Vec::new());
    for_each_part(&view, state.trim_through.next(), |records| {
        intact_through = extend_intact_prefix(&state, intact_through, &records);
        open.extend(records.into_iter().filter(|record| record.slot > state.chosen_through));
        true
    })?;
    state.records.extend(open.into_iter().map(|record| (record.slot, record)));
    Ok((state, view, intact_through))
}

/// Extends the prefix of intact chosen records of a disk, which ends at `through`, by its next records.
pub(super) fn extend_intact_prefix(disk: &DurableState, through: Slot, records: &[SlotRecord]) -> Slot {
    let is_intact =
        |record: &SlotRecord| disk.genesis.as_ref().is_some_and(|genesis| record.is_intact(genesis.cluster));
    let extends = |through: Slot, record: &SlotRecord| {
        record.slot == through.next() && record.slot <= disk.chosen_through && is_intact(record)
    };
    records
        .iter()
        .fold(through, |through, record| if extends(through, record) { record.slot } else { through })
}

/// Passes the records from a slot on to `each`, in parts, until it returns false. Blocks.
pub(super) fn for_each_part(
    view: &View,
    mut from: Slot,
    mut each: impl FnMut(Vec<SlotRecord>) -> bool,
) -> Result<(), StorageError> {
    loop {
        let (records, is_end) = view.read(from, PART_BYTES)?;
        let Some(last) = records.last().map(|record| record.slot) else { return Ok(()) };
        from = last.next();
        if !each(records) || is_end {
            return Ok(());
        }
    }
}

/// Fetches what another survivor has: its positions, and its records from a slot on.
pub(super) async fn fetch(
    context: &Context,
    member: MemberId,
    genesis: &Genesis,
    from: Slot,
) -> Result<DurableState, Status> {
    let between = context.between(member);
    let mut client =
        PeerDiskClient::new(context.channel(member).await?).max_decoding_message_size(2 * MAX_MESSAGE_BYTES);
    let late = |_| Status::deadline_exceeded("the request timed out");
    let opening = client.read(ReadDiskRequest { between, from: from.0 });
    let mut parts = tokio::time::timeout(PART_TIMEOUT, opening).await.map_err(late)??.into_inner();
    let malformed = |what: wire::Malformed| Status::data_loss(what.to_string());
    let mut disk = DurableState::empty(member);
    let mut snapshot = Vec::new();
    while let Some(part) = tokio::time::timeout(PART_TIMEOUT, parts.message()).await.map_err(late)?? {
        if let Some(head) = part.head {
            if head.genesis_digest != genesis.digest().0.as_slice() {
                return Err(Status::data_loss("it belongs to another cluster"));
            }
            disk.genesis = Some(genesis.clone());
            disk.promised = wire::ballot_from_wire(head.promised).map_err(malformed)?;
            disk.trim_through = wire::slot_from_wire(head.trim_through).map_err(malformed)?;
            disk.chosen_through = wire::slot_from_wire(head.chosen_through).map_err(malformed)?;
            disk.quarantined = Some(head.quarantined).filter(|why| !why.is_empty());
        }
        snapshot.extend_from_slice(&part.snapshot);
        disk.records.extend(
            wire::records_from_wire(part.records)
                .map_err(malformed)?
                .into_iter()
                .map(|record| (record.slot, record)),
        );
    }
    if disk.genesis.is_none() {
        return Err(Status::data_loss("it sent nothing"));
    }
    if !snapshot.is_empty() {
        disk.snapshots.insert(disk.trim_through, snapshot.into());
    }
    Ok(disk)
}

/// Serves this member's disk to another survivor.
#[derive(Clone)]
pub struct PeerDiskService {
    context: Context,
    /// One reader at a time.
    reads: Arc<Semaphore>,
}

impl PeerDiskService {
    /// The service, for a router.
    pub fn server(context: Context) -> PeerDiskServer<PeerDiskService> {
        PeerDiskServer::new(PeerDiskService { context, reads: Arc::new(Semaphore::new(1)) })
    }

    /// Checks the client. The disk is served only without a leader, since only a recovery from a lost quorum needs it.
    async fn authorize(&self, request: &Request<ReadDiskRequest>) -> Result<(), Status> {
        let (_, status) =
            self.context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        // A leader that is gone stays known until the election timeout.
        let is_reachable =
            |leader: &MemberId| *leader == status.member || self.context.linked_members().contains(leader);
        match status.leader.map(|ballot| ballot.member).filter(is_reachable) {
            Some(leader) => Err(Status::failed_precondition(format!(
                "{leader} leads the log: nothing has to be recovered"
            ))),
            None => Ok(()),
        }
    }
}

#[tonic::async_trait]
impl PeerDisk for PeerDiskService {
    type ReadStream = ReceiverStream<Result<DiskPart, Status>>;

    async fn read(&self, request: Request<ReadDiskRequest>) -> Result<Response<Self::ReadStream>, Status> {
        self.authorize(&request).await?;
        let from = wire::slot_from_wire(request.get_ref().from)
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let permit = self.reads.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Status::unavailable("this member is stopping"))?;
        let reader = self.context.shared.handle().reader();
        let (sender, parts) = mpsc::channel(MAX_QUEUED_PARTS);
        tokio::task::spawn_blocking(move || {
            // If the sender fails, the caller is gone.
            let sent = send_disk(&reader, from, |part| sender.blocking_send(Ok(part)).is_ok());
            if let Err(error) = sent {
                drop(sender.blocking_send(Err(Status::data_loss(error.to_string()))));
            }
            drop(permit);
        });
        Ok(Response::new(ReceiverStream::new(parts)))
    }
}

/// Sends the disk in parts, until `send` returns false. Blocks.
fn send_disk(reader: &LogReader, from: Slot, send: impl Fn(DiskPart) -> bool) -> Result<(), StorageError> {
    let mut state = reader.head()?;
    let digest = state.genesis.as_ref().map(|genesis| bytes::Bytes::copy_from_slice(&genesis.digest().0));
    let head = DiskHead {
        genesis_digest: digest.unwrap_or_default(),
        promised: Some(wire::ballot_to_wire(state.promised)),
        trim_through: state.trim_through.0,
        chosen_through: state.chosen_through.0,
        quarantined: state.quarantined.take().unwrap_or_default(),
    };
    if !send(DiskPart { head: Some(head), ..DiskPart::default() }) {
        return Ok(());
    }
    let mut snapshot = state.snapshots.remove(&state.trim_through).unwrap_or_default();
    while !snapshot.is_empty() {
        let piece = snapshot.split_to(PART_BYTES.min(snapshot.len()));
        if !send(DiskPart { snapshot: piece, ..DiskPart::default() }) {
            return Ok(());
        }
    }
    let from = from.max(state.trim_through.next());
    for_each_part(&reader.view()?, from, |records| {
        send(DiskPart { records: records.iter().map(wire::record_to_wire).collect(), ..DiskPart::default() })
    })
}
