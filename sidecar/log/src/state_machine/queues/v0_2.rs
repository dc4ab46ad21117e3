//! The queues of version 0.2, as far as a replay of its slots needs them: they reserved their rows, and kept no outcomes.

use super::Queues;
use super::config::QueueConfig;
use crate::limits;
use crate::state_machine::Context;
use crate::state_machine::outcome::ApplyError;
use crate::types::Index;

impl Queues {
    /// Returns the configuration that the queue gets. A reservation never fell, and had to fit into the client's share.
    pub(super) fn reserve_in_v0_2(
        &self,
        name: &str,
        mut config: QueueConfig,
        context: &Context,
    ) -> Result<QueueConfig, ApplyError> {
        if let Some(queue) = self.by_name.get(name) {
            config.max_in_flight = config.max_in_flight.max(queue.config.max_in_flight);
            config.max_dead_letters = config.max_dead_letters.max(queue.config.max_dead_letters);
        }
        let tables: [fn(&QueueConfig) -> u32; 2] =
            [|config| config.max_in_flight, |config| config.max_dead_letters];
        for rows_of in tables {
            if self.by_name.get(name).is_some_and(|queue| rows_of(&queue.config) == rows_of(&config)) {
                continue;
            }
            let (mut own, mut others) = (rows_of(&config) as usize, 0);
            for (_, queue) in self.by_name.iter().filter(|(other, _)| *other != name) {
                let total = if queue.owner == context.owner() { &mut own } else { &mut others };
                *total += rows_of(&queue.config) as usize;
            }
            if !context.admits(own, others, limits::QUEUE_ROWS) {
                return Err(ApplyError::TooManyQueues);
            }
        }
        Ok(config)
    }

    pub(in crate::state_machine) fn leave_v0_2(&mut self, last_index: Index) {
        for queue in self.by_name.values_mut() {
            queue.is_v0_2 = false;
            queue.forget_outcomes_through(last_index);
        }
    }
}
