//! Property: whatever happens to the index, each view answers like a full scan of the log up to its `through`.

use crate::index::fixture::{Fixture, PLENTY, search_in_pages, term};
use proptest::collection::vec;
use proptest::prelude::*;
use synod_files::history::NameKind;
use synod_files::index::{Direction, Error, Fingerprint, Item, Options, Span, View};

/// Positions are thousandths of the log's length.
#[derive(Clone, Debug)]
enum Action {
    /// Entries with these terms, each repeated.
    Append(Vec<Vec<u64>>, usize),
    Feed(u64),
    CatchUp,
    Compact(usize),
    Freeze,
    Trim(u64),
    Discard(u64),
    DeleteFile(usize),
    Restart,
    /// A restart with an older copy of the log.
    RollBack(u64),
    /// Takes the view that later searches use as well.
    KeepView,
    Search(Query),
    /// Lists the streams and the types from this name on.
    List(&'static str),
    Verify,
}

#[derive(Clone, Debug)]
struct Query {
    items: Vec<Item>,
    ends: (u64, u64),
    direction: Direction,
    limit: usize,
    budget: usize,
}

fn name() -> impl Strategy<Value = u64> {
    prop_oneof![3 => 0..4u64, 2 => 0..12u64, 1 => 0..300u64]
}

fn query() -> impl Strategy<Value = Query> {
    let terms = || vec(name().prop_map(term), 0..3);
    let item = (terms(), terms())
        .prop_filter("an item has terms", |(any_of, all_of)| any_of.len() + all_of.len() > 0)
        .prop_map(|(any_of, all_of)| Item { any_of, all_of });
    let ends = prop_oneof![Just((0, 1_000)), (0..500u64, 400..=1_000u64)];
    let direction = prop_oneof![Just(Direction::Forward), Just(Direction::Backward)];
    let page = (prop_oneof![1..9usize, Just(usize::MAX)], prop_oneof![0..200usize, Just(usize::MAX)]);
    (vec(item, 1..4), ends, direction, page).prop_map(|(items, ends, direction, (limit, budget))| Query {
        items,
        ends,
        direction,
        limit,
        budget,
    })
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => (vec(vec(name(), 0..5), 1..12), 1..40usize).prop_map(|(entries, times)| Action::Append(entries, times)),
        5 => (1..200u64).prop_map(Action::Feed),
        5 => Just(Action::CatchUp),
        4 => (1..6usize).prop_map(Action::Compact),
        1 => Just(Action::Freeze),
        1 => (0..=1_000u64).prop_map(Action::Trim),
        1 => (0..=1_000u64).prop_map(Action::Discard),
        1 => any::<usize>().prop_map(Action::DeleteFile),
        2 => Just(Action::Restart),
        1 => (700..1_000u64).prop_map(Action::RollBack),
        1 => Just(Action::KeepView),
        8 => query().prop_map(Action::Search),
        2 => prop_oneof![Just(""), Just("8"), Just("type-1")].prop_map(Action::List),
        1 => Just(Action::Verify),
    ]
}

struct Model {
    fixture: Fixture,
    old_view: Option<View>,
    /// Whether a file was deleted since the last start, so that errors are expected.
    is_damaged: bool,
}

impl Model {
    fn at(&self, thousandths: u64) -> u64 {
        self.fixture.last() * thousandths / 1_000
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::Append(entries, times) => {
                entries
                    .iter()
                    .cycle()
                    .take(entries.len() * times)
                    .for_each(|names| self.fixture.push(names.clone()));
            }
            Action::Feed(entries) => drop(self.fixture.feed(entries)),
            Action::CatchUp => self.fixture.catch_up(),
            Action::Compact(steps) => {
                for _ in 0..steps {
                    let result = self.fixture.compactor.step(PLENTY);
                    self.unless_damaged(result);
                }
            }
            Action::Freeze => self.fixture.index.freeze(),
            Action::Trim(at) => self.fixture.trim(self.at(at)),
            Action::Discard(at) => self.fixture.index.discard(Span { first: self.at(at), last: self.at(at) }),
            Action::DeleteFile(which) => {
                let mut files = self.fixture.files();
                files.retain(|file| file.extension().is_some_and(|extension| extension == "run"));
                if !files.is_empty() {
                    std::fs::remove_file(&files[which % files.len()]).unwrap();
                    self.is_damaged = true;
                }
            }
            Action::Restart => self.restart(),
            Action::RollBack(at) => {
                self.fixture.log.truncate(self.at(at).max(self.fixture.trimmed) as usize);
                self.restart();
            }
            Action::KeepView => self.old_view = Some(self.fixture.index.view()),
            Action::Search(query) => {
                self.old_view
                    .iter()
                    .chain([&self.fixture.index.view()])
                    .for_each(|view| self.search(view, &query));
            }
            Action::List(from) => self.list(from),
            Action::Verify => self.verify(),
        }
    }

    fn restart(&mut self) {
        (self.old_view, self.is_damaged) = (None, false);
        assert!(self.fixture.restart().is_empty());
    }

    fn unless_damaged<T>(&self, result: Result<T, Error>) -> Option<T> {
        result.inspect_err(|error| assert!(self.is_damaged, "{error}")).ok()
    }

    fn search(&self, view: &View, query: &Query) {
        let first = self.at(query.ends.0).max(self.fixture.trimmed) + 1;
        let span = Span { first, last: self.at(query.ends.1) };
        let covered = Span { last: span.last.min(view.through()), ..span };
        let found = search_in_pages(view, &query.items, span, query.direction, query.limit, query.budget);
        if let Some(found) = self.unless_damaged(found) {
            assert_eq!(found, self.fixture.scan(&query.items, covered));
        }
        for term in
            query.items.iter().flat_map(|item| &item.all_of).filter(|term| view.is_absent(**term, span))
        {
            assert_eq!(self.fixture.scan(&[Item { any_of: vec![], all_of: vec![*term] }], covered), []);
        }
    }

    fn list(&self, from: &str) {
        for kind in [NameKind::Stream, NameKind::Type] {
            self.unless_damaged(self.fixture.check_names(kind, from));
        }
    }

    fn verify(&self) {
        let (view, mut after) = (self.fixture.index.view(), self.fixture.trimmed);
        while after < view.through() {
            let Some(part) = self.unless_damaged(view.verify_part(after)) else { return };
            let (span, fingerprint) = part.unwrap();
            let mut expected = Fingerprint::default();
            self.fixture.postings(span).into_iter().for_each(|posting| expected.add(posting));
            assert_eq!((span.first, fingerprint), (after + 1, expected));
            after = span.last;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn views_answer_like_a_full_scan(
        memtable_postings in prop_oneof![20..100usize, 500..1_500usize],
        memtable_bytes in prop_oneof![Just(8_000), Just(1usize << 20)],
        merge_ratio in prop_oneof![Just(1), Just(3), Just(7u64)],
        filter_bytes in prop_oneof![Just(128), Just(1usize << 20)],
        actions in vec(action(), 1..120),
    ) {
        let options = Options { memtable_postings, memtable_entries: 600, memtable_bytes, merge_ratio, filter_bytes, ..Options::default() };
        let mut model = Model { fixture: Fixture::new(options), old_view: None, is_damaged: false };
        for action in actions {
            model.apply(action);
            assert!(model.fixture.index.through() <= model.fixture.last());
        }
        model.restart();
        model.fixture.catch_up();
        model.verify();
        model.list("");
    }
}
