//! The log continues under a new cluster id.

use super::*;
use synod_archive::{Mode, Order, Readiness};

impl World {
    fn next_cluster(&self) -> ClusterId {
        ClusterId([self.log.genesis.cluster.0[0] + 1; 16])
    }

    /// Polls the standby, whose own backup is sometimes moved to `site`.
    fn poll(&mut self, mode: Mode, site: Option<usize>) -> Result<Readiness> {
        let order = Order { source: Some(self.log.genesis.cluster), ..Order::new(mode, self.next_cluster()) };
        let repositories = [0, 1].map(|site| self.archive(&self.link, site).repository().clone());
        let (takeover, backup) = self.standby.get_or_insert_with(|| {
            (Takeover::new(repositories[self.home].clone(), MemorySink::default()), site)
        });
        if self.random.chance(300) {
            *backup = site;
        }
        takeover.history().keeps_tiering = backup.is_some();
        let open_backup = || Ok(backup.map(|site| repositories[site].clone()));
        block_on(takeover.poll(&order, &open_backup, &|| Duration::from_secs(self.log.end().0), &mut drop))
    }

    pub(super) fn follow(&mut self, site: Option<usize>) {
        if let Err(Error::NoArchive(_)) = self.poll(Mode::Standby, site) {
            self.standby = None;
        }
    }

    pub(super) fn restore(&mut self, site: Option<usize>) {
        if self.poll(Mode::Force, site) != Ok(Readiness::Ready) {
            return;
        }
        let (takeover, backup) = self.standby.take().unwrap();
        let (completion, sink) = takeover.complete().unwrap();
        sink.check(&self.log, &completion);
        (self.log, self.home) = (self.log.restored(&sink, self.next_cluster()), backup.unwrap_or(0));
        let is_copied = |file: &HistoryFile| !file.is_remote() || self.is_stored_at(self.home, file);
        assert!(self.files().iter().all(is_copied), "a restored log depends on its parent");
        if completion.source.history().has_remote_files() {
            self.coverage.insert(if backup.is_some() { "tiered restore" } else { "whole restore" });
        }
        self.start_members(sink.history);
    }

    /// From all volumes, with the same URL.
    pub(super) fn recover(&mut self) {
        if self.files().iter().all(|file| !file.is_remote() || self.is_stored_at(self.home, file)) {
            self.coverage.extend(self.history().has_remote_files().then_some("recovery"));
            self.log.genesis.cluster = self.next_cluster();
            let whole = self.files().into_iter().filter(|file| self.holders(file) > 0);
            self.start_members(whole.map(|file| (file.digest, LocalCopy::Whole)).collect());
        }
    }

    /// The first member has these copies, and the two others nothing.
    fn start_members(&mut self, copies: BTreeMap<Digest, LocalCopy>) {
        let ids = [1, 2, 3].map(|number| MemberId(1_000 * self.destination(0) + number));
        self.log.push(&Value::Recovered { members: ids.map(|id| (id, id.to_string())).into() });
        self.log.elect();
        self.first_slot = self.log.end();
        self.members = ids.map(|id| Member::new(id, self.first_slot)).into();
        self.members[0].copies = copies;
        (self.proposals, self.chosen, self.standby) = Default::default();
        self.check();
    }
}
