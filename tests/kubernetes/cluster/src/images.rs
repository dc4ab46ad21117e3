//! The images of this project, and those that every node needs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Serialize;

use crate::error::{Error, IoContext, Result};
use crate::image::{Image, ImageSpec};
use crate::layout::Layout;
use crate::programs::{Programs, cache_dir};
use crate::progress::Progress;
use crate::run;

/// One of the project's own images.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ProjectImage {
    /// The program in the image.
    pub bin: &'static str,
    /// The image's name.
    pub image: &'static str,
}

/// All of the project's images. Each contains one program, which runs as user 65532.
pub const PROJECT_IMAGES: &[ProjectImage] = &[
    ProjectImage { bin: "synod", image: "synod-sidecar" },
    ProjectImage { bin: "synod-operator", image: "synod-operator" },
    ProjectImage { bin: "journal", image: "journal" },
];

/// The kubectl plugin, which runs on the user's machine and is therefore in no image.
pub const PLUGIN: &str = "kubectl-synod";

/// The tag of [`readme_image`]. Without a tag in the manifest, kubelet would pull even an image that the node has.
const CURL_TAG: &str = "8.16.0";

/// The programs that `release/programs` builds.
const RELEASED: [&str; 3] = ["synod", "synod-operator", PLUGIN];

/// The user in the images, which is numeric so that Kubernetes can recognise that it is not root.
pub const USER: &str = "65532";

/// The Cargo profile of [`Profile::Dev`]. It is the one in which this crate was built, so that nothing is compiled twice:
/// `dev` in the suites, and `try` in `make demo` and `make cluster`.
const CARGO_PROFILE: &str = if cfg!(debug_assertions) { "dev" } else { "try" };
/// The folder of [`CARGO_PROFILE`] in Cargo's target directory.
const CARGO_FOLDER: &str = if cfg!(debug_assertions) { "debug" } else { "try" };

/// How the programs for the images are built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// In the same Cargo profile as the calling test or demo, and with the shared libraries that they load.
    Dev,
    /// The programs of a release, which are optimised and static. Those that are not released remain as in `Dev`.
    Release,
}

impl Profile {
    /// The profile of one program.
    fn of(self, bin: &str) -> Profile {
        if RELEASED.contains(&bin) { self } else { Profile::Dev }
    }
}

/// Builds the programs of `products` and, if `plugin`, the kubectl plugin.
///
/// # Errors
/// If cargo fails; `log` then contains its output.
pub fn build(
    root: &Path,
    products: &[ProjectImage],
    plugin: bool,
    profile: Profile,
    log: &Path,
    at: impl Fn(&str),
) -> Result<()> {
    let bins = products.iter().map(|product| product.bin).chain(plugin.then_some(PLUGIN));
    let (released, others): (Vec<&str>, Vec<&str>) =
        bins.partition(|bin| profile.of(bin) == Profile::Release);
    if !released.is_empty() {
        run_logged(&mut Command::new(root.join("release/programs")), log, &at)?;
    }
    if !others.is_empty() {
        let mut cargo = Command::new("cargo");
        // Build the whole workspace, so that all programs use the same features of a library and it
        // is built only once.
        cargo.current_dir(root).args(["build", "--locked", "--workspace", "--profile", CARGO_PROFILE]);
        run_logged(cargo.args(others.iter().flat_map(|bin| ["--bin", bin])), log, &at)?;
    }
    Ok(())
}

/// Runs a build with its messages in `log`, and reports the latest one to `at`.
fn run_logged(command: &mut Command, log: &Path, at: &impl Fn(&str)) -> Result<()> {
    if let Some(parent) = log.parent() {
        fs::create_dir_all(parent).at("create", parent)?;
    }
    let file = fs::File::create(log).at("create", log)?;
    command.env("CARGO_TERM_COLOR", "never").stdin(Stdio::null()).stdout(Stdio::null()).stderr(file);
    let mut child =
        command.spawn().map_err(|source| Error::Spawn { command: run::format_command(command), source })?;
    loop {
        let ended = child.try_wait().at("wait for", Path::new("cargo"))?;
        let text = fs::read_to_string(log).unwrap_or_default();
        if let Some(status) = ended {
            return if status.success() {
                Ok(())
            } else {
                let output = crate::error::Output(text);
                Err(Error::Command {
                    command: run::format_command(command),
                    status: status.to_string(),
                    output,
                })
            };
        }
        at(text.lines().last().unwrap_or("").trim());
        std::thread::sleep(std::time::Duration::from_millis(300));
    }
}

/// The path of a program after [`build`].
pub fn program_path(root: &Path, bin: &str, profile: Profile) -> PathBuf {
    let target_dir = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    let platform = if cfg!(target_arch = "aarch64") { "linux-arm64" } else { "linux-amd64" };
    match profile.of(bin) {
        Profile::Dev => target_dir.join(CARGO_FOLDER).join(bin),
        Profile::Release => root.join("target/programs").join(platform).join(bin),
    }
}

/// Builds all of the project's programs, packs them in `target/images`, and records the names of the
/// images there for [`last_built`].
///
/// # Errors
/// The failed step, with cargo's log.
pub fn build_all(root: &Path, profile: Profile, progress: &Progress) -> Result<Vec<Image>> {
    let folder = root.join("target/images");
    let log = folder.join("build.log");
    progress.step("Build Synod's programs", Some(log.clone()), |step| {
        build(root, PROJECT_IMAGES, true, profile, &log, |line| step.at(line))
    })?;
    progress.step("Pack images", None, |_| {
        let list = pack(root, PROJECT_IMAGES, profile, &folder)?;
        let file = folder.join("images.json");
        fs::write(&file, serde_json::to_string_pretty(&list).unwrap_or_default()).at("write", &file)?;
        Ok(list)
    })
}

/// The images that [`build_all`] last built.
///
/// # Errors
/// [`Error::Missing`] if it never ran in this checkout.
pub fn last_built(root: &Path) -> Result<Vec<Image>> {
    let file = root.join("target/images/images.json");
    let text = fs::read(&file).map_err(|_| {
        Error::Missing(format!("no images are built in {}; run `synod-cluster images`", root.display()))
    })?;
    serde_json::from_slice(&text).map_err(|error| {
        Error::Invalid(format!("{} is damaged ({error}); build the images again", file.display()))
    })
}

/// The reference of the image `name`, such as `synod-sidecar`, among `images`.
///
/// # Errors
/// If there is none.
pub fn find<'a>(images: &'a [Image], name: &str) -> Result<&'a str> {
    let prefix = format!("localhost/{name}:");
    let found = images.iter().find(|image| image.reference.starts_with(&prefix));
    found
        .map(|image| image.reference.as_str())
        .ok_or_else(|| Error::Invalid(format!("the image {name} was not built")))
}

/// Writes archives for programs from [`build`] to `folder`.
///
/// # Errors
/// If a program is missing or an archive cannot be written.
pub fn pack(root: &Path, products: &[ProjectImage], profile: Profile, folder: &Path) -> Result<Vec<Image>> {
    let image = |product: &ProjectImage| {
        pack_program(
            &program_path(root, product.bin, profile),
            product,
            profile.of(product.bin),
            Vec::new(),
            folder,
        )
    };
    products.iter().map(image).collect()
}

/// Writes an archive to `folder` in which `program` is that of `product`, and runs with these variables.
///
/// # Errors
/// If the program is missing or the archive cannot be written.
pub fn pack_program(
    program: &Path,
    product: &ProjectImage,
    profile: Profile,
    environment: Vec<(String, String)>,
    folder: &Path,
) -> Result<Image> {
    let image_path = format!("/bin/{}", product.bin);
    let program = if profile == Profile::Dev { strip_symbols(program, folder)? } else { program.to_owned() };
    ImageSpec {
        name: product.image.into(),
        files: vec![(program, image_path.clone())],
        entrypoint: vec![image_path],
        environment,
        user: USER.into(),
        ..ImageSpec::default()
    }
    .write(folder)
}

/// A copy of `program` in `folder` without symbols, which take most of the space in a development build.
fn strip_symbols(program: &Path, folder: &Path) -> Result<PathBuf> {
    fs::create_dir_all(folder).at("create", folder)?;
    let copy = folder.join(program.file_name().unwrap_or_default());
    run::output(Command::new("strip").arg("-o").arg(&copy).arg(program))?;
    Ok(copy)
}

/// The images that every node needs: the sandbox's program, DNS, and a shell for the storage helper.
///
/// # Errors
/// If a program is missing or cannot be compiled.
pub fn base_images(programs: &Programs, layout: &Layout) -> Result<Vec<Image>> {
    let folder = layout.state.join("images");
    let fixed = |name: &str, source: PathBuf, target: &str, links: Vec<(String, String)>, entry: &[&str]| {
        ImageSpec {
            name: name.into(),
            files: vec![(source, target.into())],
            links,
            entrypoint: entry.iter().map(|part| (*part).to_owned()).collect(),
            tag: Some("1".into()),
            ..ImageSpec::default()
        }
        .write(&folder)
    };
    let busybox = busybox()?;
    let applets = applet_links(&busybox)?;
    Ok(vec![
        fixed("pause", build_pause()?, "/pause", Vec::new(), &["/pause"])?,
        fixed("coredns", programs.path("coredns"), "/coredns", Vec::new(), &["/coredns"])?,
        fixed("busybox", busybox, "/bin/busybox", applets, &["/bin/sh"])?,
    ])
}

/// A stand-in for the public image in the README's manifest, because the nodes cannot pull: this machine's curl and
/// BusyBox. Like the original, it has a user with a name instead of a number.
///
/// # Errors
/// If a program is missing or the archive cannot be written.
pub fn readme_image(layout: &Layout) -> Result<Image> {
    let passwd = layout.state.join("curl-passwd");
    fs::write(&passwd, "curl_user:x:100:101::/tmp:/bin/sh\n").at("write", &passwd)?;
    let busybox = busybox()?;
    ImageSpec {
        name: "curlimages/curl".into(),
        tag: Some(CURL_TAG.into()),
        links: applet_links(&busybox)?,
        files: vec![
            (busybox, "/bin/busybox".into()),
            ("/usr/bin/curl".into(), "/usr/bin/curl".into()),
            (passwd, "/etc/passwd".into()),
        ],
        entrypoint: vec!["curl".into()],
        user: "curl_user".into(),
        ..ImageSpec::default()
    }
    .write(&layout.state.join("images"))
}

/// A link in `/bin` for each command of BusyBox.
fn applet_links(busybox: &Path) -> Result<Vec<(String, String)>> {
    let list = run::output(Command::new(busybox).arg("--list"))?;
    let applets = list.lines().filter(|applet| *applet != "busybox");
    Ok(applets.map(|applet| (format!("/bin/{applet}"), "busybox".to_owned())).collect())
}

fn busybox() -> Result<PathBuf> {
    let candidates = ["/usr/bin/busybox", "/bin/busybox"].map(PathBuf::from);
    candidates
        .into_iter()
        .find(|path| path.is_file())
        .ok_or_else(|| Error::Missing("busybox is missing: `apt-get install busybox-static`".into()))
}

/// Compiles the sandbox's program, once.
fn build_pause() -> Result<PathBuf> {
    const SOURCE: &str = include_str!("../programs/pause/pause.c");
    let folder = cache_dir()?.join("programs");
    fs::create_dir_all(&folder).at("create", &folder)?;
    let key = hex::encode(&<sha2::Sha256 as sha2::Digest>::digest(SOURCE)[..6]);
    let program = folder.join(format!("pause-{key}"));
    if !program.is_file() {
        let partial = folder.join(format!("pause-{key}.{}", std::process::id()));
        let mut command = Command::new("cc");
        command.args(["-static", "-Os", "-s", "-x", "c", "-o"]).arg(&partial).arg("-");
        run::output_with_input(&mut command, SOURCE.as_bytes())?;
        fs::rename(&partial, &program).at("rename to", &program)?;
    }
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_names_the_preloaded_image() {
        let readme = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../README.md")).unwrap();
        assert!(readme.contains(&format!("image: curlimages/curl:{CURL_TAG}")));
    }
}
