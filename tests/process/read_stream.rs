//! The stream that carries batches of reads. What a batch serves is tested with the reads themselves.

use crate::common::{Cluster, Member, TIMEOUT, until};
use rustix::process::Signal;
use synod_client::wire::channel;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

/// An open read stream.
pub(crate) struct ReadStream {
    requests: mpsc::UnboundedSender<ReadStreamRequest>,
    responses: Streaming<ReadStreamResponse>,
}

impl ReadStream {
    pub(crate) async fn open(log: &mut LogClient<Channel>, token: Option<&str>) -> ReadStream {
        let (requests, outgoing) = mpsc::unbounded_channel();
        let outgoing = UnboundedReceiverStream::new(outgoing);
        let request = match token {
            Some(token) => crate::remote::with_token(token, outgoing),
            None => Request::new(outgoing),
        };
        ReadStream { requests, responses: log.read_stream(request).await.unwrap().into_inner() }
    }

    async fn at(member: &Member) -> ReadStream {
        ReadStream::open(&mut LogClient::new(channel(&member.socket).unwrap()), None).await
    }

    pub(crate) fn send(&self, request: ReadStreamRequest) {
        self.requests.send(request).unwrap();
    }

    /// The next response, or the failure with which the stream ends.
    pub(crate) async fn next(&mut self) -> Result<ReadStreamResponse, Box<Failure>> {
        match tokio::time::timeout(TIMEOUT, self.responses.message()).await.unwrap() {
            Ok(response) => Ok(response.expect("the stream has ended without a failure")),
            Err(status) => Err(Failure::from_status(&status).unwrap_or_else(|| panic!("{status:?}")).into()),
        }
    }

    pub(crate) async fn exchange(&mut self, request: ReadStreamRequest) -> ReadStreamResponse {
        self.send(request);
        self.next().await.unwrap()
    }
}

pub(crate) fn batch_of(reads: impl IntoIterator<Item = ReadRequest>) -> ReadStreamRequest {
    ReadStreamRequest { reads: reads.into_iter().collect(), ..ReadStreamRequest::default() }
}

/// The pages of one batch, which must not fail as a whole.
pub(crate) async fn read_batch(
    log: &mut LogClient<Channel>,
    reads: impl IntoIterator<Item = ReadRequest>,
) -> Vec<ReadResponse> {
    let response = ReadStream::open(log, None).await.exchange(batch_of(reads)).await;
    assert_eq!(response.failure, None);
    response.pages
}

/// A linearizable load of the stream `s`.
pub(crate) fn load(request_id: u64) -> ReadStreamRequest {
    let read = ReadRequest { stream: Some("s".into()), ..ReadRequest::default() };
    ReadStreamRequest { request_id, ..batch_of([read]) }
}

/// A load that waits until the member has applied this index.
fn load_after(request_id: u64, at_least: u64) -> ReadStreamRequest {
    let kind = Some(consistency::Kind::Sequential(Sequential { at_least }));
    ReadStreamRequest { consistency: Some(Consistency { kind }), ..load(request_id) }
}

async fn append(member: &Member) {
    let entry = NewEntry { tags: vec!["s".into()], ..NewEntry::default() };
    let request = AppendRequest { entries: vec![entry], ..AppendRequest::default() };
    LogClient::new(channel(&member.socket).unwrap()).append(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_batch_takes_its_read_point_after_it_has_arrived() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let mut stream = ReadStream::at(&cluster.members[(leader + 1) % 3]).await;
    for count in 1..=20 {
        append(&cluster.members[leader]).await;
        assert_eq!(stream.exchange(load(1)).await.pages[0].entries.len(), count);
    }
    for other in [leader, (leader + 2) % 3] {
        cluster.members[other].kill();
    }
    let stale = stream.exchange(ReadStreamRequest { timeout_ms: 200, ..load(2) }).await;
    assert!(stale.pages.is_empty() && stale.failure.is_some(), "{stale:?}");
    // A batch that fails does not end the stream.
    assert_eq!(stream.exchange(load_after(3, 20)).await.pages[0].entries.len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_waits_delays_no_other_up_to_a_bound() {
    const MAX_PENDING: u64 = 16;
    let cluster = Cluster::start_formed(1).await;
    let mut stream = ReadStream::at(&cluster.members[0]).await;
    stream.send(load_after(1, 1));
    assert_eq!(stream.exchange(load(2)).await.request_id, 2);
    append(&cluster.members[0]).await;
    let waited = stream.next().await.unwrap();
    assert_eq!((waited.request_id, waited.pages[0].entries.len()), (1, 1));

    for id in 1..=MAX_PENDING {
        stream.send(ReadStreamRequest { timeout_ms: 500, ..load_after(id, 2) });
    }
    let first = stream.exchange(load(0)).await;
    assert!(first.request_id != 0 && first.failure.is_some(), "{first:?}");
    let mut served = Vec::new();
    for _ in 0..MAX_PENDING {
        served.extend(stream.next().await.unwrap().pages);
    }
    assert_eq!(served.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_with_too_many_fields_is_not_decoded() {
    let cluster = Cluster::start_formed(1).await;
    let mut stream = ReadStream::at(&cluster.members[0]).await;
    let query = Some(Query { items: vec![QueryItem::default(); 50_000] });
    stream.send(batch_of([ReadRequest { query, ..ReadRequest::default() }]));
    assert_eq!(stream.next().await.unwrap_err().kind(), Reason::TooLarge.of(Resource::Request));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_stream_ends_when_its_member_stops() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    let mut stream = ReadStream::at(member).await;
    member.signal(Signal::TERM);
    assert_eq!(stream.next().await.unwrap_err().kind(), Reason::Interrupted.of(Resource::Member));
    assert_eq!(member.end().0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sdk_sends_lone_loads_in_batches_across_a_restart_and_closes_its_idle_stream() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    append(member).await;
    let client = crate::streams::connect(member);
    client.stream("s").load().await.unwrap();
    member.kill();
    member.start();
    client.stream("s").load().await.unwrap();
    assert_eq!(member.metric(r#"synod_requests_total{method="Log.ReadStream (one batch)",reason="OK"}"#), 1);
    until("the stream is closed", || async {
        let open = member.metric("synod_requests_in_flight");
        if open == 0 { Ok(()) } else { Err(open) }
    })
    .await;
}
