//! One seed: a user spreads a log over sites, changes and moves it, while faults strike. Then it must settle.

use serde_json::{Value, json};
use synod_sim::random::Random;

use super::{OperatorFaults, Sites};
use crate::invariants::Violation;

const NAMES: [&str; 3] = ["demo", "west", "north"];
/// The voters of each site in the lists that a user chooses.
const LAYOUTS: [[u32; 3]; 6] = [[2, 2, 1], [1, 1, 1], [3, 0, 0], [0, 3, 0], [1, 2, 2], [0, 2, 1]];
/// Time within which each stage of a settling log must end, in seconds.
const SETTLING_SECONDS: i64 = 2_400;

/// The result of a seed.
#[derive(Debug)]
pub struct SeedOutcome {
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// The trace, if it was kept.
    pub lines: Vec<String>,
}

/// The user's intentions. Each site gets an edit at a time of its own, so the specs are often out of date.
struct Script {
    sites: Sites,
    list: Vec<(&'static str, u32)>,
    /// The edits that are on their way, with their times of arrival.
    edits: Vec<(i64, &'static str, Value)>,
    release: u64,
}

/// Runs a seed. With `keep`, its trace is kept for reading.
pub fn run_seed(seed: u64, keep: bool) -> SeedOutcome {
    let mut random = Random::new(seed);
    let backup = random.chance(500).then(|| json!({ "url": "s3://backups", "name": "demo" }));
    let [reconfiguration, retirement, catch_up] =
        [4_000, 8_000, 12_000].map(|most| random.below(most).cast_signed());
    let faults = OperatorFaults {
        kills: random.below(20),
        pauses: random.below(20),
        lost_responses: random.below(100),
    };
    let mut sites = Sites::form(random, &json!({ "backup": backup }), keep);
    let members = &mut sites.world.members;
    (members.reconfiguration_ms, members.retirement_ms, members.catch_up_ms) =
        (reconfiguration, retirement, catch_up);
    sites.faults = faults;
    let mut script = Script { sites, list: Vec::new(), edits: Vec::new(), release: 1 };
    script.run();
    let Sites { violation, trace, .. } = script.sites;
    SeedOutcome { violation, lines: trace.into_lines() }
}

impl Script {
    fn run(&mut self) {
        self.choose_list();
        self.sites.set_list("demo", &self.list);
        for site in &NAMES[1..] {
            self.sites.create(site, &self.list, &json!({}));
        }
        // Until its pods have restarted, the first site relies on its budget alone.
        self.settle();
        for _ in 0..12 {
            self.act();
            let seconds = self.sites.world.random.below(60).cast_signed();
            self.pass(seconds);
        }
        self.sites.faults = OperatorFaults::default();
        self.settle();
        self.lose_or_drop_a_site();
        self.expect_quiet();
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        let count = choices.len() as u64;
        choices[usize::try_from(self.sites.world.random.below(count)).unwrap_or(0)]
    }

    fn choose_list(&mut self) {
        self.list = NAMES.into_iter().zip(self.pick(&LAYOUTS)).collect();
    }

    /// Sends an edit to every listed site. A later one never overtakes it.
    fn edit_all(&mut self, spec: &Value) {
        let is_simultaneous = self.sites.world.random.chance(500);
        for (site, _) in self.list.clone() {
            let delay = if is_simultaneous { 0 } else { self.sites.world.random.below(90_000).cast_signed() };
            let earlier = self.edits.iter().filter(|(_, other, _)| *other == site).map(|(at, ..)| *at).max();
            self.edits.push(((self.sites.world.now + delay).max(earlier.unwrap_or(0)), site, spec.clone()));
        }
    }

    fn pass(&mut self, seconds: i64) {
        for _ in 0..seconds {
            let now = self.sites.world.now;
            for (_, site, spec) in self.edits.extract_if(.., |(at, ..)| *at <= now) {
                self.sites.edit(site, &spec);
            }
            self.sites.run_for(1);
        }
    }

    /// One action of the user, or one fault.
    fn act(&mut self) {
        let (site, other) = (self.pick(&NAMES), self.pick(&NAMES));
        match self.sites.world.random.below(11) {
            0 | 1 => {
                self.choose_list();
                self.edit_all(&json!({ "sites": self.sites.sites_spec(&self.list) }));
            }
            2 => {
                self.release += 1;
                let containers = json!([{ "name": "app", "image": format!("app:{}", self.release) }]);
                self.edit_all(&json!({ "template": { "spec": { "containers": containers } } }));
            }
            3 => {
                let leases = self.sites.world.random.chance(500);
                self.edit_all(&json!({ "reads": { "leases": leases } }));
            }
            4 => {
                let replicas = self.sites.world.random.below(5);
                self.sites.edit(site, &json!({ "replicas": replicas }));
            }
            5 => self.sites.promote(site),
            6 => NAMES.into_iter().for_each(|site| _ = self.sites.drain(site)),
            7 => self.sites.isolate(site),
            8 if site != other => self.sites.cut(site, other),
            9 => {
                if let Some((_, pod)) = self.sites.pods(site).first() {
                    self.sites.crash(pod);
                }
            }
            _ => self.sites.heal(),
        }
    }

    fn primary(&self) -> &'static str {
        let primary = self.sites.record().map(|record| record.primary);
        NAMES.into_iter().find(|site| Some(*site) == primary.as_deref()).unwrap_or("demo")
    }

    /// Ends the faults, and confirms what the primary site asks for, until the log is as the list says.
    fn settle(&mut self) {
        self.sites.heal();
        for (site, _) in self.list.clone() {
            self.sites.edit(site, &json!({ "replicas": 3 }));
        }
        for _ in 0..SETTLING_SECONDS / 20 {
            self.pass(20);
            if self.sites.violation.is_some()
                || (self.edits.is_empty() && self.sites.difference_from(&self.list).is_none())
            {
                return;
            }
            self.sites.confirm(self.primary());
        }
        let difference = self.sites.difference_from(&self.list).unwrap_or_default();
        self.sites.fail("the sites settle after the faults", difference);
    }

    /// Takes one site out of the log: it is destroyed if the log can survive that, and otherwise dropped and then deleted.
    fn lose_or_drop_a_site(&mut self) {
        let (site, voters) = self.pick(&self.list.clone());
        let total: u32 = self.list.iter().map(|(_, voters)| voters).sum();
        if 2 * voters < total && self.sites.world.random.chance(700) {
            self.sites.destroy(site);
        }
        self.list.retain(|(name, _)| *name != site);
        (self.list[0].1, self.list[1].1) = (3, 0);
        let successor = self.list[0].0;
        self.sites.promote(successor);
        self.pass(60);
        self.edit_all(&json!({ "sites": self.sites.sites_spec(&self.list) }));
        self.settle();
        self.sites.delete(site);
        let is_gone =
            |sites: &Sites| sites.members_at(site) == (0, 0) && sites.leading_site() == Some(successor);
        if !self.sites.run_until(SETTLING_SECONDS, is_gone) {
            self.sites.fail("a dropped site leaves the log", site.to_owned());
        }
        self.sites.stop_operator(site);
    }

    fn expect_quiet(&mut self) {
        self.settle();
        self.pass(60);
        let before = self.sites.writes;
        self.pass(45);
        // Each site writes the positions in its status twice a minute.
        let writes = self.sites.writes - before;
        if writes > 6 {
            self.sites.fail("settled sites cause no writes", format!("{writes} writes in 45 s"));
        }
    }
}
