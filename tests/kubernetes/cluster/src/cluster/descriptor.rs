//! What a running cluster stores about itself in its run directory, which a reboot empties.

use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Cluster;
use crate::config;
use crate::error::{Error, IoContext, Result};
use crate::layout::{ClusterConfig, Layout};

/// Identifies a cluster's configuration. A cluster with a different descriptor must be recreated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Descriptor {
    name: String,
    state: PathBuf,
    /// Number of nodes.
    pub nodes: u8,
    /// The four addresses of its link with this machine.
    pub link: String,
    /// Its Kubernetes, domain and addresses.
    #[serde(default, rename = "inside")]
    pub config: ClusterConfig,
    /// Hash of the configuration and all programs.
    key: String,
}

/// The description of the cluster with this layout; `None` if none was started since the last boot.
pub(crate) fn read(layout: &Layout) -> Option<Descriptor> {
    serde_json::from_slice(&fs::read(layout.run.join("about.json")).ok()?).ok()
}

impl Cluster {
    /// The description of this cluster, whether it runs or not.
    pub(crate) fn descriptor(&self) -> Descriptor {
        let layout = self.layout();
        Descriptor {
            name: layout.name.clone(),
            state: layout.state.clone(),
            nodes: self.nodes().len() as u8,
            link: layout.link.cidr(),
            config: layout.config.clone(),
            key: self.key(),
        }
    }

    /// Stores the description for [`read`].
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn write_descriptor(&self) -> Result<()> {
        let path = self.layout().run.join("about.json");
        let text = serde_json::to_string_pretty(&self.descriptor()).unwrap_or_default();
        fs::write(&path, text).at("write", &path)
    }

    /// Fails if this cluster exists with another version of Kubernetes. Its data would be of no use to this one.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the command that removes it.
    pub(crate) fn check_kubernetes(&self) -> Result<()> {
        let Layout { name, config, .. } = self.layout();
        match read(self.layout()).map(|stored| stored.config.kubernetes) {
            Some(other) if other != config.kubernetes => Err(Error::Invalid(format!(
                "the cluster `{name}` runs Kubernetes {other}, not {}; remove it with `synod-cluster down --name {name}`, \
                 or choose another name",
                config.kubernetes
            ))),
            _ => Ok(()),
        }
    }

    fn key(&self) -> String {
        let mut hash = Sha256::new();
        hash.update(self.programs().key());
        for node in self.nodes() {
            hash.update(config::containerd(node, ""));
            hash.update(config::kubelet_file(self.layout(), node).to_string());
            hash.update(config::cni(node).to_string());
        }
        for process in self.components().all(self.nodes()) {
            hash.update(process.args.join("\0"));
        }
        hash.update(self.layout().link.cidr());
        hex::encode(&hash.finalize()[..8])
    }
}
