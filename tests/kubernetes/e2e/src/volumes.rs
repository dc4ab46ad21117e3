//! Volumes that a test provides for pods that do not exist yet.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use synod_cluster::{Node, run};

use crate::external::ExternalObjects;
use crate::{Test, root};

/// Size that the tests' PVCs request, in MiB.
const PVC_MIB: u64 = 64;

/// A volume that is bound to the PVC of a pod of the log `log`. It is deleted at the end of the test.
pub struct StaticVolume<'a> {
    /// Its name, also that of its disk.
    pub name: String,
    _volume: ExternalObjects<'a>,
}

impl<'a> StaticVolume<'a> {
    /// A volume on one node, with a small file system of its own that can really become full.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn small(test: &'a Test, pod: &str, node: &str, mebibytes: u64) -> Self {
        Self::small_with_class(test, pod, node, "standard", mebibytes)
    }

    /// As [`StaticVolume::small`], for PVCs of another storage class.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn small_with_class(test: &'a Test, pod: &str, node: &str, class: &str, mebibytes: u64) -> Self {
        let name = format!("{}-{pod}", test.namespace);
        let path = test.local().mount_small_disk(node, &name, mebibytes).expect("the node runs");
        let mut target = local_volume_spec(&path, "kubernetes.io/hostname", node);
        target["storageClassName"] = class.into();
        // Kubernetes does not bind a PVC to a PV with a smaller declared capacity.
        target["capacity"] = json!({"storage": format!("{}Mi", mebibytes.max(PVC_MIB))});
        Self::create(test, pod, &target)
    }

    /// A volume on one node, with an ext4 file system of its own that [`FrozenDisk`] can freeze. It needs loop devices.
    ///
    /// # Panics
    /// If the node does not run, or the file system cannot be made.
    pub fn disk(test: &'a Test, pod: &str, node: &str, mebibytes: u64) -> Self {
        let found = test.local().node(node).expect("the node exists");
        let at = found.state.join("volumes").join(format!("{}-{pod}", test.namespace));
        let image = at.with_extension("image");
        fs::create_dir_all(&at).expect("the node's folder is writable");
        let made = File::create(&image).and_then(|file| file.set_len(mebibytes << 20));
        made.expect("the node's folder is writable");
        let mut format = Command::new("mkfs.ext4");
        let mut mount = command_on_node(found, "mount");
        // The loop device is freed with its last use, which is when the node's mounts end.
        let commands =
            [format.args(["-q", "-m", "0"]).arg(&image), mount.args(["-o", "loop"]).arg(&image).arg(&at)];
        for command in commands {
            run::output(command).expect("this machine has ext4 and loop devices");
        }
        let mut target = local_volume_spec(&at, "kubernetes.io/hostname", node);
        target["capacity"] = json!({"storage": format!("{}Mi", mebibytes.max(PVC_MIB))});
        Self::create(test, pod, &target)
    }

    /// A volume that is bound to the node with this label. Until there is one, no node can run the pod.
    pub fn on_labelled_node(test: &'a Test, pod: &str, label: &str, value: &str) -> Self {
        Self::create(test, pod, &local_volume_spec(&folder(test, pod), label, value))
    }

    /// A volume that every node can use, as network storage is.
    pub fn network_attached(test: &'a Test, pod: &str) -> Self {
        Self::create(test, pod, &json!({"hostPath": {"path": folder(test, pod)}}))
    }

    fn create(test: &'a Test, pod: &str, target: &Value) -> Self {
        let name = format!("{}-{pod}", test.namespace);
        let mut volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {
                "capacity": {"storage": format!("{PVC_MIB}Mi")}, "accessModes": ["ReadWriteOnce"],
                "storageClassName": "standard", "persistentVolumeReclaimPolicy": "Retain",
                "claimRef": {"namespace": test.namespace, "name": format!("data-{pod}")},
            },
        });
        for (key, value) in target.as_object().into_iter().flatten() {
            volume["spec"][key] = value.clone();
        }
        StaticVolume { name, _volume: ExternalObjects::new(test, volume.to_string()) }
    }
}

/// A program that sees a node's mounts.
fn command_on_node(node: &Node, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--mount={}", node.mountns.display())).arg(program);
    command
}

/// Freezes a file system until its input ends, so that it is thawed even if this process is killed.
const FREEZE_SCRIPT: &str = r#"fsfreeze -f "$0" && { read -r; fsfreeze -u "$0"; }"#;

/// Blocks all writes to a pod's [`StaticVolume::disk`], until it is dropped.
pub struct FrozenDisk(Child);

impl FrozenDisk {
    /// Freezes the volume of `pod`.
    ///
    /// # Panics
    /// If the pod has no such volume.
    pub fn new(test: &Test, pod: &str) -> FrozenDisk {
        let at = crate::synod::volume(test, &format!("data-{pod}"));
        let node = test.local().node(&test.node_of(pod)).expect("the pod's node exists");
        let freezing =
            command_on_node(node, "bash").args(["-c", FREEZE_SCRIPT]).arg(&at).stdin(Stdio::piped()).spawn();
        FrozenDisk(freezing.expect("bash can be run"))
    }
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        // This closes its input. It has thawed the file system, or never froze it.
        let _ = self.0.wait();
    }
}

/// A local volume on the node with this label.
fn local_volume_spec(path: &PathBuf, label: &str, value: &str) -> Value {
    let node = json!({"key": label, "operator": "In", "values": [value]});
    json!({
        "local": {"path": path},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
    })
}

/// An empty folder of this machine, which all nodes see at the same path.
fn folder(test: &Test, pod: &str) -> PathBuf {
    let folder = root().join("target/e2e/volumes").join(&test.namespace).join(pod);
    fs::create_dir_all(&folder).expect("the target folder is writable");
    // Kubernetes gives only some kinds of volumes to the pod's group.
    fs::set_permissions(&folder, Permissions::from_mode(0o777)).expect("the folder is this test's");
    folder
}
