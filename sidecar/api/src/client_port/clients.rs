//! The clients of one connection. A gateway may send the requests of several, each with its own token, so the connection must
//! outlive all of them. Each request ends with its own token: see [`super::revocation`].

use crate::service::scope::Remote;
use std::collections::BTreeMap;
use synod_net::access::Principal;
use tokio::sync::watch;

/// Each subject that has authenticated, with its token that expires last. Only subjects with a grant get here.
#[derive(Default)]
pub(super) struct Clients(watch::Sender<BTreeMap<Option<String>, Principal>>);

impl Clients {
    pub(super) fn insert(&self, principal: &Principal) {
        let subject = principal.actor().subject;
        self.0.send_if_modified(|clients| {
            let lasts_as_long = |known: &Principal| {
                known.credential.expires >= principal.credential.expires && known.check(None).is_ok()
            };
            if clients.get(&subject).is_some_and(lasts_as_long) {
                return false;
            }
            clients.insert(subject, principal.clone());
            true
        });
    }

    /// Resolves once a client has authenticated.
    pub(super) async fn wait_for_first(&self) {
        // `self` keeps the sender alive.
        drop(self.0.subscribe().wait_for(|clients| !clients.is_empty()).await);
    }

    /// Resolves when every client has a token that is about to expire, or a grant that was removed or has changed.
    pub(super) async fn wait_until_all_ended(&self) {
        self.wait_for_first().await;
        let mut changes = self.0.subscribe();
        loop {
            // All must end, so it is enough to watch one at a time.
            let Some(client) = changes.borrow_and_update().values().next().cloned() else { return };
            tokio::select! {
                _ = Remote::renewal_due(&client) => {}
                _ = client.clone().wait_for_revocation(None) => {}
                _ = changes.changed() => continue,
            }
            self.0.send_modify(|clients| {
                // Checked under the lock: a request may have just brought a new token.
                if matches!(changes.has_changed(), Ok(false)) {
                    clients.pop_first();
                }
            });
        }
    }
}
