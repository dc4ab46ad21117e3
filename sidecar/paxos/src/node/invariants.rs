//! Safety assertions about the state of one member; the simulator checks them after every step.

use super::Node;

impl Node {
    /// Checks the invariants that hold between any two inputs.
    ///
    /// # Panics
    /// Panics with both sides of the relation that is violated.
    pub fn check_invariants(&self) {
        let applied =
            self.shared.system.as_ref().map_or(self.shared.chosen_through, |system| system.applied());
        assert!(
            self.shared.trim_through <= applied && applied == self.shared.chosen_through,
            "trim {:?} <= applied {applied:?} == chosen_through {:?}",
            self.shared.trim_through,
            self.shared.chosen_through
        );
        assert!(
            self.shared.disk.durable_chosen_through() <= self.shared.chosen_through,
            "durable {:?} <= chosen_through {:?}",
            self.shared.disk.durable_chosen_through(),
            self.shared.chosen_through
        );
        if let Some(slot) = self.records.all().next().map(|record| record.slot) {
            assert!(
                slot > self.shared.chosen_through,
                "record {slot:?} at or below {:?}",
                self.shared.chosen_through
            );
        }
        for record in self.records.all().filter(|record| !record.chosen) {
            assert!(record.ballot <= self.promised, "accepted {record:?} above promised {:?}", self.promised);
        }
        self.check_proposer();
    }

    fn check_proposer(&self) {
        let Some(proposer) = &self.proposer else { return };
        assert!(
            proposer.ballot == self.promised,
            "proposes under {:?} but promised {:?}",
            proposer.ballot,
            self.promised
        );
        let Some(system) = &self.shared.system else { return };
        let window = self.shared.chosen_through.0 + system.configurations().alpha();
        for slot in proposer.in_flight.keys() {
            assert!(slot.0 <= window, "{slot:?} is proposed beyond the window that ends at {window}");
            assert!(*slot < proposer.next_slot, "{slot:?} in flight at or above {:?}", proposer.next_slot);
        }
        let leads = proposer.is_leading();
        let promisers = proposer.promised_members(self.shared.chosen_through);
        let next = self.shared.chosen_through.next();
        let phase_one = system.configurations().at(next).has_quorum(&promisers);
        assert!(
            !leads || proposer.in_flight.is_empty() || phase_one || proposer.next_slot <= next,
            "in flight without phase 1 for {next:?}"
        );
    }
}
