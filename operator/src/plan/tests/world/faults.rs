//! What goes wrong in the small cluster.

use std::collections::BTreeSet;

use super::World;
use crate::names::MemberId;
use crate::observation::{MemberState, NodeFacts};

impl World {
    /// Makes a member fall behind while it stays connected.
    pub(crate) fn lag(&mut self, ordinal: u32) {
        let member = self.o.reports[&ordinal].member;
        if self.leader != Some(member) {
            self.lagging.insert(member);
        }
        self.refresh();
    }

    /// Makes a member report that it does not participate, while it stays connected.
    pub(crate) fn stick(&mut self, ordinal: u32, state: MemberState) {
        let member = self.o.reports[&ordinal].member;
        if self.leader != Some(member) {
            self.stuck.insert(member, state);
        }
        self.refresh();
    }

    /// All members catch up and participate again.
    pub(crate) fn keep_up(&mut self) {
        self.lagging.clear();
        self.stuck.clear();
        self.refresh();
    }

    /// The pod runs, but its member does not answer.
    pub(crate) fn silence(&mut self, ordinal: u32) {
        let gone = self.o.reports.remove(&ordinal).map(|r| r.member);
        self.o.silent.insert(ordinal, "connection refused".into());
        self.o.pods.get_mut(&ordinal).unwrap().ready = false;
        if self.leader.is_some() && self.leader == gone {
            let answering: BTreeSet<MemberId> = self.o.reports.values().map(|r| r.member).collect();
            self.leader = self.config.voters().map(|m| m.member).find(|m| answering.contains(m));
        }
        self.refresh();
    }

    /// Cuts the leader off from the operator only. If `gone`, its pod was deleted and a new one finds no node, while the
    /// old process runs on.
    pub(crate) fn hide_leader(&mut self, ordinal: u32, gone: bool) -> MemberId {
        let member = self.o.reports.remove(&ordinal).unwrap().member;
        assert_eq!(self.leader, Some(member));
        self.o.silent.insert(ordinal, "connection refused".into());
        let pod = self.o.pods.get_mut(&ordinal).unwrap();
        pod.ready = false;
        if gone {
            (pod.ip, pod.node) = (None, None);
        }
        member
    }

    /// Damages a member's disk so badly that its process ends right after its start.
    pub(crate) fn corrupt(&mut self, ordinal: u32) -> MemberId {
        let member = self.o.reports[&ordinal].member;
        self.broken.insert(ordinal);
        self.silence(ordinal);
        member
    }

    /// Recreates a PVC for another volume, without marks.
    pub(crate) fn unmark(&mut self, ordinal: u32) {
        let uid = self.uid("claim");
        let pvc = self.o.pvcs.get_mut(&ordinal).unwrap();
        (pvc.uid, pvc.member, pvc.cluster) = (uid, None, None);
    }

    /// Makes an ordinal lose its disk, so that its pod starts with an empty one.
    pub(crate) fn empty(&mut self, ordinal: u32) {
        self.o.pvcs.get_mut(&ordinal).unwrap().deleting = true;
        self.restart(ordinal);
    }

    /// Cuts a member off from its peers; the operator can still reach it.
    pub(crate) fn cut(&mut self, ordinal: u32) {
        self.cut.insert(self.o.reports[&ordinal].member);
        self.refresh();
    }

    /// Creates a node for each pod. Its name differs from its host name label.
    pub(crate) fn with_nodes(&mut self) {
        let nodes = self.o.pods.values().filter_map(|p| p.node.clone());
        self.o.nodes = Some(nodes.map(|n| (n, NodeFacts::default())).collect());
    }

    /// Deletes the Node object of a pod, whose member then no longer answers.
    pub(crate) fn lose_node(&mut self, ordinal: u32, bound: bool) {
        let node = self.o.pods[&ordinal].node.clone().unwrap();
        self.o.nodes.as_mut().unwrap().remove(&node);
        self.o.pvcs.get_mut(&ordinal).unwrap().stranded = bound;
        self.silence(ordinal);
    }
}
