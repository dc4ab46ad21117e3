//! Releases of the application: a bad one costs one pod, and never the log.

use serde_json::{Value, json};
use synod_opsim::api::{CLUSTER, is_ready};
use synod_opsim::run::{Scenario, bad_templates};
use synod_opsim::world::ABSENT;

use super::{formed, pod};

fn template(image: &str) -> Value {
    json!({ "spec": { "containers": [{ "name": "app", "image": image }] } })
}

/// The application's image in each ready pod.
fn ready_images(s: &Scenario) -> Vec<Value> {
    let pods = (0..5).map(|ordinal| s.object(&pod(ordinal))).filter(is_ready);
    pods.map(|pod| pod["spec"]["containers"][0]["image"].clone()).collect()
}

fn release(s: &mut Scenario, template: Value) {
    s.server.update(CLUSTER, |cluster| cluster["spec"]["template"] = template);
}

#[test]
fn lost_pod_returns_with_the_last_good_template() {
    for bad in bad_templates() {
        let mut s = formed(json!({ "template": template("app:1") }));
        s.apply(json!({ "template": template("app:2") }));
        release(&mut s, bad.clone());
        s.run_for(30);
        let survivor = (0..3).map(pod).find(|path| is_ready(&s.object(path))).unwrap();
        s.server.delete(&survivor, &Value::Null).unwrap();
        s.run_for(90);
        assert_eq!(ready_images(&s), ["app:2"; 2], "{bad}");
        assert_eq!(s.condition("Available").0, "True", "{bad}");

        release(&mut s, template("app:3"));
        s.run_until(|s| ready_images(s) == ["app:3"; 3] && s.condition("Ready").0 == "True");
    }
}

/// The pod is outdated and does not run, which would otherwise be a reason to restart it into the newest revision.
#[test]
fn lost_pod_that_waits_for_a_node_keeps_the_last_good_template() {
    let mut s = formed(json!({ "template": template("app:1") }));
    release(&mut s, bad_templates()[1].clone());
    s.run_for(15);
    let node = s.object(&pod(1))["spec"]["nodeName"].as_str().unwrap().to_owned();
    s.cordon(&node, true);
    s.server.delete(&pod(1), &Value::Null).unwrap();
    s.run_for(20);
    assert_eq!(s.object(&pod(1))["spec"]["containers"][0]["image"], "app:1");
    // The quorum needs the canary's member now.
    s.run_until(|s| ready_images(s) == ["app:1"; 2]);
}

#[test]
fn pod_that_is_lost_together_with_the_canary_is_reverted() {
    let mut s = formed(json!({ "template": template("app:1") }));
    release(&mut s, bad_templates()[1].clone());
    s.run_until(|s| s.steps == ["evict 2"]);
    s.server.delete(&pod(1), &Value::Null).unwrap();
    s.run_for(20);
    assert_eq!(ready_images(&s), ["app:1"]);
    s.run_for(120);
    assert_eq!(ready_images(&s), ["app:1"; 2]);
}

#[test]
fn crashing_application_is_reported_and_does_not_delay_a_scale_up() {
    let mut s = formed(json!({ "template": template("app:1"), "progressDeadlineSeconds": 86_400 }));
    s.apply(json!({ "template": template("app:crash") }));
    assert_eq!(s.condition("Degraded"), ("True", "ApplicationNotReady"));
    s.assert_message("Degraded", "demo-2");
    s.apply(json!({ "replicas": 5 }));
    assert_eq!(s.voters().len(), 5);
    assert_eq!(ready_images(&s), ["app:1"; 4]);
}

#[test]
fn corrected_storage_class_waits_for_a_good_release() {
    let mut s = formed(json!({ "template": template("app:1") }));
    s.apply(json!({ "storage": { "storageClassName": ABSENT } }));
    release(&mut s, bad_templates()[1].clone());
    s.edit(json!({ "storage": { "storageClassName": "fast" } }));
    s.run_for(60);
    let survivor = (0..3).map(pod).find(|path| is_ready(&s.object(path))).unwrap();
    s.server.delete(&survivor, &Value::Null).unwrap();
    s.run_for(90);
    assert_eq!(ready_images(&s), ["app:1"; 2], "{:?}", s.steps);

    release(&mut s, template("app:2"));
    s.run_until(|s| ready_images(s) == ["app:2"; 3] && s.condition("Ready").0 == "True");
}
