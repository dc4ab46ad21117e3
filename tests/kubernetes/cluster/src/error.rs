//! Errors when a cluster is built, run or removed. Every message says what to do next, if there
//! is anything to do.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory could not be read, written or created.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation: "write", "read", "create".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A program could not be started at all.
    #[error("cannot start `{command}`: {source}")]
    Spawn {
        /// The command line, shortened.
        command: String,
        /// The system's error.
        source: io::Error,
    },
    /// A program ran and failed.
    #[error("`{command}` failed ({status}){output}")]
    Command {
        /// The command line, shortened.
        command: String,
        /// Its exit status.
        status: String,
        /// The last lines of its output, indented; may be empty.
        output: Output,
    },
    /// This machine lacks something. The text says what, and how to get it.
    #[error("{0}")]
    Missing(String),
    /// The request is invalid. The text says what is valid.
    #[error("{0}")]
    Invalid(String),
    /// Addresses that this cluster would use are in use on this machine.
    #[error(
        "the addresses {wanted} that this cluster would put on this machine are in use by {user}; \
         choose four free ones, for instance SYNOD_CLUSTER_LINK=10.255.255.0/30"
    )]
    AddressesInUse {
        /// The requested range.
        wanted: String,
        /// The interface or route that uses it.
        user: String,
    },
    /// No cluster with that name runs.
    #[error(
        "no cluster named `{name}` runs for {}; start it with `{hint}`", root.display()
    )]
    NotUp {
        /// The cluster's name.
        name: String,
        /// The checkout to which it would belong.
        root: PathBuf,
        /// The command that starts it.
        hint: String,
    },
    /// A condition was not met in time.
    #[error("waited {seconds} s for {what}; {state}")]
    Timeout {
        /// The condition.
        what: String,
        /// The time limit in seconds.
        seconds: u64,
        /// The last state.
        state: String,
    },
    /// A certificate could not be created.
    #[error("cannot make the certificate of {of}: {source}")]
    Certificate {
        /// The holder of the certificate.
        of: String,
        /// The library's error.
        source: rcgen::Error,
    },
    /// A step of a longer job failed.
    #[error("{step}: {source}{}", Log(log.as_deref()))]
    Step {
        /// The step, as printed.
        step: String,
        /// The reason.
        source: Box<Error>,
        /// The file with the details, if there is one.
        log: Option<PathBuf>,
    },
}

/// Result with this crate's error.
pub type Result<T> = std::result::Result<T, Error>;

/// The last lines that a program printed.
#[derive(Debug, Clone, Default)]
pub struct Output(pub String);

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<&str> = self.0.lines().filter(|line| !line.trim().is_empty()).collect();
        for line in lines.iter().skip(lines.len().saturating_sub(12)) {
            write!(f, "\n  {}", line.trim_end())?;
        }
        Ok(())
    }
}

struct Log<'a>(Option<&'a Path>);

impl fmt::Display for Log<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(path) => write!(f, "\n  log: {}", path.display()),
            None => Ok(()),
        }
    }
}

/// Adds the path and the action to an [`io::Result`].
pub(crate) trait IoContext<T> {
    /// Turns the error into [`Error::Io`].
    ///
    /// # Errors
    /// The same error, with this information.
    fn at(self, action: &'static str, path: &Path) -> Result<T>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T> {
        self.map_err(|source| Error::Io { action, path: path.to_path_buf(), source })
    }
}
