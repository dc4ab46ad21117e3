//! The outgoing side to one peer: three bounded queues, one for each stream.

use super::wire;
use crate::replica::driver;
use crate::space::{Space, SpaceLevel};
use parking_lot::Mutex;
use prost::Message as _;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use synod_paxos::messages::{Lane, Outgoing};
use synod_proto::peer::v1::{Envelope, PeerFrame, peer_frame::Frame};
use tokio::sync::mpsc;

/// Largest size of one queue, in bytes: each frame counts with its encoding and its own size. Further messages are dropped,
/// and the core sends them again.
const QUEUE_BYTES: usize = 16 << 20;

/// Statistics of the outgoing queues of all links.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Messages that were dropped because a queue was full.
    dropped: AtomicU64,
    /// Bytes in each queue.
    waiting: Mutex<Vec<Weak<AtomicUsize>>>,
}

impl Outbox {
    /// Number of messages that were dropped because a queue was full.
    pub fn dropped_messages(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Bytes in the fullest queue, and the limit of each.
    pub fn fullest_queue_usage(&self) -> (usize, usize) {
        let queues = self.waiting.lock();
        let bytes = queues.iter().filter_map(Weak::upgrade).map(|queue| queue.load(Ordering::Relaxed));
        (bytes.max().unwrap_or(0), QUEUE_BYTES)
    }

    fn count(&self, queue: &Arc<AtomicUsize>) {
        let mut queues = self.waiting.lock();
        // Drop the queues of links that have ended.
        queues.retain(|queue| queue.strong_count() > 0);
        queues.push(Arc::downgrade(queue));
    }
}

/// The receiving end of a queue: the frames of one stream.
#[derive(Debug)]
pub(super) struct Frames {
    queue: mpsc::UnboundedReceiver<(PeerFrame, usize)>,
    waiting: Arc<AtomicUsize>,
}

impl Frames {
    /// The next frame; `None` once the link is gone.
    pub(super) async fn next(&mut self) -> Option<PeerFrame> {
        let (frame, size) = self.queue.recv().await?;
        self.waiting.fetch_sub(size, Ordering::Relaxed);
        Some(frame)
    }
}

#[derive(Clone, Debug)]
struct FrameSender {
    frames: mpsc::UnboundedSender<(PeerFrame, usize)>,
    waiting: Arc<AtomicUsize>,
}

impl FrameSender {
    fn new(outbox: &Outbox) -> (FrameSender, Frames) {
        let (frames, queue) = mpsc::unbounded_channel();
        let waiting = Arc::new(AtomicUsize::new(0));
        outbox.count(&waiting);
        (FrameSender { frames, waiting: waiting.clone() }, Frames { queue, waiting })
    }

    /// Returns `false` if the frame was dropped because the queue is full or its stream is gone.
    fn send(&self, frame: PeerFrame) -> bool {
        let size = frame.encoded_len() + size_of::<PeerFrame>();
        if self.waiting.fetch_add(size, Ordering::Relaxed) > QUEUE_BYTES {
            self.waiting.fetch_sub(size, Ordering::Relaxed);
            return false;
        }
        self.frames.send((frame, size)).is_ok()
    }
}

/// An established connection to a peer, after the greetings.
#[derive(Debug)]
pub(super) struct Link {
    id: u64,
    control: FrameSender,
    data: FrameSender,
    bulk: FrameSender,
    outbox: Arc<Outbox>,
    space: Space,
}

/// The receiving ends of a link's queues.
pub(super) struct Lanes {
    pub(super) control: Frames,
    pub(super) data: Frames,
    pub(super) bulk: Frames,
}

impl Link {
    pub(super) fn new(id: u64, outbox: Arc<Outbox>, space: Space) -> (Link, Lanes) {
        let (control, control_frames) = FrameSender::new(&outbox);
        let (data, data_frames) = FrameSender::new(&outbox);
        let (bulk, bulk_frames) = FrameSender::new(&outbox);
        let lanes = Lanes { control: control_frames, data: data_frames, bulk: bulk_frames };
        (Link { id, control, data, bulk, outbox, space }, lanes)
    }
}

impl driver::Link for Link {
    fn id(&self) -> u64 {
        self.id
    }

    /// Queues the message on its lane.
    fn send(&self, message: &Outgoing) {
        let queue = match message.message().lane() {
            Lane::Control => &self.control,
            Lane::Data => &self.data,
            Lane::Bulk => &self.bulk,
        };
        let disk_full = self.space.level() >= SpaceLevel::Full;
        let envelope = Envelope { disk_full, ..wire::encode(message) };
        if !queue.send(PeerFrame { frame: Some(Frame::Envelope(envelope)) }) {
            self.outbox.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn fullest_queue_is_reported_until_its_link_ends() {
        let outbox = Outbox::default();
        let (queue, mut frames) = FrameSender::new(&outbox);
        let (other, _frames) = FrameSender::new(&outbox);
        let envelope = Envelope { from: 1, ..Envelope::default() };
        let frame = PeerFrame { frame: Some(Frame::Envelope(envelope)) };
        let size = frame.encoded_len() + size_of::<PeerFrame>();
        assert!(size > 0 && queue.send(frame.clone()) && queue.send(frame.clone()) && other.send(frame));
        assert_eq!(outbox.fullest_queue_usage(), (2 * size, QUEUE_BYTES));
        frames.next().await;
        assert_eq!(outbox.fullest_queue_usage().0, size);
        drop((queue, frames, other, _frames));
        assert_eq!(outbox.fullest_queue_usage().0, 0);
    }
}
