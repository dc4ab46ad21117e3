//! An S3 server in a pod.

use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::image::ImageSpec;
use synod_cluster::run;

use crate::{OrPanic, Test, root};

/// The interval of [`S3Server::backup`].
pub const INTERVAL_MS: u64 = 1_000;
/// The secret access key in [`secrets`].
pub const SECRET_KEY: &str = "not-for-the-logs";
/// The encryption key in [`secrets`].
pub const ENCRYPTION_KEY: &str = "5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5e1f00d5";

/// The manifest of the Secrets that [`S3Server::backup`] names.
pub fn secrets() -> String {
    let secret = |name: &str, data: Value| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data });
    let credentials = json!({ "AWS_ACCESS_KEY_ID": "synod", "AWS_SECRET_ACCESS_KEY": SECRET_KEY });
    let items = [secret("s3", credentials), secret("keys", json!({ "first": ENCRYPTION_KEY }))];
    json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()
}

/// An S3 server with the bucket `backups`, in a namespace of its own. It keeps its objects in memory, and accepts any
/// credentials.
pub struct S3Server {
    /// Its namespace, which has the pod and the Service `s3`.
    pub test: Test,
}

impl S3Server {
    /// Starts a server for the test of this name, and waits until it is ready.
    ///
    /// # Panics
    /// If it cannot be installed, or does not start within two minutes.
    pub fn start(name: &str) -> S3Server {
        let test = Test::new(&format!("{name}-s3"));
        let arguments = ["-backend", "memory", "-host", ":9000", "-initialbucket", "backups", "-quiet"];
        let container = json!({
            "name": "s3", "image": load_image(&test), "args": arguments,
            "readinessProbe": { "tcpSocket": { "port": 9000 }, "periodSeconds": 1 },
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        });
        let security = json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
        let metadata = json!({ "name": "s3", "labels": { "app": "s3" } });
        let items = json!([
            { "apiVersion": "v1", "kind": "Service", "metadata": metadata,
              "spec": { "selector": { "app": "s3" }, "ports": [{ "port": 9000 }] } },
            { "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
              "spec": { "securityContext": security, "containers": [container] } },
        ]);
        test.wait("the namespace's ServiceAccount", 60, || test.find("serviceaccount", "default"));
        test.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string());
        test.kubectl(&["wait", "pod/s3", "--for=condition=Ready", "--timeout=120s"]);
        S3Server { test }
    }

    /// A `spec.backup` for an encrypted archive on this server.
    pub fn backup(&self) -> Value {
        json!({
            "url": "s3://backups/synod", "endpoint": self.endpoint(), "interval": format!("{INTERVAL_MS}ms"),
            "credentials": { "secretName": "s3" }, "encryption": { "secretName": "keys" },
        })
    }

    /// Its URL, for pods in any namespace.
    pub fn endpoint(&self) -> String {
        format!("http://s3.{}.svc:9000", self.test.namespace)
    }
}

/// Loads the server's image on every node, and returns its reference.
fn load_image(test: &Test) -> String {
    let folder = root().join("target/e2e");
    std::fs::create_dir_all(&folder).or_panic();
    // Tests run in parallel, and would write the same archive.
    let lock = std::fs::File::create(folder.join("s3.lock")).or_panic();
    lock.lock().or_panic();
    let program = run::output(Command::new(root().join("tests/tools/s3")).arg("gofakes3")).or_panic();
    let spec = ImageSpec {
        name: "gofakes3".into(),
        files: vec![(program.trim().into(), "/gofakes3".into())],
        entrypoint: vec!["/gofakes3".into()],
        user: "65532".into(),
        ..ImageSpec::default()
    };
    let image = spec.write(&root().join("target/images")).or_panic();
    test.cluster.load_image(&image).or_panic()
}
