//! Installs Synod's operator from the checkout's Helm chart.

use std::path::Path;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::{images, run};

/// The operator's namespace.
pub const NAMESPACE: &str = "synod-system";

/// Installs or upgrades the operator with `images`, which the nodes have, and waits up to two minutes until it runs.
///
/// # Errors
/// If an image is missing, or Helm fails.
pub fn install(cluster: &Cluster, root: &Path, images: &[Image]) -> Result<()> {
    let mut command = cluster.helm();
    command.current_dir(root).args(["upgrade", "--install", "synod", "charts/synod"]);
    command.args(["--namespace", NAMESPACE, "--create-namespace", "--wait", "--timeout", "120s"]);
    for (value, name) in [("image", "synod-operator"), ("sidecarImage", "synod-sidecar")] {
        let reference = images::find(images, name)?;
        let (repository, tag) = reference
            .rsplit_once(':')
            .ok_or_else(|| Error::Invalid(format!("the image {reference} has no tag")))?;
        command.args(["--set-string", &format!("{value}.repository={repository}")]);
        command.args(["--set-string", &format!("{value}.tag={tag}")]);
    }
    run::output(&mut command).map(drop)
}
