//! The start of each search.

use crate::bounds::Bounds;
use crate::cache::Cache;
use crate::member::{CLUSTER, Event, Member};
use crate::model::{MEMBERS, Model, State, member, member_ids, position};
use crate::verdict::Verdict;
use std::sync::Arc;
use std::time::Duration;
use synod_log::Genesis;
use synod_paxos::{DurableState, MemberId};

fn genesis(bootstrap_members: Vec<MemberId>, alpha: u32) -> Genesis {
    let members = bootstrap_members.into_iter().map(|m| (m, format!("m{}", m.0))).collect();
    let mut genesis = Genesis { alpha, ..Genesis::new(CLUSTER, members) };
    genesis.settings.leases = false;
    genesis
}

fn bootstrap_member(genesis: &Genesis, id: MemberId) -> DurableState {
    let mut disk = DurableState::empty(id);
    disk.genesis = Some(genesis.clone());
    disk.genesis_confirmed = true;
    disk
}

impl Model {
    /// Three voters. Members 1 and 2 compete, each with its own append.
    pub fn competing_leaders(bounds: Bounds) -> Model {
        let genesis = genesis(member_ids().collect(), Genesis::DEFAULT_ALPHA);
        let disks = member_ids().map(|m| bootstrap_member(&genesis, m)).collect();
        let mut model = Model::at(bounds, genesis, disks);
        let mut state = model.start.clone();
        model.connect(&mut state);
        for id in [1, 2] {
            model.apply(&mut state, member(id), &Event::Append(id as usize));
        }
        model.begin(state);
        model
    }

    /// Two voters, one of which leads, and a learner that has caught up; alpha is 2. Member 3 may be
    /// promoted.
    pub fn growing_cluster(bounds: Bounds) -> Model {
        let genesis = genesis([1, 2].map(member).into(), 2);
        let disks = member_ids().map(|m| bootstrap_member(&genesis, m)).collect();
        let mut model = Model::at(bounds, genesis, disks);
        let mut state = model.start.clone();
        model.connect(&mut state);
        model.apply(&mut state, member(1), &Event::Timeout);
        model.settle(&mut state);
        model.apply(&mut state, member(1), &Event::AddLearner(member(3)));
        for _ in 0..6 {
            model.settle(&mut state);
            for id in member_ids() {
                model.apply(&mut state, id, &Event::Elapse(Duration::from_millis(150)));
            }
        }
        model.settle(&mut state);
        model.begin(state);
        model
    }

    /// Three voters. Member 1 leads, and may get an append.
    pub fn append_in_flight(bounds: Bounds) -> Model {
        let genesis = genesis(member_ids().collect(), Genesis::DEFAULT_ALPHA);
        let disks = member_ids().map(|m| bootstrap_member(&genesis, m)).collect();
        let mut model = Model::at(bounds, genesis, disks);
        let mut state = model.start.clone();
        model.connect(&mut state);
        model.settle(&mut state);
        model.apply(&mut state, member(1), &Event::Timeout);
        model.settle(&mut state);
        model.apply(&mut state, member(1), &Event::Heartbeat);
        model.settle(&mut state);
        member_ids().for_each(|id| model.apply(&mut state, id, &Event::Checkpoint));
        model.begin(state);
        model
    }

    fn at(bounds: Bounds, genesis: Genesis, disks: Vec<DurableState>) -> Model {
        let start = State {
            seats: std::array::from_fn(|_| Arc::default()),
            mail: Vec::new(),
            timeouts: [0; MEMBERS],
            crashes: bounds.crashes,
            heartbeats: bounds.heartbeats,
            appends: u8::from(bounds.recovery),
            promotions: u8::from(bounds.promote),
            verdict: Verdict::HOLDS,
        };
        Model { bounds, genesis, disks, start, cache: Cache::default() }
    }

    /// Starts the search in this state, and discards the messages that led to it.
    fn begin(&mut self, mut state: State) {
        state.mail.clear();
        for (member, left) in &self.bounds.timeouts {
            state.timeouts[position(*member)] = *left;
        }
        for (seat, first) in state.seats.iter_mut().zip(&self.disks) {
            let member = Member::build(first, seat.event_chain.as_ref(), self.bounds.recovery);
            *seat = Arc::new(self.intern_member(&member, seat.event_chain.clone(), true));
        }
        self.check(&mut state);
        self.start = state;
    }

    fn connect(&self, state: &mut State) {
        for one in member_ids() {
            for other in member_ids().filter(|other| *other != one) {
                self.apply(state, one, &Event::Connected(other));
            }
        }
    }

    /// Delivers everything, including heartbeats, and makes all writes durable; only before the start of the
    /// search.
    fn settle(&self, state: &mut State) {
        loop {
            let mut moved = false;
            for id in member_ids() {
                if state.seats[position(id)].facts.writes {
                    self.apply(state, id, &Event::Persist);
                    moved = true;
                }
            }
            while !state.mail.is_empty() {
                let mail = state.mail.remove(0);
                self.apply(state, mail.incoming().to, &Event::Message(mail));
                moved = true;
            }
            if !moved {
                return;
            }
        }
    }
}
