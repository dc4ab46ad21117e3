//! Makes syncs slow or ineffective, with a library that is loaded before the C library of a member's process.

use crate::common::preload;
use std::path::{Path, PathBuf};

/// While the file `FORGET` exists, syncs do nothing. The file `SLOW` contains the delay of
/// each sync in milliseconds.
const SOURCE: &str = r#"
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
static int call(long number, int fd) {
    if (access(FORGET, F_OK) == 0) return 0;
    unsigned milliseconds = 0;
    FILE *slow = fopen(SLOW, "r");
    if (slow) {
        if (fscanf(slow, "%u", &milliseconds) != 1) milliseconds = 0;
        fclose(slow);
    }
    if (milliseconds) usleep(milliseconds * 1000);
    return (int)syscall(number, fd);
}
int fsync(int fd) { return call(SYS_fsync, fd); }
int fdatasync(int fd) { return call(SYS_fdatasync, fd); }
"#;

/// Controls the syncs of the members that run with this wrapper.
pub(crate) struct SyncFaults {
    /// The command that runs a member.
    pub(crate) wrapper: Vec<String>,
    forget: PathBuf,
    slow: PathBuf,
}

impl SyncFaults {
    /// Builds the library in `dir`. Syncs work normally at first.
    pub(crate) fn new(dir: &Path) -> SyncFaults {
        let [library, forget, slow] = ["syncs.so", "forget", "slow"].map(|name| dir.join(name));
        let wrapper = preload::wrapper(SOURCE, &library, &[("FORGET", &forget), ("SLOW", &slow)]);
        SyncFaults { wrapper, forget, slow }
    }

    /// From now on, syncs do nothing.
    pub(crate) fn skip_syncs(&self) {
        std::fs::write(&self.forget, "").unwrap();
    }

    /// From now on, each sync takes at least this long; 0: no delay.
    pub(crate) fn take(&self, milliseconds: u64) {
        // Write it atomically, because a process can read it at any time.
        let written = self.slow.with_extension("new");
        std::fs::write(&written, milliseconds.to_string()).unwrap();
        std::fs::rename(&written, &self.slow).unwrap();
    }
}
