//! Confines a remote client to its grant: its categories, its own idempotency keys, sessions, consumers and queues, and no
//! leader's privileges.

use crate::convert;
use crate::failure::{self, Result};
use sha2::{Digest, Sha256};
use std::sync::OnceLock;
use std::time::Duration;
use synod_log::{SessionId, limits};
use synod_net::access::{Categories, Permission, Principal, token_expired};
use synod_net::runtime::clock;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::new_entry::Due;
use synod_proto::v1::{AppendRequest, Failure, Query, QueryItem, Reason, Resource, Tombstone};
use synod_proto::{AppendView, EntryView};
use tokio::sync::watch;
use tokio::time::Instant;

/// How long before a token's expiry its streams and its connection are replaced, at most.
const MAX_RENEWAL_MARGIN: Duration = Duration::from_secs(60);
/// The low bits of a remote session's id that bind it to its grant. The other 48 bits are random.
const SESSION_TAG_MASK: u64 = 0xffff;

/// The remote client of a request.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    pub(crate) principal: Principal,
    /// Why its connection drains, once it does.
    pub(crate) draining: watch::Receiver<Option<Failure>>,
    /// The first session that was found to be the grant's. The appends of a stream have one, which is then hashed only once.
    pub(crate) own_session: OnceLock<SessionId>,
}

/// Whether this is the request with which an SDK uses up the sequence number of a rejected append. Its condition can never hold,
/// so it appends nothing. If a grant could deny it, all later appends of the session would wait for that number.
fn is_filler(AppendView { request, entries }: &AppendView<'_>) -> bool {
    matches!(request.identity, Some(Identity::Session(_)))
        && entries[..] == [EntryView::default()]
        && request.conditions == [synod_proto::v1::Condition::last_index_is(u64::MAX)]
}

impl Remote {
    /// Resolves shortly before the token expires, so that requests in flight can still finish.
    pub(crate) async fn renewal_due(principal: &Principal) -> Failure {
        let expires = principal.credential.expires;
        let margin = (expires.saturating_duration_since(Instant::now()) / 5).min(MAX_RENEWAL_MARGIN);
        tokio::time::sleep_until(expires - margin).await;
        token_expired()
    }

    /// Resolves when a stream should end, so that its client resumes it with a new token or at another member.
    pub(crate) async fn drained(&self) -> Failure {
        let mut draining = self.draining.clone();
        let why = async { draining.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()) };
        tokio::select! {
            why = why => match self.principal.check(None) {
                // The connection's reason is the same for all its clients, and this one has its own.
                Err(revoked) => *revoked,
                Ok(()) => why.unwrap_or_else(failure::stopping),
            },
            failure = Remote::renewal_due(&self.principal) => failure,
        }
    }

    /// Resolves when the connection drains for lack of a leader: a request that waits for one should move to another member.
    pub(crate) async fn wait_for_leader_loss(&self) -> Failure {
        let mut draining = self.draining.clone();
        let is_lost =
            |why: &Option<Failure>| why.as_ref().is_some_and(|why| why.reason() == Reason::NoLeader);
        match draining.wait_for(is_lost).await.ok().and_then(|why| why.clone()) {
            Some(why) => why,
            None => failure::stopping(),
        }
    }

    /// Authorizes an append, and replaces its idempotency key by the one that the log stores.
    pub(super) fn scope_append(&self, append: &mut AppendView<'_>) -> Result<()> {
        let is_filler = is_filler(append);
        let AppendView { request, entries } = append;
        // Each append of a stream is checked on its own.
        self.principal.require("append", Some(Permission::Append))?;
        if let Some(ack) = &request.ack {
            self.check_name("queue", &ack.queue)?;
        }
        if let Some(lock) = &request.lock {
            self.check_use("lock", Permission::Lock, &lock.name)?;
        }
        request.required_queues.iter().try_for_each(|name| self.check_prefix("queue", name))?;
        if !is_filler {
            self.scope_content(request, entries)?;
        }
        if request.fence.is_some() {
            return Err(self
                .principal
                .deny("append", "is remote, and only a member's own pod may append with a fence")
                .into());
        }
        match &mut request.identity {
            // The core rejects a key of invalid length.
            Some(Identity::Key(identity)) if (1..=limits::KEY_BYTES).contains(&identity.key.len()) => {
                identity.key = self.stored_key(&identity.key);
            }
            Some(Identity::Session(identity)) => self.check_session(SessionId(identity.session))?,
            _ => {}
        }
        Ok(())
    }

    /// Authorizes the entries of an append, and narrows its conditions.
    fn scope_content(&self, request: &mut AppendRequest, entries: &[EntryView<'_>]) -> Result<()> {
        self.check_entries(entries)?;
        self.check_delays(entries)?;
        for condition in &mut request.conditions {
            // A condition is a question about the content of the log.
            self.principal.require("conditional append", Some(Permission::Read))?;
            // Without items it asks only for the last index, which is no secret.
            if let Some(query) = condition.fail_if.as_mut().filter(|query| !query.items.is_empty()) {
                self.scope_query("conditional append", query)?;
            }
        }
        Ok(())
    }

    /// The form in which the log stores an idempotency key of this grant.
    pub(super) fn stored_key(&self, key: &[u8]) -> bytes::Bytes {
        self.hash("key", key).to_vec().into()
    }

    /// Retention keeps an entry until it is due, so the limit of the grant's hold applies to delays
    /// (docs: design/state.md, "Timers").
    fn check_delays(&self, entries: &[EntryView<'_>]) -> Result<()> {
        let Some(limit) = self.principal.grant.quota.retention_hold() else { return Ok(()) };
        let delay = |entry: &EntryView<'_>| match entry.due.as_ref()? {
            Due::Delay(delay) => synod_proto::span(delay),
            Due::DueTime(time) => {
                synod_proto::micros(time)?.checked_sub(clock::wall_time().0).map(Duration::from_micros)
            }
        };
        if entries.iter().filter_map(delay).all(|delay| delay <= limit) {
            return Ok(());
        }
        let why = format!(
            "may delay an entry by at most its quota.retentionHold of {} s: give an earlier `delay` or `due_time`, or raise \
             the quota",
            limit.as_secs()
        );
        Err(self.principal.deny("append", &why).into())
    }

    pub(super) fn check_entries(&self, entries: &[EntryView<'_>]) -> Result<()> {
        if entries.iter().any(|entry| entry.tombstone != i32::from(Tombstone::Unspecified)) {
            self.principal.require("delete", Some(Permission::Delete))?;
        }
        let categories = &self.principal.grant.categories;
        if entries.iter().all(|entry| categories.may_append(entry.tags.iter().copied())) {
            return Ok(());
        }
        let why = "may append only entries that have tags, all of them in the grant's `categories.append`";
        Err(self.principal.deny("append", why).into())
    }

    /// The categories that it may read; `None` for the whole log.
    pub(super) fn readable(&self) -> Option<&Categories> {
        self.principal.grant.categories.read.as_ref()
    }

    /// Denies a request that would reveal other categories. The audit log gets no tag, since a tag may have to be erased.
    pub(super) fn deny_category(&self, request: &str) -> failure::Error {
        self.principal
            .deny(request, "may read only the streams in the grant's `categories.read`: name one of those")
            .into()
    }

    /// Fails unless it may read the streams whose tags begin with `prefix`.
    pub(super) fn check_readable(&self, request: &str, prefix: &str) -> Result<()> {
        match self.readable() {
            Some(allowed) if !allowed.contain(prefix) => Err(self.deny_category(request)),
            _ => Ok(()),
        }
    }

    /// Narrows a query to the categories that it may read. Fails if the query names a tag outside them.
    pub(super) fn scope_query(&self, request: &str, query: &mut Query) -> Result<()> {
        let Some(allowed) = self.readable() else { return Ok(()) };
        // Validated first, so that the copies below are small.
        for item in convert::query(Some(query.clone()))?.items {
            item.tags.iter().try_for_each(|tag| self.check_readable(request, tag))?;
        }
        let matches_all = query.items.is_empty();
        let untagged = query.items.extract_if(.., |item| item.tags.is_empty() && item.categories.is_empty());
        let types: Vec<String> = untagged.flat_map(|item| item.types).collect();
        if types.len() * allowed.names().len() > limits::QUERY_TERMS {
            return Err(failure::invalid(
                "the query is too large for all of the grant's categories: name a category in it",
            ));
        }
        if matches_all || !types.is_empty() {
            query.items.extend(allowed.names().iter().map(|name| QueryItem {
                types: types.clone(),
                tags: Vec::new(),
                categories: vec![name.clone()],
            }));
        }
        // With no category, nothing is left, and that would match every entry.
        if query.items.is_empty() { Err(self.deny_category(request)) } else { Ok(()) }
    }

    fn hash(&self, domain: &str, data: &[u8]) -> [u8; 32] {
        // Neither a domain nor a grant's name contains a slash.
        let mut hash = Sha256::new();
        for part in [domain, "/", &self.principal.grant.name, "/"] {
            hash.update(part);
        }
        hash.chain_update(data).finalize().into()
    }

    /// The id of a session of this grant, from random bits. The id itself names its owner, so that every member can check it,
    /// also one that has not applied the session's opening yet.
    pub(super) fn session_id(&self, random: u64) -> SessionId {
        let random = (random & !SESSION_TAG_MASK).max(SESSION_TAG_MASK + 1);
        let [high, low, ..] = self.hash("session", &random.to_be_bytes());
        SessionId(random | u64::from(u16::from_be_bytes([high, low])))
    }

    /// Fails if another grant or a local client opened the session. The error does not reveal whether it exists.
    pub(super) fn check_session(&self, session: SessionId) -> Result<()> {
        if self.own_session.get() == Some(&session) {
            return Ok(());
        }
        if self.session_id(session.0) == session {
            self.own_session.get_or_init(|| session);
            return Ok(());
        }
        Err(failure::rejected(
            Reason::Forgotten.of(Resource::Session),
            "this grant has no such session: open a new one, in which a request with an unknown outcome may be appended again",
        )
        .into())
    }

    /// Fails unless the grant may use the consumer or queue, as `kind` says, with this name.
    pub(super) fn check_name(&self, kind: &'static str, name: &str) -> Result<()> {
        self.check_use(kind, Permission::Consume, name)
    }

    /// Fails unless the grant has this permission, and this name belongs to it.
    pub(super) fn check_use(&self, kind: &'static str, permission: Permission, name: &str) -> Result<()> {
        self.principal.require(kind, Some(permission))?;
        self.check_prefix(kind, name)
    }

    /// Fails unless this name belongs to the grant.
    pub(super) fn check_prefix(&self, kind: &'static str, name: &str) -> Result<()> {
        if self.principal.grant.owns_consumer(name) {
            return Ok(());
        }
        let why = format!(
            "may not use {kind} {name:?}: begin the name with \"{}/\", or set allConsumers on the grant",
            self.principal.grant.name
        );
        Err(self.principal.deny(kind, &why).into())
    }
}
