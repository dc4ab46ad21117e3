//! Resolves the name of a peer, and falls back to its last address while DNS is slow or down (docs: design/operator-rules.md,
//! "Network").

use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use synod_net::runtime::task::spawn;
use synod_paxos::MemberId;
use tokio::task::JoinHandle;

/// How long an attempt waits for DNS before it uses the last address. The lookup continues, for a later attempt.
const FALLBACK_DELAY: Duration = Duration::from_millis(250);

/// Where to dial.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Resolved {
    pub(super) addresses: Vec<SocketAddr>,
    /// The member that must be there, if DNS has not confirmed the address: another pod may have it by now.
    pub(super) expected: Option<MemberId>,
}

/// The resolver of one `host:port`.
#[derive(Debug, Default)]
pub(super) struct Resolver {
    /// The lookup in progress. It has no timeout besides the system's, so DNS may be arbitrarily slow.
    lookup: Option<JoinHandle<io::Result<Vec<SocketAddr>>>>,
    last: Option<(SocketAddr, MemberId)>,
}

impl Resolver {
    pub(super) async fn resolve(&mut self, address: &str) -> io::Result<Resolved> {
        if let Ok(literal) = address.parse() {
            return Ok(Resolved { addresses: vec![literal], expected: None });
        }
        let lookup = self.lookup.get_or_insert_with(|| {
            let address = address.to_owned();
            spawn(async move { Ok(tokio::net::lookup_host(address).await?.collect()) })
        });
        let fallback =
            self.last.map(|(remote, member)| Resolved { addresses: vec![remote], expected: Some(member) });
        let found = match fallback {
            None => lookup.await,
            Some(fallback) => match tokio::time::timeout(FALLBACK_DELAY, lookup).await {
                Ok(Ok(Ok(addresses))) => Ok(Ok(addresses)),
                Ok(_) => {
                    self.lookup = None;
                    return Ok(fallback);
                }
                Err(_) => return Ok(fallback),
            },
        };
        self.lookup = None;
        Ok(Resolved { addresses: found??, expected: None })
    }

    /// Records that `member` was reached at `remote`.
    pub(super) fn remember(&mut self, remote: SocketAddr, member: MemberId) {
        // The result of a lookup in progress would be stale by the next attempt.
        *self = Resolver { lookup: None, last: Some((remote, member)) };
    }

    /// Records that the last address leads to another member now.
    pub(super) fn forget(&mut self) {
        self.last = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A lookup of this fails without a query, because it has no port.
    const UNRESOLVABLE: &str = "peer";

    #[tokio::test]
    async fn last_address_is_used_while_lookups_fail() {
        let (mut resolver, remote) = (Resolver::default(), "10.0.0.1:7400".parse().unwrap());
        assert!(resolver.resolve(UNRESOLVABLE).await.is_err());
        resolver.remember(remote, MemberId(2));
        let fallback = Resolved { addresses: vec![remote], expected: Some(MemberId(2)) };
        assert_eq!(resolver.resolve(UNRESOLVABLE).await.unwrap(), fallback);
        resolver.forget();
        assert!(resolver.resolve(UNRESOLVABLE).await.is_err());
    }

    #[tokio::test]
    async fn slow_lookup_serves_a_later_attempt() {
        let [old, new]: [SocketAddr; 2] =
            ["10.0.0.1:7400", "10.0.0.2:7400"].map(|text| text.parse().unwrap());
        let (respond, response) = tokio::sync::oneshot::channel();
        let lookup = spawn(async move { Ok(response.await.unwrap()) });
        let mut resolver = Resolver { lookup: Some(lookup), last: Some((old, MemberId(2))) };
        assert_eq!(resolver.resolve(UNRESOLVABLE).await.unwrap().addresses, [old]);
        respond.send(vec![new]).unwrap();
        let resolved = resolver.resolve(UNRESOLVABLE).await.unwrap();
        assert_eq!(resolved, Resolved { addresses: vec![new], expected: None });
    }
}
