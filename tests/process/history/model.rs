//! The simulator's model of streams, against a real member through the SDK: with tiering, kills, a full disk and a restore.

use super::*;
use crate::common::mounts::{Filler, Mounts};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use synod_client::{AppendError, Reason, RowChange, TableEvent};
use synod_log::Index;
use synod_log::retention::{Lifetime, Rule, Selector};
use synod_sim::random::Random;
use synod_sim::stream_model::StreamModel;

const CATEGORIES: [&str; 4] = ["a", "b", "c", "row"];
const TYPES: [&str; 3] = ["job", "x", "y"];
const STREAMS: u64 = 3;
/// The log time between two rounds. No age is near a multiple of it, so the real time that a round takes does not matter.
const ROUND: Duration = Duration::from_hours(10);
const AGES: [Duration; 3] = [Duration::from_hours(5), Duration::from_hours(15), Duration::from_hours(25)];

/// The version of each row of a table.
type Versions = BTreeMap<String, u64>;

struct Run {
    cluster: Cluster,
    client: Client,
    random: Random,
    model: StreamModel,
    now: Duration,
}

fn rule_json(rule: &Rule) -> Value {
    let mut fields = match rule.lifetime {
        Lifetime::Forever => json!({"keep": "forever"}),
        Lifetime::Truncate => json!({"truncate": true}),
        Lifetime::MaxAge(age) => json!({"maxAge": format!("{}s", age.as_secs())}),
        Lifetime::MaxIdle(idle) => json!({"maxIdle": format!("{}s", idle.as_secs())}),
        Lifetime::KeepLast(count) => json!({"keepLast": count}),
    };
    match &rule.selector {
        Selector::Types(types) => fields["types"] = json!(types),
        Selector::Category(category) => fields["category"] = json!(category),
        Selector::OtherStreams => {}
    }
    fields
}

impl Run {
    fn stream(&mut self) -> String {
        format!("{}:{}", self.random.one_of(&CATEGORIES), self.random.below(STREAMS))
    }

    /// `keepLast` stays the same, because what a raised one shows depends on the files.
    async fn change_rules(&mut self) {
        let mut rules =
            vec![Rule { selector: Selector::Category("row".into()), lifetime: Lifetime::KeepLast(2) }];
        for name in &TYPES[..2] {
            let lifetime = Lifetime::MaxAge(self.random.one_of(&AGES));
            rules.push(Rule { selector: Selector::Types(vec![(*name).into()]), lifetime });
        }
        let age = self.random.one_of(&AGES[..2]);
        let mut lifetimes =
            [Some(Lifetime::MaxAge(age)), Some(Lifetime::MaxIdle(age)), Some(Lifetime::Forever), None];
        lifetimes.rotate_left(self.random.below(4) as usize);
        for (name, lifetime) in CATEGORIES[..3].iter().zip(lifetimes) {
            rules.extend(
                lifetime.map(|lifetime| Rule { selector: Selector::Category((*name).into()), lifetime }),
            );
        }
        set_retention(
            &self.cluster,
            json!({"rules": Vec::from_iter(rules.iter().map(rule_json)), "gracePeriod": "0s"}),
        )
        .await;
        self.model.set_rules(&rules, Duration::ZERO);
        self.advance(Duration::ZERO);
    }

    /// Advances log time. The member responds when all that is due has expired.
    fn advance(&mut self, by: Duration) {
        let socket =
            synod_api::dev_clock::socket_path(self.cluster.dir.path(), &self.cluster.members[0].name);
        let mut clock = std::os::unix::net::UnixStream::connect(socket).unwrap();
        write!(clock, "POST /log-time/{} HTTP/1.0\r\n\r\n", by.as_millis()).unwrap();
        let mut response = String::new();
        clock.read_to_string(&mut response).unwrap();
        assert!(response.contains(" 200 "), "{response}");
        self.now += by;
        self.model.set_time(self.now);
        self.model.expire_all_due();
    }

    /// Deletes a stream, or appends to two. Only the model's version is accepted.
    async fn write(&mut self) {
        let (tag, other, event_type) = (self.stream(), self.stream(), self.random.one_of(&TYPES));
        let (stream, version) = (self.client.stream(&tag), self.model.version(&tag).0);
        if self.random.chance(80) {
            let deleted = if self.random.chance(500) {
                stream.erase(version).await
            } else {
                stream.delete(version).await
            };
            deleted.unwrap();
            return self.model.end(&tag);
        }
        if version > 0 {
            let earlier = self.model.state(&tag).iter().rev().nth(1).map_or(0, |index| index.0);
            crate::streams::conflict(stream.append("stale", earlier).await);
        }
        let mut tags = vec![tag.clone(), if self.random.chance(400) { other } else { tag }];
        tags.dedup();
        let entry =
            tags.iter().fold(NewEntry::new(random_bytes(2_000)).event_type(event_type), NewEntry::tag);
        let appended = stream.append_with(vec![entry], version, AppendOptions::default()).await.unwrap();
        self.model.append(Index(appended.last_index), event_type, &tags);
    }

    fn versions(&self, table: &str) -> Versions {
        let all = (0..STREAMS).map(|key| (key.to_string(), self.model.version(&format!("{table}:{key}")).0));
        all.filter(|(_, version)| *version > 0).collect()
    }

    async fn check(&self, client: &Client) {
        let indexes = |(entries, _): (Vec<synod_client::Entry>, u64)| {
            Vec::from_iter(entries.iter().map(|entry| Index(entry.index)))
        };
        for tag in self.model.names() {
            assert_eq!(
                indexes(client.stream(&tag).load().await.unwrap()),
                self.model.state(&tag),
                "{tag} at {:?}",
                self.now
            );
            let both = [tag, "a:0".to_owned()];
            assert_eq!(
                indexes(client.load(Query::tags(both.clone())).await.unwrap()),
                self.model.matches(&both, &[]),
                "{both:?}"
            );
        }
        for table in CATEGORIES {
            let rows = client.table(table).list("").await.unwrap();
            assert_eq!(
                Versions::from_iter(rows.into_iter().map(|row| (row.key, row.version))),
                self.versions(table),
                "{table}"
            );
        }
    }

    /// Lets time pass while another file leaves the member only its reserve.
    async fn advance_on_a_full_disk(&mut self) {
        let filler = Filler::new(&self.cluster.members[0].data_dir, 14 << 20);
        let is_full = until("the disk is full", || async {
            match self.client.append("probe").await {
                Err(AppendError::NotAppended(error)) if error.reason == Reason::DiskFull => Ok(()),
                other => Err(other),
            }
        });
        filler.grow_until(is_full).await;
        self.advance(ROUND);
        self.check(&self.client).await;
        drop(filler);
        until("the disk has space", || self.client.append("probe")).await;
    }
}

/// Keeps a copy of a table up to date.
fn watch(client: &Client, table: &str) -> Arc<Mutex<Versions>> {
    let (table, copy) = (client.table(table), Arc::new(Mutex::new(Versions::new())));
    let shared = copy.clone();
    tokio::spawn(async move {
        let mut events = std::pin::pin!(table.watch(""));
        while let Ok(Some(event)) = events.try_next().await {
            let mut copy = shared.lock().unwrap();
            match event {
                TableEvent::Snapshot(rows) => {
                    *copy = rows.into_iter().map(|row| (row.key, row.version)).collect()
                }
                TableEvent::Changes(changes) => {
                    for change in changes {
                        match change {
                            RowChange::Put(row) => drop(copy.insert(row.key, row.version)),
                            RowChange::Delete { key, .. } => drop(copy.remove(&key)),
                        }
                    }
                }
                TableEvent::Stale | TableEvent::Resumed => {}
            }
        }
    });
    copy
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn loads_versions_tables_and_watches_equal_the_model() {
    let mounts = Mounts::new();
    let cluster = start(1, |member| {
        add_backup(member);
        member.extra.push("--disk-reserve=16777216".into());
        member.extra.push(format!("--dev-clock={}", member.socket.parent().unwrap().display()));
        member.extra.push(format!("--end-with={}", std::process::id()));
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 96);
    })
    .await;
    tiering::enable(&cluster).await;
    let seed = std::env::var("SYNOD_MODEL_SEED").map_or(1, |seed| seed.parse().unwrap());
    let client = connect(&cluster.members[0]);
    let watches = CATEGORIES.map(|table| (table, watch(&client, table)));
    let mut run = Run {
        cluster,
        client,
        random: Random::new(seed),
        model: StreamModel::default(),
        now: Duration::ZERO,
    };
    for round in 0..12 {
        if round % 3 == 0 {
            run.change_rules().await;
        }
        for _ in 0..14 {
            run.write().await;
        }
        match round % 4 {
            0 => tiering::evict(&run.cluster).await,
            1 => administer(&run.cluster, &["admin", "purge", "--timeout=60s"]).await,
            _ => {}
        }
        run.check(&run.client).await;
        if round == 7 {
            run.advance_on_a_full_disk().await
        } else {
            run.advance(ROUND)
        }
        if round % 4 == 2 {
            // Seals and rewrites are in progress now.
            let member = &mut run.cluster.members[0];
            member.kill();
            member.start();
            member.ready().await;
        }
        run.check(&run.client).await;
        for (table, copy) in &watches {
            let difference =
                || Some(copy.lock().unwrap().clone()).filter(|copy| *copy != run.versions(table));
            until(table, || async { difference().map_or(Ok(()), Err) }).await;
        }
    }
    assert_eq!(run.cluster.members[0].terminate(), Some(0));
    let archive = archive_dir(&run.cluster.members[0]);
    let restored = Cluster::start_with(1, |member| {
        let [from, to] = [&archive, &member.data_dir].map(|path| path.to_str().unwrap());
        let output = command(&["admin", "restore", "--from", from, "--to", to, "--name", &member.name]);
        assert!(output.status.success(), "{}", stderr(&output));
    })
    .await;
    restored.members[0].ready().await;
    run.check(&connect(&restored.members[0])).await;
}
