//! The entry point of the fuzz target.

use crate::history::block::Block;
use crate::history::decompress::{Dictionary, decompress};
use crate::history::entries::{EntryBlock, EntryBlockWriter, find_entry};
use crate::history::footer::Footer;
use crate::history::frames::DividedBlock;
use crate::history::lookup::{FileTerm, Header};
use crate::history::records::{BlockRecord, TimeRecord, TombstoneRecord};
use crate::history::table::Node;
use crate::search::{BloomFilter, Posting};
use bytes::Bytes;
use synod_log::Index;
use synod_log::history::StreamSummary;

/// Passes arbitrary bytes to every decoder of this crate. They would never pass a checksum, so none is checked.
///
/// # Panics
/// If a decoder panics, or entries are not read back as they were written.
pub fn check_decoders(data: &[u8]) {
    drop(DividedBlock::parse(data).map(|divided| divided.frame_at(9)));
    let bytes = Bytes::from(decompress(data, None).unwrap_or_else(|_| data.to_vec()));
    drop(Footer::decode(bytes.clone()).map(|footer| footer.dictionary()));
    drop(Dictionary::decode(bytes.clone()));
    drop(BloomFilter::decode(bytes.clone()).map(|filter| filter.may_contain(u64::MAX)));
    drop(Node::<BlockRecord>::decode(bytes.clone()));
    drop(Node::<Posting>::decode(bytes.clone()));
    drop(Node::<StreamSummary>::decode(bytes.clone()));
    drop(Node::<TimeRecord>::decode(bytes.clone()));
    drop(Node::<TombstoneRecord>::decode(bytes.clone()));
    drop(Node::<FileTerm>::decode(bytes.clone()));
    drop(Header::decode(bytes.clone()));
    let read = |bytes| {
        let block = EntryBlock::decode(bytes)?;
        block
            .positions(Index(0), Index(u64::MAX))
            .map(|position| block.get(position))
            .collect::<Result<Vec<_>, _>>()
    };
    drop(find_entry(bytes.clone(), Index(2)));
    let Ok(entries) = read(bytes) else { return };
    let (mut writer, mut written) = (EntryBlockWriter::default(), Vec::new());
    for (index, logged) in entries {
        if written.is_empty() || writer.has_room(&logged.entry) {
            writer.push(index, &logged);
            written.push((index, logged));
        }
    }
    if let Some((index, logged)) = written.last() {
        assert_eq!(find_entry(writer.content(), *index), Ok(Some(logged.clone())));
        let frames = Vec::from_iter(writer.frames().flat_map(|(_, content)| content));
        assert_eq!(read(frames.into()).as_ref(), Ok(&written));
    }
    assert_eq!(read(writer.content()), Ok(written));
}
