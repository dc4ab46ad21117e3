//! Builds the images of examples/ without Docker, and applies their manifests.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use synod_cluster::image::ImageSpec;
use synod_cluster::run;

use crate::OrPanic;
use crate::{Test, root};

impl Test {
    /// Builds the image of an example, loads it on every node, and returns its reference.
    ///
    /// # Panics
    /// If the example cannot be built, or a node rejects the image.
    pub fn example_image(&self, name: &str) -> String {
        let folder = root().join("target/e2e/recipes").join(name);
        fs::create_dir_all(&folder).expect("the target folder is writable");
        // Tests run in parallel, and two may want the same image.
        let lock = File::create(folder.with_extension("lock")).expect("the target folder is writable");
        lock.lock().expect("a file on a local disk can be locked");
        fs::remove_dir_all(&folder).expect("the target folder is writable");
        fs::create_dir_all(&folder).expect("the target folder is writable");
        run::output(Command::new(root().join("tests/kubernetes/e2e/example-image")).arg(name).arg(&folder))
            .or_panic();
        let dockerfile = fs::read_to_string(root().join("examples").join(name).join("Dockerfile"));
        let image_spec = image_spec(name, &folder, &dockerfile.expect("each recipe has a Dockerfile"));
        let image = image_spec.write(&root().join("target/images")).or_panic();
        self.cluster.load_image(&image).or_panic()
    }

    /// Applies the manifest of an example as it is, except for the image, and waits until its log has three voters.
    ///
    /// # Panics
    /// If that takes too long.
    pub fn apply_example(&self, name: &str) {
        self.apply(&self.example_manifest(name));
        self.wait_log(name, 3);
    }

    /// Builds the image of an example, and returns its manifest with that image.
    ///
    /// # Panics
    /// If the example cannot be built, or has no manifest.
    pub fn example_manifest(&self, name: &str) -> String {
        let image = self.example_image(name);
        let manifest = fs::read_to_string(root().join(format!("examples/{name}/{name}.yaml")));
        let manifest = manifest.expect("each recipe has a manifest");
        let named = format!("REGISTRY/{name}:0.6.0");
        assert!(manifest.contains(&named), "the manifest has no image {named}");
        manifest.replace(&named, &image)
    }
}

/// The image with the files in `folder`, which runs them as the Dockerfile says.
fn image_spec(name: &str, folder: &Path, dockerfile: &str) -> ImageSpec {
    let mut image_spec =
        ImageSpec { name: name.into(), files: vec![(folder.into(), "/".into())], ..ImageSpec::default() };
    let list = |text: &str| serde_json::from_str(text).expect("commands are lists in JSON");
    for (instruction, text) in dockerfile.lines().filter_map(|line| line.split_once(' ')) {
        match instruction {
            "ENTRYPOINT" => image_spec.entrypoint = list(text),
            "CMD" => image_spec.arguments = list(text),
            "ENV" => image_spec.environment.extend(text.split_once('=').map(|(k, v)| (k.into(), v.into()))),
            "USER" => image_spec.user = text.into(),
            "WORKDIR" => image_spec.folder = text.into(),
            _ => {}
        }
    }
    image_spec
}
