//! Records the requests of the admin services in the audit log. A new RPC does not compile until it is listed here.

use synod_net::audit::{self, Actor, Event};
use synod_net::connections::Caller;
use synod_paxos::MemberId;
use synod_proto::admin::v1::admin_server::Admin;
use synod_proto::admin::v1::backup_server::Backup;
use synod_proto::admin::v1::local_server::Local;
use synod_proto::admin::v1::*;
use synod_proto::v1::{
    Failure, HistoryRequest, HistoryResponse, ListMachinesRequest, ListMachinesResponse, Reason,
    StatusRequest, StatusResponse,
};
use tonic::{Extensions, Request, Response, Status};

/// A service whose changes are recorded.
#[derive(Clone, Debug)]
pub struct Audited<S>(pub(super) S);

fn actor(extensions: &Extensions) -> Actor {
    let Ok(caller) = Caller::of(extensions) else { return Actor::default() };
    // The access check has admitted no other certificate.
    Actor { subject: caller.certificates().map(|_| "operator".to_owned()), ..caller.actor() }
}

fn reason(status: &Status) -> &'static str {
    Failure::from_status(status).map_or(Reason::Internal.into(), |failure| failure.kind()).word()
}

fn log_id(bytes: &[u8]) -> String {
    format!("log {}", uuid::Uuid::from_slice(bytes).unwrap_or_default())
}

fn member(request: &ChangeRequest) -> String {
    format!("member {} {}", MemberId(request.member), request.name).trim_end().to_owned()
}

/// Implements a service by delegation. Each change has its name in the log, and a function that describes its request.
macro_rules! audit {
    ($service:ident {
        reads { $($read:ident($query:ty) -> $result:ty;)* }
        changes { $($change:ident($request:ty) -> $response:ty = $name:literal, $describe:expr;)* }
    }) => {
        #[tonic::async_trait]
        impl<S: $service> $service for Audited<S> {
            $(async fn $read(&self, request: Request<$query>) -> Result<Response<$result>, Status> {
                self.0.$read(request).await
            })*
            $(async fn $change(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let describe: fn(&$request) -> String = $describe;
                let action = concat!(stringify!($service), ".", $name);
                let event = actor(request.extensions()).begin(Event::Admin, action, describe(request.get_ref()));
                let response = self.0.$change(request).await;
                event.finish(response.as_ref().map_or_else(reason, |_| audit::OK));
                response
            })*
        }
    };
}

audit!(Admin {
    reads {
        status(StatusRequest) -> StatusResponse;
        history(HistoryRequest) -> HistoryResponse;
        inspect_volume(InspectVolumeRequest) -> InspectVolumeResponse;
        plan_recovery(PlanRecoveryRequest) -> PlanRecoveryResponse;
        plan_retention(PlanRetentionRequest) -> PlanRetentionResponse;
        check_jobs(JobDeclarations) -> JobDeclarationResults;
        list_grants(ListGrantsRequest) -> ListGrantsResponse;
        list_machines(ListMachinesRequest) -> ListMachinesResponse;
    }
    changes {
        initialize(InitializeRequest) -> InitializeResponse = "Initialize", |r| log_id(&r.cluster_id);
        join(JoinRequest) -> JoinResponse = "Join", |r| log_id(&r.cluster_id);
        request_stop_permit(StopPermitRequest) -> StopPermitResponse = "RequestStopPermit",
            |r| format!("member {}", MemberId(r.member));
        add_learner(ChangeRequest) -> ChangeResponse = "AddLearner", member;
        promote(ChangeRequest) -> ChangeResponse = "Promote", member;
        demote_voter(ChangeRequest) -> ChangeResponse = "DemoteVoter", member;
        remove_member(ChangeRequest) -> ChangeResponse = "RemoveMember", member;
        transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse = "TransferLeader",
            |r| r.to.map(|to| format!("member {}", MemberId(to))).unwrap_or_default();
        change_settings(ChangeSettingsRequest) -> ChangeSettingsResponse = "ChangeSettings",
            |r| format!("{:?}", r.settings.unwrap_or_default());
        renew(RenewRequest) -> RenewResponse = "Renew", |r| format!("member {}", MemberId(r.member));
        recover(RecoverRequest) -> RecoverResponse = "Recover", |r| log_id(&r.new_cluster_id);
        set_retention(SetRetentionRequest) -> SetRetentionResponse = "SetRetention",
            |r| format!("{:?}, {:?}", r.policy, r.retention);
        set_tiering(SetTieringRequest) -> SetTieringResponse = "SetTiering",
            |r| format!("enabled {}, local bytes {:?}", r.enabled, r.local_bytes);
        apply_jobs(JobDeclarations) -> JobDeclarationResults = "ApplyJobs",
            |r| format!("{} queues, {} schedules", r.queues.len(), r.schedules.len());
        put_spec_record(PutSpecRecordRequest) -> PutSpecRecordResponse = "PutSpecRecord", |r| log_id(&r.cluster_id);
        purge(PurgeRequest) -> PurgeResponse = "Purge", |r| r.destroyed_copy.clone();
        abandon_file(AbandonFileRequest) -> AbandonFileResponse = "AbandonFile", |r| r.name.clone();
        reset_clock(ResetClockRequest) -> ResetClockResponse = "ResetClock", |_| String::new();
        accept_loss(AcceptLossRequest) -> AcceptLossResponse = "AcceptLoss",
            |r| format!("{} categories, {} types, lost files: {}", r.categories.len(), r.types.len(), r.lost_files);
        release_grant(ReleaseGrantRequest) -> ReleaseGrantResponse = "ReleaseGrant", |r| r.name.clone();
    }
});

audit!(Backup {
    reads {
        backup_status(BackupStatusRequest) -> BackupStatusResponse;
        inspect_archive(InspectArchiveRequest) -> InspectArchiveResponse;
    }
    changes {
        flush_backup(FlushBackupRequest) -> FlushBackupResponse = "FlushBackup", |_| String::new();
        claim_archive(ClaimArchiveRequest) -> ClaimArchiveResponse = "ClaimArchive", |_| String::new();
        // Without the location, whose URL is not validated yet and may have credentials.
        restore(RestoreRequest) -> RestoreResponse = "Restore", |r| format!("{:?} as {}", r.mode(), log_id(&r.new_cluster_id));
        cancel_restore(CancelRestoreRequest) -> CancelRestoreResponse = "CancelRestore", |_| String::new();
        change_demotion(ChangeDemotionRequest) -> ChangeDemotionResponse = "ChangeDemotion",
            |r| format!("{:?} for {}", r.action(), log_id(&r.successor));
    }
});

audit!(Local {
    reads {}
    changes {
        prepare_stop(PrepareStopRequest) -> PrepareStopResponse = "PrepareStop", |_| String::new();
        hold_stop_permit(HoldStopPermitRequest) -> StopPermitResponse = "HoldStopPermit", |_| String::new();
    }
});
