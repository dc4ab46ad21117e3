//! Running logs: their clients, their uploads, and what happens to their volumes.

use super::super::logs::SECOND;
use super::*;
use synod_archive::{delete_merged, expired_objects, expired_predecessors, merge};
use synod_log::backup::DemotionPhase;
use synod_log::value::{DemotionOperation, Operation, Value};

/// Rounds between two listings and heartbeats.
const HEARTBEAT_ROUNDS: u64 = 6;
const KEEP: Duration = Duration::from_secs(8);

/// One branch of a log.
pub(super) struct Cluster {
    pub(super) log: Log,
    pub(super) site: usize,
    /// The other site, while this log is what that site's last one has become.
    pub(super) former_site: Option<usize>,
    pub(super) link: Link,
    pub(super) is_lost: bool,
    pub(super) last_heartbeat: Option<u64>,
    /// The successor to which it has handed over, and its position then.
    pub(super) commits: Vec<(ClusterId, Position)>,
    uploader: Option<Uploader>,
    stopped_until: u64,
    /// Its first slot under this cluster id.
    first_slot: Slot,
    /// The last request of a client, until an upload has vouched for it.
    unpromised: Option<Position>,
    hold: Slot,
    /// Its wall clock at round 0, in microseconds.
    epoch: u64,
    /// The share of rounds with a request.
    load: u64,
}

impl Cluster {
    pub(super) fn id(&self) -> ClusterId {
        self.log.genesis.cluster
    }

    fn serve(&mut self, random: &mut Random) {
        let (log, hold) = (&mut self.log, self.hold);
        if log.last().demotions().current().is_none() && random.chance(self.load) {
            match random.below(3) {
                // A slot without entries, as workers take them.
                0 => log.batch(vec![Operation::Checkpoint(synod_log::value::CheckpointOperation::Delete {
                    name: random.below(1 << 40).to_string(),
                })]),
                _ => log.append(&[1, 1], "entry"),
            };
            self.unpromised = Some(Position::of(log.last()));
            random.chance(300).then(|| log.push(&Value::SnapshotPoint));
        }
        if hold > log.last().trimming().base.slot && random.chance(300) {
            log.push(&Value::Trim { through: hold });
        }
    }

    /// Uploads as a leader does. Returns whether a marker has demoted the log.
    async fn upload(&mut self, archive: Archive, lists: bool) -> Result<bool> {
        let uploader = match &mut self.uploader {
            Some(uploader) => uploader,
            None => self.uploader.insert(Uploader::open(archive, OBJECT_BYTES).await?),
        };
        let mut is_stopped = false;
        if lists {
            uploader.refresh().await?;
            let view = self.log.member_at(self.log.end()).view;
            for member in &view.members {
                uploader.resume(*member, &view).await?;
            }
            if let Some(operation) = uploader.required_operation(&view) {
                is_stopped = matches!(operation, Operation::Demotion(_));
                self.log.batch(vec![operation]);
            }
        }
        let member = self.log.member_at(self.log.end());
        while uploader.step(&member.view, &member).await? {}
        let archived = uploader.archived_point(&member.view);
        assert_eq!(archived, member.view.points.last().map(|(slot, _)| *slot), "the hold is stuck");
        self.hold = self.hold.max(archived.unwrap_or_default());
        if lists {
            uploader.put_heartbeat(&member.view, self.log.clock, &member).await?;
        }
        Ok(is_stopped)
    }

    fn demote(&mut self, operation: DemotionOperation) {
        self.log.batch(vec![Operation::Demotion(operation)]);
    }
}

impl World<'_> {
    pub(super) fn start_cluster(&mut self, log: Log, site: usize, former_site: Option<usize>) {
        let error = if self.random.chance(300) { 7_200 } else { 1 };
        let cluster = Cluster {
            site,
            former_site,
            link: self.link(),
            is_lost: false,
            last_heartbeat: None,
            commits: Vec::new(),
            uploader: None,
            stopped_until: self.round + self.random.below(3),
            first_slot: log.end(),
            unpromised: None,
            hold: Slot(0),
            epoch: (10_000 - error) * SECOND + self.random.below(2 * error * SECOND),
            load: [30, 400, 700][self.random.below(3) as usize],
            log,
        };
        self.clusters.push(cluster);
    }

    pub(super) fn archive_of(&self, at: usize) -> Archive {
        let cluster = &self.clusters[at];
        self.repository(&cluster.link.store, cluster.site).archive(cluster.id())
    }

    pub(super) fn run_cluster(&mut self, at: usize) {
        let (archive, round, cluster) = (self.archive_of(at), self.round, &mut self.clusters[at]);
        self.random.chance(100).then(|| cluster.link.store.write_late());
        if cluster.is_lost || round < cluster.stopped_until {
            return;
        }
        cluster.log.clock = Time(cluster.epoch + round * ROUND.as_secs() * SECOND);
        cluster.serve(&mut self.random);
        let lists = cluster.uploader.is_none()
            || cluster.last_heartbeat.is_none_or(|last| round >= last + HEARTBEAT_ROUNDS);
        let is_stopped = match block_on(cluster.upload(archive, lists)) {
            Err(Error::Store(_)) => return,
            uploaded => uploaded.unwrap(),
        };
        let (id, view) = (cluster.id(), cluster.log.member_at(cluster.log.end()).view);
        if let Some(position) = cluster.unpromised.take() {
            let sites = [cluster.site].into_iter().chain(cluster.former_site);
            self.promises.extend(sites.map(|site| Promise { cluster: id, position, site }));
        }
        if !lists {
            return;
        }
        cluster.last_heartbeat = Some(round);
        let conflict = cluster.uploader.as_ref().unwrap().conflict(&view);
        let is_replaced = self
            .replaced
            .iter()
            .any(|(source, by)| *source == id && !view.demotions.dismissed().contains(by));
        assert!(
            !is_replaced || conflict.is_some() || view.demotions.current().is_some(),
            "{id} is replaced, and silent"
        );
        assert!(!is_stopped || self.doomed.contains(&id), "a drill has stopped {id}");
        conflict
            .iter()
            .map(Error::reason)
            .chain(is_stopped.then_some("stopped by a marker"))
            .for_each(|what| self.count(what));
    }

    /// Shuts all members down, for seconds or for minutes.
    pub(super) fn restart(&mut self, at: usize) {
        let cluster = &mut self.clusters[at];
        if let Some(mut uploader) = cluster.uploader.take() {
            let member = cluster.log.member_at(cluster.log.end());
            for id in &member.view.members {
                drop(block_on(uploader.stop(*id, cluster.log.clock, &member.view, &member)));
            }
        }
        cluster.stopped_until = self.round + if self.random.chance(200) { 25 } else { 2 };
        cluster.log.elect();
    }

    /// Starts a copy from snapshots of a log's volumes, with the same id and backup settings.
    pub(super) fn copy_volumes(&mut self, at: usize) {
        let Cluster { ref log, site, former_site, first_slot, .. } = self.clusters[at];
        let age = if self.random.chance(200) { 60 } else { 8 };
        let mut copy =
            log.rolled_back(Slot(log.end().0.saturating_sub(self.random.below(age))).max(first_slot));
        copy.elect();
        self.start_cluster(copy, site, former_site);
        self.clusters.last_mut().unwrap().first_slot = first_slot;
    }

    /// Takes the next step of a switchover, or aborts it.
    pub(super) fn switch_over(&mut self, at: usize) {
        let standby =
            self.restorers.iter().map(|restorer| restorer.order).find(|order| order.mode == Mode::Standby);
        let cluster = &mut self.clusters[at];
        match (cluster.log.last().demotions().current(), standby) {
            (None, Some(standby)) => cluster.demote(DemotionOperation::Prepare(standby.new_cluster)),
            (Some(demotion), _) if demotion.phase == DemotionPhase::Prepared && self.random.chance(300) => {
                cluster.demote(DemotionOperation::Abort(demotion.successor));
                self.count("aborted switchover");
            }
            (Some(demotion), _) if demotion.phase == DemotionPhase::Prepared => {
                cluster.demote(DemotionOperation::Commit(demotion.successor));
                cluster.commits.push((demotion.successor, Position::of(cluster.log.last())));
                self.doomed.push(cluster.id());
            }
            _ => {}
        }
    }

    pub(super) fn resume(&mut self, at: usize) {
        if let Some(demotion) = self.clusters[at].log.last().demotions().current() {
            self.clusters[at].demote(DemotionOperation::Resume(demotion.successor));
        }
    }

    /// Somebody without the keys forces a takeover of a log with the same id, and copies the marker into the bucket.
    pub(super) fn write_forged_marker(&mut self, at: usize) {
        let (Cluster { log, site, .. }, stranger) = (&self.clusters[at], ClusterId([255; 16]));
        let (own, id) = (Bucket::new(log), log.genesis.cluster);
        own.upload(log, log.end());
        let mut takeover =
            synod_archive::Takeover::new(own.archive.repository().clone(), MemorySink::default());
        let order = Order { source: Some(id), ..Order::new(Mode::Force, stranger) };
        block_on(takeover.poll(&order, &|| Ok(Some(own.archive.repository().clone())), &|| ROUND, &mut drop))
            .unwrap();
        let name = Name::Successor(stranger);
        self.store
            .write(&format!("{}/{id}/{name}", SITES[*site]).into(), Some(own.store.read(&own.path(name))));
    }

    pub(super) async fn maintain(&mut self, at: usize) -> Result<()> {
        // Members list their archives in full as often as they maintain them.
        self.clusters.iter_mut().for_each(|cluster| cluster.uploader = None);
        let archive = self.archive_of(at);
        merge(&archive, OBJECT_BYTES).await?;
        delete_merged(&archive, Time::LATEST).await?;
        archive.delete(expired_objects(&archive, KEEP).await?).await?;
        for (former, names) in expired_predecessors(&archive, KEEP).await? {
            former.delete(names).await?;
            self.count("former log expired");
        }
        Ok(())
    }
}
