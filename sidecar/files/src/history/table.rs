//! A sorted table: a static B+ tree that is written bottom-up, one node in each block.
//!
//! ```text
//!   node   height (1), number of records, their columns, and above the leaves a pointer for each record
//! ```
//! A record of a branch is the last record of its child.

use crate::history::block::{Access, Block, BlockReader, BlockWriter, Pointer};
use crate::history::columns::{ColumnReader, ColumnWriter};
use crate::history::error::Error;
use crate::search::Direction;
use bytes::Bytes;
use std::cmp::Ordering;
use std::io::Write;
use std::sync::Arc;
use synod_log::encoding::{DecodeError, Reader, Writer};

/// A record of a table.
pub(crate) trait Record: Clone + Send + Sync + 'static {
    /// The most records in a node.
    const PER_NODE: usize;

    /// Compares the keys, which are unique in a table.
    fn compare(&self, other: &Self) -> Ordering;
    /// Encodes the record as a difference from the previous one in its node.
    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter);
    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError>;
    /// Combines two records with one key; their order must not matter.
    fn absorb(&mut self, _other: &Self) {}
    /// Approximate memory, in bytes.
    fn memory(&self) -> usize {
        size_of::<Self>()
    }
}

#[derive(Debug)]
pub(crate) struct Node<T> {
    /// 0 for a leaf.
    height: u8,
    /// Ascending, and in a stored node at least one.
    pub(crate) records: Vec<T>,
    children: Vec<Pointer>,
}

impl<T: Record> Node<T> {
    fn encode(&self, columns: &mut ColumnWriter) -> Bytes {
        let mut w = Writer::with_capacity(16 * self.records.len());
        w.u8(self.height);
        w.varint(self.records.len() as u64);
        let mut previous = None;
        self.records.iter().for_each(|record| record.write(previous.replace(record), columns));
        columns.finish(&mut w);
        self.children.iter().for_each(|child| child.write(&mut w));
        w.finish()
    }
}

impl<T: Record> Block for Node<T> {
    fn decode(bytes: Bytes) -> Result<Node<T>, DecodeError> {
        let mut r = Reader::new(bytes);
        let (height, count) = (r.u8()?, r.short_length("records", T::PER_NODE, 0)?);
        let (mut records, mut columns) = (Vec::with_capacity(count), ColumnReader::new(&mut r)?);
        for _ in 0..count {
            records.push(T::read(records.last(), &mut columns)?);
        }
        if records.is_empty() || !records.is_sorted_by(|one, next| one.compare(next).is_lt()) {
            return Err(DecodeError::Malformed("the keys of a block are out of order".into()));
        }
        let children = if height == 0 { 0 } else { count };
        let children = (0..children).map(|_| Pointer::read(&mut r)).collect::<Result<_, _>>()?;
        r.end().map(|()| Node { height, records, children })
    }

    fn memory(&self) -> usize {
        self.records.iter().map(T::memory).sum::<usize>() + size_of_val(&self.children[..])
    }
}

/// Writes one kind of record in order.
pub(crate) trait RecordWriter: Default {
    type Record;
    /// The roots of what was written.
    type Roots: Copy;

    fn push(&mut self, record: Self::Record, out: &mut BlockWriter<impl Write>) -> Result<(), Error>;
    fn finish(self, out: &mut BlockWriter<impl Write>) -> Result<Self::Roots, Error>;
}

/// Writes a table from its records in order. It holds one node of each height.
pub(crate) struct TableWriter<T> {
    nodes: Vec<Node<T>>,
    /// Only its buffers are kept between nodes.
    columns: ColumnWriter,
}

impl<T> Default for TableWriter<T> {
    fn default() -> TableWriter<T> {
        TableWriter { nodes: Vec::new(), columns: ColumnWriter::default() }
    }
}

impl<T: Record> TableWriter<T> {
    fn node_with_room(
        &mut self,
        height: usize,
        out: &mut BlockWriter<impl Write>,
    ) -> Result<&mut Node<T>, Error> {
        match self.nodes.get(height) {
            None => self.nodes.push(Node { height: height as u8, records: Vec::new(), children: Vec::new() }),
            Some(node) if node.records.len() == T::PER_NODE => self.flush(height, out)?,
            Some(_) => {}
        }
        Ok(&mut self.nodes[height])
    }

    fn flush(&mut self, height: usize, out: &mut BlockWriter<impl Write>) -> Result<(), Error> {
        let node = &mut self.nodes[height];
        let (pointer, last) = (out.append(&node.encode(&mut self.columns))?, node.records.pop());
        node.records.clear();
        node.children.clear();
        let parent = self.node_with_room(height + 1, out)?;
        parent.records.extend(last);
        parent.children.push(pointer);
        Ok(())
    }
}

impl<T: Record> RecordWriter for TableWriter<T> {
    type Record = T;
    type Roots = Table;

    fn push(&mut self, record: T, out: &mut BlockWriter<impl Write>) -> Result<(), Error> {
        self.node_with_room(0, out).map(|leaf| leaf.records.push(record))
    }

    fn finish(mut self, out: &mut BlockWriter<impl Write>) -> Result<Table, Error> {
        let mut height = 0;
        while height + 1 < self.nodes.len() {
            self.flush(height, out)?;
            height += 1;
        }
        Ok(Table {
            root: self.nodes.last().map(|root| out.append(&root.encode(&mut self.columns))).transpose()?,
        })
    }
}

/// A stored table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table {
    /// `None` if it is empty.
    pub(crate) root: Option<Pointer>,
}

/// A record in its leaf.
pub(crate) struct Position<T> {
    pub(crate) leaf: Arc<Node<T>>,
    at: usize,
}

impl<T> Position<T> {
    pub(crate) fn record(&self) -> &T {
        &self.leaf.records[self.at]
    }
}

impl Table {
    /// `is_before` holds for the first records. Finds the record after them, or backwards the last of them.
    pub(crate) fn seek<T: Record>(
        self,
        blocks: &BlockReader,
        direction: Direction,
        access: Access,
        is_before: impl Fn(&T) -> bool,
    ) -> Result<Option<Position<T>>, Error> {
        let Some(root) = self.root else { return Ok(None) };
        let mut node: Arc<Node<T>> = blocks.read(root, Access::Lookup)?;
        // Backwards: the nearest subtree on the left of the path, in case the leaf has no record that is before.
        let mut left = None;
        loop {
            let at = node.records.partition_point(&is_before);
            let (parent, child) = match (direction, node.height, at) {
                (Direction::Forward, ..) if at == node.records.len() => return Ok(None),
                (Direction::Forward, 0, _) => return Ok(Some(Position { leaf: node, at })),
                (Direction::Backward, 0, 1..) => return Ok(Some(Position { leaf: node, at: at - 1 })),
                (Direction::Backward, 0, 0) => match left.take() {
                    Some(subtree) => subtree,
                    None => return Ok(None),
                },
                (Direction::Backward, ..) if at == node.records.len() => (node, at - 1),
                (Direction::Backward, _, 1..) => {
                    left = Some((node.clone(), at - 1));
                    (node, at)
                }
                _ => (node, at),
            };
            node = blocks
                .read(parent.children[child], if parent.height == 1 { access } else { Access::Lookup })?;
            let has_last_record =
                node.records.last().is_some_and(|last| last.compare(&parent.records[child]).is_eq());
            if node.height != parent.height - 1 || !has_last_record {
                return Err(blocks.damaged("a node of a table does not match its parent"));
            }
        }
    }

    /// The records from the one that [`Table::seek`] finds. They end after an error.
    pub(crate) fn records<T: Record>(
        self,
        blocks: &Arc<BlockReader>,
        direction: Direction,
        is_before: impl Fn(&T) -> bool,
    ) -> Records<T> {
        let next = self.seek(blocks, direction, Access::Lookup, is_before).transpose();
        Records { table: self, blocks: blocks.clone(), direction, next }
    }
}

/// An iterator over a table, which holds one leaf.
pub(crate) struct Records<T> {
    table: Table,
    blocks: Arc<BlockReader>,
    direction: Direction,
    next: Option<Result<Position<T>, Error>>,
}

impl<T: Record> Iterator for Records<T> {
    type Item = Result<T, Error>;

    fn next(&mut self) -> Option<Result<T, Error>> {
        Some(self.next.take()?.map(|Position { leaf, at }| {
            let record = leaf.records[at].clone();
            let (at, before) = match self.direction {
                Direction::Forward => (at + 1, Ordering::Equal),
                Direction::Backward => (at.wrapping_sub(1), Ordering::Less),
            };
            self.next = if at < leaf.records.len() {
                Some(Ok(Position { leaf, at }))
            } else {
                let is_before = |other: &T| other.compare(&record) <= before;
                self.table.seek(&self.blocks, self.direction, Access::Scan, is_before).transpose()
            };
            record
        }))
    }
}
