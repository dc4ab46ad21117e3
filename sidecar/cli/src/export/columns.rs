//! Entries as a Parquet file.

use crate::entries::log_time;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DataType, Int64Type};
use parquet::errors::{ParquetError, Result};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use std::sync::Arc;
use synod_client::Entry;

/// Each column is at most one optional or repeated level deep, which [`Column`] relies on.
const SCHEMA: &str = "message entry {
    required int64 index;
    optional int64 time (TIMESTAMP(MICROS,true));
    optional binary type (STRING);
    required group tags (LIST) { repeated group list { required binary element (STRING); } }
    required group headers (MAP) { repeated group key_value { required binary key (STRING); required binary value (STRING); } }
    required binary payload;
    optional binary grant (STRING);
    optional binary tombstone (STRING);
    required boolean redacted;
}";

/// About the memory that a buffered value takes besides its bytes.
const VALUE_OVERHEAD: usize = 64;

/// A file in memory.
pub(super) type FileWriter = SerializedFileWriter<Vec<u8>>;

pub(super) fn create_file() -> Result<FileWriter> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_column_dictionary_enabled("index".into(), false)
        .set_column_encoding("index".into(), Encoding::DELTA_BINARY_PACKED)
        .set_column_dictionary_enabled("payload".into(), false)
        .set_column_statistics_enabled("payload".into(), EnabledStatistics::None);
    FileWriter::new(Vec::new(), Arc::new(parse_message_type(SCHEMA)?), Arc::new(properties.build()))
}

/// Values with their definition and repetition levels (Dremel encoding).
#[derive(Default)]
struct Column<T> {
    values: Vec<T>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl<T> Column<T> {
    /// Adds the values of one row: none for a null or an empty list.
    fn push(&mut self, values: impl IntoIterator<Item = T>) {
        let before = self.values.len();
        self.values.extend(values);
        let count = self.values.len() - before;
        for position in 0..count.max(1) {
            self.definitions.push(i16::from(count > 0));
            self.repetitions.push(i16::from(position > 0));
        }
    }

    fn write<D: DataType<T = T>>(self, group: &mut SerializedRowGroupWriter<'_, Vec<u8>>) -> Result<()> {
        let missing = || ParquetError::General("the schema lacks a column".to_owned());
        let mut column = group.next_column()?.ok_or_else(missing)?;
        // The writer ignores the levels that a column does not have.
        column.typed::<D>().write_batch(&self.values, Some(&self.definitions), Some(&self.repetitions))?;
        column.close()
    }
}

/// The entries of one row group, in the order of the schema.
#[derive(Default)]
pub(super) struct RowGroup {
    index: Column<i64>,
    time: Column<i64>,
    binary: [Column<ByteArray>; 7],
    redacted: Column<bool>,
    /// About the memory that the entries take; 0 if there are none.
    pub(super) bytes: u64,
}

impl RowGroup {
    pub(super) fn push(&mut self, entry: &Entry) {
        // Copied, because a payload shares the buffer of its whole page or block.
        let mut copy = |bytes: &[u8]| {
            self.bytes += (bytes.len() + VALUE_OVERHEAD) as u64;
            ByteArray::from(bytes)
        };
        let [event_type, tags, keys, values, payload, grant, tombstone] = &mut self.binary;
        event_type.push(entry.event_type.iter().map(|name| copy(name.as_bytes())));
        tags.push(entry.tags.iter().map(|tag| copy(tag.as_bytes())));
        keys.push(entry.headers.keys().map(|key| copy(key.as_bytes())));
        values.push(entry.headers.values().map(|value| copy(value.as_bytes())));
        payload.push([copy(&entry.payload)]);
        grant.push(entry.grant.iter().map(|name| copy(name.as_bytes())));
        tombstone.push(entry.tombstone.map(|kind| copy(kind.as_str().as_bytes())));
        self.index.push([entry.index.cast_signed()]);
        self.time.push(entry.time.and_then(log_time).map(|time| time.0.cast_signed()));
        self.redacted.push([entry.redacted]);
    }

    pub(super) fn write(self, file: &mut FileWriter) -> Result<()> {
        let mut group = file.next_row_group()?;
        self.index.write::<Int64Type>(&mut group)?;
        self.time.write::<Int64Type>(&mut group)?;
        self.binary.into_iter().try_for_each(|column| column.write::<ByteArrayType>(&mut group))?;
        self.redacted.write::<BoolType>(&mut group)?;
        group.close().map(drop)
    }
}
