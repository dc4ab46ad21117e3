//! A promise reports every vote under a lower ballot that its sender gave, including those whose writes are
//! not confirmed yet.
//!
//! When the last chunk is sent, no further vote under a lower ballot can reach that disk. So everything that
//! the disk has then must be in the report.

use crate::disk::SimDisk;
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::messages::{Promise, ViewId};
use synod_paxos::{MemberId, Message, Slot};

/// The slots that unfinished promises have reported so far.
#[derive(Debug, Default)]
pub struct CompletePromises(BTreeMap<(MemberId, ViewId), BTreeSet<Slot>>);

impl CompletePromises {
    /// Checks a message that `member` sends.
    ///
    /// # Errors
    /// Returns a violation if a complete promise omits a vote.
    pub fn check(&mut self, member: MemberId, disk: &SimDisk, message: &Message) -> Result<(), Violation> {
        let Message::Promise(Promise { ballot, from, view, chunk, last, records, .. }) = message else {
            return Ok(());
        };
        let key = (member, *view);
        if *chunk == 0 {
            self.0.insert(key, BTreeSet::new());
        }
        let Some(reported) = self.0.get_mut(&key) else { return Ok(()) };
        reported.extend(records.iter().map(|record| record.slot));
        if !last {
            return Ok(());
        }
        let reported = self.0.remove(&key).unwrap_or_default();
        let votes = disk.records().range(*from..).map(|(_, record)| record);
        let mut left_out = votes
            .filter(|record| !record.chosen && record.ballot < *ballot && !reported.contains(&record.slot));
        match left_out.next() {
            Some(record) => violation(
                "promises are complete",
                format!("{member:?} promised {ballot:?} and left out {record:?}"),
            ),
            None => Ok(()),
        }
    }
}
