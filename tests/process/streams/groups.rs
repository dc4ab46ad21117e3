//! Groups of appends, as they are on the wire.

use crate::common::{Cluster, Member};
use synod_proto::ErrorKind;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::*;
use tonic::transport::Channel;

pub(crate) async fn connect(member: &Member) -> LogClient<Channel> {
    LogClient::connect(format!("unix://{}", member.socket.display())).await.unwrap()
}

pub(super) fn event(tags: &[&str]) -> AppendRequest {
    let tags = tags.iter().map(|tag| (*tag).into()).collect();
    let entry = NewEntry { payload: "secret".into(), r#type: "paid".into(), tags, ..NewEntry::default() };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

pub(super) fn at_version(tag: &str, version: u64) -> AppendRequest {
    AppendRequest {
        conditions: vec![Condition { stream: tag.into(), version: Some(version), ..Condition::default() }],
        ..event(&[tag])
    }
}

async fn send(
    log: &mut LogClient<Channel>,
    group: Vec<AppendRequest>,
    timeout_ms: u32,
) -> AppendStreamResponse {
    let request = AppendStreamRequest::new(1, timeout_ms, group);
    let mut responses = log.append_stream(tokio_stream::iter([request])).await.unwrap().into_inner();
    responses.message().await.unwrap().unwrap()
}

pub(super) async fn append_group(
    log: &mut LogClient<Channel>,
    group: Vec<AppendRequest>,
) -> Vec<AppendOutcome> {
    let response = send(log, group, 0).await;
    assert_eq!(response.failure, None);
    response.outcomes
}

/// The index and whether it is a duplicate, or the reason of the failure.
pub(super) fn summary(outcome: &AppendOutcome) -> Result<(u64, bool), ErrorKind> {
    match &outcome.failure {
        Some(failure) => Err(failure.kind()),
        None => Ok(outcome.appended.map(|appended| (appended.last_index, appended.duplicate)).unwrap()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_append_of_a_group_has_its_own_outcome() {
    let cluster = Cluster::start_formed(3).await;
    let mut log = connect(&cluster.members[(cluster.leader().await + 1) % 3]).await;
    let identity = Some(Identity::Key(IdempotencyKey { key: "key".into(), minted_at: None }));
    let keyed = AppendRequest { identity, ..event(&["b:1"]) };
    let group =
        vec![at_version("a:1", 0), event(&["a:*"]), at_version("a:1", 0), keyed.clone(), keyed, event(&[])];
    let outcomes = Vec::from_iter(append_group(&mut log, group).await.iter().map(summary));
    let expected = [
        Ok((1, false)),
        Err(Reason::Invalid.into()),
        Err(Reason::ConditionFailed.into()),
        Ok((2, false)),
        Ok((2, true)),
        Ok((3, false)),
    ];
    assert_eq!(outcomes, expected);

    let too_large = send(&mut log, vec![event(&[]); 257], 0).await;
    assert!(
        matches!(&too_large.failure, Some(failure) if failure.kind() == Reason::TooLarge.of(Resource::Request)),
        "{too_large:?}"
    );
    assert_eq!(log.tail(TailRequest::default()).await.unwrap().get_ref().last_index, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_ends_every_append_of_a_group() {
    let mut cluster = Cluster::start_formed(3).await;
    let mut log = connect(&cluster.members[0]).await;
    append_group(&mut log, vec![event(&["a:1"])]).await;
    cluster.members[1..].iter_mut().for_each(Member::kill);
    let response = send(&mut log, vec![event(&["a:*"]), event(&[]), at_version("a:1", 1)], 200).await;
    let outcomes = response.outcomes;
    assert_eq!(summary(&outcomes[0]), Err(Reason::Invalid.into()));
    assert_eq!(outcomes.iter().filter(|outcome| outcome.failure.is_some()).count(), 3, "{outcomes:?}");
}
