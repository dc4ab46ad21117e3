//! Random sequences of valid and invalid calls of the Rust SDK, with cancellations, member faults and restores. The valid
//! calls must behave as if the others had not been made (docs: reference/sdk-contract.md).
//!
//! `SYNOD_MISUSE_RUNS=N` runs N sequences from a fresh seed.

use crate::synod_binary;
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::join_all;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use std::time::Duration;
use synod_client::testing::Cluster;
use synod_client::{
    AppendError, AppendOptions, Client, Consistency, Deduplication, IdempotencyKey, NewEntry, ReadOptions,
    Reason, Start, Subscription,
};

/// An append that must not reach the log.
#[derive(Clone, Copy, Debug)]
enum Invalid {
    Empty,
    LargeEntry,
    HugeEntry,
    ManyEntries,
    ManyHeaders,
    HeaderName,
    LongKey,
    WrongIndex,
}

/// One of several appends that are in flight together.
#[derive(Clone, Copy, Debug)]
enum Append {
    Valid,
    Invalid(Invalid),
    /// Dropped after so many microseconds.
    Cancelled(u64),
    /// With a timeout of so many microseconds.
    Hasty(u64),
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends in flight together; if there is a member, it is killed and restarted meanwhile.
    Appends(Vec<Append>, Option<usize>),
    Keyed,
    InvalidRequests,
    Subscribe,
    /// Waits so many microseconds for an entry of each subscription.
    Poll(u64),
    Close,
    Restore,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    use Invalid::*;
    let invalid =
        vec![Empty, LargeEntry, HugeEntry, ManyEntries, ManyHeaders, HeaderName, LongKey, WrongIndex];
    let append = prop_oneof![
        4 => Just(Append::Valid),
        2 => prop::sample::select(invalid).prop_map(Append::Invalid),
        1 => (0..3_000_u64).prop_map(Append::Cancelled),
        1 => (0..3_000_u64).prop_map(Append::Hasty),
    ];
    let appends = (prop::collection::vec(append, 1..12), prop::option::weighted(0.1, 0..3_usize));
    let step = prop_oneof![
        20 => appends.prop_map(|(appends, fault)| Step::Appends(appends, fault)),
        4 => Just(Step::Keyed),
        4 => Just(Step::InvalidRequests),
        4 => Just(Step::Subscribe),
        4 => (0..2_000_u64).prop_map(Step::Poll),
        2 => Just(Step::Close),
        1 => Just(Step::Restore),
    ];
    prop::collection::vec(step, 10..30)
}

impl Invalid {
    fn request(self) -> (Vec<NewEntry>, AppendOptions) {
        let entry = NewEntry::new("invalid");
        let mut options = AppendOptions::default();
        let entries = match self {
            Invalid::Empty => Vec::new(),
            Invalid::LargeEntry => vec![NewEntry::new(vec![0; (1 << 20) + 1])],
            Invalid::HugeEntry => vec![NewEntry::new(vec![0; 5 << 20])],
            Invalid::ManyEntries => vec![entry; 4_097],
            Invalid::ManyHeaders => vec![entry.header("a", "").header("b", "").header("c", ""); 3_000],
            Invalid::HeaderName => vec![entry.header("No Name", "")],
            Invalid::LongKey => {
                options.deduplication = Deduplication::Key(IdempotencyKey::new(vec![1; 65]));
                vec![entry]
            }
            Invalid::WrongIndex => {
                options.condition = Some(synod_client::Condition::last_index_is(1 << 40));
                vec![entry]
            }
        };
        (entries, options)
    }
}

/// What the log must show of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    At(u64),
    Optional,
    Absent,
}

/// An open subscription, the index after which it began, and what it has delivered.
type Reader = (Subscription, u64, Vec<Bytes>);

/// A client, and what the log must contain after `base`.
struct Model<'a> {
    cluster: &'a Cluster,
    client: Client,
    base: u64,
    /// In the order of the calls.
    appends: Vec<(Bytes, Expected)>,
    readers: Vec<Reader>,
}

impl<'a> Model<'a> {
    async fn new(cluster: &'a Cluster) -> Model<'a> {
        let client = cluster.client(0).expect("a client");
        let base = client.tail(Consistency::Linearizable).await.expect("the tail");
        Model { cluster, client, base, appends: Vec::new(), readers: Vec::new() }
    }

    fn payload(&self, offset: usize) -> Bytes {
        format!("{}-{}", self.base, self.appends.len() + offset).into()
    }

    async fn append(&self, append: Append, payload: Bytes) -> Expected {
        match append {
            Append::Valid => {
                Expected::At(self.client.append(payload).await.expect("a valid append").first_index)
            }
            Append::Invalid(invalid) => {
                let (entries, options) = invalid.request();
                let error =
                    self.client.append_entries(entries, options).await.expect_err("an invalid append");
                // It is rejected, and not retried until its timeout.
                assert!(
                    !matches!(&error, AppendError::NotAppended(error) if error.is_no_response()),
                    "{invalid:?}: {error}"
                );
                Expected::Absent
            }
            Append::Cancelled(micros) => {
                match tokio::time::timeout(Duration::from_micros(micros), self.client.append(payload)).await {
                    Ok(appended) => Expected::At(appended.expect("a valid append").first_index),
                    Err(_) => Expected::Optional,
                }
            }
            Append::Hasty(micros) => {
                match self.client.clone().timeout(Duration::from_micros(micros)).append(payload).await {
                    Ok(appended) => Expected::At(appended.first_index),
                    Err(AppendError::OutcomeUnknown(_)) => Expected::Optional,
                    Err(_) => Expected::Absent,
                }
            }
        }
    }

    async fn append_all(&mut self, appends: &[Append], fault: Option<usize>) {
        let payloads: Vec<Bytes> = (0..appends.len()).map(|offset| self.payload(offset)).collect();
        let calls =
            appends.iter().zip(&payloads).map(|(append, payload)| self.append(*append, payload.clone()));
        let fault = async {
            if let Some(member) = fault {
                self.cluster.kill(member).await.expect("a kill");
                self.cluster.restart(member).await.expect("a restart");
            }
        };
        // With at most 30 futures, `join_all` polls them in their order.
        let (expected, ()) = tokio::join!(join_all(calls), fault);
        self.appends.extend(payloads.into_iter().zip(expected));
    }

    /// Appends and waits, so that no earlier append of the session is still undecided.
    async fn barrier(&mut self) -> u64 {
        self.append_all(&[Append::Valid], None).await;
        self.client.tail(Consistency::Linearizable).await.expect("the tail")
    }

    async fn append_keyed(&mut self) {
        self.barrier().await;
        let (payload, log_id) = (self.payload(0), self.client.log_id().await.expect("the log id"));
        let key = IdempotencyKey::new([log_id.as_bytes(), &payload].concat());
        let options = AppendOptions { deduplication: Deduplication::Key(key), ..AppendOptions::default() };
        let append = || self.client.append_with(vec![payload.clone()], options.clone());
        let (first, again) = (append().await.expect("a key"), append().await.expect("its retry"));
        assert_eq!((again.first_index, again.duplicate), (first.first_index, true));
        self.appends.push((payload, Expected::At(first.first_index)));
    }

    async fn invalid_requests(&self) {
        assert!(self.client.subscribe(0).await.expect_err("index 0").is_invalid_argument());
        let read = self.client.read(0, ReadOptions::default()).try_next().await;
        assert!(read.expect_err("index 0").is_invalid_argument());
        assert_eq!(self.client.consumers().register("").await.expect_err("no name").reason, Reason::Invalid);
        assert!(self.client.clone().with_log_id("another").is_err());
    }

    /// Compares the log and all subscriptions with the model.
    async fn check(&mut self) {
        let tail = self.barrier().await;
        let entries = self.client.read(self.base + 1, ReadOptions::default());
        let log: Vec<Bytes> = entries.map_ok(|entry| entry.payload).try_collect().await.expect("the log");
        let mut rest = (self.base + 1..).zip(&log).peekable();
        for (payload, expected) in &self.appends {
            let found = rest.next_if(|(_, entry)| *entry == payload).map(|(index, _)| index);
            match expected {
                Expected::At(index) => assert_eq!(found, Some(*index), "{payload:?} in {log:?}"),
                Expected::Absent => assert_eq!(found, None, "{payload:?} in {log:?}"),
                Expected::Optional => {}
            }
        }
        assert_eq!(rest.next(), None, "an entry that nobody appended, or out of order");
        for (subscription, start, delivered) in &mut self.readers {
            while *start + (delivered.len() as u64) < tail {
                delivered.push(subscription.recv().await.expect("an entry").expect("no end").payload);
            }
            assert_eq!(delivered[..], log[usize::try_from(*start - self.base).expect("an offset")..]);
        }
    }

    /// Checks that every use of the client fails with `reason`, and replaces it.
    async fn replace_client(&mut self, reason: Reason) {
        let fresh = Model::new(self.cluster).await;
        let error = self.client.append("too late").await.expect_err("an append");
        assert!(matches!(&error, AppendError::NotAppended(error) if error.reason == reason), "{error}");
        assert_eq!(self.client.tail(Consistency::Sequential).await.expect_err("a read").reason, reason);
        for (subscription, ..) in &mut self.readers {
            for _ in 0..2 {
                assert_eq!(subscription.recv().await.expect_err("an entry").reason, reason);
            }
        }
        *self = fresh;
    }

    async fn step(&mut self, step: Step) {
        match step {
            Step::Appends(appends, fault) => self.append_all(&appends, fault).await,
            Step::Keyed => self.append_keyed().await,
            Step::InvalidRequests => self.invalid_requests().await,
            Step::Subscribe => {
                let tail = self.barrier().await;
                self.readers.push((
                    self.client.subscribe(Start::Now).await.expect("a subscription"),
                    tail,
                    Vec::new(),
                ));
            }
            Step::Poll(micros) => {
                for (subscription, _, delivered) in &mut self.readers {
                    if let Ok(entry) =
                        tokio::time::timeout(Duration::from_micros(micros), subscription.recv()).await
                    {
                        delivered.push(entry.expect("an entry").expect("no end").payload);
                    }
                }
            }
            Step::Close => {
                self.check().await;
                self.client.close().await;
                self.replace_client(Reason::Closed).await;
            }
            Step::Restore => {
                let tail = self.barrier().await;
                self.cluster.backup().await.expect("a backup");
                self.check().await;
                self.cluster.restore().await.expect("a restore");
                self.replace_client(Reason::OtherLog).await;
                assert_eq!(self.base, tail);
            }
        }
    }
}

#[test]
#[ignore = "suite: sdk"]
fn rust_valid_calls_are_unaffected_by_misuse() {
    let runs = std::env::var("SYNOD_MISUSE_RUNS").ok().map(|runs| runs.parse().expect("a number of runs"));
    let rng_seed = if runs.is_some() { RngSeed::Random } else { RngSeed::Fixed(1) };
    let config = Config {
        cases: runs.unwrap_or(8),
        rng_seed,
        max_shrink_iters: 20,
        failure_persistence: None,
        ..Config::default()
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let cluster = runtime.block_on(Cluster::start_with(synod_binary(), 3)).expect("a cluster");
    let outcome = TestRunner::new(config).run(&steps(), |steps| {
        runtime.block_on(async {
            let mut model = Model::new(&cluster).await;
            for step in steps {
                model.step(step).await;
            }
            model.check().await;
        });
        Ok(())
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
