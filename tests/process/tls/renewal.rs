//! Certificates and authorities that are renewed, expire and are replaced while members run.

use super::admin_status;
use crate::common::ca::{Ca, LONG_VALIDITY};
use crate::common::{Cluster, Member, free_address, until};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Validity of a short-lived pair: long enough for members to load it before it expires.
const SHORT_VALIDITY: Duration = Duration::seconds(15);

/// Forwards connections to a member until they are cut.
struct Proxy {
    address: SocketAddr,
    cuts: watch::Sender<()>,
}

impl Proxy {
    async fn to(member: SocketAddr) -> Proxy {
        let address = free_address();
        let listener = TcpListener::bind(address).await.unwrap();
        let cuts = watch::Sender::new(());
        let sender = cuts.clone();
        tokio::spawn(async move {
            while let Ok((mut dialled, _)) = listener.accept().await {
                let mut cut = sender.subscribe();
                tokio::spawn(async move {
                    let Ok(mut onward) = TcpStream::connect(member).await else { return };
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut dialled, &mut onward) => {}
                        _ = cut.changed() => {}
                    }
                });
            }
        });
        Proxy { address, cuts }
    }
}

struct TlsCluster {
    cluster: Cluster,
    proxies: Vec<Proxy>,
    admin: SocketAddr,
}

fn folder(cluster: &Cluster, member: &Member) -> PathBuf {
    cluster.dir.path().join(format!("tls-{}", member.name))
}

/// A number from the health port; negative if it does not exist.
fn metric(member: &Member, name: &str) -> i64 {
    let text = member.metrics();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map_or(i64::MIN, |number| number.parse().unwrap())
}

impl TlsCluster {
    /// Three members that reach each other through proxies, formed with pairs that do not
    /// expire during the test.
    async fn form(ca: &Ca) -> TlsCluster {
        let cluster = Cluster::start_uninitialized(3).await;
        let mut proxies = Vec::new();
        for member in &cluster.members {
            proxies.push(Proxy::to(member.peer).await);
        }
        let addresses: String = proxies.iter().map(|proxy| format!("{}\n", proxy.address)).collect();
        std::fs::write(cluster.dir.path().join("peers"), addresses).unwrap();
        let admin = free_address();
        let mut secured = TlsCluster { cluster, proxies, admin };
        for number in 0..3 {
            let dir = folder(&secured.cluster, &secured.cluster.members[number]);
            let member = &mut secured.cluster.members[number];
            ca.write(&dir, &member.name);
            member.kill();
            member.extra = vec![
                format!("--tls-dir={}", dir.display()),
                format!("--advertise={}", secured.proxies[number].address),
            ];
            if number == 0 {
                member.extra.push(format!("--admin-listen={admin}"));
            }
            member.start();
        }
        secured.cluster.form().await;
        secured
    }

    fn cut(&self) {
        self.proxies.iter().for_each(|proxy| proxy.cuts.send_replace(()));
    }

    /// Writes a member's files, and waits until the member has loaded them.
    async fn renew(&self, number: usize, write: impl FnOnce(&Path, &str)) {
        let member = &self.cluster.members[number];
        let before = metric(member, "synod_certificate_reloads_total");
        write(&folder(&self.cluster, member), &member.name);
        self.wait_for_reload(number, before).await;
    }

    async fn wait_for_reload(&self, number: usize, before: i64) {
        let member = &self.cluster.members[number];
        until("the member has taken its files over", || async {
            // The member may load half of the files first: only the last reload counts.
            let text = member.metrics();
            let now = metric(member, "synod_certificate_reloads_total");
            let stale = metric(member, "synod_certificate_stale");
            if now > before && stale == 0 { Ok(()) } else { Err(text) }
        })
        .await;
    }

    /// Checks that every member is ready and accepts an append.
    async fn assert_healthy(&self) {
        for member in &self.cluster.members {
            member.ready().await;
            member.client().append(member.name.clone()).await.unwrap();
        }
        self.wait_for_links(true).await;
    }

    async fn wait_for_links(&self, linked: bool) {
        for member in &self.cluster.members {
            until("the peers are connected or not", || async {
                let status = member.status().await;
                let peers = status.peers.iter().filter(|peer| peer.member != status.member);
                let is_so = peers.clone().count() == 2 && peers.clone().all(|peer| peer.connected == linked);
                if is_so { Ok(()) } else { Err((linked, status.peers)) }
            })
            .await;
        }
    }

    fn has_expired(&self) -> bool {
        self.cluster.members.iter().all(|member| metric(member, "synod_certificate_expires_seconds") < 0)
    }
}

/// Pairs are renewed before they expire, then expire without a renewal, and are finally renewed: no
/// member has to restart.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_while_members_run() {
    let ca = Ca::new("aaaa");
    let mut secured = TlsCluster::form(&ca).await;
    let processes: Vec<u32> = secured.cluster.members[..2].iter().map(Member::process).collect();
    let short = |dir: &Path, name: &str| ca.write_valid(dir, name, SHORT_VALIDITY, &ca.pem);
    for number in 0..3 {
        secured.renew(number, short).await;
    }
    let valid = metric(&secured.cluster.members[0], "synod_certificate_expires_seconds");
    assert!(valid <= SHORT_VALIDITY.whole_seconds(), "{valid}");
    assert!(metric(&secured.cluster.members[0], "synod_ca_certificate_expires_seconds") > 1_000_000);

    // Renewed in time. The old pairs expire, and every connection is opened again.
    let expires = time::OffsetDateTime::now_utc() + SHORT_VALIDITY;
    for number in 0..3 {
        secured.renew(number, |dir, name| ca.write(dir, name)).await;
    }
    until("the old pairs have expired", || async {
        let left = expires - time::OffsetDateTime::now_utc();
        if left.is_negative() { Ok(()) } else { Err(left) }
    })
    .await;
    secured.cluster.members[2].kill();
    secured.cluster.members[2].start();
    secured.cut();
    secured.assert_healthy().await;

    // Not renewed in time: no connection can be opened with an expired pair.
    for number in 0..3 {
        secured.renew(number, short).await;
    }
    until("the pairs have expired", || async { if secured.has_expired() { Ok(()) } else { Err("not yet") } })
        .await;
    secured.cut();
    secured.wait_for_links(false).await;
    for number in 0..3 {
        secured.renew(number, |dir, name| ca.write(dir, name)).await;
    }
    secured.assert_healthy().await;
    let now: Vec<u32> = secured.cluster.members[..2].iter().map(Member::process).collect();
    assert_eq!(now, processes);
    assert!(!secured.cluster.members.iter_mut().any(Member::has_ended));
}

/// If the files are unusable, the old ones stay in use, and the failure is reported.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn failed_reload_keeps_the_old_certificate() {
    let (ca, other) = (Ca::new("aaaa"), Ca::new("bbbb"));
    let secured = TlsCluster::form(&ca).await;
    let member = &secured.cluster.members[0];
    let dir = folder(&secured.cluster, member);
    let before = metric(member, "synod_certificate_reloads_total");
    let key = std::fs::read(dir.join("n0.key")).unwrap();
    let broken: [&dyn Fn(); 4] = [
        &|| std::fs::write(dir.join("n0.key"), ca.issue_key_pair("member/n0", LONG_VALIDITY).1).unwrap(),
        &|| std::fs::write(dir.join("ca.crt"), "no certificate").unwrap(),
        &|| std::fs::remove_file(dir.join("n0.crt")).unwrap(),
        // Files of another cluster.
        &|| other.write(&dir, "n0"),
    ];
    let (certificate, ca) = (std::fs::read(dir.join("n0.crt")).unwrap(), ca.pem.clone());
    for damage in broken {
        damage();
        until("the failure is told", || async {
            match metric(member, "synod_certificate_stale") {
                1 => Ok(()),
                other => Err(other),
            }
        })
        .await;
        secured.cut();
        secured.assert_healthy().await;
        std::fs::write(dir.join("n0.key"), &key).unwrap();
        std::fs::write(dir.join("n0.crt"), &certificate).unwrap();
        std::fs::write(dir.join("ca.crt"), &ca).unwrap();
        until("the failure is over", || async {
            match metric(member, "synod_certificate_stale") {
                0 => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
    assert_eq!(metric(member, "synod_certificate_reloads_total"), before);
}

/// docs: reference/reliability.md, fault 56: an authority is replaced under load, with bundles that overlap.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn ca_rotation_fails_no_request() {
    let (old, new) = (Ca::new("aaaa"), Ca::new("aaaa"));
    let secured = TlsCluster::form(&old).await;
    let (stop, appended) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let load: Vec<_> = (0..3)
        .map(|number| {
            let client = secured.cluster.members[number].client();
            let (stop, appended) = (stop.clone(), appended.clone());
            tokio::spawn(async move {
                let mut failed = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    match client.append("an entry").await {
                        Ok(_) => drop(appended.fetch_add(1, Ordering::Relaxed)),
                        Err(error) => failed.push(error),
                    }
                }
                failed
            })
        })
        .collect();
    let both = format!("{}{}", old.pem, new.pem);
    let stages = [(&old, &both), (&new, &both), (&new, &new.pem)];
    for (signer, bundle) in stages {
        for number in 0..3 {
            secured.renew(number, |dir, name| signer.write_valid(dir, name, LONG_VALIDITY, bundle)).await;
            secured.proxies[number].cuts.send_replace(());
            secured.wait_for_links(true).await;
            let seen = appended.load(Ordering::Relaxed);
            until("appends go on", || async {
                if appended.load(Ordering::Relaxed) > seen + 3 { Ok(()) } else { Err(seen) }
            })
            .await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    for failed in load {
        assert!(failed.await.unwrap().is_empty());
    }
    // The admin port uses the new authority as well.
    admin_status(&new, secured.admin, "operator").await.unwrap();
    assert!(admin_status(&old, secured.admin, "operator").await.is_err());
}
