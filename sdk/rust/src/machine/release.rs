//! The release of a replica: a text that is the same in all processes of one build, and changes with the machine's code.

use crate::error::RequestError;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io;
use std::sync::LazyLock;

const RELEASE_VARIABLE: &str = "SYNOD_RELEASE";
const MAX_RELEASE_BYTES: usize = 64;
/// The number of bytes of the hash that a default release shows, as twice as many hex digits.
const HASH_BYTES: usize = 6;

static EXECUTABLE_HASH: LazyLock<Vec<u8>> = LazyLock::new(|| {
    hash_executable().unwrap_or_else(|error| {
        tracing::warn!(%error, "the executable cannot be read, so all its builds count as one release: set SYNOD_RELEASE");
        Vec::new()
    })
});

fn hash_executable() -> io::Result<Vec<u8>> {
    // On Linux the link leads to the running program, even if a newer build has replaced its file.
    let mut file = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))?;
    super::calls::hash_stream(&mut file)
}

/// Returns the release of a machine of the type `M`. The first default release of a process reads the whole executable.
pub(super) fn resolve<M>(option: Option<String>) -> Result<String, RequestError> {
    let from_environment = || std::env::var(RELEASE_VARIABLE).ok().filter(|text| !text.is_empty());
    let release = option.or_else(from_environment).unwrap_or_else(of_build::<M>);
    if release.is_empty() || release.len() > MAX_RELEASE_BYTES {
        return Err(RequestError::invalid_argument(
            "a release, also in SYNOD_RELEASE, must have 1 to 64 bytes",
        ));
    }
    Ok(release)
}

fn of_build<M>() -> String {
    let hash = Sha256::new().chain_update(&*EXECUTABLE_HASH).chain_update(std::any::type_name::<M>());
    hex::encode(&hash.finalize()[..HASH_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_release_depends_on_the_executable_and_the_type() {
        assert_eq!(EXECUTABLE_HASH.len(), 32);
        assert_eq!(of_build::<u8>().len(), 12);
        assert_eq!(of_build::<u8>(), of_build::<u8>());
        assert_ne!(of_build::<u8>(), of_build::<u16>());
    }

    #[test]
    fn a_release_has_between_1_and_64_bytes() {
        assert_eq!(resolve::<u8>(Some("x".repeat(64))).unwrap().len(), 64);
        for length in [0, 65] {
            assert!(resolve::<u8>(Some("x".repeat(length))).unwrap_err().is_invalid_argument());
        }
    }
}
