//! The disks and the network that servers run on (docs: design/testing.md, "Benchmarks").

use crate::relay::{Delays, Relay};
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// What the cloud profile adds to each sync, and to each round trip between servers.
pub(crate) const CLOUD_DELAY: Duration = Duration::from_millis(1);

#[derive(Clone, Debug, Default)]
pub(crate) enum Profile {
    /// The machine as it is.
    #[default]
    Local,
    Cloud {
        /// The program of tests/bench/applications/slow-sync.
        slow_sync: PathBuf,
        /// The directory in which that program counts the syncs.
        counts: Arc<tempfile::TempDir>,
    },
}

impl Profile {
    pub(crate) fn cloud(slow_sync: PathBuf) -> io::Result<Profile> {
        Ok(Profile::Cloud { slow_sync, counts: Arc::new(tempfile::tempdir()?) })
    }

    /// A command that runs `program` with the profile's disk.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let Profile::Cloud { slow_sync, counts } = self else { return Command::new(program) };
        let mut command = Command::new(slow_sync);
        command.arg(format!("{}us", CLOUD_DELAY.as_micros())).arg(counts.path()).arg(program);
        command
    }

    /// The latency between servers, if any is added.
    pub(crate) fn delays(&self) -> Option<Delays> {
        let one_way = CLOUD_DELAY / 2;
        matches!(self, Profile::Cloud { .. }).then_some(Delays { request: one_way, response: one_way })
    }

    /// The address at which other servers reach one that listens at `address`.
    pub(crate) fn route(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        match self.delays() {
            Some(delays) => Ok(Relay::start(address, delays)?.address),
            None => Ok(address),
        }
    }

    /// The syncs that have been delayed so far.
    pub(crate) fn delayed_syncs(&self) -> io::Result<u64> {
        let Profile::Cloud { counts, .. } = self else { return Ok(0) };
        let mut sum = 0;
        for file in fs::read_dir(counts.path())? {
            // The file is empty while its program starts.
            sum += fs::read(file?.path())?.try_into().map_or(0, u64::from_le_bytes);
        }
        Ok(sum)
    }
}
