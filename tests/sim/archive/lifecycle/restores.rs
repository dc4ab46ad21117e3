//! Restores and standbys, the user who directs them, and the checks of their results.

use super::*;
use synod_archive::{Readiness, SOURCE_TIMEOUT, Takeover};

/// A pod that restores.
pub(super) struct Restorer {
    pub(super) order: Order,
    pub(super) link: Link,
    takeover: Takeover<MemorySink>,
    disk: Arc<parking_lot::Mutex<Option<PersistedLog>>>,
    /// The site of the source, and that of the new log.
    from: usize,
    to: usize,
    /// The rounds in which it could reach the store.
    connected: Vec<u64>,
}

impl World<'_> {
    fn start_restorer(&mut self, order: Order, from: usize, to: usize) {
        let is_standby = |order: &Order| order.mode == Mode::Standby;
        if self
            .restorers
            .iter()
            .any(|other| other.from == from && is_standby(&other.order) == is_standby(&order))
        {
            return;
        }
        self.last_id += 1;
        let (link, sink) = (self.link(), MemorySink::default());
        link.store.faults.lock().rejected = (from == to && self.random.chance(100)).then_some("successors/");
        self.restorers.push(Restorer {
            order: Order { new_cluster: ClusterId([self.last_id; 16]), ..order },
            disk: sink.disk.clone(),
            takeover: Takeover::new(self.repository(&link.store, from), sink),
            connected: Vec::new(),
            link,
            from,
            to,
        });
    }

    /// Applies the manifest on empty volumes, whether or not the log still runs.
    pub(super) fn apply_manifest(&mut self, site: usize) {
        self.start_restorer(self.manifests[site], site, site);
    }

    pub(super) fn start_standby(&mut self, from: usize) {
        let to = if self.random.chance(700) { 1 - from } else { from };
        self.start_restorer(Order::new(Mode::Standby, ClusterId([0; 16])), from, to);
    }

    fn pick_restorer(&mut self) -> Option<usize> {
        (!self.restorers.is_empty()).then(|| self.random.below(self.restorers.len() as u64) as usize)
    }

    pub(super) fn restart_restore(&mut self) {
        let Some(at) = self.pick_restorer() else { return };
        let restorer = &mut self.restorers[at];
        let sink = MemorySink { disk: restorer.disk.clone(), ..MemorySink::default() };
        restorer.takeover = Takeover::new(restorer.takeover.repository().clone(), sink);
        restorer.takeover.can_continue().then(|| self.count("resumed draft"));
    }

    pub(super) fn force(&mut self) {
        let Some(at) = self.pick_restorer() else { return };
        let Restorer { order, takeover, .. } = &mut self.restorers[at];
        if let Some(source) =
            takeover.status().source.filter(|_| order.is_confirmed || order.source.is_none())
        {
            (order.mode, order.source) = (Mode::Force, order.source.or(Some(source.cluster)));
            self.doomed.extend(order.source);
        }
    }

    pub(super) fn choose_older(&mut self) {
        if let Some(at) = self.pick_restorer() {
            let mut restorer = self.restorers.swap_remove(at);
            self.choose(&mut restorer, true);
            self.restorers.push(restorer);
        }
    }

    /// The user chooses a log, a branch and perhaps a target, confirms that, and leaves it in Git.
    fn choose(&mut self, restorer: &mut Restorer, has_target: bool) {
        let summaries = block_on(self.inspect(restorer.from).summaries()).unwrap();
        let Some(summary) = self.random.pick(&summaries).filter(|_| restorer.order.mode == Mode::Takeover)
        else {
            return;
        };
        let log = &self.clusters.iter().find(|cluster| cluster.id() == summary.cluster).unwrap().log;
        let state = log.state(Slot(log.end().0.saturating_sub(self.random.below(8))));
        let target = match (has_target, self.random.chance(500)) {
            (false, _) => Target::End,
            (true, false) => Target::Index(Index(state.last_index().0.saturating_sub(self.random.below(2)))),
            (true, true) => Target::Time(Time(state.entry_time().0 + self.random.below(2))),
        };
        let branch = self.random.pick(&summary.branches).map(|branch| branch.id);
        restorer.order =
            Order { source: Some(summary.cluster), branch, target, is_confirmed: true, ..restorer.order };
        self.manifests[restorer.from] = Order { is_confirmed: false, ..restorer.order };
    }

    pub(super) fn run_restorer(&mut self, mut restorer: Restorer) {
        let (backup, now) = (self.repository(&restorer.link.store, restorer.to), ROUND * self.round as u32);
        restorer.connected.extend((self.round >= restorer.link.down_until).then_some(self.round));
        match block_on(restorer.takeover.poll(
            &restorer.order,
            &|| Ok(Some(backup.clone())),
            &|| now,
            &mut drop,
        )) {
            Ok(Readiness::Ready) => return self.complete(restorer),
            Ok(_) | Err(Error::Store(_)) => {}
            Err(error @ (Error::Conflict(_) | Error::Damaged { .. } | Error::Local(_))) => panic!("{error}"),
            // The user cannot reach the ledger at the other site.
            Err(Error::Ledger(_)) => {
                restorer.takeover.erasures = synod_archive::ErasurePolicy::SkipUnreadable
            }
            Err(error) => {
                self.count(error.reason());
                match self.random.below(8) {
                    0 => return,
                    1 | 2 => self.choose(&mut restorer, false),
                    _ => {}
                }
            }
        }
        self.restorers.push(restorer);
    }

    fn complete(&mut self, restorer: Restorer) {
        let Restorer { order, takeover, from, to, connected, .. } = restorer;
        let (status, (completion, sink)) = (takeover.status(), takeover.complete().unwrap());
        let source = status.source.unwrap().cluster;
        println!(
            "{:3} {order:?} restores {source} up to slot {}, to site {to}",
            self.round,
            completion.source.applied()
        );
        let branches = || self.clusters.iter().filter(|cluster| cluster.id() == source);
        let target = if order.is_confirmed { order.target } else { Target::End };
        let is_origin = |log: &&Log| match target {
            Target::End => log.contains(&Position::of(&completion.source)),
            _ => log.state_at(target).as_ref() == Some(&completion.source),
        };
        let origin = branches()
            .map(|cluster| &cluster.log)
            .find(is_origin)
            .expect("no log had this state at the target");
        sink.check(origin, &completion);
        let log = origin.restored(&sink, order.new_cluster);
        assert_eq!(log.last().demotions().current(), None, "the restored log is not writable");

        // A user who has resumed a log has given up its successor at the other site.
        let is_dismissed = |id: ClusterId| {
            let mut here = self.clusters.iter().filter(|cluster| cluster.site == from);
            here.clone().all(|own| own.id() != id)
                && here.any(|own| own.log.last().demotions().dismissed().contains(&id))
        };
        let is_owed = |promise: &&Promise| {
            promise.site == from
                && !is_dismissed(promise.cluster)
                && (order.mode != Mode::Force || promise.cluster == source)
        };
        let lost = self.promises.iter().filter(is_owed).find(|promise| !log.contains(&promise.position));
        assert!(order.is_confirmed || lost.is_none(), "the restore lacks {lost:?}");
        let mut commits = branches().flat_map(|cluster| &cluster.commits);
        let is_committed = commits.any(|(successor, at)| *successor == order.new_cluster && log.contains(at));
        assert!(
            order.mode != Mode::Standby || is_committed,
            "a standby was promoted without a committed demotion"
        );
        let last_heartbeat = branches().filter_map(|cluster| cluster.last_heartbeat).max();
        let silence = ROUND * connected.iter().filter(|round| Some(**round) > last_heartbeat).count() as u32;
        let may_run = order.mode == Mode::Takeover && !order.is_confirmed && silence < SOURCE_TIMEOUT;
        assert!(!may_run, "the source was replaced after {silence:?} of observed silence");

        // The user has given up what the new log lacks, and the site's former log elsewhere is now a stranger to it.
        let lacking =
            self.promises.extract_if(.., |promise| promise.site == to && !log.contains(&promise.position));
        self.rolled_back.extend(lacking.filter(|_| from == to).map(|promise| promise.position));
        self.clusters
            .iter_mut()
            .for_each(|cluster| cluster.former_site = cluster.former_site.filter(|site| *site != to));
        let has_warning = |text: &str| status.warnings.iter().any(|warning| warning.contains(text));
        self.replaced.extend((!has_warning("no marker")).then_some((source, order.new_cluster)));
        self.count(match order.mode {
            _ if target != Target::End => "restore to a target",
            _ if has_warning("has used this choice") => "stale choice ignored",
            Mode::Standby => "switchover",
            Mode::Force => "forced takeover",
            Mode::Takeover | Mode::Copy => "takeover",
        });
        self.start_cluster(log, to, (from != to).then_some(from));
    }
}
