//! Counts the fields of a protobuf message before it is decoded.
//!
//! An entry without a payload takes two bytes on the wire and dozens in memory. No valid message has enough
//! fields for this to matter, so a message that does is rejected while its bytes arrive.

/// A kind of message whose fields are counted: how many it may have, and which of them are messages that
/// are counted as well.
#[derive(Debug)]
pub(super) struct Shape {
    max_fields: u32,
    nested: &'static [(u64, &'static Shape)],
}

/// Any message: as many fields as the largest call has entries, and some more for later versions.
pub(super) const ANY: Shape = Shape { max_fields: 4_096 + 1_024, nested: &[] };
/// The fields of all entries, and of a condition, an acknowledgement and a cancellation: a payload, a type and a due time for
/// each entry, and the headers, tags, receipts and indexes of the largest request.
const ENTRY_FIELDS: u32 = 3 * 4_096 + 2 * 8_192 + 3 * 1_024;
/// The items of a query, and their types and tags.
const QUERY: Shape = Shape { max_fields: ANY.max_fields, nested: &[(1, &ANY)] };
const CONDITION: Shape = Shape { max_fields: ENTRY_FIELDS, nested: &[(1, &QUERY)] };
/// An entry or an acknowledgement.
const ENTRY: Shape = Shape { max_fields: ENTRY_FIELDS, nested: &[] };
/// A read or subscription.
const READ: Shape = Shape { max_fields: ANY.max_fields, nested: &[(7, &QUERY), (10, &QUERY)] };
/// A message of the read stream.
const READ_BATCH: Shape = Shape { max_fields: 1_024, nested: &[(3, &READ)] };
/// The creation of a queue, whose configuration begins with a query.
const CREATE_QUEUE: Shape = Shape { max_fields: ANY.max_fields, nested: &[(2, &CONDITION)] };
/// A claim, with a query for each of its queues.
const CLAIM: Shape = Shape {
    max_fields: ANY.max_fields,
    nested: &[(10, &Shape { max_fields: ENTRY_FIELDS, nested: &[(1, &ENTRY)] })],
};
/// An append call.
const APPEND: Shape = Shape {
    max_fields: ANY.max_fields,
    nested: &[(10, &ENTRY), (13, &CONDITION), (3, &ENTRY), (15, &ENTRY)],
};
/// The appends of a group together: the entries of one append, and the other fields of each.
const GROUP: Shape = Shape { max_fields: ANY.max_fields + 256 * 24, nested: APPEND.nested };
/// A message of the append stream.
const STREAMED_APPEND: Shape = Shape { max_fields: 1_024, nested: &[(5, &GROUP)] };
const SCHEDULE: Shape = Shape { max_fields: ANY.max_fields, nested: &[(3, &ANY)] };
/// The creation of a schedule, whose configuration has an entry.
const PUT_SCHEDULE: Shape = Shape { max_fields: ANY.max_fields, nested: &[(2, &SCHEDULE)] };
const FOLLOW_MACHINE: Shape = Shape { max_fields: ANY.max_fields, nested: &[(5, &QUERY)] };
/// The change of a machine, with a query and a list of categories.
const UPDATE_MACHINE: Shape = Shape { max_fields: ANY.max_fields, nested: &[(2, &QUERY), (3, &ANY)] };

/// The shape of the requests of the RPC with this path.
pub(super) fn request_shape(path: &str) -> &'static Shape {
    match path.rsplit('/').next() {
        Some("AppendStream") => &STREAMED_APPEND,
        Some("Append") => &APPEND,
        Some("Read" | "Subscribe") => &READ,
        Some("ReadStream") => &READ_BATCH,
        Some("CreateQueue" | "UpdateQueue") => &CREATE_QUEUE,
        Some("Claim") => &CLAIM,
        Some("PutSchedule") => &PUT_SCHEDULE,
        Some("FollowMachine") => &FOLLOW_MACHINE,
        Some("UpdateMachine") => &UPDATE_MACHINE,
        _ => &ANY,
    }
}

/// Whether a whole request of the RPC with this path has too many fields to be decoded.
pub fn has_too_many_fields(path: &str, message: &[u8]) -> bool {
    FieldCounter::new(request_shape(path)).take(message).is_err()
}

/// The message has more fields than it may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TooMany;

/// Follows the bytes of one message.
#[derive(Debug)]
pub(super) struct FieldCounter {
    /// The nested messages that contain the next byte, innermost last: where each ends, and its shape.
    within: Vec<(u64, &'static Shape)>,
    /// Number of fields so far at each depth.
    counts: Vec<u32>,
    /// Number of bytes so far.
    offset: u64,
    at: ParserState,
}

#[derive(Debug)]
enum ParserState {
    Tag(Integer),
    /// In the integer value of a field.
    Value(Integer),
    /// In the length of this field's value.
    Length(Integer, u64),
    Skip(u64),
    /// After invalid input, which the decoder reports.
    Invalid,
}

#[derive(Debug, Default)]
struct Integer {
    value: u64,
    shift: u32,
}

impl Integer {
    /// Returns `Some` at the last byte, containing `None` if the integer is too long.
    fn take(&mut self, byte: u8) -> Option<Option<u64>> {
        if self.shift > 63 {
            return Some(None);
        }
        self.value |= u64::from(byte & 0x7f) << self.shift;
        self.shift += 7;
        (byte & 0x80 == 0).then_some(Some(self.value))
    }
}

fn tag() -> ParserState {
    ParserState::Tag(Integer::default())
}

impl FieldCounter {
    /// For a message of this shape.
    pub(super) fn new(shape: &'static Shape) -> FieldCounter {
        // Enough for the entries of a streamed append, so that no append allocates twice.
        let mut within = Vec::with_capacity(4);
        within.push((u64::MAX, shape));
        FieldCounter { within, counts: Vec::new(), offset: 0, at: tag() }
    }

    pub(super) fn take(&mut self, mut bytes: &[u8]) -> Result<(), TooMany> {
        while let Some((byte, rest)) = bytes.split_first() {
            match &mut self.at {
                ParserState::Invalid => return Ok(()),
                ParserState::Skip(left) => {
                    let skipped = bytes.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= skipped as u64;
                    self.offset += skipped as u64;
                    bytes = &bytes[skipped..];
                    if *left == 0 {
                        self.at = tag();
                    }
                    continue;
                }
                ParserState::Tag(integer) => {
                    if let Some(tag) = integer.take(*byte) {
                        self.begin_field(tag)?;
                    }
                }
                ParserState::Value(integer) => {
                    if integer.take(*byte).is_some() {
                        self.at = tag();
                    }
                }
                ParserState::Length(integer, field) => {
                    let field = *field;
                    match integer.take(*byte) {
                        Some(Some(0)) => self.at = tag(),
                        Some(Some(length)) => self.at = self.enter_field(field, length),
                        Some(None) => self.at = ParserState::Invalid,
                        None => {}
                    }
                }
            }
            self.offset += 1;
            bytes = rest;
        }
        Ok(())
    }

    /// Enters the value of a field, which has this length. The last byte of the length is the next
    /// one to be counted.
    fn enter_field(&mut self, field: u64, length: u64) -> ParserState {
        let (_, shape) = self.innermost_message();
        match shape.nested.iter().find(|(number, _)| *number == field) {
            Some((_, nested)) => {
                self.within.push(((self.offset + 1).saturating_add(length), nested));
                tag()
            }
            None => ParserState::Skip(length),
        }
    }

    fn innermost_message(&self) -> (u64, &'static Shape) {
        self.within.last().copied().unwrap_or((u64::MAX, &ANY))
    }

    /// Starts a field. The byte at `offset` is the last one of its tag.
    fn begin_field(&mut self, tag: Option<u64>) -> Result<(), TooMany> {
        while self.within.len() > 1 && self.offset >= self.innermost_message().0 {
            self.within.pop();
        }
        let (depth, (_, shape)) = (self.within.len(), self.innermost_message());
        if self.counts.len() < depth {
            self.counts.resize(depth, 0);
        }
        let Some(count) = self.counts.get_mut(depth - 1) else { return Ok(()) };
        *count += 1;
        if *count > shape.max_fields {
            return Err(TooMany);
        }
        self.at = match tag.map(|tag| (tag & 7, tag >> 3)) {
            Some((0, _)) => ParserState::Value(Integer::default()),
            Some((1, _)) => ParserState::Skip(8),
            Some((2, field)) => ParserState::Length(Integer::default(), field),
            // The start or end of a group. The decoder skips an unknown one and continues, so the count must continue too.
            Some((3 | 4, _)) => ParserState::Tag(Integer::default()),
            Some((5, _)) => ParserState::Skip(4),
            _ => ParserState::Invalid,
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use prost::Message;
    use synod_proto::v1::{AppendRequest, AppendStreamRequest, NewEntry};

    fn append(entries: usize, bytes: usize) -> AppendRequest {
        let entries = vec![vec![0xff_u8; bytes].into(); entries];
        AppendRequest { entries, fence: Some(u64::MAX), ..AppendRequest::default() }
    }

    fn with_headers(entries: usize, headers: usize, bytes: usize) -> AppendRequest {
        let header = |n| (format!("header-{n}"), "x".repeat(bytes));
        let entry = NewEntry {
            payload: vec![1; bytes].into(),
            headers: (0..headers).map(header).collect(),
            ..NewEntry::default()
        };
        AppendRequest { entries: vec![entry; entries], ..AppendRequest::default() }
    }

    fn streamed(append: AppendRequest) -> Vec<u8> {
        AppendStreamRequest::new(7, 9, [append]).encode_to_vec()
    }

    fn count(shape: &'static Shape, bytes: &[u8], piece: usize) -> Result<Vec<u32>, TooMany> {
        let mut fields = FieldCounter::new(shape);
        bytes.chunks(piece).try_for_each(|piece| fields.take(piece))?;
        Ok(fields.counts)
    }

    #[test]
    fn the_largest_calls_pass_and_larger_ones_do_not() {
        let plain = [(1, 1 << 20, true), (4_096, 256, true), (12_000, 0, false)]
            .map(|(entries, bytes, passes)| (append(entries, bytes), passes));
        let headed =
            [(4_096, 2, true), (256, 32, true), (4_096, 7, false), (12_000, 1, false), (1, 32_000, false)]
                .map(|(entries, headers, passes)| (with_headers(entries, headers, 1), passes));
        for (append, passes) in plain.into_iter().chain(headed) {
            let alone = append.encode_to_vec();
            let streamed = streamed(append);
            for piece in [1, 1_000, usize::MAX] {
                assert_eq!(count(&APPEND, &alone, piece).is_ok(), passes);
                assert_eq!(count(&STREAMED_APPEND, &streamed, piece).is_ok(), passes);
            }
        }
    }

    #[test]
    fn tags_and_query_terms_are_counted() {
        use synod_proto::v1::{Condition, Query, QueryItem, ReadRequest};
        let names = |count| vec![String::from("t"); count];
        let query = |items, terms| Query {
            items: vec![QueryItem { types: names(terms), ..QueryItem::default() }; items],
        };
        let request = |entries, tags, fail_if| {
            let headers = [("a", ""), ("b", "")].map(|(name, value)| (name.into(), value.into())).into();
            let event = NewEntry {
                tombstone: 0,
                due: Some(synod_proto::v1::new_entry::Due::Delay(Default::default())),
                payload: "x".into(),
                headers,
                r#type: "t".into(),
                tags: names(tags),
            };
            let conditions = vec![Condition {
                fail_if: Some(fail_if),
                version: Some(1),
                retained_only: true,
                ..Condition::default()
            }];
            let entries = vec![event; entries];
            count(
                &STREAMED_APPEND,
                &streamed(AppendRequest { entries, conditions, ..AppendRequest::default() }),
                1_000,
            )
            .is_ok()
        };
        assert!(request(4_096, 2, query(128, 8)));
        assert!(!request(12_000, 0, query(1, 1)) && !request(1, 32_000, query(1, 1)));
        assert!(!request(1, 1, query(6_000, 0)) && !request(1, 1, query(1, 6_000)));
        let read = |query| ReadRequest { query: Some(query), ..ReadRequest::default() }.encode_to_vec();
        assert!(count(&READ, &read(query(128, 8)), 7).is_ok());
        assert!(count(&READ, &read(query(1, 6_000)), 7).is_err());
    }

    proptest! {
        #[test]
        fn field_count_is_exact(
            entries in 0..99_usize, headers in 0..9_usize, bytes in 1..300_usize, piece in 1..99_usize
        ) {
            let fields = u32::try_from(entries).unwrap() + 1;
            let headed = AppendRequest { fence: Some(4), ..with_headers(entries, headers, bytes) };
            let nested = u32::try_from(entries * (1 + headers)).unwrap();
            let counted: Vec<u32> = if entries == 0 { vec![fields] } else { vec![fields, nested] };
            prop_assert_eq!(count(&APPEND, &headed.encode_to_vec(), piece), Ok(counted.clone()));
            let counted = [vec![3], counted].concat();
            prop_assert_eq!(count(&STREAMED_APPEND, &streamed(headed), piece), Ok(counted));
        }

        #[test]
        fn chunking_is_irrelevant(bytes in prop::collection::vec(any::<u8>(), 0..3_000), piece in 1..99_usize) {
            prop_assert_eq!(count(&STREAMED_APPEND, &bytes, piece), count(&STREAMED_APPEND, &bytes, usize::MAX));
        }
    }
}
