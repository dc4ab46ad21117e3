//! Encodes the entries of a `ReadResponse` or a `SubscribeResponse` without building a message for each.

use bytes::Bytes;
use synod_log::Index;
use synod_log::value::LogEntry;
use synod_member::replica::entry_messages::encode_entries;

/// Bytes that are reserved for an entry's index, time and framing.
const OVERHEAD_BYTES: usize = 32;

/// Returns the encoding of a `SubscribeResponse` that has only these entries.
pub(super) fn encode_page(entries: Vec<(Index, LogEntry)>) -> Bytes {
    let mut page =
        Vec::with_capacity(entries.iter().map(|(_, logged)| logged.entry.size() + OVERHEAD_BYTES).sum());
    encode_entries(&entries, &mut page);
    // Only its length counts against the bounds of the cache.
    page.into_boxed_slice().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert;
    use prost::Message;
    use std::sync::Arc;
    use synod_log::Time;
    use synod_log::timers::due::Due;
    use synod_log::value::{Entry, SystemEntryKind};
    use synod_proto::v1::{self, SubscribeResponse};

    #[test]
    fn every_combination_of_fields_is_encoded_as_by_the_generated_code() {
        // A new field fails to compile here, until the encoder and this test cover it.
        let v1::Entry {
            index: _,
            payload: _,
            time: _,
            headers: _,
            r#type: _,
            tags: _,
            grant: _,
            tombstone: _,
            redacted: _,
            redaction_marker: _,
            system: _,
            due_time: _,
        } = v1::Entry::default();
        let entry = |bits: u64| {
            let has = |bit: u32| bits >> bit & 1 == 1;
            let headers = has(0).then(|| ("name".to_owned(), "value".to_owned())).into_iter().collect();
            let tags = if has(1) { vec!["a:1".to_owned(), "b:2".to_owned()] } else { Vec::new() };
            let entry = Entry::new(vec![7; if has(2) { bits as usize } else { 0 }].into(), &headers).unwrap();
            let mut entry = entry.with_tags(if has(3) { "paid" } else { "" }, &tags).unwrap();
            if has(4) {
                let mut fields = entry.clone().with_due(Due::At(Time(5))).encoded_fields().to_vec();
                // The last byte has the flags, of which the leader sets this one when it resolves the time.
                *fields.last_mut().unwrap() |= 2;
                entry = Entry::from_parts(entry.payload, fields.into(), None).unwrap();
                assert!(entry.due_time().is_some());
            }
            if has(5) {
                entry = if has(0) {
                    Entry::redaction_marker("a:1", Index(2), &[])
                } else {
                    Entry::tombstone("a:1", SystemEntryKind::Delete).unwrap()
                };
            }
            entry.grant = has(6).then(|| Arc::new("shop".to_owned()));
            (Index(1 + bits), LogEntry { time: has(7).then_some(Time(bits / 4 * 500_000)), entry })
        };
        let all = Vec::from_iter((0..512).map(entry));
        let entries = all.iter().map(|(index, logged)| convert::entry(index.0, logged.clone())).collect();
        assert_eq!(encode_page(all), SubscribeResponse { entries, ..Default::default() }.encode_to_vec());
    }
}
