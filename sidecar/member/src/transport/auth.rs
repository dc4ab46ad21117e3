//! Access control of the peer port
//! (docs: reference/remote-access.md, "Who is trusted"). Every service on that port calls it, so that none
//! has a weaker check than the others.

use super::{Context, check_namespace};
use synod_net::audit::Event;
use synod_net::connections::Caller;
use synod_net::tls::CertificateRole;
use synod_paxos::{MemberId, Status as CoreStatus};
use synod_proto::peer::v1::Between;
use tonic::{Extensions, Status};

impl Context {
    /// Checks that the client's certificate, if the port has TLS, is that of a member of this cluster.
    pub(super) fn authenticate(&self, extensions: &Extensions) -> Result<Caller, Status> {
        let caller = Caller::of(extensions)?;
        match &self.tls {
            Some(tls) if tls.certificate_role(caller.certificates()) != CertificateRole::Member => {
                let message = "this port is for members of this cluster";
                caller.actor().record(Event::Denial, "peer port", "PERMISSION_DENIED", message);
                Err(Status::permission_denied(message))
            }
            _ => Ok(caller.clone()),
        }
    }

    /// Checks a request for data outside the consensus streams: the client is a member of this cluster that is not known to
    /// be removed, and addresses this member. Returns the client's id and this member's status.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` for a non-member or a removed member, `FAILED_PRECONDITION` for another cluster, namespace or
    /// recipient.
    pub(crate) async fn authorize(
        &self,
        extensions: &Extensions,
        between: Option<&Between>,
    ) -> Result<(MemberId, CoreStatus), Status> {
        let caller = self.authenticate(extensions)?;
        let own = self.identity().borrow().clone();
        let is_addressed = |between: &&Between| {
            own.cluster.is_some_and(|(cluster, _)| between.cluster_id == cluster.0.as_slice())
                && between.to == own.member.0
        };
        let Some(between) = between.filter(is_addressed) else {
            return Err(Status::failed_precondition("this is not the member that was dialled"));
        };
        check_namespace(&own, &between.namespace)
            .map_err(|error| Status::failed_precondition(format!("the client {error}")))?;
        let from = MemberId(between.from);
        let report = self.handle().status().await.map_err(|error| Status::unavailable(error.to_string()))?;
        if report.status.removed.iter().any(|removed| removed.member == from) {
            return Err(Status::permission_denied(format!("member {from} was removed from this cluster")));
        }
        caller.admit().map_err(|error| Status::resource_exhausted(error.to_string()))?;
        Ok((from, report.status))
    }

    /// The header of a request to `to`; `None` while this member belongs to no cluster.
    pub(crate) fn between(&self, to: MemberId) -> Option<Between> {
        let own = self.identity().borrow().clone();
        let (cluster, _) = own.cluster?;
        Some(Between {
            cluster_id: bytes::Bytes::copy_from_slice(&cluster.0),
            from: own.member.0,
            to: to.0,
            namespace: own.namespace,
        })
    }
}
