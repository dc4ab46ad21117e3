//! How a kubelet stops a pod: the sidecar's preStop hook, the application's shutdown, and the end of the process.

use serde_json::Value;

use super::{World, containers, has_application, uid};

/// Time that a pod needs to stop, in milliseconds.
const POD_STOP_DURATION: i64 = 2_000;
/// Time for which an application keeps using its socket before that.
const APPLICATION_SHUTDOWN: i64 = 3_000;

/// Time for which the hook of a pod waits for the permit to stop, in milliseconds; `None` if it asks for none.
fn permit_wait(pod: &Value) -> Option<i64> {
    let sidecar = containers(pod).find(|container| container["name"] == "synod")?;
    let mut words =
        sidecar["lifecycle"]["preStop"]["exec"]["command"].as_array()?.iter().filter_map(Value::as_str);
    let seconds = words.find_map(|word| word.strip_prefix("--await-permit=")?.strip_suffix('s'))?;
    Some(seconds.parse::<i64>().ok()? * 1_000)
}

impl World {
    /// One second in the termination of a pod.
    pub(super) fn terminate(&mut self, path: &str, pod: &Value) {
        let uid = uid(pod);
        if let Some(limit) = permit_wait(pod) {
            let has_permit = self.members.hold_stop_permit(self.now, &uid, self.ended.contains_key(&uid));
            let since = *self.awaiting_permit.entry(uid.clone()).or_insert(self.now);
            if !has_permit && self.now - since < limit {
                return;
            }
            if !has_permit {
                self.permit_timed_out_at = self.now;
            }
        }
        self.members.transfer_on_shutdown(&uid);
        let since = *self.ended.entry(uid.clone()).or_insert(self.now);
        let shutdown = if has_application(pod) { APPLICATION_SHUTDOWN } else { 0 };
        if self.now - since >= shutdown + POD_STOP_DURATION {
            self.members.stop(&uid);
            self.server.remove(path);
        }
    }
}
