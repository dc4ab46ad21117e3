//! Images are built on bases that a digest names: the same commit gives the same base. No default names
//! an image that a stranger could publish.

use std::fs;

use synod_repository::{files, relative, workspace};

#[test]
fn each_base_image_is_empty_or_named_by_its_digest() {
    for dockerfile in ["sidecar/Dockerfile", "operator/Dockerfile", "examples/journal/Dockerfile"] {
        let text = fs::read_to_string(workspace().join(dockerfile)).expect("a Dockerfile");
        let bases: Vec<&str> = text
            .lines()
            .filter_map(|line| line.strip_prefix("FROM "))
            .map(|rest| rest.split(' ').next().unwrap_or_default())
            .collect();
        assert_eq!(bases.last(), Some(&"scratch"), "{dockerfile}");
        for base in bases {
            let digest = base.split_once("@sha256:").map(|(_, digest)| digest);
            let named = digest
                .is_some_and(|digest| digest.len() == 64 && digest.bytes().all(|b| b.is_ascii_hexdigit()));
            assert!(base == "scratch" || named, "{dockerfile} builds on {base}, which no digest names");
        }
    }
}

/// A name without a registry means Docker Hub, where the project has no account.
#[test]
fn no_default_image_can_be_pulled_from_a_stranger() {
    let mut count = 0;
    for folder in ["charts", "manifests", "examples"] {
        for path in files(&workspace().join(folder), &[".yaml"]) {
            let text = fs::read_to_string(&path).expect("a manifest is text");
            let words: Vec<&str> = text.split_whitespace().collect();
            for pair in words.windows(2) {
                let (key, image) = (pair[0], pair[1].trim_start_matches('"'));
                let is_image = ["image:", "repository:", "containerImage:"].contains(&key)
                    || (key == "value:" && image.contains("/synod-sidecar"));
                let Some((registry, _)) = image.split_once('/').filter(|_| is_image) else { continue };
                let is_placeholder = ["registry.invalid", "REGISTRY", "localhost"].contains(&registry);
                assert!(is_placeholder, "{} names the image {image}", relative(&path));
                count += 1;
            }
        }
    }
    assert!(count >= 20, "only {count} images were found");
}
