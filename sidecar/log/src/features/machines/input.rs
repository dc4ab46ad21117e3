//! Which entries a machine gets. Delivery, `COMPACTED` and the validity of a checkpoint all follow from [`Input::contains`].
//!
//! The input is the matches of the machine's query, and the deletions in the categories that its commands have used. The answer for
//! an entry never changes once it is appended, so a replica that replays the log gets what a running one got.

use super::coverage;
use super::needs::RemovalRecord;
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::footprint::Footprint;
use crate::model::query::{Query, TermQuery};
use crate::model::terms::{TermHasher, category_of, is_digest_tag};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A machine whose commands use more categories gets the deletions of all.
pub(super) const MAX_CATEGORIES: usize = 256;
/// The number of eras that may follow the oldest checkpoint.
const MAX_ERAS: usize = 8;

/// The entries that a machine gets.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Input {
    /// Ascending, and never empty.
    #[n(0)]
    eras: Vec<Era>,
    /// What releases have added to the query, and no entry has matched yet. A trial joins the query with its first match.
    #[n(1)]
    trials: Vec<Query>,
    /// For each category, the index after which its deletions are input. Tags without a category have the empty one.
    #[n(2)]
    categories: BTreeMap<String, Index>,
}

/// The rule for the entries after an index, up to the next era.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Era {
    #[n(0)]
    after: Index,
    #[n(1)]
    query: Query,
    /// Whether the categories of the commands are unknown, so that the machine gets what a raw subscription gets.
    #[n(2)]
    has_all_tombstones: bool,
}

/// A superset of some entries, in a form that the tag index can search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// The entries match this.
    pub query: Query,
    /// If true, they may also be the tombstone of any stream.
    pub has_all_tombstones: bool,
}

impl Search {
    /// The terms by which the index finds the candidates.
    pub fn terms(&self, hasher: TermHasher) -> TermQuery {
        let terms = self.query.terms(hasher);
        if self.has_all_tombstones { terms.with_all_tombstones() } else { terms.with_tombstones() }
    }
}

/// What a member has found among the commands from before a machine's registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Survey {
    /// The first command in each category. One more than [`MAX_CATEGORIES`] means that there are too many.
    #[n(0)]
    pub(super) categories: BTreeMap<String, Index>,
    #[n(1)]
    pub(super) last_match: Index,
}

impl Survey {
    /// Adds a match of the machine's query.
    pub fn add(&mut self, index: Index, entry: &Entry) {
        self.last_match = self.last_match.max(index);
        for category in used_categories(entry) {
            if self.categories.len() <= MAX_CATEGORIES && !self.categories.contains_key(category) {
                self.categories.insert(category.into(), index);
            }
        }
    }
}

/// The categories of a command's tags. A tombstone is no command, so it uses none.
fn used_categories(entry: &Entry) -> impl Iterator<Item = &str> {
    let tags = entry.tags().filter(|_| !entry.is_tombstone());
    tags.map(|tag| category_of(tag).unwrap_or_default())
}

impl Input {
    /// The input of a machine that the log does not know: what a raw subscription with this query gets.
    pub fn unregistered(query: Query) -> Input {
        Input::of_era(Era { after: Index(0), query, has_all_tombstones: true })
    }

    /// The input of a machine that has no state yet.
    pub(super) fn new(query: Query) -> Input {
        Input::of_era(Era { after: Index(0), query, has_all_tombstones: false })
    }

    fn of_era(era: Era) -> Input {
        Input { eras: Vec::from([era]), trials: Vec::new(), categories: BTreeMap::new() }
    }

    pub(super) fn has_era(&self) -> bool {
        !self.eras.is_empty()
    }

    fn current(&self) -> &Era {
        &self.eras[self.eras.len() - 1]
    }

    fn current_mut(&mut self) -> &mut Era {
        let last = self.eras.len() - 1;
        &mut self.eras[last]
    }

    /// The query of the commands that are appended now, without the trials.
    pub(super) fn query(&self) -> &Query {
        &self.current().query
    }

    /// The index after which that query applies.
    pub(super) fn query_after(&self) -> Index {
        let same = self.eras.iter().rev().take_while(|era| era.query == *self.query());
        same.last().map_or(Index(0), |era| era.after)
    }

    /// The query that a new entry must match to be a command.
    pub fn commands(&self) -> Query {
        self.trials.iter().fold(self.query().clone(), |query, trial| coverage::union(&query, trial))
    }

    /// The categories whose deletions are input.
    pub fn categories(&self) -> impl Iterator<Item = &str> {
        self.categories.keys().map(String::as_str)
    }

    pub(super) fn has_room_for_category(&self) -> bool {
        self.categories.len() < MAX_CATEGORIES
    }

    /// Whether new deletions are input whatever their category.
    pub fn has_all_tombstones(&self) -> bool {
        self.current().has_all_tombstones || self.query().matches_all()
    }

    /// Whether any deletion can be input without matching the query.
    pub(super) fn has_tombstones(&self) -> bool {
        !self.categories.is_empty() || self.eras.iter().any(|era| era.has_all_tombstones)
    }

    /// Whether it has always been the whole log.
    pub(super) fn is_whole_log(&self) -> bool {
        self.eras.iter().all(|era| era.query.matches_all())
    }

    /// Whether the entry at this index is input.
    pub fn contains(&self, index: Index, entry: &Entry) -> bool {
        let Some(era) = self.eras.iter().rfind(|era| era.after < index) else { return false };
        if entry.is_system() {
            return false;
        }
        if era.query.matches(entry) {
            return true;
        }
        if !entry.system_kind().is_some_and(SystemEntryKind::is_deletion) {
            return false;
        }
        let is_foreign_input = era.has_all_tombstones && era.query.may_be_changed_by(entry);
        is_foreign_input || entry.tags().any(|stream| self.follows_stream(stream, index))
    }

    fn follows_stream(&self, stream: &str, index: Index) -> bool {
        // A restore repeats an erasure by the digest of its stream, which may be in any category.
        if is_digest_tag(stream) {
            return self.categories.values().any(|after| *after < index);
        }
        self.categories.get(category_of(stream).unwrap_or_default()).is_some_and(|after| *after < index)
    }

    /// The search that finds all input after `position`.
    pub(super) fn search(&self, position: Index) -> Search {
        let mut query = self.query().clone();
        for (era, _) in self.eras_after(position) {
            query = coverage::union(&query, &era.query);
        }
        Search { query, has_all_tombstones: self.has_tombstones() }
    }

    /// The eras that have indexes after `position`, each with the index after which that is so.
    fn eras_after(&self, position: Index) -> impl Iterator<Item = (&Era, Index)> {
        let first = self.eras.iter().rposition(|era| era.after <= position).unwrap_or(0);
        self.eras[first..].iter().map(move |era| (era, era.after.max(position)))
    }

    /// Whether a command after `position` may have been removed or changed.
    pub(super) fn lacks_command(
        &self,
        position: Index,
        history: &dyn RemovalRecord,
        hasher: TermHasher,
    ) -> bool {
        // The rule for the entries before the first era is forgotten.
        if position < self.eras[0].after {
            return true;
        }
        position < history.last_changed()
            && self
                .eras_after(position)
                .any(|(era, after)| history.changed_match(&Footprint::of(&era.query, hasher)) > after)
    }

    /// Whether a deletion after `position` may have been input, and was purged.
    pub(super) fn lacks_tombstone(
        &self,
        position: Index,
        history: &dyn RemovalRecord,
        hasher: TermHasher,
    ) -> bool {
        if position >= history.last_changed() {
            return false;
        }
        let of_any_stream = history.dropped_tombstone(&Footprint::default());
        if self.eras_after(position).any(|(era, after)| era.has_all_tombstones && of_any_stream > after) {
            return true;
        }
        let first_use = self.categories.values().min().copied();
        let digests = first_use.map(|after| ("", after));
        let named = self.categories.iter().map(|(name, after)| (name.as_str(), *after));
        named.chain(digests).any(|(category, after)| {
            let names = Footprint::of_category(category, hasher);
            history.dropped_tombstone(&names).max(history.missing_match(&names)) > after.max(position)
        })
    }

    /// Whether [`Input::learn`] has anything to learn from this new entry.
    pub(super) fn is_changed_by(&self, entry: &Entry) -> bool {
        if entry.is_system() {
            return false;
        }
        if self.trials.iter().any(|trial| trial.matches(entry)) {
            return true;
        }
        let can_learn = self.has_room_for_category() || !self.current().has_all_tombstones;
        can_learn
            && used_categories(entry).any(|category| !self.categories.contains_key(category))
            && self.query().matches(entry)
    }

    /// Adds the trials that a new entry matches to the query, and records the categories of a command.
    pub(super) fn learn(&mut self, index: Index, entry: &Entry) {
        let used: Vec<Query> = self.trials.extract_if(.., |trial| trial.matches(entry)).collect();
        for trial in &used {
            self.current_mut().query = coverage::union(self.query(), trial);
        }
        for category in used_categories(entry) {
            self.follow_category(category, index, index);
        }
    }

    /// Makes the deletions in a category input after `after`. If there is no room, those of all are input after `last_index`.
    pub(super) fn follow_category(&mut self, category: &str, after: Index, last_index: Index) {
        if let Some(known) = self.categories.get_mut(category) {
            *known = after.min(*known);
        } else if self.has_room_for_category() {
            self.categories.insert(category.into(), after);
        } else if !self.current().has_all_tombstones {
            self.begin_era(last_index, self.query().clone(), true);
        }
    }

    /// Gives up on knowing the categories. No replica may have read under the previous rule.
    pub(super) fn follow_all_categories(&mut self) {
        self.eras.iter_mut().for_each(|era| era.has_all_tombstones = true);
    }

    /// Changes the rule for the entries after `after`, which is the end of the log.
    pub(super) fn begin_era(&mut self, after: Index, query: Query, has_all_tombstones: bool) {
        if self.current().after == after {
            self.eras.pop();
        }
        self.eras.push(Era { after, query, has_all_tombstones });
    }

    /// Forgets the eras that end at or before `position`, and returns whether there is room for another.
    pub(super) fn make_room_for_era(&mut self, position: Index) -> bool {
        let ended = self.eras.iter().rposition(|era| era.after <= position).unwrap_or(0);
        self.eras.drain(..ended);
        self.eras.len() < MAX_ERAS
    }

    /// Adds commands of which the log has no entry yet.
    pub(super) fn widen(&mut self, added: Query) {
        // Apply does not look at entries without a type or tags, so it would miss the first use of this query.
        if added.matches_all() {
            self.current_mut().query = added;
            self.trials.clear();
        } else {
            self.trials.push(added);
        }
    }

    /// Ends the trials for which `is_wanted` is false.
    pub(super) fn retain_trials(&mut self, is_wanted: impl FnMut(&Query) -> bool) {
        self.trials.retain(is_wanted);
    }
}
