//! A hostile tenant puts names that look like syntax into every string field of the API's descriptor.

use super::messages::{Api, Possessions, Shape, VARIANTS};
use super::*;
use crate::random_calls::Raw;
use crate::remote::SEPARATE;
use bytes::Bytes;
use prost_types::field_descriptor_proto::Type;
use serde_json::json;
use std::collections::BTreeSet;

/// Part of every name and payload of the victim, and of no hostile request.
const SECRET: &str = "s3cret";
/// Wildcards, separators, paths, and the quotes of the formats in which names appear. The hostile grant and its category are `t`.
const NAMES: [&str; 16] = [
    "",
    "*",
    ":*",
    "*:*",
    "t:*",
    "t:\0",
    "t:good:*",
    "good",
    "good:",
    "good:*",
    "good/",
    "good/*",
    "t/*",
    "t/../good/",
    "t/\"\\{}%2F",
    "t/\n",
];

impl Tenant {
    /// Sends encoded messages, and returns the first response.
    pub(super) async fn send_raw(&self, path: &str, messages: Vec<Bytes>) -> Outcome<Bytes> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        let request = self.request(futures::stream::iter(messages));
        let responses = grpc.streaming(request, path.parse().unwrap(), Raw).await.map_err(to_failure)?;
        Ok(responses.into_inner().message().await.map_err(to_failure)?.unwrap_or_default())
    }
}

fn string_fields<'a>(api: &'a Api, message: &str) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for field in &api.messages[message].field {
        match field.r#type() {
            Type::String => names.extend([field.name()]),
            Type::Message => names.extend(string_fields(api, field.type_name())),
            _ => {}
        }
    }
    names
}

fn secret_in(stream: &str) -> AppendRequest {
    let entry = NewEntry {
        payload: SECRET.into(),
        r#type: "job".into(),
        tags: vec![stream.into()],
        ..NewEntry::default()
    };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

/// The victim's entries, locks, schedules and consumers.
async fn describe_victim(good: &Tenant) -> String {
    let query =
        Some(Query { items: vec![QueryItem { categories: vec!["good".into()], ..Default::default() }] });
    let read: ReadResponse =
        good.call("Log/Read", ReadRequest { from: 1, query, ..Default::default() }).await.unwrap();
    let locks: ListLocksResponse = good.call("Locks/ListLocks", ()).await.unwrap();
    let schedules: ListSchedulesResponse = good.call("Schedules/ListSchedules", ()).await.unwrap();
    let consumers: ListConsumersResponse = good.call("Consumers/ListConsumers", ()).await.unwrap();
    let schedules = Vec::from_iter(schedules.schedules.into_iter().map(|schedule| schedule.config));
    let positions = Vec::from_iter(consumers.consumers.iter().map(|consumer| consumer.index));
    format!("{:?} {locks:?} {schedules:?} {positions:?}", read.entries)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn no_name_reaches_another_tenant() {
    let mut limited = grant("t", &[&SEPARATE[..], &["delete"]].concat());
    limited["categories"] = json!({"read": ["t"], "append": ["t"]});
    let mut lab = Lab::start(1, &[grant("good", &SEPARATE), limited]).await;
    let (good, hostile, api) = (lab.tenant("good", 0), lab.tenant("t", 0), Api::new());
    good.register(SECRET).await.unwrap();
    good.acquire(good.own(SECRET)).await.unwrap();
    good.put_schedule(good.own(SECRET), "@yearly", SECRET).await.unwrap();
    let last_index = good.append(secret_in(&format!("good:{SECRET}"))).await.unwrap().last_index;
    let before = describe_victim(&good).await;

    let own =
        [("tags", "t:1"), ("stream", "t:1"), ("category", "t"), ("types", "job"), ("receipts", "1-1-0")];
    let texts = own.map(|(field, text)| (field.to_owned(), text.to_owned())).into();
    let session = hostile.open_session().await.unwrap();
    let usual = Possessions { grant: "t".into(), last_index, session, texts, ..Possessions::default() };
    for (path, method) in api.rpcs.iter().filter(|(path, _)| path.starts_with("/synod.v1.")) {
        for field in string_fields(&api, method.input_type()) {
            for name in NAMES {
                let mut special = usual.clone();
                special.texts.insert(field.to_owned(), name.to_owned());
                let request = |variant, has: &Possessions| api.request(path, Shape::Valid, variant, has);
                let has_field = |variant: &u64| request(*variant, &special) != request(*variant, &usual);
                let variant = (0..VARIANTS).find(has_field).unwrap_or(0);
                let outcome = hostile.send_raw(path, request(variant, &special)).await;
                let what = format!("{path} with {field} = {name:?}: {outcome:?}");
                assert!(!what.contains(SECRET), "{what}");
                let is_crash =
                    |failure: Box<Failure>| matches!(failure.reason(), Reason::Internal | Reason::Transport);
                assert!(!outcome.is_err_and(is_crash), "{what}");
            }
        }
    }
    assert_eq!(describe_victim(&good).await, before);
    hostile::work(&good).await.unwrap();
    lab.assert_no_exit();
}

/// Here the tenant is an application that trusts the ids of its users.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn no_id_reaches_another_stream() {
    let lab = Lab::start(1, &[grant("app", &["read", "append", "delete"])]).await;
    let app = lab.tenant("app", 0);
    app.append(secret_in("chat:ada")).await.unwrap();
    let socket = format!("--socket={}", lab.members()[0].socket.display());
    for id in ["*", "**", "a*", "ada:*", "%2A", "?da"] {
        let stream = format!("chat:{id}");
        let read = ReadRequest { stream: Some(stream.clone()), ..Default::default() };
        let as_query = ReadRequest { query: Some(Query::of_stream(&stream)), ..Default::default() };
        let get = GetRowsRequest { table: "chat".into(), keys: vec![id.into()], consistency: None };
        let tombstone =
            NewEntry { tags: vec![stream.clone()], tombstone: Tombstone::Erase.into(), ..Default::default() };
        for (rpc, request) in [
            ("Log/Read", read.encode_to_vec()),
            ("Log/Read", as_query.encode_to_vec()),
            ("Tables/GetRows", get.encode_to_vec()),
            ("Log/Append", AppendRequest { entries: vec![tombstone], ..Default::default() }.encode_to_vec()),
        ] {
            let outcome = app.send_raw(&format!("/synod.v1.{rpc}"), vec![request.into()]).await;
            assert!(!format!("{outcome:?}").contains(SECRET), "{rpc} of {id}");
            assert_eq!(outcome.err().map(|failure| failure.reason()), (id == "*").then_some(Reason::Invalid));
        }
        for option in ["--stream", "--tag"] {
            let output = command(&["read", &socket, option, &stream]);
            assert!(!String::from_utf8_lossy(&output.stdout).contains(SECRET), "{option} {stream}");
            assert_eq!(stderr(&output).contains("--category chat"), id == "*");
        }
    }
    assert!(String::from_utf8_lossy(&command(&["read", &socket, "--category=chat"]).stdout).contains(SECRET));
}
