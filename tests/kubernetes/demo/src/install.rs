//! Takes the steps of a user from an installed operator to a Ready PaxosCluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_cluster::image::Image;
use synod_cluster::{Error, Result, images, run};

use crate::context::{Context, NAME, NAMESPACE};

/// The folder with the examples that the demo runs, and the image in them that is replaced by the one built here.
const EXAMPLES: &str = "manifests/examples";
const EXAMPLE_IMAGE: &str = "registry.invalid/journal:";

/// Copies an example to `folder`, with the application image that was built here. Returns the copy.
pub(crate) fn prepare_example(root: &Path, name: &str, folder: &Path, images: &[Image]) -> Result<PathBuf> {
    let (source, target) = (root.join(EXAMPLES).join(name), folder.join(name));
    let text = fs::read_to_string(&source).map_err(|error| Error::Io {
        action: "read",
        path: source,
        source: error,
    })?;
    let manifest = with_image(&text, images::find(images, "journal")?)?;
    fs::write(&target, manifest).map_err(|source| Error::Io {
        action: "write",
        path: target.clone(),
        source,
    })?;
    Ok(target)
}

/// Waits, as a user would, until the PaxosCluster is Ready.
pub(crate) fn wait_ready(context: &Context) -> Result<()> {
    let waited = run::output(context.cluster.kubectl().args([
        "-n",
        NAMESPACE,
        "wait",
        &format!("paxos/{NAME}"),
        "--for=condition=Ready",
        "--timeout=180s",
    ]));
    // kubectl reports only that the condition was not met; the object contains the reason.
    let timeout = if waited.is_ok() { 30 } else { 1 };
    context.wait_ready(3, Duration::from_secs(timeout))
}

/// The manifest with the application's image replaced.
fn with_image(manifest: &str, image: &str) -> Result<String> {
    let mut replaced = 0;
    let mut lines = Vec::new();
    for line in manifest.lines() {
        match line.split_once("image: ") {
            Some((before, old)) if old.trim().starts_with(EXAMPLE_IMAGE) => {
                replaced += 1;
                lines.push(format!("{before}image: {image}"));
            }
            _ => lines.push(line.to_owned()),
        }
    }
    if replaced > 0 {
        return Ok(lines.join("\n") + "\n");
    }
    Err(Error::Invalid(format!("an example in {EXAMPLES} names no image {EXAMPLE_IMAGE}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_image_is_replaced() {
        let manifest = include_str!("../../../../manifests/examples/demo.yaml");
        let made = with_image(manifest, "localhost/journal:0123").unwrap();
        assert!(made.contains("image: localhost/journal:0123\n"));
        assert!(!made.contains(EXAMPLE_IMAGE));
        assert!(
            made.contains(&format!("namespace: {NAMESPACE}\n")) && made.contains(&format!("name: {NAME}\n"))
        );
    }

    #[test]
    fn example_without_the_image_is_rejected() {
        assert!(with_image("image: other/journal:1\n", "localhost/journal:0123").is_err());
    }
}
