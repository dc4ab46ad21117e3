//! What a rolling upgrade needs of the derived encoding, and what hostile input can do to it
//! (docs: design/state.md, "Encoding").

use super::invariants::populated;
use super::*;
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};
use synod_log::encoding::{DecodeError, decode, encode};
use synod_log::grants::Share;

#[test]
fn new_field_changes_no_byte_until_it_is_set() {
    #[derive(Debug, PartialEq, Encode, Decode)]
    struct Old {
        #[n(0)]
        attempts: u32,
    }
    #[derive(Debug, PartialEq, Encode, Decode)]
    struct New {
        #[n(0)]
        attempts: u32,
        #[n(1)]
        expiry: Option<Duration>,
        #[cbor(n(2), skip_if = "String::is_empty")]
        label: String,
    }
    let (old, unset) = (Old { attempts: 5 }, New { attempts: 5, expiry: None, label: String::new() });
    assert_eq!(encode(&unset), encode(&old));
    assert_eq!(decode(encode(&old)), Ok(unset));
    let set = New { attempts: 5, expiry: Some(Duration::ZERO), label: String::new() };
    assert_eq!(decode::<Old>(encode(&set)), Err(DecodeError::UnknownField));
}

/// For each array in the bytes, a copy in which it has one more item, as a later version would write it.
fn with_one_more_field(bytes: &[u8]) -> Vec<Bytes> {
    let (mut decoder, mut copies) = (Decoder::new(bytes), Vec::new());
    while let Ok(kind) = decoder.datatype() {
        match kind {
            Type::Array => {
                let (start, mut end) = (decoder.position(), decoder.clone());
                end.skip().unwrap();
                let length = decoder.array().unwrap().unwrap();
                let mut copy = Encoder::new(bytes[..start].to_vec());
                copy.array(length + 1).unwrap();
                copy.writer_mut().extend(&bytes[decoder.position()..end.position()]);
                // No known field or list has floats, so this cannot make another valid state.
                copy.f32(1.5).unwrap();
                copy.writer_mut().extend(&bytes[end.position()..]);
                copies.push(copy.into_writer().into());
            }
            Type::Map => _ = decoder.map().unwrap(),
            _ => decoder.skip().unwrap(),
        }
    }
    copies
}

#[test]
fn unknown_field_in_any_part_of_a_snapshot_is_an_error() {
    let mut skipped_by_the_library = 0;
    for snapshot in with_one_more_field(&populated().encode()) {
        let error = SystemState::decode(snapshot).unwrap_err();
        skipped_by_the_library += usize::from(error == DecodeError::UnknownField);
    }
    assert!(skipped_by_the_library > 100, "only {skipped_by_the_library} structs were reached");
}

fn decode_operation(bytes: &[u8]) -> Result<Operation, DecodeError> {
    // An empty list of entries, no flags, and an origin.
    let head = [0; 2 + 1 + 24];
    Ok(Command::decode([&head, bytes].concat().into())?.operation)
}

#[test]
fn unknown_field_or_variant_of_a_command_is_an_error() {
    let settings = Operation::ChangeSettings { expected_version: 1, settings: Settings::default() };
    for operation in [settings, coordination::acquire(1, 1), coordination::put(1, None)] {
        let bytes = encode(&operation);
        assert_eq!(decode_operation(&bytes), Ok(operation));
        for newer in with_one_more_field(&bytes) {
            assert!(decode_operation(&newer).is_err(), "{newer:?}");
        }
    }
    assert_eq!(decode_operation(&encode(&[200])), Err(DecodeError::UnknownField));
    assert_eq!(Value::decode(encode(&[200])), Err(DecodeError::UnknownField));
}

#[test]
fn forwarded_group_has_one_origin() {
    let mut command =
        Command::decode([&[0; 27][..], &encode(&coordination::put(1, None))].concat().into()).unwrap();
    let mut group = vec![command.clone(), command.clone()];
    assert_eq!(Command::decode_group(Command::encode_group(&group)).as_ref(), Ok(&group));
    assert!(Command::decode(Command::encode_group(&group)).is_err());
    command.origin.request.0 += 1;
    group.push(command);
    assert!(Command::decode_group(Command::encode_group(&group)).is_err());
    assert!(Command::decode_group(Command::encode_group(&[])).is_err());
}

#[test]
fn unknown_field_of_an_entry_is_an_error() {
    let entry = Entry::from_parts(Bytes::new(), Bytes::from_static(&[200, 0]), None);
    assert_eq!(entry, Err(DecodeError::Unknown { what: "field of an entry", found: 200 }));
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let open = Operation::Session(SessionOperation::Open);
    let inner = encode(&open);
    let granted = encode(&open.with_grant(Some(Share { grant: "a".to_owned().into(), percent: 1 })));
    let grants = granted.strip_suffix(&inner[..]).unwrap().repeat(200_000);
    assert!(decode_operation(&[&grants, &inner[..]].concat()).is_err());
    // A no-op whose unknown field is an array in an array, and so on.
    let arrays = [vec![0x82, 0], vec![0x81; 1 << 20], vec![0]].concat();
    assert!(Value::decode(arrays.into()).is_err());
}

#[test]
fn announced_length_allocates_nothing() {
    let mut header = Encoder::new(Vec::new());
    header.array(1 << 55).unwrap();
    assert!(decode::<Vec<String>>(header.into_writer().into()).is_err());
}
