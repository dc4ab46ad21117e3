//! The cgroups above the nodes' pods, in version 1 (also hybrid) and version 2.
//!
//! kubelet expects its root in every hierarchy. In version 1 a new cpuset has no processors, so they are
//! copied from its parent; in version 2 a controller must be enabled in each parent.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{Error, IoContext, Result};
use crate::layout::{Layout, Node};

const ROOT: &str = "/sys/fs/cgroup";

/// The controllers of version 2 without which kubelet does not start.
const REQUIRED_CONTROLLERS: [&str; 4] = ["cpu", "cpuset", "memory", "pids"];

/// How this machine's cgroups are mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hierarchies {
    /// A single tree.
    Unified(PathBuf),
    /// A separate tree for each controller.
    Split(Vec<PathBuf>),
}

/// Detects how cgroups are mounted.
///
/// # Errors
/// If the kernel's table cannot be read.
pub(crate) fn detect() -> Result<Hierarchies> {
    let table = Path::new("/proc/self/mountinfo");
    Ok(parse(&fs::read_to_string(table).at("read", table)?))
}

/// Unified if version 2 is mounted at [`ROOT`], which is how kubelet and runc decide. Such a machine may still have
/// trees of version 1, such as `net_cls` for a VPN client.
fn parse(table: &str) -> Hierarchies {
    let mut split = Vec::new();
    let mut is_unified = false;
    for line in table.lines() {
        let Some((front, back)) = line.split_once(" - ") else { continue };
        let Some(point) = front.split(' ').nth(4) else { continue };
        let kind = back.split(' ').next();
        if point == ROOT {
            is_unified = kind == Some("cgroup2");
        }
        if kind == Some("cgroup") {
            split.push(PathBuf::from(point));
        }
    }
    if is_unified || split.is_empty() { Hierarchies::Unified(ROOT.into()) } else { Hierarchies::Split(split) }
}

/// Creates the nodes' cgroups.
///
/// # Errors
/// If one cannot be created.
pub(crate) fn ensure(layout: &Layout, nodes: &[Node]) -> Result<()> {
    let roots = match detect()? {
        Hierarchies::Unified(root) => vec![root],
        Hierarchies::Split(roots) => roots,
    };
    for root in roots {
        create_cgroup(&root, &layout.cgroup())?;
        for node in nodes {
            create_cgroup(&root, &node.cgroup)?;
        }
    }
    Ok(())
}

fn create_cgroup(root: &Path, path: &str) -> Result<()> {
    let folder = root.join(path.trim_start_matches('/'));
    let parent = folder.parent().unwrap_or(root).to_path_buf();
    if let Ok(controllers) = fs::read_to_string(parent.join("cgroup.controllers")) {
        for controller in controllers.split_whitespace() {
            // Most are optional; the required ones are checked below.
            let _ = fs::write(parent.join("cgroup.subtree_control"), format!("+{controller}"));
        }
    }
    fs::create_dir_all(&folder).at("create", &folder)?;
    if let Ok(controllers) = fs::read_to_string(folder.join("cgroup.controllers")) {
        return check_controllers(&parent, &controllers);
    }
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let (from, to) = (parent.join(file), folder.join(file));
        if root.join("cpuset.cpus").is_file()
            && fs::read_to_string(&to).is_ok_and(|text| text.trim().is_empty())
        {
            let value = fs::read_to_string(&from).at("read", &from)?;
            fs::write(&to, value.trim()).at("write", &to)?;
        }
    }
    Ok(())
}

fn check_controllers(parent: &Path, enabled: &str) -> Result<()> {
    let is_missing = |name: &&str| !enabled.split_whitespace().any(|other| other == *name);
    let missing: Vec<&str> = REQUIRED_CONTROLLERS.into_iter().filter(is_missing).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(Error::Missing(format!(
        "cannot enable the cgroup controllers {} in {}: check the kernel's command line for `cgroup_disable`; \
         in a container, first move all processes to a child cgroup",
        missing.join(", "),
        parent.display()
    )))
}

/// Removes all cgroups of the cluster. Its processes must have ended before.
///
/// # Errors
/// If one cannot be removed.
pub(crate) fn remove(layout: &Layout) -> Result<()> {
    let roots = match detect()? {
        Hierarchies::Unified(root) => vec![root],
        Hierarchies::Split(mut roots) => {
            roots.push(PathBuf::from("/sys/fs/cgroup/unified"));
            roots
        }
    };
    for root in roots {
        let folder = root.join(layout.cgroup().trim_start_matches('/'));
        if folder.is_dir() {
            remove_tree(&folder)?;
        }
    }
    Ok(())
}

fn remove_tree(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder).at("read", folder)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    // The kernel releases the last process a moment after it was reaped.
    let mut left = 100;
    loop {
        match fs::remove_dir(folder) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy && left > 0 => {
                left -= 1;
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
            Err(error) => return Err(error).at("remove", folder),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hybrid_machine_is_split() {
        let table = "25 20 0:22 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                     26 20 0:23 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        assert_eq!(parse(table), Hierarchies::Split(vec!["/sys/fs/cgroup/cpu".into()]));
    }

    #[test]
    fn other_mounts_do_not_hide_version_2() {
        let table = "26 20 0:23 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n\
                     27 26 0:24 / /sys/fs/cgroup/net_cls rw - cgroup net_cls rw,net_cls\n\
                     28 20 0:23 / /run/other rw - cgroup2 none rw\n";
        assert_eq!(parse(table), Hierarchies::Unified("/sys/fs/cgroup".into()));
    }

    #[test]
    fn missing_controllers_are_named() {
        assert!(check_controllers(Path::new(ROOT), "cpuset cpu io memory pids\n").is_ok());
        let error = check_controllers(Path::new(ROOT), "cpuset pids\n").unwrap_err().to_string();
        assert!(error.contains("controllers cpu, memory in /sys/fs/cgroup"), "{error}");
    }

    #[test]
    fn a_machine_with_version_2_alone_is_unified() {
        let table = "26 20 0:23 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";
        assert_eq!(parse(table), Hierarchies::Unified("/sys/fs/cgroup".into()));
    }
}
