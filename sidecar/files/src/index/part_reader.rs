//! A part of the index as the source of a search.

use crate::index::part::{Part, Source, nearest};
use crate::index::tree::{FilePermit, Index};
use crate::index::types::Error;
use crate::search::{Posting, Span};
use crate::search::{PostingSource, TermCursor};
use std::fs::File;

/// Reads the postings of a part.
pub(crate) struct PartReader<'a> {
    index: &'a Index,
    part: &'a Part,
    file: Option<(File, FilePermit<'a>)>,
}

impl<'a> PartReader<'a> {
    pub(crate) fn new(index: &'a Index, part: &'a Part) -> PartReader<'a> {
        PartReader { index, part, file: None }
    }
}

impl PostingSource for PartReader<'_> {
    type Error = Error;

    fn seek(&mut self, cursor: &mut TermCursor, rest: Span) -> Result<Option<u64>, Error> {
        let TermCursor { term, direction, .. } = *cursor;
        match &self.part.source {
            Source::Memory { table, .. } => Ok(nearest(table, term, rest, direction)),
            Source::Disk { .. } if cursor.is_new() && !self.part.may_contain(term, rest) => Ok(None),
            Source::Disk { run, .. } => cursor.seek_in_blocks(rest, |index| {
                let (file, _) = match &mut self.file {
                    Some(open) => open,
                    closed => {
                        let permit = self.index.acquire_file_permit();
                        closed.insert((run.open()?, permit))
                    }
                };
                run.indexes_near(file, Posting { term, index }, direction)
            }),
        }
    }
}
