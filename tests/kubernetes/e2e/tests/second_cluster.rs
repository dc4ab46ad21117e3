//! A Kubernetes cluster beside the shared one, which ends with its test.

use synod_cluster::{Cluster, ClusterConfig, Options, Progress, images};
use synod_e2e::OrPanic;

pub(super) struct SecondCluster(pub(super) Cluster);

impl SecondCluster {
    /// `configure` gets the configuration of the other tests' cluster, if that runs.
    pub(super) fn up(name: &str, configure: impl FnOnce(ClusterConfig) -> ClusterConfig) -> SecondCluster {
        let root = synod_e2e::root();
        let shared = synod_e2e::local_cluster().map(|cluster| cluster.layout().config.clone());
        let config = configure(shared.unwrap_or_default());
        let images = images::last_built(&root).expect("`synod-cluster images` has built them");
        let options = Options { name: name.into(), nodes: 2, root, link: None, config };
        let second = SecondCluster(Cluster::new(&options).expect("the options are valid"));
        let up = second.0.up(&Progress::silent()).and_then(|()| second.0.load_images(&images));
        up.or_panic();
        second
    }
}

impl Drop for SecondCluster {
    fn drop(&mut self) {
        if let Err(error) = self.0.down(&Progress::silent()) {
            eprintln!("the second cluster is left: {error}");
        }
    }
}
