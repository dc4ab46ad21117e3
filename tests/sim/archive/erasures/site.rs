//! A directory of archives whose logs have real history files.

use super::*;

pub(super) struct Site {
    pub(super) store: Arc<FaultyStore>,
    pub(super) repository: Repository,
    files: tempfile::TempDir,
    last_id: Cell<u8>,
    /// The share of the requests of uploads and restores that fail.
    permille: u64,
}

impl Site {
    pub(super) fn new(seed: u64, permille: u64) -> Site {
        let store = Arc::new(FaultyStore::new(seed));
        let repository = Repository::new(store.clone(), "shop".into(), test_keys());
        Site { store, repository, files: tempfile::tempdir().unwrap(), last_id: Cell::new(1), permille }
    }

    pub(super) fn first_log(&self) -> Log {
        let mut log = Log::new(1);
        log.files = Some(self.files.path().to_owned());
        log
    }

    pub(super) fn archive(&self, log: &Log) -> Archive {
        self.repository.archive(log.genesis.cluster)
    }

    fn retry<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        self.store.faults.lock().permille = self.permille;
        let mut outcomes = std::iter::repeat_with(|| block_on(attempt()));
        let outcome = outcomes.find(|outcome| !matches!(outcome, Err(Error::Store(_)))).unwrap();
        self.store.faults.lock().permille = 0;
        outcome
    }

    pub(super) fn upload(&self, log: &Log) {
        let member = log.member_at(log.end());
        let upload = async || {
            let mut uploader = Uploader::open(self.archive(log), OBJECT_BYTES).await?;
            while uploader.step(&member.view, &member).await? {}
            Ok(())
        };
        self.retry(upload).unwrap();
    }

    /// A restore of the end of `source`, which the caller may still change.
    pub(super) fn prepare(&self, mode: Mode, source: &Log) -> Pod {
        self.last_id.set(self.last_id.get() + 1);
        let sink = MemorySink { files: source.files.clone(), ..MemorySink::default() };
        let order = Order::new(mode, ClusterId([self.last_id.get(); 16]));
        Pod {
            order: Order { source: Some(source.genesis.cluster), is_confirmed: true, ..order },
            disk: sink.disk.clone(),
            takeover: Takeover::new(self.repository.clone(), sink),
            clock: Duration::ZERO,
        }
    }

    pub(super) fn poll(&self, pod: &mut Pod) -> Result<Readiness> {
        pod.clock += Duration::from_mins(2);
        let (backup, now) = (|| Ok(Some(self.repository.clone())), pod.clock);
        self.retry(async || pod.takeover.poll(&pod.order, &backup, &|| now, &mut drop).await)
    }

    pub(super) fn restore(&self, mut pod: Pod, source: &Log) -> Result<(Log, Completion)> {
        assert_eq!(self.poll(&mut pod)?, Readiness::Ready);
        let (completion, sink) = pod.takeover.complete()?;
        sink.check(source, &completion);
        Ok((source.restored(&sink, pod.order.new_cluster), completion))
    }

    /// Gives a restored log its backup.
    pub(super) fn start(&self, (log, completion): (Log, Completion)) -> Log {
        let mut uploader = block_on(Uploader::open(self.archive(&log), OBJECT_BYTES)).unwrap();
        block_on(uploader.put_inherited_ledger(completion.ledger.encode())).unwrap();
        self.upload(&log);
        log
    }

    /// The paths of a log's objects that begin with `folder`.
    pub(super) fn paths(&self, log: &Log, folder: &str) -> Vec<object_store::path::Path> {
        let names =
            block_on(self.archive(log).list()).unwrap().objects.into_keys().map(|name| name.to_string());
        let wanted = names.filter(|name| name.starts_with(folder));
        wanted.map(|name| format!("shop/{}/{name}", log.genesis.cluster).into()).collect()
    }
}

/// A restore or a standby.
pub(super) struct Pod {
    pub(super) order: Order,
    pub(super) takeover: Takeover<MemorySink>,
    pub(super) disk: Arc<parking_lot::Mutex<Option<PersistedLog>>>,
    clock: Duration,
}
