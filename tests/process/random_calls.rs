//! Sends random messages to every request of the socket, based on its descriptor: values at their bounds,
//! omitted and repeated fields, and invalid bytes. Each request gets a response with a reason, and no other request
//! on the socket is affected.

use crate::common::{Cluster, TIMEOUT};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use hyper_util::rt::TokioIo;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{AppendStreamResponse, Failure, Outcome, ReadStreamResponse, Reason, TailRequest};
use tokio::net::UnixStream;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// How often each request is made.
const ROUNDS: usize = 150;
/// Largest number of messages that are sent and read on a stream.
const MAX_STREAM_MESSAGES: usize = 4;

/// Passes messages through as bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// A deterministic random number generator (xorshift).
struct Generator(u64);

impl Generator {
    fn next_u64(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// A number from 0 to `sides` - 1.
    fn below(&mut self, sides: usize) -> usize {
        usize::try_from(self.next_u64() % sides as u64).unwrap()
    }

    fn choose<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }
}

fn number(generator: &mut Generator) -> u64 {
    let any = generator.next_u64();
    generator.choose(&[
        0,
        1,
        1,
        2,
        3,
        7,
        100,
        4_096,
        4_097,
        1 << 20,
        u64::from(u32::MAX),
        1 << 63,
        u64::MAX,
        any,
    ])
}

fn text(generator: &mut Generator) -> Vec<u8> {
    let long = "x".repeat(generator.choose(&[1, 64, 65, 253, 254, 5_000]));
    let words = ["", "a", "billing", "gr\u{fc}n", "a\nb", "\u{0}", "\u{1f980}", "a/b", long.as_str()];
    generator.choose(&words).as_bytes().to_vec()
}

fn bytes(generator: &mut Generator) -> Vec<u8> {
    let length = match generator.below(60) {
        // Occasionally beyond the limit for an entry.
        0 => (1 << 20) + 1,
        _ => generator.choose(&[0, 1, 15, 16, 17, 32, 64, 65, 1_000]),
    };
    let filler = u8::try_from(generator.below(256)).unwrap();
    vec![filler; length]
}

/// Every message by its full name, with a leading dot as in descriptors.
struct Descriptors(HashMap<String, DescriptorProto>);

fn put_varint(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

fn put_field_key(field: &FieldDescriptorProto, wire: u64, into: &mut Vec<u8>) {
    put_varint(u64::try_from(field.number()).unwrap() << 3 | wire, into);
}

fn put_delimited(field: &FieldDescriptorProto, bytes: &[u8], into: &mut Vec<u8>) {
    put_field_key(field, 2, into);
    put_varint(bytes.len() as u64, into);
    into.extend(bytes);
}

/// A valid message of a kind that chance hardly ever produces. Random fields that follow it override its own.
fn valid_base(message: &str) -> Option<Vec<u8>> {
    use synod_proto::v1::*;
    let name = "a".to_owned();
    Some(match message.strip_prefix(".synod.v1.")? {
        "RenewLockRequest" => {
            RenewLockRequest { name: "held".into(), token: 1, ttl: None, value: None }.encode_to_vec()
        }
        "GetRowsRequest" => {
            GetRowsRequest { table: name.clone(), keys: vec![name], consistency: None }.encode_to_vec()
        }
        "CancelJobsRequest" => {
            CancelJobsRequest { queue: name, indexes: vec![1], all_dead: false, ..Default::default() }
                .encode_to_vec()
        }
        "RetryJobsRequest" => {
            RetryJobsRequest { queue: name, indexes: vec![1], all_dead: false, ..Default::default() }
                .encode_to_vec()
        }
        "UpdateMachineRequest" => {
            UpdateMachineRequest { name: "bank".into(), clear_stops: true, ..Default::default() }
                .encode_to_vec()
        }
        "FollowMachineRequest" => FollowMachineRequest {
            name,
            replica: 1,
            release: "one".into(),
            applied: Some(0),
            ..Default::default()
        }
        .encode_to_vec(),
        "ClaimRequest" => ClaimRequest { queues: vec![name], ..Default::default() }.encode_to_vec(),
        "PutScheduleRequest" => {
            let config =
                ScheduleConfig { cron: "@yearly".into(), entry: Some("x".into()), ..Default::default() };
            PutScheduleRequest { name, config: Some(config) }.encode_to_vec()
        }
        _ => return None,
    })
}

impl Descriptors {
    fn field(
        &self,
        field: &FieldDescriptorProto,
        generator: &mut Generator,
        depth: usize,
        into: &mut Vec<u8>,
    ) {
        match field.r#type() {
            Type::Message => {
                put_delimited(field, &self.message(field.type_name(), generator, depth + 1), into)
            }
            // The name in a save or a fetch: only the default one is certain to have a checkpoint.
            Type::String if (field.name(), field.number()) == ("name", 5) && generator.below(10) > 0 => {}
            // A random text is never a well-formed receipt.
            Type::String if field.name() == "receipts" && generator.below(10) > 0 => {
                put_delimited(field, b"1-1-1", into)
            }
            Type::String => {
                let mut value = text(generator);
                if generator.below(12) == 0 {
                    // Invalid UTF-8.
                    value.push(0xff);
                }
                put_delimited(field, &value, into);
            }
            Type::Bytes => put_delimited(field, &bytes(generator), into),
            Type::Fixed64 | Type::Sfixed64 | Type::Double => {
                put_field_key(field, 1, into);
                into.extend(number(generator).to_le_bytes());
            }
            Type::Fixed32 | Type::Sfixed32 | Type::Float => {
                put_field_key(field, 5, into);
                into.extend((number(generator) as u32).to_le_bytes());
            }
            _ => {
                put_field_key(field, 0, into);
                put_varint(number(generator), into);
            }
        }
    }

    fn message(&self, name: &str, generator: &mut Generator, depth: usize) -> Vec<u8> {
        let mut out = valid_base(name).filter(|_| generator.below(2) == 0).unwrap_or_default();
        let message = &self.0[name];
        if depth > 4 {
            return out;
        }
        let mut chosen = BTreeMap::new();
        // A message with many fields is hardly ever valid, so some have only their first one.
        let is_minimal = generator.below(4) == 0;
        for field in message.field.iter().take(if is_minimal { 1 } else { usize::MAX }) {
            // Of mutually exclusive fields mostly one, and occasionally several.
            if let Some(group) = field.oneof_index.filter(|_| !field.proto3_optional()) {
                let members = message.field.iter().filter(|f| f.oneof_index == Some(group)).count();
                let wanted = *chosen.entry(group).or_insert_with(|| generator.below(members + 1));
                let place = message.field.iter().filter(|f| f.oneof_index == Some(group));
                let place = place.take_while(|f| f.number() != field.number()).count();
                if place != wanted && generator.below(20) > 0 {
                    continue;
                }
            } else if !is_minimal && generator.below(2) == 0 {
                continue;
            }
            let count = match field.label() {
                Label::Repeated if generator.below(40) == 0 => 5_000,
                Label::Repeated => generator.choose(&[0, 1, 1, 2, 5]),
                // If a field is repeated, the last one counts.
                _ => 1 + usize::from(generator.below(30) == 0),
            };
            // Either many small ones, or few that try the limit on bytes.
            let before = out.len();
            for _ in 0..count {
                self.field(field, generator, depth, &mut out);
                if out.len() - before > 3 << 20 {
                    break;
                }
            }
        }
        match generator.below(25) {
            // An unknown field, a missing end, or additional bytes.
            0 => out.extend([0xf8, 0x7f, 0x01]),
            1 => out.truncate(generator.below(out.len() + 1)),
            2 => out.extend((0..generator.below(9)).map(|n| n as u8 ^ 0xa5)),
            _ => {}
        }
        out
    }
}

/// A method: its path, its request type, and whether it takes a stream.
#[derive(Clone, Debug)]
struct Method {
    path: PathAndQuery,
    request: String,
    takes_stream: bool,
}

/// Registers a message by its full name, and its nested messages, which include the pairs of a map.
fn register_message(name: String, message: &DescriptorProto, into: &mut HashMap<String, DescriptorProto>) {
    for nested in &message.nested_type {
        register_message(format!("{name}.{}", nested.name()), nested, into);
    }
    into.insert(name, message.clone());
}

fn load_descriptors() -> (Descriptors, Vec<Method>) {
    let files = FileDescriptorSet::decode(synod_proto::DESCRIPTORS).unwrap().file;
    let (mut messages, mut methods) = (HashMap::new(), Vec::new());
    for file in files {
        for message in &file.message_type {
            register_message(format!(".{}.{}", file.package(), message.name()), message, &mut messages);
        }
        for service in file.service.iter().filter(|_| file.package() == "synod.v1") {
            methods.extend(service.method.iter().map(|method| Method {
                path: format!("/synod.v1.{}/{}", service.name(), method.name()).parse().unwrap(),
                request: method.input_type().to_owned(),
                takes_stream: method.client_streaming(),
            }));
        }
    }
    (Descriptors(messages), methods)
}

/// A channel that counts its connections.
fn counting_channel(socket: &Path) -> (Channel, Arc<AtomicUsize>) {
    let connections = Arc::new(AtomicUsize::new(0));
    let (path, count) = (socket.to_owned(), connections.clone());
    let connect = tower::service_fn(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    (Endpoint::from_static("http://synod.socket").connect_with_connector_lazy(connect), connections)
}

/// Makes a request, and returns its responses until it ends or pauses. `Err` if it failed.
async fn call(
    channel: Channel,
    method: &Method,
    messages: Vec<Bytes>,
    timeout: Duration,
) -> Result<Vec<Bytes>, Status> {
    let mut grpc = tonic::client::Grpc::new(channel).max_decoding_message_size(16 << 20);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(futures::stream::iter(messages));
    request.set_timeout(timeout);
    let response = grpc.streaming(request, method.path.clone(), Raw).await?;
    let (mut status, mut taken) = (response.into_inner().take(MAX_STREAM_MESSAGES), Vec::new());
    // An endless stream pauses once it has sent everything.
    while let Ok(Some(response)) = tokio::time::timeout(Duration::from_millis(100), status.next()).await {
        taken.push(response?);
    }
    Ok(taken)
}

/// Whether the client's own timer ended the request, so that no response of the member arrived.
fn is_local(status: &Status) -> bool {
    let source = std::error::Error::source(status);
    std::iter::successors(source, |error| error.source()).any(|error| error.is::<tonic::TimeoutExpired>())
}

/// What is wrong with the error of a request; `None` if it is as it should be.
fn error_defect(method: &Method, status: &Status) -> Option<&'static str> {
    let Some(failure) = Failure::from_status(status) else { return Some("it has no details") };
    let is_append = method.path.path().ends_with("Log/Append");
    match failure.reason() {
        Reason::Unspecified => Some("it has no reason"),
        Reason::Internal | Reason::Damaged => Some("it is a fault of the member's"),
        _ if matches!(status.code(), Code::Internal | Code::Unknown | Code::Cancelled | Code::Ok) => {
            Some("its code tells nothing")
        }
        _ if is_append != (failure.outcome() != Outcome::Unspecified) => {
            Some("an append's outcome is misplaced")
        }
        _ => None,
    }
}

/// The reasons of the failed appends in one response of a stream.
fn streamed_failure_reasons(response: Bytes) -> Vec<&'static str> {
    let mut failures = Vec::new();
    let response = AppendStreamResponse::decode(response).unwrap();
    assert_eq!(response.outcomes.is_empty(), response.failure.is_some(), "{response:?}");
    failures.extend(response.failure);
    for outcome in response.outcomes {
        assert_ne!(outcome.appended.is_some(), outcome.failure.is_some(), "{outcome:?}");
        failures.extend(outcome.failure);
    }
    for failure in &failures {
        assert_ne!(failure.outcome(), Outcome::Unspecified, "{failure:?}");
        assert!(!matches!(failure.reason(), Reason::Unspecified | Reason::Internal), "{failure:?}");
    }
    failures.iter().map(|failure| failure.kind().word()).collect()
}

/// The reasons of the failures that the responses of a stream report.
fn failures_in_responses(method: &Method, responses: Vec<Bytes>) -> Vec<&'static str> {
    let responses = responses.into_iter();
    match method.path.path() {
        "/synod.v1.Log/AppendStream" => responses.flat_map(streamed_failure_reasons).collect(),
        "/synod.v1.Log/ReadStream" => {
            responses.filter_map(|batch| batch_failure_reason(method, batch)).collect()
        }
        _ => Vec::new(),
    }
}

fn batch_failure_reason(method: &Method, response: Bytes) -> Option<&'static str> {
    let response = ReadStreamResponse::decode(response).unwrap();
    assert_eq!(response.pages.is_empty(), response.failure.is_some(), "{response:?}");
    let failure = response.failure?;
    assert_eq!(error_defect(method, &failure.to_status()), None, "{failure:?}");
    Some(failure.kind().word())
}

/// Replaces the queues that random requests name, and often delete.
async fn create_queues(client: &synod_client::Client) {
    for name in ["a", "billing", "gr\u{fc}n", "\u{1f980}", "a/b"] {
        client.queue(name).delete().await.unwrap();
        client.queue(name).create(synod_client::Query::all()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn random_requests_fail_only_with_a_reason() {
    let seed = std::env::var("SYNOD_CALLS_SEED").map_or(0x5eed_0fca_1105_eed5, |seed| seed.parse().unwrap());
    println!("SYNOD_CALLS_SEED={seed}");
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let (descriptors, methods) = load_descriptors();
    let (channel, connections) = counting_channel(socket);
    let (other, others) = counting_channel(socket);
    // Provide something to read.
    let client = cluster.members[0].client();
    client.append("the first entry").await.unwrap();
    let _held = client.lock("held").acquire(crate::coordination::lasting("")).await.unwrap();
    crate::machine_commands::start_bank(&cluster.members[0], "bank", "v1").await.unwrap().close();
    let mut generator = Generator(seed);
    let (mut judged, mut local) = (0, 0);
    let mut reasons = BTreeSet::new();
    let mut done = BTreeSet::new();
    for round in 0..ROUNDS {
        if round % 15 == 0 {
            create_queues(&client).await;
        }
        // Provide something to fetch, also after a deletion.
        if client.checkpoints().list().await.unwrap().is_empty() {
            client.checkpoints().save(1, std::io::Cursor::new(b"state")).await.unwrap();
        }
        for method in &methods {
            let count = if method.takes_stream { generator.below(MAX_STREAM_MESSAGES + 1) } else { 1 };
            let messages: Vec<Bytes> =
                (0..count).map(|_| descriptors.message(&method.request, &mut generator, 0).into()).collect();
            let timeout = Duration::from_millis(generator.choose(&[20, 2_000, 2_000, 2_000, 2_000]));
            let printed = || -> Vec<BytesMut> {
                messages.iter().map(|message| message[..message.len().min(200)].into()).collect()
            };
            let calling = call(channel.clone(), method, messages.clone(), timeout);
            let outcome = tokio::time::timeout(TIMEOUT, calling).await;
            match outcome.unwrap_or_else(|_| panic!("{method:?} hangs: {:?}", printed())) {
                Ok(status) => {
                    done.insert(method.path.path());
                    reasons.extend(failures_in_responses(method, status));
                    judged += 1;
                }
                Err(status) if is_local(&status) => local += 1,
                Err(status) => {
                    judged += 1;
                    let fault = error_defect(method, &status);
                    assert_eq!(fault, None, "round {round}: {method:?} {:?}: {status:?}", printed());
                    reasons.insert(Failure::from_status(&status).unwrap().kind().word());
                }
            }
        }
        // Another client is not affected.
        let tail = LogClient::new(other.clone()).tail(TailRequest::default()).await;
        assert!(tail.is_ok(), "round {round}: {tail:?}");
    }
    assert_eq!((connections.load(Ordering::Relaxed), others.load(Ordering::Relaxed)), (1, 1));
    println!("reasons: {reasons:?}");
    assert!(local * 10 < judged, "{local} calls of {judged} ended before their answer");
    // The random messages were useful: every request succeeded at least once, and failed for many reasons.
    let silent = methods.iter().map(|method| method.path.path()).filter(|path| !done.contains(path));
    // Except for three: a random state never matches the announced one, a queue's options are hardly ever all valid, and a
    // report needs an open stream of its replica.
    let exceptions = ["Checkpoints/SaveCheckpoint", "Queues/CreateQueue", "Machines/ReportReplica"];
    let is_exception = |path: &&str| exceptions.iter().any(|name| path.ends_with(name));
    let silent: Vec<_> = silent.filter(|path| !is_exception(path)).collect();
    assert!(silent.is_empty(), "never carried out: {silent:?}");
    assert!(reasons.len() >= 12, "{reasons:?}");
}
