//! A small file system for one member.

use anyhow::ensure;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An ext4 file system on a loop device, which is unmounted when this is dropped.
pub(crate) struct Volume(PathBuf);

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?} (needs root): {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

impl Volume {
    /// Creates the directory `at`, and the image beside it.
    pub(crate) fn mount(at: &Path, mebibytes: u64) -> anyhow::Result<Volume> {
        let image = at.with_extension("image");
        fs::create_dir(at)?;
        fs::File::create(&image)?.set_len(mebibytes << 20)?;
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(at))?;
        Ok(Volume(at.to_owned()))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg("--lazy").arg(&self.0)) {
            eprintln!("{error}");
        }
    }
}
