//! The requests of each [`Workload`]. They check nothing: that is the task of [`crate::models`].
//!
//! To add a feature, add a variant of `Workload`, a table of its requests here, a model, and what ends its work to `cleanup`.

mod administration;
pub(crate) mod cleanup;
mod client;
mod coordination;
mod history;
mod jobs;

pub(crate) use client::{Client, Memory, Request};

use crate::mix::{Mix, Workload};
use crate::random::Random;
use client::{Generator, Requests};

fn requests_of(workload: Workload) -> Requests {
    match workload {
        Workload::History => history::HISTORY,
        Workload::Tables => history::TABLES,
        Workload::Jobs => jobs::JOBS,
        Workload::Timers => jobs::TIMERS,
        Workload::Schedules => coordination::SCHEDULES,
        Workload::Locks => coordination::LOCKS,
        Workload::Readers => administration::READERS,
        Workload::Grants => administration::GRANTS,
        Workload::Archive => administration::ARCHIVE,
        Workload::Demotion => administration::DEMOTION,
    }
}

/// The kinds of requests of one run. Each is in the list as often as its weight says.
#[derive(Debug)]
pub(crate) struct Generators(Vec<Generator>);

impl Generators {
    /// Swarm testing (Groce et al.): a run leaves out some kinds and prefers others, because one kind often undoes the state that
    /// another needs. A queue that is often deleted never has a backlog.
    pub(crate) fn new(mix: &Mix) -> Generators {
        let mut random = Random::new(mix.seed);
        let mut all = Vec::new();
        let tables =
            mix.workloads.iter().map(|workload| requests_of(*workload)).chain([coordination::LEADERS]);
        for &(weight, generator) in tables.flatten() {
            let factor = random.one_of(&[0, 1, 1, 1, 1, 3]);
            all.extend(std::iter::repeat_n(generator, (weight * factor) as usize));
        }
        Generators(all)
    }

    /// A client's next request.
    pub(crate) fn next(&self, client: &mut Client<'_>) -> Option<Request> {
        let mut request = if client.state.is_demoted() && client.random.chance(200) {
            // A demotion must be short, or the other workloads would do nothing.
            administration::change_demotion(client)?
        } else if history::lacks_policy(client) && client.random.chance(200) {
            history::set_policy(client)?
        } else {
            client.random.pick(&self.0)?(client)?
        };
        if client.mix.has(Workload::Grants) && client.random.chance(600) {
            request.operation = request.operation.with_grant(Some(administration::share(client)));
        }
        Some(request)
    }
}
