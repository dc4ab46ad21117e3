//! The effects of the StatefulSet controller, the kubelets and the sidecars.

use super::{World, report};
use crate::observation::{PodFacts, PvcFacts, SetFacts};

impl World {
    /// Changes the size, with the effects of the StatefulSet controller, the kubelets and the sidecars.
    pub(crate) fn scale(&mut self, to: u32) {
        let uid = self.uid("set");
        let set = self.o.set.get_or_insert(SetFacts {
            uid,
            resource_version: "1".into(),
            replicas: 0,
            applied_size: None,
            made_from: None,
            template: None,
            has_turn: false,
            generation: 1,
            observed_generation: 1,
            update_revision: "r1".into(),
            deleting: false,
            contradicts: false,
            pvc_template: None,
        });
        set.replicas = to;
        self.o.pods.retain(|o, _| *o < to);
        self.o.reports.retain(|o, _| *o < to);
        self.o.pvcs.retain(|o, c| *o < to || !c.deleting);
        for ordinal in 0..to {
            if !self.o.pods.contains_key(&ordinal) {
                self.start(ordinal);
            }
        }
    }

    fn start(&mut self, ordinal: u32) {
        if !self.o.pvcs.contains_key(&ordinal) {
            let uid = self.uid("claim");
            let volume = Some(format!("pv-of-{uid}"));
            let pvc = PvcFacts { uid, volume, requested: 10 << 30, ..PvcFacts::default() };
            self.o.pvcs.insert(ordinal, pvc);
        }
        let uid = self.uid("pod");
        let revision = self.o.set.as_ref().unwrap().update_revision.clone();
        let pod = PodFacts {
            uid,
            began: true,
            ip: Some("10.0.0.1".into()),
            node: Some(format!("node{ordinal}")),
            ready: true,
            revision,
            ..PodFacts::default()
        };
        self.o.pods.insert(ordinal, pod);
        let pvc = &self.o.pvcs[&ordinal];
        let (old, cluster) = (pvc.member, pvc.cluster);
        let member = match old {
            Some(member) => member,
            None => self.mint(),
        };
        let cluster = cluster.filter(|_| old.is_some());
        self.o.reports.insert(ordinal, report(member, cluster));
    }

    /// Deletes a pod, which returns with the newest revision on its own disk, or on an empty one if its
    /// PVC was being deleted.
    pub(crate) fn restart(&mut self, ordinal: u32) {
        let member = self.o.reports.get(&ordinal).map(|r| r.member);
        self.o.pods.remove(&ordinal);
        self.o.silent.remove(&ordinal);
        let before = self.o.reports.remove(&ordinal);
        if self.o.pvcs.get(&ordinal).is_some_and(|c| c.deleting) {
            self.o.pvcs.remove(&ordinal);
            self.broken.remove(&ordinal);
            self.start(ordinal);
        } else {
            self.start(ordinal);
            if let Some(before) = before {
                self.o.reports.insert(ordinal, before);
            }
        }
        if self.broken.contains(&ordinal) {
            self.silence(ordinal);
        }
        if self.leader == member && member.is_some() {
            // The only voter elects itself again.
            let mut others = self.config.voters().map(|m| m.member).filter(|m| self.works(*m));
            self.leader = others.find(|m| Some(*m) != member).or(member);
        }
        self.refresh();
    }
}
