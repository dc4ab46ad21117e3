//! Writing a complete state into an empty data directory.

use crate::encoding::{self, META, name};
use crate::files::{Directory, Files, explain_io_error};
use crate::load::SlotRecords;
use crate::open::open_store;
use crate::segment::{begin, parse_name};
use crate::transaction::put;
use crate::write::RedbStorage;
use crate::{Options, StorageError};
use redb::WriteTransaction;
use std::path::Path;
use std::sync::Arc;
use synod_paxos::{DurableState, MemberId, Storage, Write};

/// Maximum number of records in one transaction of [`create`].
const MAX_TRANSACTION_RECORDS: usize = 256;
/// Size of the values, in bytes, after which a transaction of [`create`] takes no further record: the database keeps
/// what is not committed in memory.
pub(super) const MAX_TRANSACTION_BYTES: usize = 8 << 20;

/// Fails if a member is stored in the directory, or a process has it open. Creates nothing.
///
/// # Errors
/// Returns an error if the directory has a member or cannot be read.
pub fn check_empty(dir: &Path) -> Result<(), StorageError> {
    reject_existing_member(&Directory::open_read_only(dir)?)
}

fn reject_existing_member(files: &dyn Files) -> Result<(), StorageError> {
    let names = files.list().map_err(|error| explain_io_error(files.path(), error))?;
    match names.iter().any(|name| parse_name(name).is_some()) {
        true => Err(StorageError::NotEmpty { dir: files.path().to_owned() }),
        false => Ok(()),
    }
}

/// Writes a complete state into an empty data directory, as the disk of a member that was never started. The
/// records take many transactions; the last one makes the directory a valid member.
///
/// # Errors
/// Returns an error if the directory already has a member or cannot be written.
pub fn create(dir: &Path, state: &DurableState) -> Result<(), StorageError> {
    create_on(Arc::new(Directory::open(dir)?), state, Options::default())
}

/// Like [`create`], but on the caller's own [`Files`].
///
/// # Errors
/// Returns the errors of [`create`].
pub fn create_on(files: Arc<dyn Files>, state: &DurableState, options: Options) -> Result<(), StorageError> {
    reject_existing_member(&*files)?;
    let (_, mut storage) = open_store(files, None, options, SlotRecords::AboveApplied)?;
    let mut writes: Vec<Write> = Vec::new();
    if let Some(snapshot) = state.snapshots.get(&state.trim_through) {
        writes.push(Write::Install { slot: state.trim_through, state: snapshot.clone() });
    }
    writes.extend(state.genesis.clone().map(Write::Genesis));
    writes.push(Write::Promised(state.promised));
    storage.commit(state.written, &mut writes.iter())?;
    let (mut records, mut bytes) = (Vec::new(), 0);
    for record in state.records.values() {
        if records.len() >= MAX_TRANSACTION_RECORDS || bytes >= MAX_TRANSACTION_BYTES {
            storage.commit(state.written, &mut records.iter())?;
            (records, bytes) = (Vec::new(), 0);
        }
        bytes += record.value.len();
        records.push(Write::Record(record.clone()));
    }
    storage.commit(state.written, &mut records.iter())?;
    let mut last = vec![Write::ChosenThrough(state.chosen_through)];
    last.extend(state.genesis_confirmed.then_some(Write::GenesisConfirmed));
    storage.commit(state.written, &mut last.iter())?;
    storage.assign_member_id(state.member)
}

impl RedbStorage {
    /// Sets the member id of a disk that was never started.
    pub(super) fn assign_member_id(&self, member: MemberId) -> Result<(), StorageError> {
        let transaction: WriteTransaction = begin(&self.current.database)?;
        {
            let mut meta = transaction.open_table(META)?;
            put(&mut meta, name::MEMBER, &encoding::number(member.0))?;
            put(&mut meta, name::INCARNATION, &encoding::number(0))?;
        }
        Ok(transaction.commit()?)
    }
}
