//! Every kind of read, compared with a plain list of entries while they move into history files and are purged.

use super::*;
use std::collections::BTreeMap;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{ListStreamsRequest, ReadRequest};
use synod_sim::random::Random;

const STREAMS: [&str; 8] = ["a", "a:1", "a:2", "a:3", "ab:1", "b:1", "b:2", "b:2:x"];

#[derive(Clone, Debug, PartialEq)]
struct ModelEntry {
    index: u64,
    event_type: String,
    tags: Vec<String>,
    is_redacted: bool,
}

/// Leaves out the entries that fill a seal, and tombstones, which the log may drop at any time.
fn model_entries(entries: Result<Vec<Entry>, RequestError>) -> Vec<ModelEntry> {
    let modelled = |entry: Entry| {
        assert_eq!(entry.payload.is_empty(), entry.redacted || entry.tombstone.is_some(), "{entry:?}");
        Some(ModelEntry {
            index: entry.index,
            event_type: entry.event_type?,
            tags: entry.tags,
            is_redacted: entry.redacted,
        })
    };
    entries.unwrap().into_iter().filter_map(modelled).collect()
}

struct Model {
    entries: Vec<ModelEntry>,
    /// The streams that each entry was appended to.
    streams: BTreeMap<u64, Vec<&'static str>>,
    random: Random,
}

impl Model {
    async fn change(&mut self, client: &Client) {
        for _ in 0..40 {
            let mut tags = vec![self.random.pick(&STREAMS).copied().unwrap()];
            if self.random.below(12) == 0 {
                let erases = self.random.chance(500);
                self.delete(client, tags[0], erases).await;
                continue;
            }
            tags.extend(self.random.pick(&STREAMS).copied().filter(|second| *second > tags[0]));
            let event_type = self.random.pick(&["x", "y"]).copied().unwrap().to_owned();
            let index = append(client, &event_type, &tags).await;
            self.streams.insert(index, tags.clone());
            let tags = tags.into_iter().map(str::to_owned).collect();
            self.entries.push(ModelEntry { index, event_type, tags, is_redacted: false });
        }
    }

    async fn delete(&mut self, client: &Client, tag: &str, erases: bool) {
        let (stream, version) = (client.stream(tag), self.versions().get(tag).copied().unwrap_or(0));
        if erases { stream.erase(version).await } else { stream.delete(version).await }.unwrap();
        for modelled in
            self.entries.iter_mut().filter(|modelled| self.streams[&modelled.index].contains(&tag))
        {
            modelled.tags.retain(|own| own != tag);
            modelled.is_redacted |= erases;
        }
        self.entries.retain(|modelled| !modelled.tags.is_empty());
    }

    fn versions(&self) -> BTreeMap<String, u64> {
        self.entries
            .iter()
            .flat_map(|modelled| modelled.tags.iter().map(|tag| (tag.clone(), modelled.index)))
            .collect()
    }

    async fn check_query(
        &self,
        client: &Client,
        query: Option<Query>,
        matches: impl Fn(&&ModelEntry) -> bool,
    ) {
        let mut expected: Vec<ModelEntry> = self.entries.iter().filter(matches).cloned().collect();
        let options = ReadOptions { query: query.clone(), ..ReadOptions::default() };
        assert_eq!(model_entries(read(client, options.clone()).await), expected, "{options:?}");
        let replayed = replay(client, SubscribeOptions { query, ..SubscribeOptions::default() }).await;
        assert_eq!(model_entries(replayed), expected, "subscription, {options:?}");
        expected.reverse();
        assert_eq!(model_entries(read(client, ReadOptions { reverse: true, ..options }).await), expected);
    }

    async fn check(&self, member: &Member) {
        let (client, mut versions) = (connect(member), self.versions());
        self.check_query(&client, None, |_| true).await;
        self.check_query(&client, Some(Query::types(["x"])), |modelled| modelled.event_type == "x").await;
        self.check_query(&client, Some(Query::category("a")), |modelled| {
            modelled.tags.iter().any(|tag| tag.starts_with("a:"))
        })
        .await;
        for tag in STREAMS {
            let (entries, version) = client.stream(tag).load().await.unwrap();
            let expected =
                self.entries.iter().filter(|modelled| modelled.tags.iter().any(|own| own == tag)).cloned();
            assert_eq!(
                (model_entries(Ok(entries)), version),
                (expected.collect(), versions.get(tag).copied().unwrap_or(0)),
                "{tag}"
            );
        }
        self.check_small_pages(member).await;
        let listed = client
            .streams(ListOptions { category: Some("a".into()), ..ListOptions::default() })
            .await
            .unwrap();
        versions.retain(|tag, _| tag.starts_with("a:"));
        assert!(listed.iter().all(|stream| stream.time.is_some()));
        assert_eq!(
            listed.into_iter().map(|stream| (stream.name, stream.version)).collect::<Vec<_>>(),
            Vec::from_iter(versions)
        );
        assert_eq!(client.types(Consistency::Linearizable).await.unwrap(), ["x", "y"]);
    }

    /// Pages that end at gaps, at deleted streams and between files.
    async fn check_small_pages(&self, member: &Member) {
        let mut log = LogClient::new(synod_client::wire::channel(&member.socket).unwrap());
        let (mut request, mut listed) = (ListStreamsRequest { limit: 2, ..Default::default() }, Vec::new());
        loop {
            let page = log.list_streams(request.clone()).await.unwrap().into_inner();
            assert!(page.streams.len() <= 2);
            listed.extend(page.streams.into_iter().map(|stream| (stream.name, stream.version)));
            request.after = page.next;
            if request.after.is_empty() {
                break;
            }
        }
        assert_eq!(listed, Vec::from_iter(self.versions()));
        for reverse in [false, true] {
            let (mut from, mut found) = (u64::from(!reverse), Vec::new());
            loop {
                let request =
                    ReadRequest { from, reverse, limit: 7, max_bytes: 20_000, ..Default::default() };
                let page = log.read(request).await.unwrap().into_inner();
                found.extend(
                    page.entries.iter().filter(|entry| !entry.r#type.is_empty()).map(|entry| entry.index),
                );
                from = page.next;
                if from == 0 || from > page.last_index {
                    break;
                }
            }
            found.sort_unstable();
            assert_eq!(found, self.entries.iter().map(|modelled| modelled.index).collect::<Vec<_>>());
        }
    }
}

async fn compare(members: usize, rounds: usize) {
    let (mut cluster, client) = start(members).await;
    let mut model =
        Model { streams: BTreeMap::new(), entries: Vec::new(), random: Random::new(rounds as u64) };
    let reader = members - 1;
    for round in 0..rounds {
        model.change(&client).await;
        model.check(&cluster.members[reader]).await;
        if reader > 0 {
            cluster.members[reader].kill();
        }
        seal(&cluster.members[0]).await;
        model.change(&client).await;
        // The member finds its tombstones again, in files and in slots.
        cluster.members[reader].kill();
        cluster.members[reader].start();
        model.check(&cluster.members[reader]).await;
        if round % 3 == 1 {
            model.delete(&client, "a:1", true).await;
            purge(&cluster.members[0]);
            model.check(&cluster.members[reader]).await;
        }
    }
}

#[tokio::test]
#[ignore = "suite: process"]
async fn reads_equal_a_list_of_entries() {
    compare(1, 2).await;
}

#[tokio::test]
#[ignore = "suite: streams"]
async fn reads_at_a_member_that_missed_seals_equal_a_list_of_entries() {
    compare(3, 9).await;
}
