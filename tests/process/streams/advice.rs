//! Follows the advice of errors literally, in a log with finished jobs and a live reader. The first remedy of a message repeats and
//! loses nothing, or says so. The errors of readers, consumers, sessions, conditions and limits are in sdk/python/tests/test_advice.py.

use super::queues::{claim_all, indexes};
use super::*;
use crate::common::mounts::Mounts;
use ring::rand::{SecureRandom, SystemRandom};
use synod_client::RequestError;

/// The queue `jobs` has finished the entries 1 and 2, and has yet to run 3. Entry 4 is an `invoice`.
struct Shop {
    cluster: Cluster,
    client: Client,
    queue: Queue,
    reader: tokio::task::JoinHandle<Vec<u64>>,
}

impl Shop {
    async fn open() -> Shop {
        Shop::open_on(Cluster::start_formed(1).await).await
    }

    async fn open_on(cluster: Cluster) -> Shop {
        let client = connect(&cluster.members[0]);
        let entries = client.subscribe(1).await.unwrap();
        let entries = entries.try_take_while(|entry| std::future::ready(Ok(entry.payload != "end")));
        let reader = tokio::spawn(async { entries.map_ok(|entry| entry.index).try_collect().await.unwrap() });
        // The producer starts before its first worker.
        add_jobs(&client, &["sent", "sent"]).await;
        let queue = create_queue(&client, QueueOptions::default()).await;
        assert_eq!(work_off(&queue, 2).await, [1, 2]);
        let shop = Shop { cluster, client, queue, reader };
        shop.append("job").await;
        shop.append("invoice").await;
        shop
    }

    async fn append(&self, event_type: &str) -> u64 {
        self.client
            .append_entries(vec![NewEntry::new("").event_type(event_type)], AppendOptions::default())
            .await
            .unwrap()
            .last_index
    }

    /// Checks that the reader has got each entry once.
    async fn close(self) {
        self.close_without(&[]).await;
    }

    /// As [`Shop::close`], in a log with these system entries, which no plain reader gets.
    async fn close_without(self, system_entries: &[u64]) {
        let last = self.append("last").await;
        self.client.append("end").await.unwrap();
        assert_eq!(
            tokio::time::timeout(TIMEOUT, self.reader).await.unwrap().unwrap(),
            Vec::from_iter((1..=last).filter(|index| !system_entries.contains(index)))
        );
        drop(self.cluster);
    }
}

/// Waits for `count` jobs, and finishes all that there are. Returns their indexes, ascending.
async fn work_off(queue: &Queue, count: u64) -> Vec<u64> {
    queue_until(queue, "the queue has its jobs", |status| status.backlog >= count).await;
    let jobs = claim_all(queue).await;
    queue.ack(&jobs).await.unwrap();
    let mut done = indexes(&jobs);
    done.sort_unstable();
    done
}

/// Checks that the message has these phrases, in this order.
#[track_caller]
fn assert_says(message: &str, phrases: &[&str]) {
    let mut rest = message;
    for phrase in phrases {
        rest = rest.split_once(phrase).unwrap_or_else(|| panic!("no {phrase:?} in {message:?}")).1;
    }
}

/// The options that the error's remedy with this number suggests.
fn suggested_start(error: &RequestError, remedy: usize) -> QueueOptions {
    let rest = error.message.split("set `after` to ").nth(1 + remedy).unwrap();
    starting_after(rest.split(' ').next().unwrap().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_added_type_with_earlier_entries() {
    for (remedy, expected) in [(0, vec![3, 4, 5]), (1, vec![3, 5])] {
        let (shop, wider) = (Shop::open().await, Query::types(["job", "invoice"]));
        let error = shop.queue.create(wider.clone()).await.unwrap_err();
        assert_says(&error.message, &["to run them", "to skip them"]);
        let restart_both_releases = async || {
            shop.queue.create_with(wider.clone(), suggested_start(&error, remedy)).await.unwrap();
            shop.queue.create(Query::types(["job"])).await.unwrap();
        };
        tokio::join!(restart_both_releases(), restart_both_releases());
        shop.append("invoice").await;
        assert_eq!(work_off(&shop.queue, expected.len() as u64).await, expected);
        restart_both_releases().await;
        // A type without entries needs no start, whatever was skipped before.
        shop.queue.create(Query::types(["job", "invoice", "refund"])).await.unwrap();
        let refund = shop.append("refund").await;
        assert_eq!(work_off(&shop.queue, 1).await, [refund]);
        shop.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_queue_that_is_renamed_or_was_deleted() {
    for (name, remedy, expected) in
        [("renamed", 0, vec![3]), ("jobs", 0, vec![3]), ("renamed", 1, vec![1, 2, 3])]
    {
        let shop = Shop::open().await;
        let queue = shop.client.queue(name);
        queue.delete().await.unwrap();
        assert_says(&queue.claim(1, Duration::ZERO).await.unwrap_err().message, &["create it first"]);
        let error = queue.create(Query::types(["job"])).await.unwrap_err();
        assert_says(
            &error.message,
            &["its present name", "unfinished ones too", "repeats the finished ones"],
        );
        queue.create_with(Query::types(["job"]), suggested_start(&error, remedy)).await.unwrap();
        assert_eq!(work_off(&queue, 0).await, expected);
        assert!(shop.client.queue("unrelated").create(Query::types(["invoice"])).await.unwrap());
        shop.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn another_order() {
    let shop = Shop::open().await;
    let ordered = |after| QueueOptions { order_by: Some("user:".into()), after, ..QueueOptions::default() };
    let error = shop.queue.create_with(Query::types(["job"]), ordered(None)).await.unwrap_err();
    assert_says(&error.message, &["the one that it has", "pause it", "drops", "repeats"]);
    shop.queue.create(Query::types(["job"])).await.unwrap();
    assert_eq!(work_off(&shop.queue, 0).await, [3]);
    assert_says(
        &shop.queue.update(None, ordered(None)).await.unwrap_err().message,
        &["pause", "drops", "repeats"],
    );
    assert_says(
        &shop.queue.update(None, ordered(Some(2))).await.unwrap_err().message,
        &["pause it", "resume it"],
    );
    shop.queue.pause().await.unwrap();
    shop.queue.update(None, ordered(Some(2))).await.unwrap();
    shop.queue.resume().await.unwrap();
    assert_eq!(work_off(&shop.queue, 0).await, [3]);
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn dead_letters_that_stall_a_queue_or_keep_its_oldest_query() {
    let shop = Shop::open().await;
    shop.queue
        .update(None, QueueOptions { max_dead_letters: Some(1), ..QueueOptions::default() })
        .await
        .unwrap();
    shop.queue.dead_letter(&claim_all(&shop.queue).await, "").await.unwrap();
    // Each change skips an entry, so the queue needs all of its queries.
    let add_type = async |number: usize| {
        let name = format!("type-{number}");
        let skipped = shop.append(&name).await;
        shop.queue.create_with(Query::types([name]), starting_after(skipped)).await
    };
    for number in 2..=8 {
        add_type(number).await.unwrap();
    }
    assert_says(&add_type(9).await.unwrap_err().message, &["dead letters", "let them finish"]);
    let stalled = shop.queue.get(Consistency::Linearizable).await.unwrap().stalled.unwrap();
    assert_says(&stalled, &["retry them", "cancel them, which drops"]);
    shop.queue.retry_all_dead().await.unwrap();
    assert_eq!(work_off(&shop.queue, 0).await, [3]);
    add_type(9).await.unwrap();
    let job = shop.append("type-9").await;
    assert_eq!(work_off(&shop.queue, 1).await, [job]);
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rejected_results() {
    let shop = Shop::open().await;
    let stale = claim_one(&shop.queue).await;
    shop.queue.release(&[&stale]).await.unwrap();
    assert_says(&complete(&shop.client, &stale).await.unwrap_err().to_string(), &["drop this result"]);
    let (job, lock) = (claim_one(&shop.queue).await, shop.client.lock("sender"));
    let send = |token| {
        shop.client
            .append_with(vec!["sent".into()], with_key("mail").with_ack(&job).with_lock("sender", token))
    };
    assert_says(&send(7).await.unwrap_err().to_string(), &["stop the work", "acquire it again"]);
    let guard = lock.acquire(crate::coordination::lasting("")).await.unwrap();
    assert_eq!(send(guard.token()).await.unwrap().first_index, 5);
    let reused = shop.client.append_with(vec!["other".into()], with_key("mail")).await.unwrap_err();
    assert_says(&reused.to_string(), &["is in the log", "only if these entries are needed too"]);
    assert!(work_off(&shop.queue, 0).await.is_empty());
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn many_added_types_beside_a_far_timer() {
    let shop = Shop::open().await;
    let timer = NewEntry::new("").event_type("job").delay(Duration::from_hours(24 * 300));
    let timer = shop.client.append_entries(vec![timer], AppendOptions::default()).await.unwrap().last_index;
    assert_eq!(work_off(&shop.queue, 0).await, [3]);
    let mut types = vec!["job".to_owned()];
    for release in 1..=24 {
        types.push(format!("type-{release}"));
        let (wider, mut expected) = (Query::types(types.clone()), Vec::new());
        if release <= 12 {
            expected.push(shop.append(&types[release]).await);
            let error = shop.queue.create(wider.clone()).await.unwrap_err();
            shop.queue.create_with(wider, suggested_start(&error, 0)).await.unwrap();
        } else {
            shop.queue.update(Some(wider), QueueOptions::default()).await.unwrap();
        }
        expected.push(shop.append(&types[release]).await);
        assert_eq!(work_off(&shop.queue, 0).await, expected);
    }
    let marker = shop.append("other").await + 1;
    shop.queue.retry(&[timer]).await.unwrap();
    assert_eq!(claim_one(&shop.queue).await.entry.index, timer);
    shop.close_without(&[marker]).await;
}

/// Property: however many earlier widenings have skipped entries, one that is accepted delivers its jobs, and one that is
/// rejected changes nothing, also when it is retried.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_widening_at_the_limit_of_queries_is_whole_or_rejected() {
    let shop = Shop::open().await;
    let mut rejected = 0;
    for skips in 0..8 {
        let (name, queue) = (format!("timer-{skips}"), shop.client.queue(format!("queue-{skips}")));
        queue.create(Query::types([&name])).await.unwrap();
        let timer = NewEntry::new("").event_type(&name).delay(Duration::from_hours(24));
        let timer =
            shop.client.append_entries(vec![timer], AppendOptions::default()).await.unwrap().last_index;
        for skip in 0..skips {
            let name = format!("skipped-{skips}-{skip}");
            let skipped = shop.append(&name).await;
            queue.create_with(Query::types([name]), starting_after(skipped)).await.unwrap();
        }
        let name = format!("added-{skips}");
        let earlier = shop.append(&name).await;
        let widen = || queue.create_with(Query::types([&name]), starting_after(earlier - 1));
        if let Err(error) = widen().await {
            rejected += 1;
            assert_says(&error.message, &["let them finish"]);
            assert_eq!(widen().await.unwrap_err().message, error.message);
            assert!(work_off(&queue, 0).await.is_empty());
            queue.cancel(&[timer]).await.unwrap();
            widen().await.unwrap();
        }
        let later = shop.append(&name).await;
        assert_eq!(work_off(&queue, 0).await, [earlier, later], "after {skips} skips");
    }
    assert!((1..=4).contains(&rejected), "{rejected} widenings were rejected");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_full_disk() {
    for enlarges in [true, false] {
        let (mounts, mut volume) = (Mounts::new(), std::path::PathBuf::new());
        let cluster = Cluster::start_with(1, |member| {
            volume.clone_from(&member.data_dir);
            member.data_dir = mounts.mount_tmpfs(&volume, 96);
            // The default for this size. The members of tests have none.
            member.extra.push("--disk-reserve=24MiB".into());
        })
        .await;
        cluster.form().await;
        let shop = Shop::open_on(cluster).await;
        let error = loop {
            // Random, so that a seal frees nothing.
            let mut payload = vec![0; 200_000];
            SystemRandom::new().fill(&mut payload).unwrap();
            if let Err(error) = shop.client.append(payload).await {
                break error;
            }
        };
        assert_says(
            &error.to_string(),
            &["make the volume larger", "retention, which removes entries once queues"],
        );
        if enlarges {
            mounts.enlarge(&volume, 256);
        } else {
            change_settings(&shop.cluster, &["--retain-bytes", "2MiB"]).await;
        }
        assert_eq!(work_off(&shop.queue, 0).await, [3]);
        until("there is space", || async {
            let free = shop.cluster.members[0].metric("synod_disk_free_bytes");
            if free > 36 << 20 { Ok(()) } else { Err(free) }
        })
        .await;
        until("appends resume", || shop.client.append("retried")).await;
        shop.close().await;
    }
}
