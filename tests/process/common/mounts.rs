//! File systems for a single test: small ones that can be filled, and ones that can be frozen. They are in a
//! mount namespace that ends with the test in any case; members reach them through its process.

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Mount options of a disk whose power can be cut: its WAL commits only at a sync, and file data is
/// written neither with the commit nor with a rename.
const POWER_CUT_OPTIONS: &str = "loop,data=writeback,noauto_da_alloc,commit=600";

/// A mount namespace, held by a process that ends with the test.
pub struct Mounts {
    holder: Child,
    is_root: bool,
}

impl Mounts {
    pub fn new() -> Mounts {
        let is_root = rustix::process::geteuid().is_root();
        let mut command = Command::new("unshare");
        command.args(if is_root { &["--mount"][..] } else { &["--mount", "--map-root-user"] });
        // Its standard input is closed when the test ends, even if the test is killed.
        command.args(["--propagation", "private", "sh", "-c", "echo; exec cat"]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "\n", "unshare: no mount namespace can be made here");
        Mounts { holder, is_root }
    }

    /// A path in this namespace, as seen from outside.
    pub fn path(&self, path: &Path) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.holder.id(), path.display()))
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.holder.id().to_string(), "--mount"]);
        if !self.is_root {
            command.args(["--user", "--preserve-credentials"]);
        }
        let output = command.arg(program).args(arguments).stdin(Stdio::null()).output().unwrap();
        assert!(output.status.success(), "{program}: {}", super::stderr(&output));
    }

    /// Creates a directory, and mounts a file system in memory there.
    pub fn mount_tmpfs(&self, at: &Path, mebibytes: u64) -> PathBuf {
        std::fs::create_dir(at).unwrap();
        let size = format!("size={mebibytes}m");
        self.run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", at.to_str().unwrap()]);
        self.path(at)
    }

    /// The same, with a limit on the number of files.
    pub fn mount_tmpfs_with_inodes(&self, at: &Path, mebibytes: u64, files: u64) -> PathBuf {
        std::fs::create_dir(at).unwrap();
        let bounds = format!("size={mebibytes}m,nr_inodes={files}");
        self.run("mount", &["-t", "tmpfs", "-o", &bounds, "tmpfs", at.to_str().unwrap()]);
        self.path(at)
    }

    /// Enlarges a file system in memory.
    pub fn enlarge(&self, at: &Path, mebibytes: u64) {
        let size = format!("remount,size={mebibytes}m");
        self.run("mount", &["-o", &size, at.to_str().unwrap()]);
    }

    /// Fails the test unless it can use loop devices: one that could not run must not pass.
    fn require_loop_devices(&self) {
        let possible = self.is_root && Path::new("/dev/loop-control").exists();
        assert!(possible, "this test needs root and loop devices: run it with `sudo -E`");
    }

    /// Creates a directory, and mounts a separate ext4 file system there, whose image is a file beside it.
    pub fn mount_ext4(&self, at: &Path, mebibytes: u64) -> PathBuf {
        self.require_loop_devices();
        std::fs::create_dir(at).unwrap();
        let image = at.with_extension("image");
        File::create(&image).unwrap().set_len(mebibytes << 20).unwrap();
        let (image, place) = (image.to_str().unwrap(), at.to_str().unwrap());
        self.run("mkfs.ext4", &["-q", "-m", "0", image]);
        // The loop device is freed with its last use, which is when the namespace ends.
        self.run("mount", &["-o", "loop", image, place]);
        self.path(at)
    }

    /// The same with the image in memory, for [`Mounts::cut`].
    pub fn mount_for_power_cut(&self, at: &Path, mebibytes: u64) -> PathBuf {
        self.require_loop_devices();
        let medium = self.mount_tmpfs(&at.with_extension("medium"), mebibytes + 16);
        File::create(medium.join("image")).unwrap().set_len(mebibytes << 20).unwrap();
        std::fs::create_dir(at).unwrap();
        self.run("mkfs.ext4", &["-q", "-m", "0", image_of(at).to_str().unwrap()]);
        self.attach(at);
        self.path(at)
    }

    /// Cuts the power of these disks: from now on, nothing more gets from the page cache or the WAL to
    /// the medium, and every write and sync fails.
    pub fn cut(&self, disks: &[PathBuf]) {
        let script = "for disk; do mount -o remount,abort \"$disk\" & done; wait";
        let mut arguments = vec!["-c", script, "sh"];
        arguments.extend(disks.iter().map(|disk| disk.to_str().unwrap()));
        self.run("sh", &arguments);
    }

    /// Mounts a disk that was cut, with the content of its medium. No process may use it.
    pub fn mount_again(&self, at: &Path) {
        self.run("umount", &[at.to_str().unwrap()]);
        self.attach(at);
    }

    fn attach(&self, at: &Path) {
        self.run("mount", &["-o", POWER_CUT_OPTIONS, image_of(at).to_str().unwrap(), at.to_str().unwrap()]);
    }
}

/// The medium of a disk whose power can be cut.
fn image_of(at: &Path) -> PathBuf {
    at.with_extension("medium").join("image")
}

impl Drop for Mounts {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        drop(self.holder.wait());
    }
}

/// Freezes every write and sync on the file system of `dir` for this time. A separate process ends the
/// freeze, whatever happens to the test.
pub fn freeze(dir: &Path, seconds: f64) -> Child {
    let script = "fsfreeze --freeze \"$0\" && echo && sleep \"$1\" && fsfreeze --unfreeze \"$0\"";
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(dir).arg(seconds.to_string());
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "\n", "{} does not stand still", dir.display());
    child
}

/// Free bytes.
pub fn free_bytes(dir: &Path) -> u64 {
    let space = statvfs(dir).unwrap();
    space.f_bavail * space.f_frsize
}

/// A file that fills a disk until it is dropped.
pub struct Filler {
    path: PathBuf,
    left: u64,
}

impl Filler {
    /// Fills all but `left` bytes of the free space.
    pub fn new(dir: &Path, left: u64) -> Filler {
        let filler = Filler { path: dir.join("filler"), left };
        std::fs::write(&filler.path, []).unwrap();
        filler.grow();
        assert!(left > 0 || filler.path.metadata().unwrap().blocks() > 0, "nothing was free");
        filler
    }

    /// Waits for `event`, and also fills what is freed meanwhile: a seal that was running at the start may otherwise
    /// end the shortage before the member has noticed it.
    pub async fn grow_until<T>(&self, event: impl Future<Output = T>) -> T {
        let mut event = std::pin::pin!(event);
        loop {
            match tokio::time::timeout(std::time::Duration::from_secs(3), &mut event).await {
                Ok(output) => return output,
                Err(_) => self.grow(),
            }
        }
    }

    fn grow(&self) {
        let file = OpenOptions::new().write(true).open(&self.path).unwrap();
        let mut chunk = 256 << 20;
        while chunk >= 4_096 {
            let taken = file.metadata().unwrap().len();
            let wanted = chunk.min(free_bytes(&self.path).saturating_sub(self.left) & !4_095);
            if wanted == 0 || fallocate(&file, FallocateFlags::empty(), taken, wanted).is_err() {
                chunk /= 2;
            }
        }
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.path));
    }
}
