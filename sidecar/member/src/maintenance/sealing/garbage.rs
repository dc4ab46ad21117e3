//! Which history files are garbage. A file that the manifest does not list is still needed if it may be the output of the
//! running task, or until its replacement is safe.

use super::peer::replaced_at_leader;
use crate::maintenance::file_store::garbage::{self, Policy};
use crate::replica::driver::Handle;
use crate::replica::files::store::HistoryStore;
use crate::space::{Space, SpaceLevel};
use crate::transport::Context;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_files::history::Error;
use synod_log::history::{History, Range};
use synod_log::{Digest, Index};
use synod_net::runtime::blocking::run_blocking;

/// Interval and timeout of the requests of a member without space.
const LIST_INTERVAL: Duration = Duration::from_secs(2);

/// The garbage collector of one log.
#[derive(Default)]
pub(super) struct Collector {
    /// The files on this disk that a manifest has listed since the start.
    once_listed: BTreeSet<Digest>,
}

/// A file that is not listed.
struct Candidate {
    digest: Digest,
    /// `None` if the file is damaged.
    range: Option<Range>,
}

/// The applied state, as far as it protects files.
struct Protection {
    history: History,
    is_stored_on_quorum: bool,
    /// Whether a replaced file may go before its replacement is here: that may need the space, and a quorum has it.
    may_make_room: bool,
}

impl Protection {
    async fn read(handle: &Handle, space: &Space) -> Option<Protection> {
        let is_low = space.level() >= SpaceLevel::Low;
        let read = handle.inspect(move |state| {
            let (history, configuration) = (state.history().clone(), state.configurations().latest());
            let may_make_room = is_low && history.is_intact(configuration);
            Protection { is_stored_on_quorum: history.is_stored(configuration), may_make_room, history }
        });
        read.await.ok().flatten()
    }

    fn protects(&self, Candidate { digest, range }: &Candidate, store: &HistoryStore) -> bool {
        let History { manifest, task, .. } = &self.history;
        let may_be_output = task.as_ref().is_some_and(|task| *range == Some(task.range));
        let replacements = range.map_or(&[][..], |range| manifest.files_in(range));
        let is_replaced = replacements
            .iter()
            .all(|file| self.is_stored_on_quorum && store.local_copy(file) >= file.minimum());
        manifest.files.iter().any(|file| file.digest == *digest)
            || may_be_output
            || !(is_replaced || self.may_make_room)
    }
}

impl Collector {
    /// Removes what may be removed, and returns whether only listed files remain.
    pub(super) async fn collect(&mut self, handle: &Handle, space: &Space) -> bool {
        let (store, manifest) = (handle.history_store(), handle.watch_history().borrow().manifest.clone());
        let listed: BTreeSet<Digest> = manifest.files.iter().map(|file| file.digest).collect();
        let (here, unlisted): (Vec<_>, Vec<_>) =
            store.digests().into_iter().partition(|one| listed.contains(one));
        self.once_listed.extend(here);
        let count = unlisted.len();
        if count == 0 {
            return true;
        }
        let candidates = read_ranges(store.clone(), unlisted).await;
        let has_opened_all = candidates.len() == count;
        let pass = Pass {
            handle,
            space,
            once_listed: &mut self.once_listed,
            empty_through: manifest.empty_through(),
        };
        garbage::collect(handle, pass, candidates).await && has_opened_all
    }
}

/// One run of the collector.
struct Pass<'a> {
    handle: &'a Handle,
    space: &'a Space,
    once_listed: &'a mut BTreeSet<Digest>,
    /// The log has no entries up to this index any more.
    empty_through: Index,
}

#[tonic::async_trait]
impl Policy for Pass<'_> {
    type File = Candidate;

    async fn unneeded(&self, mut files: Vec<Candidate>) -> Vec<Candidate> {
        let Some(protection) = Protection::read(self.handle, self.space).await else { return Vec::new() };
        files.retain(|file| !protection.protects(file, self.handle.history_store()));
        files
    }

    fn is_obsolete(&self, file: &Candidate) -> bool {
        self.once_listed.contains(&file.digest)
            || file.range.is_some_and(|range| range.through <= self.empty_through)
    }

    async fn remove(&mut self, file: Candidate) -> bool {
        let is_gone = remove(self.handle.history_store(), file.digest).await;
        if is_gone {
            self.once_listed.remove(&file.digest);
        }
        is_gone
    }
}

async fn remove(store: &HistoryStore, digest: Digest) -> bool {
    let store = store.clone();
    let removed = run_blocking(move || store.remove(&digest)).await;
    removed.inspect_err(|error| tracing::warn!(%error, "an obsolete history file cannot be removed")).is_ok()
}

/// A member that is out of space drops entries, so it cannot apply the commits that would free its files. This removes them
/// by the leader's manifest instead. Runs until it is dropped.
pub(super) async fn collect_while_out_of_space(context: &Context, handle: &Handle) {
    loop {
        tokio::time::sleep(LIST_INTERVAL).await;
        let own = handle.watch_history().borrow().manifest.clone();
        if context.shared.space().level() == SpaceLevel::Spent
            && !own.files.is_empty()
            && let Ok(Some(replaced)) =
                tokio::time::timeout(handle.extend(LIST_INTERVAL), replaced_at_leader(context, &own)).await
        {
            for digest in replaced {
                remove(handle.history_store(), digest).await;
            }
        }
    }
}

/// Leaves out the files that cannot be opened at the moment.
async fn read_ranges(store: HistoryStore, digests: Vec<Digest>) -> Vec<Candidate> {
    let candidate = move |digest| match store.range_of(&digest) {
        Err(Error::Io { .. }) => None,
        range => Some(Candidate { digest, range: range.ok() }),
    };
    run_blocking(move || digests.into_iter().filter_map(candidate).collect()).await
}
