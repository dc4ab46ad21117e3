//! Asks the members about backups, restores, demotions and archives. A cluster that has none of them sends no such request.

use futures::future::{OptionFuture, join, join_all};

use super::Observation;
use crate::context::Context;
use crate::members::{MemberRequest, MemberResponse};
use crate::model::backup::{ArchiveListing, ArchiveListings, ArchiveLocation, BackupProblem};
use crate::model::sites::PodRef;
use crate::plan::{RESTORE_ORDINAL, View};
use crate::validate::Desired;

impl Observation {
    /// Adds the members' backup reports, and the listings that decide how a new log is created.
    pub(crate) async fn add_backups(&mut self, ctx: &Context, desired: &Desired) {
        let status = &self.observed.status;
        let may_restore = status.cluster_id.is_none() && status.restore.is_some();
        let may_be_demoted =
            status.demotion.is_some() || self.observed.reports.values().any(|report| report.demoted);
        if desired.backup.is_some() || may_restore || may_be_demoted {
            let this = &*self;
            let query = |ordinal: u32| async move {
                match this.send(ctx, desired, ordinal, MemberRequest::BackupStatus).await {
                    Ok(MemberResponse::Backup(report)) => Some((ordinal, *report)),
                    _ => None,
                }
            };
            let reports = join_all(this.observed.reports.keys().copied().map(query)).await;
            self.observed.backups = reports.into_iter().flatten().collect();
            self.add_remote_backup(ctx, desired).await;
        }
        let [own, source] = View::new(desired, &self.observed).directories_to_list().map(|directory| {
            OptionFuture::from(directory.map(|at| self.list_archives(ctx, desired, RESTORE_ORDINAL, at)))
        });
        let (own, source) = join(own, source).await;
        self.observed.archives = ArchiveListings { own, source };
    }

    /// Adds the backup report of a leader at another site.
    async fn add_remote_backup(&mut self, ctx: &Context, desired: &Desired) {
        let Some((leader @ PodRef::Remote(pod), _)) = View::new(desired, &self.observed).leader else {
            return;
        };
        if let Ok(MemberResponse::Backup(report)) =
            self.send(ctx, desired, leader, MemberRequest::BackupStatus).await
        {
            self.observed.sites.members.entry(pod).and_modify(|member| member.backup = Some(*report));
        }
    }

    /// Has the member at an ordinal list a directory: the operator itself has no access to any store.
    pub(crate) async fn list_archives(
        &self,
        ctx: &Context,
        desired: &Desired,
        ordinal: u32,
        location: &ArchiveLocation,
    ) -> ArchiveListing {
        let why = match self.send(ctx, desired, ordinal, MemberRequest::ListArchives(location.clone())).await
        {
            Ok(MemberResponse::Archives(listing)) => return listing,
            Ok(_) => "its response is not a listing".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(BackupProblem {
            field: String::new(),
            reason: BackupProblem::STORE_UNAVAILABLE.into(),
            message: format!("{}: {why}", desired.name.pod(ordinal)),
        })
    }
}
