//! Before a replica gets input, the log must know its machine and its commands.
//!
//! A registration has two steps, because commands are appended all the time. Apply records the categories of the commands after the
//! first step, and the second step brings those of the earlier ones. Most of that survey is done before the first step, so that the
//! running replicas of a log whose level was just raised hardly wait.

use super::Session;
use crate::features::machines::command::MachineAction;
use crate::features::machines::hosting::View;
use crate::features::machines::hosting::protocol::{State, Step};
use crate::features::machines::input::{Search, Survey};
use crate::features::machines::roster::Cause;
use crate::features::machines::{Machine, coverage};
use crate::model::entry::LogEntry;
use crate::model::query::Query;
use crate::model::range::Range;
use crate::types::Index;
use core::time::Duration;

/// How long a start waits for the replica to be listed. Without a quorum it proceeds unlisted.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Joining {
    /// True until the record changes, if nothing was to be done.
    pub(super) is_joined: bool,
    scan: Option<Scan>,
}

/// A search of the whole log that precedes a proposal.
#[derive(Debug)]
struct Scan {
    search: Search,
    /// `None` if it looks for an entry that a widening would turn into a command.
    survey: Option<Survey>,
    searched: Index,
    /// The end of the log when the scan began. A busy log would never let it reach the present end.
    end: Index,
    was_proposed: bool,
}

impl Joining {
    pub(super) fn is_scanning(&self, search: &Search, range: Range) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.search == *search && scan.searched == range.after)
    }

    /// The scan for this query, which is begun after `after` if it is a new one.
    fn scan(&mut self, query: &Query, is_survey: bool, after: Index, end: Index) -> &mut Scan {
        self.scan.take_if(|scan| scan.search.query != *query || scan.survey.is_some() != is_survey);
        self.scan.get_or_insert_with(|| Scan {
            search: Search { query: query.clone(), has_all_tombstones: false },
            survey: is_survey.then(Survey::default),
            searched: after,
            end,
            was_proposed: false,
        })
    }
}

impl Scan {
    fn read_through(&self, end: Index, view: &View<'_>) -> Option<Step> {
        let through = end.min(view.last_index);
        if self.searched < through {
            return Some(Step::Read(self.search.clone(), Range { after: self.searched, through }));
        }
        (self.searched < end).then_some(Step::Wait { needs_entries: true })
    }
}

impl Session {
    /// The next step towards a record that has all of the replica's commands; `None` if there is none to take.
    pub(super) fn join(&mut self, view: &View<'_>) -> Option<Step> {
        if self.joining.is_joined {
            return None;
        }
        let step = match view.machine() {
            None if !view.can_register() || !self.spec.may_save => return None,
            None => self.register(view),
            Some(machine) if !machine.record.registration.is_surveyed => {
                self.complete_registration(machine, view)
            }
            Some(machine) => {
                let step = self.widen(machine, view);
                self.joining.is_joined = step.is_none();
                self.joining.scan.take_if(|_| step.is_none());
                step?
            }
        };
        // A long scan must not look like a dead stream.
        let is_scanning = matches!(step, Step::Read(..));
        Some(if is_scanning { self.keep_alive(view).unwrap_or(step) } else { step })
    }

    fn register(&mut self, view: &View<'_>) -> Step {
        if self.read_point.is_none() {
            return Step::Refresh;
        }
        let query = self.spec.query.clone();
        if let Some(step) = self.survey(&query, None, view) {
            return step;
        }
        let has_state =
            self.spec.is_started || self.spec.state == State::Stored && self.spec.applied > Index(0);
        Step::Propose(MachineAction::Register { query, tombstones: self.spec.tombstones.clone(), has_state })
    }

    fn complete_registration(&mut self, machine: &Machine, view: &View<'_>) -> Step {
        if !self.spec.may_save {
            return Step::Wait { needs_entries: false };
        }
        let through = machine.registered_at();
        if let Some(step) = self.survey(machine.input().query(), Some(through), view) {
            return step;
        }
        let survey = self.joining.scan.as_ref().and_then(|scan| scan.survey.clone()).unwrap_or_default();
        Step::Propose(MachineAction::Survey { through, survey })
    }

    /// The next step of the survey up to `through`, or else up to where the log ended when it began.
    fn survey(&mut self, query: &Query, through: Option<Index>, view: &View<'_>) -> Option<Step> {
        let scan = self.joining.scan(query, true, Index(0), view.last_index);
        let end = through.unwrap_or(scan.end);
        let survey = scan.survey.as_mut()?;
        // In a log without tags there are no categories to find, and one match shows that the machine is not idle.
        let has_nothing_to_find =
            !view.history.has_streams() && survey.last_match > Index(0) && end <= view.last_index;
        if (query.matches_all() || has_nothing_to_find) && scan.searched < end {
            (survey.last_match, scan.searched) = (end, end);
        }
        scan.read_through(end, view)
    }

    fn widen(&mut self, machine: &Machine, view: &View<'_>) -> Option<Step> {
        let input = machine.input();
        // A running replica must not undo what an administrator has narrowed.
        let may_widen = self.spec.may_save && !(self.spec.is_started && input.query_after() > Index(0));
        let added = coverage::difference(&self.spec.query, &input.commands());
        let lacks_category = input.has_room_for_category()
            && self.spec.tombstones.iter().any(|name| input.categories().all(|known| known != name));
        if !may_widen || added.is_none() && !lacks_category {
            return None;
        }
        if self.read_point.is_none() {
            return Some(Step::Refresh);
        }
        // A widening lapses unless a listed replica wants it.
        if self.awaits_listing(view) {
            return Some(Step::Wait { needs_entries: false });
        }
        let mut checked_through = view.last_index;
        if let Some(added) = &added {
            let scan = self.joining.scan(added, false, input.query_after(), view.last_index);
            // If the log has rejected the proposal, the scan continues up to the new end.
            if core::mem::take(&mut scan.was_proposed) {
                scan.end = view.last_index;
            }
            if let Some(step) = scan.read_through(scan.end, view) {
                return Some(step);
            }
            (checked_through, scan.was_proposed) = (scan.searched, true);
        }
        let (query, tombstones) = (self.spec.query.clone(), self.spec.tombstones.clone());
        Some(Step::Propose(MachineAction::Widen { query, tombstones, checked_through }))
    }

    pub(super) fn deliver_to_scan(&mut self, range: Range, page: &[(Index, LogEntry)], view: &View<'_>) {
        let Some(scan) = &mut self.joining.scan else { return };
        scan.searched = range.through;
        let query = &scan.search.query;
        let mut matches =
            page.iter().filter(|(_, logged)| !logged.entry.is_system() && query.matches(&logged.entry));
        if let Some(survey) = &mut scan.survey {
            matches.for_each(|(index, logged)| survey.add(*index, &logged.entry));
            return;
        }
        let input = view.machine().map(Machine::input);
        let earlier =
            matches.find(|(index, logged)| input.is_some_and(|input| !input.contains(*index, &logged.entry)));
        if let Some((index, logged)) = earlier {
            self.stop_because(
                Cause::EarlierEntry(logged.entry.event_type().unwrap_or_default().into()),
                *index,
            );
        }
    }

    pub(super) fn is_listed(&self, view: &View<'_>) -> bool {
        view.machine().is_some_and(|machine| machine.roster().is_running(self.spec.name.id))
    }

    /// Whether the start should wait. Once the replica is listed, newer ones know of it, and propose nothing that it lacks.
    pub(super) fn awaits_listing(&self, view: &View<'_>) -> bool {
        let can_be_listed = self.spec.may_save && view.machine().is_some() && !view.is_cut_off;
        can_be_listed && !self.is_listed(view) && view.now.since(self.opened_at) < LISTING_TIMEOUT
    }
}
