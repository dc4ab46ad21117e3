//! The JSON form of messages.

use prost::Message;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use synod_proto::json::{self, Cardinality, Encoded, Field, Kind, Parser, Shape};
use synod_proto::v1::{AppendRequest, Entry, JobInfo, JobState, NewEntry, PeerStatus};

/// A value of a field that is not its default.
fn example(field: &Field) -> Value {
    let value = match &field.kind {
        Kind::Bool => json!(true),
        Kind::Unsigned(max) => json!(max),
        Kind::Double | Kind::Duration => json!(1.5),
        Kind::Id(_) | Kind::Hex => json!("f123456789abcdef"),
        Kind::Text | Kind::Content => json!("gr\u{fc}n\n"),
        Kind::Uuid => json!("00000000-0000-4000-8000-000000000001"),
        Kind::Enum(values) => json!(values.last().unwrap().1),
        Kind::Timestamp => json!("2030-01-31T12:00:00.000001Z"),
        Kind::Message(shape) => json!(Encoded { shape, bytes: &[] }),
    };
    match field.cardinality {
        Cardinality::Single => value,
        Cardinality::List => json!([value, value]),
        Cardinality::Map => json!({"": value, "a": value}),
    }
}

/// In between, the library decodes the message and encodes it again.
#[test]
fn every_field_of_every_message_round_trips() {
    let messages = json::descriptors().all_messages();
    for message in messages.filter(|message| message.package_name().starts_with("synod.")) {
        let shape = Shape::named(message.full_name());
        let mut names = BTreeSet::new();
        for field in &shape.fields {
            let name = field.descriptor.full_name();
            assert!(
                field.names().all(|name| names.insert(name)),
                "another field has the JSON name of {name}"
            );
            let mut parser = Parser::new(shape);
            parser.merge_value(&json!({&field.name: example(field)})).expect(name);
            let bytes =
                &DynamicMessage::decode(message.clone(), parser.finish()).expect(name).encode_to_vec();
            assert_eq!(json!(Encoded { shape, bytes })[&field.name], example(field), "{name}");
        }
    }
}

#[test]
fn values_are_readable() {
    let entry = Entry {
        index: 7,
        payload: vec![255, 0].into(),
        time: Some(synod_proto::timestamp(1)),
        ..Entry::default()
    };
    let job = JobInfo { entry: Some(entry), state: JobState::Dead.into(), ..JobInfo::default() };
    let entry = json!({"index": 7, "base64": "/wA=", "time": "1970-01-01T00:00:00.000001Z"});
    let printed = json!({"entry": entry, "state": "dead", "attempts": 0, "error": "", "worker": ""});
    assert_eq!(json::to_value(&job), printed);
    assert_eq!(json::from_slice::<JobInfo>(printed.to_string().as_bytes()).unwrap(), job);
    assert_eq!(json::to_value(&NewEntry::default()), json!({"text": ""}));

    let lag = Some(synod_proto::duration(std::time::Duration::from_secs(2)));
    let peer = json::to_value(&PeerStatus { member: 255, lag, ..PeerStatus::default() });
    assert_eq!(json!([peer["member"], peer["lag_ms"]]), json!(["00000000000000ff", 2_000]));
}

#[test]
fn error_names_the_field() {
    for (text, expected) in [
        (r#"{"entries": [{"tag": "a"}]}"#, "unknown field `tag`"),
        (r#"{"entries": [{"tags": "a"}]}"#, "tags to be a list"),
        (r#"{"entries": [{"tags": [["a"]]}]}"#, "tags to be a string"),
        (r#"{"entries": [{"text": "", "base64": ""}]}"#, "text or base64 is given twice"),
        (r#"{"entries": [{"headers": {"a": "", "a": ""}}]}"#, "`a` is given twice in headers"),
        (r#"{"entries": [{"tombstone": "drop"}]}"#, "tombstone to be one of delete, erase"),
        (r#"{"entries": [{"delay_ms": -0.5}]}"#, "delay_ms to be a number of milliseconds"),
        (r#"{"key": {}, "session": {}}"#, "give either key or session"),
        (r#"{"fence": null}"#, "fence to be a number"),
    ] {
        let error = json::from_slice::<AppendRequest>(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
