//! Records on the volume in which Kubernetes namespace its member runs, and so recognises a volume that was restored into
//! another one (docs: design/recovery.md, "Copies in another namespace").
//!
//! The file has one line: member id, namespace, checksum. It applies to that member only, so a recovery or a reset of the
//! volume, which gives it a new id, voids the record without a second write.

use crate::config::Config;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use synod_member::storage::Opened;
use synod_net::runtime::blocking::run_blocking;
use synod_paxos::MemberId;
use synod_paxos::status::MemberState;
use xxhash_rust::xxh3::xxh3_64;

/// Name of the file in the data directory.
const FILE: &str = "namespace";

fn format_record(member: MemberId, namespace: &str) -> String {
    let text = format!("{member} {namespace}");
    format!("{text} {:016x}\n", xxh3_64(text.as_bytes()))
}

/// The namespace that is recorded for `member`; `None` if there is no intact record of it.
fn read(dir: &Path, member: MemberId) -> Option<String> {
    let text = fs::read_to_string(dir.join(FILE)).ok()?;
    let namespace = text.split(' ').nth(1)?;
    (text == format_record(member, namespace)).then(|| namespace.to_owned())
}

fn write(dir: &Path, member: MemberId, namespace: &str) -> io::Result<()> {
    let temporary = dir.join(format!("{FILE}.new"));
    let mut file = File::create(&temporary)?;
    file.write_all(format_record(member, namespace).as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, dir.join(FILE))?;
    File::open(dir)?.sync_all()
}

/// Compares the record with the `namespace` in which the member runs, and writes it if there is none. Returns why the member
/// must halt, if its volume has a log from another namespace. Blocks.
fn check(dir: &Path, namespace: &str, member: MemberId, has_log: bool) -> Option<String> {
    if namespace.is_empty() {
        return None;
    }
    match read(dir, member) {
        Some(recorded) if recorded == namespace => None,
        Some(recorded) if has_log => Some(format!(
            "{}: this volume is a copy from namespace {recorded}, and serves nothing until it is a log of its own: run \
             `kubectl synod admin fork NAME --namespace {namespace}`",
            MemberState::RESTORED_COPY
        )),
        _ => {
            // A full disk must not keep the member from starting. Peers reject a copy without the record, too.
            if let Err(error) = write(dir, member, namespace) {
                tracing::warn!(%error, "the namespace cannot be recorded on the volume: the next start tries again");
            }
            None
        }
    }
}

/// Why the member must halt, if its volume was restored from another namespace.
pub(crate) async fn check_origin(config: &Config, disk: &Opened) -> Option<String> {
    let (dir, namespace) = (config.data_dir.clone(), config.namespace.clone());
    let (member, has_log) = (disk.state.member, disk.state.genesis.is_some());
    let why = run_blocking(move || check(&dir, &namespace, member, has_log)).await?;
    tracing::warn!("{why}");
    Some(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_record_of_the_same_member_marks_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let is_copy =
            |namespace, member, has_log| check(dir.path(), namespace, MemberId(member), has_log).is_some();
        assert!(!is_copy("prod", 1, true) && !is_copy("prod", 1, true));
        assert!(is_copy("drill", 1, true) && is_copy("drill", 1, true));
        assert!(!is_copy("", 1, true), "outside Kubernetes");
        assert!(
            !is_copy("drill", 2, true) && is_copy("prod", 2, true),
            "a new member belongs where it starts"
        );
        assert!(
            !is_copy("prod", 2, false) && !is_copy("prod", 2, true),
            "a volume without a log moves freely"
        );
        let path = dir.path().join(FILE);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("prod", "pros")).unwrap();
        assert!(!is_copy("prod", 2, true), "damage must not halt the original");
    }
}
