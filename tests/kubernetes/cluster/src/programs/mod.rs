//! Installs the Kubernetes programs in the user's cache directory.
//!
//! A set of programs comes from conda-forge or Debian if it is there and the machine has micromamba or APT; otherwise it is built
//! from a Go module whose files are embedded in this program. The cache's key is a hash of these files, of the
//! build's flags and of the packages' versions, so a fresh clone on the same machine finds what an older clone
//! installed. A set is installed in a temporary directory, which is renamed when it is complete.

mod sets;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use sha2::{Digest, Sha256};

use crate::error::{Error, IoContext, Output, Result};
use crate::layout::Kubernetes;
use crate::lock::Lock;
use crate::progress::Progress;
use crate::{process, run};
use sets::{ADD_ONS, HELM, POLICIES, Prebuilt, Set};

/// The user's cache folder for Synod: `$XDG_CACHE_HOME/synod`, by default `~/.cache/synod`.
///
/// # Errors
/// [`Error::Missing`] if neither `XDG_CACHE_HOME` nor `HOME` is set.
pub fn cache_dir() -> Result<PathBuf> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute("XDG_CACHE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".cache")))
        .map(|cache| cache.join("synod"))
        .ok_or_else(|| Error::Missing("set HOME or XDG_CACHE_HOME: the built programs are kept there".into()))
}

/// The location of the built programs.
#[derive(Debug, Clone)]
pub struct Programs {
    dir: PathBuf,
    kubernetes: Kubernetes,
}

impl Programs {
    /// The programs in the user's cache directory, whether built or not, for the usual version of Kubernetes.
    ///
    /// # Errors
    /// [`Error::Missing`] if there is no cache directory.
    pub fn cached() -> Result<Self> {
        Programs::cached_for(Kubernetes::default())
    }

    /// As [`Programs::cached`], for any version.
    ///
    /// # Errors
    /// As [`Programs::cached`].
    pub fn cached_for(kubernetes: Kubernetes) -> Result<Self> {
        Ok(Programs { dir: cache_dir()?.join("programs"), kubernetes })
    }

    /// The file of one program. Panics if no set has it, because names are constants of this crate.
    pub fn path(&self, program: &str) -> PathBuf {
        let set = self.all().find(|set| set.programs.contains(&program));
        let set = set.unwrap_or_else(|| panic!("no set of programs has `{program}`"));
        self.path_of(set).join(program)
    }

    /// The directories of all sets, for the `PATH` of a process.
    pub fn search_path(&self) -> String {
        let folders: Vec<String> = self.all().map(|set| self.path_of(set).display().to_string()).collect();
        format!("{}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", folders.join(":"))
    }

    /// The sets that a cluster needs and that are not installed yet.
    pub(crate) fn missing_for_cluster(&self) -> Vec<&'static Set> {
        self.required_sets().filter(|set| !self.is_installed(set)).collect()
    }

    fn is_installed(&self, set: &Set) -> bool {
        set.programs.iter().all(|program| self.path_of(set).join(program).is_file())
    }

    /// The sets that every cluster needs.
    fn required_sets(&self) -> impl Iterator<Item = &'static Set> {
        [sets::kubernetes(self.kubernetes), sets::runtime(self.kubernetes), &ADD_ONS, &HELM].into_iter()
    }

    fn all(&self) -> impl Iterator<Item = &'static Set> {
        self.required_sets().chain([&POLICIES])
    }

    /// Hash of everything from which the programs are built.
    pub fn key(&self) -> String {
        let keys: String = self.all().map(key).collect();
        hex::encode(&Sha256::digest(keys)[..6])
    }

    /// Installs what every cluster needs and is missing. Two simultaneous runs wait for each other.
    ///
    /// # Errors
    /// The error of the first set that cannot be built, with the log of its build.
    pub fn ensure(&self, progress: &Progress) -> Result<()> {
        self.ensure_sets(self.required_sets(), progress)
    }

    /// Installs all that is missing, also what only some tests need, but no other version of Kubernetes than this one.
    ///
    /// # Errors
    /// As [`Programs::ensure`].
    pub fn ensure_all(&self, progress: &Progress) -> Result<()> {
        self.ensure_sets(self.all(), progress)
    }

    fn ensure_sets(&self, sets: impl Iterator<Item = &'static Set>, progress: &Progress) -> Result<()> {
        for set in sets.filter(|set| !self.is_installed(set)) {
            fs::create_dir_all(&self.dir).at("create", &self.dir)?;
            let _lock = Lock::acquire(&self.dir.join("lock"))?;
            // Another run may have held the lock to install the same set.
            if !self.is_installed(set) {
                self.install(set, progress)?;
            }
        }
        Ok(())
    }

    fn install(&self, set: &Set, progress: &Progress) -> Result<()> {
        let what = format!("{} {} (once)", set.name, set.version);
        let has = |program: &str| run::succeeds(Command::new(program).arg("--version"));
        let unpack: Option<Unpack> = match set.prebuilt {
            Prebuilt::Conda(_) if has("micromamba") => Some(unpack_conda),
            Prebuilt::Debian(_) if has("apt-get") => Some(unpack_debian),
            _ => None,
        };
        if let Some(unpack) = unpack {
            match progress.step(&format!("Download {what}"), None, |_| self.download(set, unpack)) {
                Ok(()) => return Ok(()),
                Err(error) => progress.note(&format!("{error}; building it from source instead")),
            }
        }
        let log = self.dir.join(format!("{}-{}.log", set.name, set.version));
        progress.step(&format!("Build {what}"), Some(log.clone()), |step| {
            self.build(set, &log, |done, package| {
                let percent = (done * 100 / set.size).min(99);
                step.at(&format!("{percent}% {package}"));
            })
        })
    }

    fn download(&self, set: &Set, unpack: Unpack) -> Result<()> {
        let destination = self.path_of(set);
        let partial = destination.with_extension("partial");
        let prefix = partial.join("packages");
        let _ = fs::remove_dir_all(&partial);
        let bin = unpack(set.prebuilt.packages(), &prefix)?;
        for program in set.programs {
            let file = bin.join(program);
            fs::rename(&file, partial.join(program)).at("move", &file)?;
        }
        let _ = fs::remove_dir_all(&prefix);
        let _ = fs::remove_dir_all(&destination);
        fs::rename(&partial, &destination).at("rename to", &destination)
    }

    fn path_of(&self, set: &Set) -> PathBuf {
        self.dir.join(format!("{}-{}-{}", set.name, set.version, key(set)))
    }

    fn build(&self, set: &Set, log: &Path, mut at: impl FnMut(usize, &str)) -> Result<()> {
        let destination = self.path_of(set);
        let partial = destination.with_extension("partial");
        let source = partial.join("source");
        let _ = fs::remove_dir_all(&partial);
        for (path, content) in set.files {
            let file = source.join(path);
            let folder = file.parent().unwrap_or(&source);
            fs::create_dir_all(folder).at("create", folder)?;
            fs::write(&file, content).at("write", &file)?;
        }
        let mut command = Command::new("go");
        command
            .current_dir(&source)
            .args(arguments(set))
            .arg("-o")
            .arg(&partial)
            .arg("-v")
            .args(set.packages);
        command.envs(ENVIRONMENT.iter().copied()).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(Stdio::piped());
        let mut child = command
            .spawn()
            .map_err(|source| Error::Spawn { command: run::format_command(&command), source })?;
        let mut lines = Vec::new();
        if let Some(stderr) = child.stderr.take() {
            for line in BufReader::new(stderr).lines().map_while(std::io::Result::ok) {
                at(lines.len(), &line);
                lines.push(line);
            }
        }
        let status =
            child.wait().map_err(|source| Error::Spawn { command: run::format_command(&command), source })?;
        let text = lines.join("\n");
        fs::write(log, &text).at("write", log)?;
        if !status.success() {
            return Err(Error::Command {
                command: format!("go build ({})", set.name),
                status: status.to_string(),
                output: Output(text),
            });
        }
        if set.programs.contains(&"etcd") {
            // Go names a program after its package, which is `go.etcd.io/etcd/server/v3`.
            fs::rename(partial.join("server"), partial.join("etcd")).at("rename etcd in", &partial)?;
        }
        let _ = fs::remove_dir_all(&source);
        let _ = fs::remove_dir_all(&destination);
        fs::rename(&partial, &destination).at("rename to", &destination)
    }
}

/// Downloads packages and unpacks them in a new folder. Returns the folder with their programs.
type Unpack = fn(&[&str], &Path) -> Result<PathBuf>;

fn unpack_conda(packages: &[&str], prefix: &Path) -> Result<PathBuf> {
    let mut command = Command::new("micromamba");
    // The programs need only the machine's C library.
    command.args(["create", "--quiet", "--yes", "--no-deps", "--always-copy"]);
    command.args(["--override-channels", "--channel", "conda-forge", "--prefix"]);
    run::output(command.arg(prefix).args(packages))?;
    Ok(prefix.join("bin"))
}

/// The packages are not installed, because that would start their services, and remove the containerd of Docker.
fn unpack_debian(packages: &[&str], prefix: &Path) -> Result<PathBuf> {
    fs::create_dir_all(prefix).at("create", prefix)?;
    let download = || run::output(Command::new("apt-get").current_dir(prefix).arg("download").args(packages));
    if download().is_err() {
        // The package lists are missing, or name versions that the mirror no longer has.
        run::output(Command::new("apt-get").args(["update", "-q"]))?;
        download()?;
    }
    for archive in process::dir_entry_names(prefix) {
        run::output(Command::new("dpkg-deb").arg("--extract").arg(prefix.join(archive)).arg(prefix))?;
    }
    Ok(prefix.join("usr/bin"))
}

/// `GOTOOLCHAIN=local` prevents the download of anything but modules. An empty `GOFLAGS` excludes user
/// settings that are not part of the key. Without garbage collection below 2 GiB, the compiler needs a
/// third less processor time.
const ENVIRONMENT: &[(&str, &str)] = &[
    ("GOTOOLCHAIN", "local"),
    ("CGO_ENABLED", "0"),
    ("GOFLAGS", ""),
    ("GOGC", "off"),
    ("GOMEMLIMIT", "2GiB"),
];

fn arguments(set: &Set) -> Vec<String> {
    let mut linker = String::from("-s -w");
    for (variable, version) in set.version_variables {
        linker.push_str(&format!(" -X {variable}={version}"));
    }
    let common = ["build", "-mod=readonly", "-trimpath", "-buildvcs=false", "-ldflags", &linker];
    [common.as_slice(), set.build_flags].concat().into_iter().map(str::to_owned).collect()
}

fn key(set: &Set) -> String {
    let mut hash = Sha256::new();
    for part in set.files.iter().flat_map(|(path, content)| [path, content]) {
        hash.update(part);
        hash.update([0]);
    }
    for part in arguments(set)
        .iter()
        .map(String::as_str)
        .chain(set.packages.iter().chain(set.prebuilt.packages()).copied())
    {
        hash.update(part);
        hash.update([0]);
    }
    hex::encode(&hash.finalize()[..6])
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    /// The programs for each version of Kubernetes.
    fn all_versions(cache: &Path) -> Vec<Programs> {
        let versions = Kubernetes::value_variants().iter();
        versions.map(|kubernetes| Programs { dir: cache.to_path_buf(), kubernetes: *kubernetes }).collect()
    }

    #[test]
    fn every_program_is_found_by_its_name() {
        for programs in all_versions(Path::new("/cache")) {
            for set in programs.all() {
                assert_eq!(set.programs.len(), set.packages.len(), "{} {}", set.name, set.version);
                for program in set.programs {
                    let path = programs.path(program);
                    assert!(path.starts_with(programs.path_of(set)), "{}", path.display());
                }
            }
        }
    }

    #[test]
    fn go_mod_requires_the_stamped_versions() {
        for set in all_versions(Path::new("/cache")).iter().flat_map(Programs::all) {
            let (_, module) = set.files[0];
            for (variable, version) in set.version_variables {
                let is_required = module.lines().any(|line| line.contains(&format!(" {version}")));
                assert!(is_required, "{} {}: go.mod does not ask for {variable}", set.name, set.version);
            }
            for package in set.packages.iter().filter(|package| !package.starts_with("./")) {
                assert!(
                    module.contains(package),
                    "{} {}: go.mod has no tool {package}",
                    set.name,
                    set.version
                );
            }
        }
    }

    #[test]
    fn kubernetes_versions_share_the_add_ons() {
        let all = all_versions(Path::new("/cache"));
        for programs in &all {
            let server = programs.path("kube-apiserver");
            let minor = format!("/cache/kubernetes-v{}.", programs.kubernetes);
            assert!(server.display().to_string().starts_with(&minor), "{}", server.display());
            let first = programs.search_path().split(':').next().map(PathBuf::from);
            assert_eq!(first.as_deref(), programs.path("kubectl").parent(), "its own kubectl is found first");
            assert_eq!(programs.path("coredns"), all[0].path("coredns"));
        }
    }

    #[test]
    fn empty_cache_lacks_every_set() {
        let folder = tempfile::tempdir().unwrap();
        for programs in all_versions(folder.path()) {
            let missing: Vec<&str> = programs.missing_for_cluster().iter().map(|set| set.name).collect();
            assert_eq!(missing, ["kubernetes", "runtime", "add-ons", "helm"]);
        }
    }
}
