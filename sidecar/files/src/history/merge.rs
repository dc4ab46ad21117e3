//! A k-way merge of sorted records.

use crate::history::error::Error;
use crate::history::table::Record;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

/// Records in order, with unique keys.
pub(crate) type Source<'a, T> = Box<dyn Iterator<Item = Result<T, Error>> + Send + 'a>;

/// Merges sources, and combines the records with equal keys.
pub(crate) fn merge<T: Record>(mut sources: Vec<Source<'_, T>>) -> Result<Source<'_, T>, Error> {
    if sources.len() == 1 {
        return Ok(sources.remove(0));
    }
    let mut heads = BinaryHeap::with_capacity(sources.len());
    for mut rest in sources {
        if let Some(record) = rest.next() {
            heads.push(Head { record: record?, rest });
        }
    }
    Ok(Box::new(Merge(heads)))
}

/// A source with its next record. The one with the least record is the greatest.
struct Head<'a, T> {
    record: T,
    rest: Source<'a, T>,
}

impl<T: Record> Ord for Head<'_, T> {
    fn cmp(&self, other: &Self) -> Ordering {
        other.record.compare(&self.record)
    }
}

impl<T: Record> PartialOrd for Head<'_, T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Record> PartialEq for Head<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Record> Eq for Head<'_, T> {}

/// The records of sorted sources, in order and with unique keys.
struct Merge<'a, T>(BinaryHeap<Head<'a, T>>);

impl<T: Record> Merge<'_, T> {
    fn pop_if(&mut self, is_wanted: impl Fn(&T) -> bool) -> Result<Option<T>, Error> {
        let Some(mut head) = self.0.peek_mut().filter(|head| is_wanted(&head.record)) else {
            return Ok(None);
        };
        Ok(Some(match head.rest.next() {
            Some(next) => std::mem::replace(&mut head.record, next?),
            None => PeekMut::pop(head).record,
        }))
    }
}

impl<T: Record> Iterator for Merge<'_, T> {
    type Item = Result<T, Error>;

    fn next(&mut self) -> Option<Result<T, Error>> {
        Some(self.pop_if(|_| true).transpose()?.and_then(|mut record| {
            while let Some(same) = self.pop_if(|next| next.compare(&record).is_eq())? {
                record.absorb(&same);
            }
            Ok(record)
        }))
    }
}
