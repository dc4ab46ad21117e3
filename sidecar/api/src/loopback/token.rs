//! The secret that proves that a client can read the socket's directory.

use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use sha2::{Digest, Sha256};
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use uuid::Uuid;

/// Length of a token in hexadecimal digits: two random UUIDs, which have 244 random bits.
const TOKEN_DIGITS: usize = 64;

/// The digest of a token. The time that a comparison of digests takes reveals nothing about the token.
pub(super) struct Token([u8; 32]);

impl Token {
    /// Reads the token at `path`, or writes a new one. It outlives a restart, so that an application can read it once.
    pub(super) fn load_or_create(path: &Path, socket_mode: u32) -> io::Result<Token> {
        // Connecting to a socket takes the permission to write. Only those who have that may read the token.
        let mode = 0o400 | (socket_mode & 0o022) << 1;
        let text = match read_own(path, mode) {
            Some(text) => text,
            None => create(path, mode)?,
        };
        Ok(Token(Sha256::digest(text).into()))
    }

    /// Whether a request has this token as its bearer token.
    pub(super) fn authenticates(&self, headers: &HeaderMap) -> bool {
        let credentials = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        let Some((scheme, token)) = credentials else { return false };
        scheme.eq_ignore_ascii_case("bearer") && Sha256::digest(token.trim())[..] == self.0
    }
}

/// The token in the file, unless another user may have created it, or has been able to read it under another mode.
fn read_own(path: &Path, mode: u32) -> Option<String> {
    let file = fs::symlink_metadata(path).ok()?;
    if !file.is_file() || file.uid() != rustix::process::geteuid().as_raw() || file.mode() & 0o777 != mode {
        return None;
    }
    let text = fs::read_to_string(path).ok()?;
    (text.len() == TOKEN_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(text)
}

/// Writes a new token. The file appears complete, and with its mode.
fn create(path: &Path, mode: u32) -> io::Result<String> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let text = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    let temporary = path.with_added_extension("new");
    // An interrupted start may have left it. If it cannot be removed, creating it fails.
    drop(fs::remove_file(&temporary));
    let mut file = File::options().write(true).create_new(true).mode(0o400).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.set_permissions(Permissions::from_mode(mode))?;
    fs::rename(temporary, path)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_readable_by_the_users_of_the_socket_and_changes_with_them() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut former) = (dir.path().join("token"), [0; 32]);
        for (socket_mode, mode) in [(0o666, 0o444), (0o664, 0o440), (0o644, 0o400)] {
            let [first, second] = [(); 2].map(|()| Token::load_or_create(&path, socket_mode).unwrap().0);
            assert!(first == second && first != former);
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, mode);
            former = first;
        }
    }
}
