//! Writes image archives without Docker: files of this machine in an otherwise empty image.
//!
//! The archive has Docker's layout (`manifest.json`, a configuration, one layer), which `ctr images import`,
//! `docker load` and `kind load image-archive` all accept. Equal files give equal bytes: it contains no
//! times, and no owner except root, so that the tag can be the content's hash.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use serde_json::json;
use sha2::{Digest, Sha256};

use crate::error::{Error, IoContext, Result};

use crate::run;

/// Where the dynamic loader looks up the paths of libraries.
const LOADER_CACHE: &str = "/etc/ld.so.cache";

/// The content of an image.
#[derive(Debug, Clone, Default)]
pub struct ImageSpec {
    /// Name of the image without its tag, such as `synod-sidecar`. One without a `/` gets the registry `localhost`.
    pub name: String,
    /// Files and folders to copy, and their paths in the image; both absolute. The shared libraries that
    /// programs among them load are copied, too, to the paths that they have here.
    pub files: Vec<(PathBuf, String)>,
    /// Names of files and folders that are left out wherever they occur within a copied folder.
    pub excluded: Vec<String>,
    /// Symbolic links: the link's absolute path and its target. Those in folders are copied as they are.
    pub links: Vec<(String, String)>,
    /// Environment variables, beside `PATH`.
    pub environment: Vec<(String, String)>,
    /// The folder in which it runs; empty for `/`.
    pub folder: String,
    /// The command that the image runs.
    pub entrypoint: Vec<String>,
    /// The command's arguments, unless the pod has others.
    pub arguments: Vec<String>,
    /// The user that runs it: `65532`, or empty for root.
    pub user: String,
    /// A fixed tag; `None` to use the content's hash.
    pub tag: Option<String>,
}

/// A written archive.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Image {
    /// The full reference, such as `localhost/synod-sidecar:0123456789ab`.
    pub reference: String,
    /// The archive.
    pub archive: PathBuf,
    /// The archive's size in bytes.
    pub bytes: u64,
}

impl ImageSpec {
    /// Writes the archive to `folder`, unless it already exists with this content.
    ///
    /// # Errors
    /// If a program cannot be read or the archive cannot be written.
    pub fn write(&self, folder: &Path) -> Result<Image> {
        let layer = self.layer()?;
        let digest = hex::encode(Sha256::digest(&layer));
        let config = self.config(&digest);
        let id = hex::encode(Sha256::digest(config.as_bytes()));
        let tag = self.tag.clone().unwrap_or_else(|| id[..12].to_owned());
        let (registry, name) = self.name.rsplit_once('/').unwrap_or(("localhost", self.name.as_str()));
        let reference = format!("{registry}/{name}:{tag}");
        let archive = folder.join(match &self.tag {
            // The archive contains the tag, so equal content under another tag is another archive.
            Some(tag) => format!("{name}-{tag}-{}.tar", &id[..12]),
            None => format!("{name}-{tag}.tar"),
        });
        if !archive.is_file() {
            fs::create_dir_all(folder).at("create", folder)?;
            let partial = archive.with_extension("partial");
            let manifest = json!([{
                "Config": format!("{id}.json"),
                "RepoTags": [reference],
                "Layers": [format!("{digest}/layer.tar")],
            }])
            .to_string();
            pack(
                &partial,
                &[
                    (format!("{id}.json"), config.as_bytes()),
                    (format!("{digest}/layer.tar"), &layer),
                    ("manifest.json".into(), manifest.as_bytes()),
                ],
            )?;
            fs::rename(&partial, &archive).at("rename to", &archive)?;
        }
        let bytes = fs::metadata(&archive).at("read", &archive)?.len();
        Ok(Image { reference, archive, bytes })
    }

    fn config(&self, layer: &str) -> String {
        let variables = self.environment.iter().map(|(name, value)| format!("{name}={value}"));
        let environment: Vec<String> =
            std::iter::once("PATH=/bin:/usr/bin".into()).chain(variables).collect();
        json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "config": {
                "Entrypoint": self.entrypoint,
                "Cmd": self.arguments,
                "Env": environment,
                "User": self.user,
                "WorkingDir": self.folder,
            },
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{layer}")]},
        })
        .to_string()
    }

    fn layer(&self) -> Result<Vec<u8>> {
        let destination = Path::new("layer");
        let mut tar = tar::Builder::new(Vec::new());
        for (folder, mode) in
            [("bin", 0o755), ("etc", 0o755), ("run", 0o755), ("tmp", 0o1777), ("var", 0o755)]
        {
            let mut header = header(tar::EntryType::Directory, 0, mode);
            tar.append_data(&mut header, folder, std::io::empty()).at("write", destination)?;
        }
        for (path, content) in self.content()? {
            let path = path.strip_prefix("/").unwrap_or(&path);
            match content {
                Content::File(source) => {
                    let data = fs::read(&source).at("read", &source)?;
                    let mut header = header(tar::EntryType::Regular, data.len() as u64, 0o755);
                    tar.append_data(&mut header, path, data.as_slice()).at("write", &source)?;
                }
                Content::Link(target) => {
                    let mut header = header(tar::EntryType::Symlink, 0, 0o777);
                    tar.append_link(&mut header, path, target).at("write", destination)?;
                }
            }
        }
        tar.into_inner().at("write", destination)
    }

    /// Everything in the image, by its path there.
    fn content(&self) -> Result<BTreeMap<PathBuf, Content>> {
        let mut content = BTreeMap::new();
        for (source, target) in &self.files {
            add(source, Path::new(target), &self.excluded, &mut content)?;
        }
        let mut programs = Vec::new();
        for content in content.values() {
            if let Content::File(source) = content
                && is_elf_file(source)?
            {
                programs.push(source.clone());
            }
        }
        let mut libraries = shared_libraries(&programs)?;
        // Without the cache, the loader would miss a library outside its default folders, such as that of a newer compiler.
        if !libraries.is_empty() && Path::new(LOADER_CACHE).exists() {
            libraries.push(LOADER_CACHE.into());
        }
        for library in libraries {
            content.entry(normalize(&library)).or_insert(Content::File(library));
        }
        let links = self.links.iter().map(|(link, target)| (link.into(), Content::Link(target.into())));
        content.extend(links);
        Ok(content)
    }
}

/// What is at a path in an image.
enum Content {
    /// A copy of this file.
    File(PathBuf),
    /// A symbolic link to this path.
    Link(PathBuf),
}

/// Adds a file, or everything in a folder.
fn add(
    source: &Path,
    target: &Path,
    excluded: &[String],
    content: &mut BTreeMap<PathBuf, Content>,
) -> Result<()> {
    if !source.is_dir() {
        content.insert(target.into(), Content::File(source.into()));
        return Ok(());
    }
    for entry in fs::read_dir(source).at("read", source)? {
        let path = entry.at("read", source)?.path();
        if excluded.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        let target = target.join(path.file_name().unwrap_or_default());
        if path.is_symlink() {
            content.insert(target, Content::Link(fs::read_link(&path).at("read", &path)?));
        } else {
            add(&path, &target, excluded, content)?;
        }
    }
    Ok(())
}

/// Whether a file is a program or a library for Linux.
fn is_elf_file(file: &Path) -> Result<bool> {
    let mut start = Vec::new();
    fs::File::open(file).and_then(|file| file.take(4).read_to_end(&mut start)).at("read", file)?;
    Ok(start == b"\x7fELF")
}

/// The loader and the libraries of programs, at the paths where they expect them.
fn shared_libraries(programs: &[PathBuf]) -> Result<Vec<PathBuf>> {
    if programs.is_empty() {
        return Ok(Vec::new());
    }
    let mut command = Command::new("ldd");
    command.args(programs);
    // It says so, and fails, if one of them is static. Such a program loads nothing.
    let output =
        command.output().map_err(|source| Error::Spawn { command: run::format_command(&command), source })?;
    // `\tlibc.so.6 => /lib/libc.so.6 (0x7f..)`, and the loader as `\t/lib64/ld-linux.so.2 (0x7f..)`.
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let needed = text.lines().filter(|line| line.starts_with('\t'));
    Ok(needed
        .filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')))
        .map(PathBuf::from)
        .collect())
}

/// Resolves each `..`, which tar rejects. `ldd` prints it for a library that is found through `$ORIGIN`, as in Python's wheels.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            normalized.pop();
        } else {
            normalized.push(component);
        }
    }
    normalized
}

fn pack(archive: &Path, files: &[(String, &[u8])]) -> Result<()> {
    let file = fs::File::create(archive).at("write", archive)?;
    let mut tar = tar::Builder::new(std::io::BufWriter::new(file));
    for (name, data) in files {
        let mut header = header(tar::EntryType::Regular, data.len() as u64, 0o644);
        tar.append_data(&mut header, name, *data).at("write", archive)?;
    }
    tar.into_inner().and_then(|mut file| file.flush()).at("write", archive)
}

fn header(kind: tar::EntryType, size: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(folder: &Path, content: &str) -> ImageSpec {
        let program = folder.join("program");
        fs::write(&program, content).unwrap();
        ImageSpec {
            name: "thing".into(),
            files: vec![(program, "/bin/thing".into())],
            links: vec![("/bin/other".into(), "thing".into())],
            entrypoint: vec!["/bin/thing".into()],
            user: "65532".into(),
            ..ImageSpec::default()
        }
    }

    #[test]
    fn equal_content_under_another_tag_has_its_own_archive() {
        let folder = tempfile::tempdir().unwrap();
        for tag in [None, Some("1"), Some("2")] {
            let spec = ImageSpec { tag: tag.map(str::to_owned), ..spec(folder.path(), "same") };
            let image = spec.write(folder.path()).unwrap();
            let (_, manifest) = entries(&fs::read(&image.archive).unwrap()).pop().unwrap();
            assert!(String::from_utf8(manifest).unwrap().contains(&format!("\"{}\"", image.reference)));
        }
    }

    #[test]
    fn excluded_names_are_left_out_of_folders() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("lib/test")).unwrap();
        for file in ["lib/test/a", "lib/latest"] {
            fs::write(folder.path().join(file), "").unwrap();
        }
        let files = vec![(folder.path().into(), "/app".into())];
        let spec = ImageSpec { files, excluded: vec!["test".into()], ..ImageSpec::default() };
        assert_eq!(spec.content().unwrap().into_keys().collect::<Vec<_>>(), [Path::new("/app/lib/latest")]);
    }

    fn entries(archive: &[u8]) -> Vec<(String, Vec<u8>)> {
        tar::Archive::new(archive)
            .entries()
            .unwrap()
            .map(|entry| {
                let mut entry = entry.unwrap();
                let mut data = Vec::new();
                entry.read_to_end(&mut data).unwrap();
                (entry.path().unwrap().display().to_string(), data)
            })
            .collect()
    }

    #[test]
    fn tag_depends_on_content() {
        let folder = tempfile::tempdir().unwrap();
        let one = spec(folder.path(), "one").write(folder.path()).unwrap();
        let again = spec(folder.path(), "one").write(folder.path()).unwrap();
        let two = spec(folder.path(), "two").write(folder.path()).unwrap();
        assert_eq!(one, again);
        assert_ne!(one.reference, two.reference);
        assert_ne!(one.archive, two.archive);
    }

    #[test]
    fn the_manifest_names_what_the_archive_holds() {
        let folder = tempfile::tempdir().unwrap();
        let image = spec(folder.path(), "one").write(folder.path()).unwrap();
        let files = entries(&fs::read(&image.archive).unwrap());
        let get = |name: &str| &files.iter().find(|(path, _)| path == name).unwrap().1;
        let manifest: serde_json::Value = serde_json::from_slice(get("manifest.json")).unwrap();
        assert_eq!(manifest[0]["RepoTags"][0], image.reference);
        let config: serde_json::Value =
            serde_json::from_slice(get(manifest[0]["Config"].as_str().unwrap())).unwrap();
        assert_eq!(config["config"]["User"], "65532");
        let layer = get(manifest[0]["Layers"][0].as_str().unwrap());
        assert_eq!(config["rootfs"]["diff_ids"][0], format!("sha256:{}", hex::encode(Sha256::digest(layer))));
        let names: Vec<String> = entries(layer).into_iter().map(|(name, _)| name).collect();
        assert!(
            names.contains(&"bin/thing".to_owned()) && names.contains(&"bin/other".to_owned()),
            "{names:?}"
        );
    }

    #[test]
    fn folders_come_with_their_links_and_programs_with_their_libraries() {
        let folder = tempfile::tempdir().unwrap();
        let source = folder.path().join("source");
        fs::create_dir_all(source.join("deep")).unwrap();
        fs::copy(std::env::current_exe().unwrap(), source.join("deep/program")).unwrap();
        std::os::unix::fs::symlink("deep/program", source.join("short")).unwrap();
        let spec = ImageSpec { files: vec![(source, "/app".into())], ..ImageSpec::default() };
        let layer = spec.layer().unwrap();
        let names: Vec<String> = entries(&layer).into_iter().map(|(name, _)| name).collect();
        assert!(names.contains(&"app/deep/program".to_owned()), "{names:?}");
        assert!(names.iter().any(|name| name.contains("/libc.so")), "{names:?}");
        let mut archive = tar::Archive::new(layer.as_slice());
        let link = archive
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap())
            .find(|entry| entry.path().unwrap() == Path::new("app/short"))
            .unwrap();
        assert_eq!(link.link_name().unwrap().unwrap(), Path::new("deep/program"));
    }

    #[test]
    fn a_fixed_tag_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let spec = ImageSpec { tag: Some("1".into()), ..spec(folder.path(), "one") };
        assert_eq!(spec.write(folder.path()).unwrap().reference, "localhost/thing:1");
    }
}
