//! Removes the files that the manifest does not list.
//!
//! Such a file is not always garbage. After a restart the applied state may be older than a commit that counted on it, and
//! a recovery imports files for the next log. So it must be known to be replaced, or the state must be known to be current.

use super::peer::replaced_at_leader;
use crate::replica::driver::Handle;
use crate::replica::files::store::HistoryStore;
use crate::transport::Context;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_files::history::Error;
use synod_log::Digest;
use synod_log::history::{History, Range};
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::space::{Space, SpaceLevel};
use synod_paxos::Consistency;
use tokio::time::Instant;

const READ_POINT_TIMEOUT: Duration = Duration::from_secs(1);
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
        let mut garbage = read_ranges(store.clone(), unlisted).await;
        let spare_protected = async |garbage: &mut Vec<Candidate>| {
            let protection = Protection::read(handle, space).await;
            garbage.retain(|file| protection.as_ref().is_some_and(|state| !state.protects(file, store)));
        };
        spare_protected(&mut garbage).await;
        // A member that is out of space gets no read point until it has removed these.
        let is_replaced = |file: &Candidate| {
            self.once_listed.contains(&file.digest)
                || file.range.is_some_and(|range| range.through <= manifest.empty_through())
        };
        if !garbage.iter().all(is_replaced) {
            match handle
                .read_point(Consistency::Linearizable, Instant::now() + handle.extend(READ_POINT_TIMEOUT))
                .await
            {
                Ok(_) => spare_protected(&mut garbage).await,
                Err(_) => garbage.retain(is_replaced),
            }
        }
        for &Candidate { digest, .. } in &garbage {
            if !remove(store, digest).await {
                return false;
            }
            self.once_listed.remove(&digest);
        }
        garbage.len() == count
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
