//! Listeners: TCP ports, and Unix sockets that appear at their path only when they are ready.

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use synod_descriptors as descriptors;
use tokio::net::{TcpListener, UnixListener, UnixStream};

/// Largest length of a socket path in bytes, set by the kernel (`sun_path` without its terminating zero).
pub const SOCKET_PATH_BYTES: usize = 107;
/// Reasons why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The path is too long for the kernel.
    #[error(
        "{} is {} bytes long: a socket path has at most 107 bytes; choose a shorter --socket or --data-dir",
        path.display(),
        path.as_os_str().len()
    )]
    PathTooLong {
        /// The path.
        path: PathBuf,
    },
    /// A running process listens there.
    #[error("{} is in use by a running process: stop it, or choose another path", path.display())]
    InUse {
        /// The path.
        path: PathBuf,
    },
    /// The path is occupied by something other than a socket.
    #[error("{} exists and is not a socket, so it was not replaced; choose another path", path.display())]
    NotASocket {
        /// The path.
        path: PathBuf,
    },
    /// The system reported an error.
    #[error("cannot listen on {address}: {source}{}", path_advice(address))]
    System {
        /// A path or an address.
        address: String,
        /// The system's error.
        source: io::Error,
    },
}

/// Advice about the path, to be added to the system's error.
fn path_advice(address: &str) -> &'static str {
    Path::new(address).parent().filter(|folder| folder.is_dir()).map_or("", synod_storage::inodes::advice)
}

fn system_error(address: impl ToString, source: io::Error) -> ListenError {
    ListenError::System { address: address.to_string(), source }
}

/// Identifies a file independently of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Inode(u64, u64);

impl Inode {
    fn of(path: &Path) -> io::Result<Inode> {
        std::fs::symlink_metadata(path).map(|found| Inode(found.dev(), found.ino()))
    }
}

/// A socket file that this process created.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    inode: Inode,
}

impl SocketFile {
    /// Removes the file, unless another one has replaced it. Must be called while the listener is open:
    /// afterwards another process may use the name.
    pub fn remove(&self) {
        if Inode::of(&self.path).is_ok_and(|inode| inode == self.inode) {
            // A file that stays is harmless: the next start replaces it.
            drop(std::fs::remove_file(&self.path));
        }
    }
}

/// Listens on a Unix socket at `path`. The socket is bound under a temporary name, gets its mode and is then
/// renamed, so that no client can connect before the mode is set. It replaces an existing socket only if no
/// process listens on it.
///
/// # Errors
/// See [`ListenError`].
pub async fn listen_unix(path: &Path, mode: u32) -> Result<(UnixListener, SocketFile), ListenError> {
    if path.as_os_str().len() > SOCKET_PATH_BYTES {
        return Err(ListenError::PathTooLong { path: path.to_owned() });
    }
    let failed = |source| system_error(path.display(), source);
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(failed)?;
    }
    let mut stale = stale_socket(path).await?;
    let mut bound = bind(path).await;
    // The socket of a dead process uses an inode, which may be the last one.
    if bound.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull)
        && stale.take().is_some()
        && std::fs::remove_file(path).is_ok()
    {
        bound = bind(path).await;
    }
    let (listener, temporary) = bound.map_err(failed)?;
    let placed = std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(mode))
        .and_then(|()| Inode::of(&temporary))
        .and_then(|inode| move_into_place(&temporary, path, stale).map(|placed| placed.then_some(inode)));
    match placed {
        Ok(Some(inode)) => Ok((listener, SocketFile { path: path.to_owned(), inode })),
        failure => {
            // A file that stays is harmless.
            drop(std::fs::remove_file(&temporary));
            Err(failure.map_or_else(failed, |_| ListenError::InUse { path: path.to_owned() }))
        }
    }
}

/// The socket that a dead process left at `path`, if there is one.
async fn stale_socket(path: &Path) -> Result<Option<Inode>, ListenError> {
    let Ok(found) = std::fs::symlink_metadata(path) else { return Ok(None) };
    if !found.file_type().is_socket() {
        return Err(ListenError::NotASocket { path: path.to_owned() });
    }
    // Without a descriptor it cannot be known whether a process listens there.
    match wait_for_descriptor("a socket", || UnixStream::connect(path)).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Ok(Some(Inode(found.dev(), found.ino())))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        // A listener with a full queue returns this error.
        Ok(_) => Err(ListenError::InUse { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(ListenError::InUse { path: path.to_owned() })
        }
        Err(error) => Err(system_error(path.display(), error)),
    }
}

/// Binds a listener under an unused name beside `path`.
async fn bind(path: &Path) -> io::Result<(UnixListener, PathBuf)> {
    loop {
        let [a, b, c, ..] = uuid::Uuid::new_v4().into_bytes();
        let temporary = path.with_file_name(format!(".{a:02x}{b:02x}{c:02x}"));
        let bind = || std::future::ready(UnixListener::bind(&temporary));
        match wait_for_descriptor("a socket", bind).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return bound.map(|listener| (listener, temporary)),
        }
    }
}

/// Renames a socket to its final path, which must be free or hold the stale socket. Returns `false` if
/// another socket is there.
fn move_into_place(temporary: &Path, path: &Path, stale: Option<Inode>) -> io::Result<bool> {
    let rename = |flags| renameat_with(CWD, temporary, CWD, path, flags);
    if let Some(stale) = stale {
        match rename(RenameFlags::EXCHANGE) {
            Ok(()) if Inode::of(temporary)? == stale => {
                return std::fs::remove_file(temporary).map(|()| true);
            }
            // Another socket with a listener appeared there a moment ago.
            Ok(()) => return rename(RenameFlags::EXCHANGE).map(|()| false).map_err(io::Error::from),
            Err(Errno::NOENT) => {}
            Err(Errno::INVAL | Errno::NOSYS) => return std::fs::rename(temporary, path).map(|()| true),
            Err(error) => return Err(error.into()),
        }
    }
    match rename(RenameFlags::NOREPLACE) {
        Ok(()) => Ok(true),
        Err(Errno::EXIST) => Ok(false),
        // The file system does not support this flag; the path was free a moment ago.
        Err(Errno::INVAL | Errno::NOSYS) => std::fs::rename(temporary, path).map(|()| true),
        Err(error) => Err(error.into()),
    }
}

/// Listens on a TCP address. `[::]` accepts both families; on a host without IPv6 it
/// means every IPv4 address.
///
/// # Errors
/// See [`ListenError`].
pub async fn listen_tcp(address: SocketAddr) -> Result<TcpListener, ListenError> {
    let bound = wait_for_descriptor("a listener", || TcpListener::bind(address)).await;
    match bound {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6(&error) => {
            let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
            let bound = wait_for_descriptor("a listener", || TcpListener::bind(address)).await;
            bound.map_err(|source| system_error(address, source))
        }
        bound => bound.map_err(|source| system_error(address, source)),
    }
}

/// Whether the error means that the kernel has no IPv6 (EAFNOSUPPORT) or the network namespace has
/// no IPv6 address (EADDRNOTAVAIL).
fn lacks_ipv6(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error(), Some(97 | 99))
}

/// Runs `open` again until it no longer fails for lack of a descriptor, without blocking the runtime.
async fn wait_for_descriptor<T, F: Future<Output = io::Result<T>>>(
    what: &str,
    mut open: impl FnMut() -> F,
) -> io::Result<T> {
    let mut waited = false;
    loop {
        match descriptors::log_shortage(what, open().await, &mut waited) {
            Some(opened) => return opened,
            None => tokio::time::sleep(descriptors::PAUSE).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn socket(dir: &tempfile::TempDir) -> PathBuf {
        dir.path().join("a.sock")
    }

    fn names(dir: &tempfile::TempDir) -> Vec<String> {
        let entries = std::fs::read_dir(dir.path()).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_live_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = socket(&dir);
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let (listener, bound) = listen_unix(&path, 0o600).await.unwrap();
        assert_eq!(names(&dir), ["a.sock"]);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(matches!(listen_unix(&path, 0o600).await, Err(ListenError::InUse { .. })));
        drop(listener);
        bound.remove();
        assert!(names(&dir).is_empty());
    }

    /// Unaccepted connections fill the queue: the listener is busy, but alive.
    #[tokio::test]
    async fn busy_socket_is_not_mistaken_for_stale() {
        let dir = tempfile::tempdir().unwrap();
        let path = socket(&dir);
        let address = rustix::net::SocketAddrUnix::new(&path).unwrap();
        let listener =
            rustix::net::socket(rustix::net::AddressFamily::UNIX, rustix::net::SocketType::STREAM, None);
        let listener = listener.unwrap();
        rustix::net::bind(&listener, &address).unwrap();
        rustix::net::listen(&listener, 0).unwrap();
        let mut waiting = Vec::new();
        while let Ok(stream) = UnixStream::connect(&path).await {
            waiting.push(stream);
        }
        assert!(matches!(listen_unix(&path, 0o600).await, Err(ListenError::InUse { .. })));
        assert_eq!(names(&dir), ["a.sock"]);
    }

    #[tokio::test]
    async fn foreign_files_are_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = socket(&dir);
        for name in ["a.new", "b"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        let (_listener, bound) = listen_unix(&path, 0o600).await.unwrap();
        assert_eq!(names(&dir), ["a.new", "a.sock", "b"]);
        // Another process has moved its own socket to the path.
        std::fs::rename(dir.path().join("b"), &path).unwrap();
        bound.remove();
        assert_eq!(names(&dir), ["a.new", "a.sock"]);
        assert!(matches!(listen_unix(&path, 0o600).await, Err(ListenError::NotASocket { .. })));
    }

    /// Another process has started to listen there since the check.
    #[test]
    fn newer_listener_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (path, temporary) = (socket(&dir), dir.path().join("t"));
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let stale = Inode::of(&path).unwrap();
        let _other = std::os::unix::net::UnixListener::bind(dir.path().join("o")).unwrap();
        std::fs::rename(dir.path().join("o"), &path).unwrap();
        let live = Inode::of(&path).unwrap();
        let _own = std::os::unix::net::UnixListener::bind(&temporary).unwrap();
        assert_ne!(stale, live);
        for presumed_stale in [Some(stale), None] {
            assert!(!move_into_place(&temporary, &path, presumed_stale).unwrap());
            assert_eq!(Inode::of(&path).unwrap(), live);
        }
    }
}
