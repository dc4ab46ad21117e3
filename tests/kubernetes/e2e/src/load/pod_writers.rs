//! Writers that are the main process of their pods, as in a Deployment or a Job.
//!
//! Their outcomes come from the containers' log files on the nodes' disks, which can be followed while a node is cut off or
//! the API server is down. An open file can still be read after its pod is deleted.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use synod_cluster::Cluster;

use super::{APPLICATION, OutcomeLog};

/// Time between two scans. The kubelet keeps the log of a deleted pod for seconds.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Records the outcomes of every container named `journal` in a namespace, until it is stopped or dropped.
#[derive(Debug)]
pub struct PodWriters {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl PodWriters {
    /// Starts to follow the present and future pods.
    pub fn follow(cluster: &Cluster, namespace: &str, outcome_log: &OutcomeLog) -> PodWriters {
        let (cluster, namespace, outcome_log) = (cluster.clone(), namespace.to_owned(), outcome_log.clone());
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut files: BTreeMap<PathBuf, (BufReader<File>, String)> = BTreeMap::new();
            let mut is_running = true;
            while is_running {
                is_running = stopped.recv_timeout(SCAN_INTERVAL) == Err(RecvTimeoutError::Timeout);
                for path in cluster.namespace_logs(&namespace, APPLICATION) {
                    if let (false, Ok(file)) = (files.contains_key(&path), File::open(&path)) {
                        files.insert(path, (BufReader::new(file), String::new()));
                    }
                }
                for (reader, line) in files.values_mut() {
                    // An incomplete line stays in the buffer until the next scan.
                    while reader.read_line(line).is_ok() && line.ends_with('\n') {
                        line.split_once(" stdout F ")
                            .and_then(|(_, text)| outcome_log.record(text.trim_end()));
                        line.clear();
                    }
                }
            }
        });
        PodWriters { stop, thread }
    }

    /// Reads the remaining output. The pods must have ended.
    pub fn stop(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}
