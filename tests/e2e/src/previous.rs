//! The previous version: its chart, its manifests, and its images on the tests' nodes.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use synod_cluster::images::{self, PROJECT_IMAGES, Profile};
use synod_cluster::run;

use crate::{OrPanic, Test, root};

/// The folder of the previous version, which `make test-e2e` builds.
///
/// # Panics
/// If it cannot be built.
fn folder() -> PathBuf {
    let mut script = Command::new(root().join("sidecar/cli/tests/upgrade/previous"));
    run::output(script.stdin(Stdio::null())).or_panic().trim().into()
}

/// A path in the previous version's sources.
pub fn source(path: &str) -> String {
    folder().join("source").join(path).display().to_string()
}

impl Test {
    /// Loads the previous version of one of the project's images on every node, and returns its reference. Only the
    /// tag differs from that of this version.
    ///
    /// # Panics
    /// If its program cannot be built, or a node rejects the image.
    pub fn previous_image(&self, name: &str) -> String {
        let product =
            PROJECT_IMAGES.iter().find(|product| product.image == name).expect("the image is one of ours");
        let program = folder().join("target/debug").join(product.bin);
        let packed =
            images::pack_program(&program, product, Profile::Dev, &root().join("target/e2e/previous"));
        let image = packed.or_panic();
        self.cluster.load_images(std::slice::from_ref(&image)).or_panic();
        image.reference
    }
}
