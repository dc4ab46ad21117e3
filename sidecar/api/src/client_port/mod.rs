//! The client port: the client API for remote clients, behind authentication and authorization
//! (docs: reference/remote-access.md).

mod browsers;
mod clients;
mod revocation;
mod rules;

use super::http;
use super::service::scope::Remote;
use crate::failure::{self, Result, ensure_active};
use clients::Clients;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use synod_member::replica::driver::StatusSummary;
use synod_member::replica::shared::Shared;
use synod_net::access::{Access, Cost, Credential, Permission, Principal, token_expired};
use synod_net::audit::{self, Event};
use synod_net::connections::{Caller, Gate, GateFactory, Source, tunnel};
use synod_paxos::Rejection;
use synod_paxos::status::Role;
use synod_proto::v1::{Failure, Reason, Resource};
use tokio::sync::watch;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{HeaderMap, HeaderValue, header};
use xxhash_rust::xxh3::xxh3_64;

pub use revocation::enforce;

/// The gates of the client port's connections.
pub fn gate_factory(shared: Arc<Shared>, zone: Option<String>) -> GateFactory {
    Arc::new(move |caller| {
        Arc::new(ClientGate {
            shared: shared.clone(),
            access: shared.access().clone(),
            zone: zone.clone(),
            caller,
            tunnel: OnceLock::new(),
            last_token: Mutex::default(),
            clients: Clients::default(),
            draining: watch::Sender::default(),
        })
    })
}

struct ClientGate {
    shared: Arc<Shared>,
    access: Arc<Access>,
    /// This member's zone.
    zone: Option<String>,
    caller: Caller,
    /// The credential of all requests, if the connection is a tunnel.
    tunnel: OnceLock<Arc<Credential>>,
    /// The last valid `Authorization` header, so that a signature is verified once and not for each request.
    last_token: Mutex<Option<(Option<HeaderValue>, Principal)>>,
    clients: Clients,
    /// Why the connection drains, once it does.
    draining: watch::Sender<Option<Failure>>,
}

/// The token of an `Authorization` header (RFC 6750).
fn bearer_token(header: &HeaderValue) -> Option<&[u8]> {
    let (scheme, token) = header.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}

fn grant_source(principal: &Principal) -> Source {
    Source::Grant(xxh3_64(principal.grant.name.as_bytes()))
}

impl ClientGate {
    /// Identifies the client of `request` and admits its connection, or records a denial.
    async fn authenticate(&self, headers: &HeaderMap, request: &str) -> Result<Principal> {
        self.identify(headers).await.inspect_err(|failure| {
            self.access.record_denial(&self.caller.actor(), request, failure);
        })
    }

    async fn identify(&self, headers: &HeaderMap) -> Result<Principal> {
        if let Some(credential) = self.tunnel.get() {
            return Ok(self.access.principal(credential.clone())?);
        }
        let header = headers.get(header::AUTHORIZATION);
        let cached = self
            .last_token
            .lock()
            .as_ref()
            .filter(|(last, _)| last.as_ref() == header)
            .map(|(_, cached)| cached.clone());
        if let Some(cached) = cached
            && let Ok(principal) = self.access.principal(cached.credential)
        {
            // The access file was reloaded, which may have ended the client as it was recorded.
            if !Arc::ptr_eq(&cached.grant, &principal.grant) {
                self.remember(header, &principal);
            }
            return Ok(principal);
        }
        let principal = self.access.principal(Arc::new(
            self.access.authenticate(header.and_then(bearer_token), self.caller.remote()).await?,
        ))?;
        let source = grant_source(&principal);
        self.caller
            .admit_as(source)
            .map_err(|limit| failure::rejected(Reason::NoCapacity.of(Resource::Connection), limit))?;
        principal.actor().record(Event::Connection, "Authenticate", audit::OK, "");
        self.remember(header, &principal);
        Ok(principal)
    }

    fn remember(&self, header: Option<&HeaderValue>, principal: &Principal) {
        *self.last_token.lock() = Some((header.cloned(), principal.clone()));
        self.clients.insert(principal);
    }

    /// Fails if another member is likely to serve this client better.
    async fn ensure_preferred(&self, principal: &Principal) -> Result<()> {
        let report = self.shared.handle().status().await?;
        let status = &report.status;
        if let Some(failure) = self.leader_unreachable() {
            return Err(failure.into());
        }
        if status.leader.is_none() || !status.caught_up_once {
            return Err(failure::rejection(&Rejection::NoLeader).into());
        }
        if self.shared.handle().summary().is_impaired() {
            return Err(failure::impaired().into());
        }
        // Readers belong on learners, where they take nothing from the quorum.
        let is_reader = principal
            .grant
            .allow
            .iter()
            .all(|permission| matches!(permission, Permission::Read | Permission::Raw));
        let is_connected = |member| status.peers.iter().any(|peer| peer.member == member && peer.connected);
        let mut members = report.configuration.iter().flat_map(|(configuration, _)| &configuration.members);
        if is_reader
            && status.role != Role::Learner
            && members.any(|(id, member)| !member.voter && is_connected(*id))
        {
            return Err(failure::rejected(
                Reason::Unavailable.of(Resource::Connection),
                "this voter leaves read-only clients to a learner",
            )
            .into());
        }
        Ok(())
    }

    fn leader_unreachable(&self) -> Option<Failure> {
        failure::leader_unreachable(&self.shared.handle().summary())
    }

    /// Resolves when this member is not active, but not before the client has sent a request, whose error says why.
    async fn wait_until_inactive(&self) -> Failure {
        self.clients.wait_for_first().await;
        let mut summary = self.shared.handle().watch_summary();
        // If the core has ended, the client must leave as well.
        drop(summary.wait_for(|summary| summary.inactive_reason().is_some()).await);
        ensure_active(&self.shared).err().map_or_else(failure::stopping, failure::Error::into_failure)
    }

    /// Resolves when a condition has held for two election timeouts, or the member's core has ended.
    async fn wait_for_lasting(&self, condition: fn(&StatusSummary) -> bool) {
        self.shared.handle().wait_for_lasting(condition).await;
    }
}

#[tonic::async_trait]
impl Gate for ClientGate {
    async fn open_tunnel(&self, headers: &HeaderMap) -> Result<(), Box<Failure>> {
        let principal = self.authenticate(headers, "CONNECT").await?;
        ensure_active(&self.shared)?;
        if headers
            .get(tunnel::ZONE_HEADER)
            .zip(self.zone.as_deref())
            .is_some_and(|(wanted, own)| wanted != own)
        {
            return Err(failure::rejected(
                Reason::Unavailable.of(Resource::Connection),
                "this member is in another zone",
            )
            .into());
        }
        if headers.contains_key(tunnel::MAY_DECLINE_HEADER) {
            self.ensure_preferred(&principal).await?;
        }
        self.tunnel.get_or_init(|| principal.credential);
        Ok(())
    }

    async fn authorize(&self, request: &mut Parts, is_http: bool) -> Result<(), Box<Failure>> {
        let rpc = if is_http { http::rpc_path(request) } else { request.uri.path() };
        let rule = rules::find(rpc);
        let name = rule.map_or("unknown", |rule| rule.rpc);
        let authorized = async {
            let principal = self.authenticate(&request.headers, name).await?;
            request.extensions.insert(grant_source(&principal));
            let rule =
                rule.ok_or_else(|| principal.deny(name, "requested what the client port does not serve"))?;
            principal.require(name, rule.permission)?;
            // A page can neither open a tunnel nor send gRPC.
            if is_http
                && self.tunnel.get().is_none()
                && self.access.is_anonymous()
                && let Some(why) = browsers::denial_reason(request)
            {
                return Err(principal.deny(name, why));
            }
            if let Some(class) = rule.rate_class() {
                principal.charge(class, &[Cost::Request]).await?;
            }
            Ok((principal, rule))
        };
        let (principal, rule) =
            authorized.await.map_err(|failure: Box<Failure>| match name.contains("Log/Append") {
                true => failure.of_append(),
                false => *failure,
            })?;
        principal.count_request();
        request.extensions.insert(*rule);
        let (draining, own_session) = (self.draining.subscribe(), Default::default());
        request.extensions.insert(Remote { principal, draining, own_session });
        Ok(())
    }

    async fn drain(&self) {
        let why = tokio::select! {
            biased;
            () = self.clients.wait_until_all_ended() => token_expired(),
            failure = self.wait_until_inactive() => failure,
            () = self.wait_for_lasting(|summary| summary.leader.is_none()) => {
                self.leader_unreachable().unwrap_or_else(|| failure::rejection(&Rejection::NoLeader))
            }
            () = self.wait_for_lasting(StatusSummary::is_impaired) => {
                self.leader_unreachable().unwrap_or_else(failure::impaired)
            }
        };
        self.draining.send_replace(Some(why));
    }
}
