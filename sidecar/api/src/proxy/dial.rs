//! Opens a tunnel to the best member that responds.

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hyper::Uri;
use parking_lot::Mutex;
use rustix::net::sockopt;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use synod_input::text::{read_file, read_pem_file};
use synod_net::connections::tunnel::{self, Preference};
use synod_net::error_chain;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::clock;
use synod_net::runtime::task::spawn;
use synod_net::tls;
use synod_proto::v1::{Failure, Reason, Resource};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Delay before the next address is tried while the previous ones have not responded (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The same while a member in the proxy's zone is sought, so that distant members do not use up that time.
const ZONE_ATTEMPT_DELAY: Duration = Duration::from_millis(50);
/// The part of the first pass in which only members in the proxy's zone accept.
const ZONE_TIMEOUT: Duration = Duration::from_millis(750);
/// Timeout of name resolution. With the two passes it stays below the 10 s in which a request must fail, and below
/// the SDKs' timeouts for a connection. A slower lookup continues, and serves the next connection.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of the first pass, in which members may decline.
const FIRST_PASS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of the second pass, in which every active member accepts.
const SECOND_PASS_TIMEOUT: Duration = Duration::from_secs(4);
/// Round trips of TCP, TLS and `CONNECT`, by which a pass is extended once a member has accepted a TCP connection.
const HANDSHAKE_ROUND_TRIPS: u32 = 3;
/// Idle time before a TCP keepalive probe, and between two.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Retry hint when no tunnel can be opened.
const RETRY_UNREACHABLE: Duration = Duration::from_millis(200);

/// A tunnel, with or without TLS.
pub(super) trait Tunnel: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Tunnel for S {}

/// The client ports of a log: `https://HOST:PORT`, or `http://HOST:PORT` for `synod dev`; several are separated by commas.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Names, which may resolve to several members, or IP addresses; with their ports.
    hosts: Vec<Host>,
    is_tls: bool,
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        let is_tls = !text.starts_with("http://");
        let scheme = if is_tls { "https" } else { "http" };
        let host = |url: &str| {
            let uri = url
                .parse::<Uri>()
                .ok()
                .filter(|uri| uri.scheme_str() == Some(scheme) && uri.path() == "/")?;
            Some((uri.host()?.trim_matches(['[', ']']).to_owned(), uri.port_u16()?))
        };
        let hosts = text.split(',').map(host).collect::<Option<_>>();
        Ok(Endpoint {
            hosts: hosts.ok_or_else(|| format!("{text:?} is not an endpoint: write https://HOST:PORT"))?,
            is_tls,
        })
    }
}

/// An address, and the name that its certificate must have.
type Target<'a> = (SocketAddr, &'a str);

/// A name and a port.
type Host = (String, u16);

/// The result of the last lookup of each name, for the times when DNS is slow. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LastAddresses(Arc<Mutex<HashMap<Host, Vec<SocketAddr>>>>);

impl LastAddresses {
    /// The result of `lookup`, or the last one if it takes longer than `limit`.
    async fn resolve(
        &self,
        host: Host,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
        limit: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        let (last, name) = (self.clone(), host.clone());
        let lookup = spawn(async move {
            let addresses = lookup.await?;
            last.0.lock().insert(name, addresses.clone());
            Ok(addresses)
        });
        match timeout(limit, lookup).await {
            Ok(finished) => finished?,
            Err(late) => self.0.lock().get(&host).cloned().ok_or_else(|| late.into()),
        }
    }
}

impl Endpoint {
    /// All addresses, in random order, which spreads the clients over the members.
    async fn resolve(&self, last: &LastAddresses) -> Result<Vec<Target<'_>>, Box<Failure>> {
        let lookup = |host: Host| {
            last.resolve(host.clone(), async { Ok(lookup_host(host).await?.collect()) }, RESOLVE_TIMEOUT)
        };
        let (mut targets, mut why) = (Vec::new(), String::new());
        for ((host, _), resolved) in
            self.hosts.iter().zip(join_all(self.hosts.clone().into_iter().map(lookup)).await)
        {
            match resolved {
                Ok(addresses) => {
                    targets.extend(addresses.into_iter().map(|address| (address, host.as_str())))
                }
                Err(error) => {
                    why = format!(
                        "cannot resolve {host}: {error}. Check that the log has running pods; a pod with hostNetwork \
                         needs dnsPolicy: ClusterFirstWithHostNet"
                    )
                }
            }
        }
        let seed = clock::random_seed().unwrap_or_default();
        targets.sort_by_cached_key(|(address, _)| xxh3_64_with_seed(address.to_string().as_bytes(), seed));
        if targets.is_empty() { Err(unreachable_failure(why)) } else { Ok(targets) }
    }
}

/// Where the endpoint comes from.
#[derive(Clone, Debug)]
pub enum EndpointSource {
    /// The command line.
    Fixed(Endpoint),
    /// A file, which need not exist yet.
    File(PathBuf),
}

/// How to reach the log. The files are read for each connection, because the kubelet rotates them.
#[derive(Clone, Debug)]
pub struct Upstream {
    /// The log's address.
    pub endpoint: EndpointSource,
    /// A file with the bearer token.
    pub token_file: Option<PathBuf>,
    /// A file with the CAs of the log, as PEM. Required for `https`.
    pub ca_file: Option<PathBuf>,
    /// The PaxosCluster as `NAMESPACE/NAME`, if the proxy was injected into a pod. Only error messages use it.
    pub paxos_cluster: Option<String>,
    /// The zone whose members are preferred, in printable ASCII.
    pub zone: Option<String>,
    /// What the endpoint has resolved to; empty at first.
    pub last_addresses: LastAddresses,
}

/// What an attempt needs besides an address.
struct Dialer {
    endpoint: Endpoint,
    token: Option<String>,
    tls: Option<TlsConnector>,
    /// The longest round trip of a TCP handshake so far.
    round_trip: Mutex<Duration>,
}

pub(super) fn unreachable_failure(why: impl Into<String>) -> Box<Failure> {
    Failure::new(Reason::Unavailable.of(Resource::Connection), why).retry_after(RETRY_UNREACHABLE).into()
}

fn missing_config_map(cluster: &str) -> Box<Failure> {
    unreachable_failure(format!(
        "this pod has no ConfigMap synod.{}: check that the PaxosCluster {cluster} exists (the pod's labels synod.dev/log and \
         synod.dev/log-namespace name it), and that its spec.access grants the pod's ServiceAccount. A new ConfigMap reaches a \
         running pod within two minutes",
        cluster.replace('/', ".")
    ))
}

async fn read(
    what: &str,
    path: &Path,
    reader: fn(&Path) -> io::Result<String>,
) -> Result<String, Box<Failure>> {
    let owned_path = path.to_owned();
    run_blocking(move || reader(&owned_path)).await.map_err(|error| {
        let remedy = if error.kind() == io::ErrorKind::NotFound { "Create" } else { "Correct" };
        unreachable_failure(format!(
            "the proxy cannot read {what} from {}: {error}. {remedy} the file: the next connection reads it",
            path.display()
        ))
    })
}

impl Upstream {
    /// The token as it is now; `None` if none is configured.
    pub(super) async fn token(&self) -> Result<Option<String>, Box<Failure>> {
        match &self.token_file {
            Some(path) => Ok(Some(read("its token", path, read_file).await?.trim().to_owned())),
            None => Ok(None),
        }
    }

    /// Opens a tunnel. The failure is what the client's requests should fail with.
    pub(super) async fn open_tunnel(&self) -> Result<Box<dyn Tunnel>, Box<Failure>> {
        let dialer = self.dialer().await?;
        let addresses = dialer.endpoint.resolve(&self.last_addresses).await?;
        let (host, port) = &dialer.endpoint.hosts[0];
        let mut failures = Vec::new();
        let first_pass = match &self.zone {
            Some(zone) => vec![
                (Preference::Zone(zone), ZONE_TIMEOUT),
                (Preference::Suitable, FIRST_PASS_TIMEOUT - ZONE_TIMEOUT),
            ],
            None => vec![(Preference::Suitable, FIRST_PASS_TIMEOUT)],
        };
        for (preference, limit) in first_pass.into_iter().chain([(Preference::Any, SECOND_PASS_TIMEOUT)]) {
            failures.clear();
            tokio::select! {
                biased;
                tunnel = dialer.race_addresses(&addresses, preference, &mut failures) => {
                    if let Some(tunnel) = tunnel {
                        return Ok(tunnel);
                    }
                }
                () = dialer.wait_for_end_of_pass(preference, limit) => {}
            }
        }
        // A member's own reason says more than a failed connection to another one.
        let failure = failures.into_iter().max_by_key(|failure| match failure.reason() {
            Reason::Unauthenticated | Reason::PermissionDenied => 2,
            Reason::Unavailable if failure.resource() == Resource::Connection => 0,
            _ => 1,
        });
        Err(match failure {
            Some(failure)
                if matches!(failure.reason(), Reason::Unauthenticated | Reason::PermissionDenied) =>
            {
                failure.into()
            }
            // The next attempt may reach another member, so this one's state is not final.
            Some(failure) => {
                unreachable_failure(format!("no member of {host} accepts a connection: {}", failure.message))
            }
            None => unreachable_failure(format!(
                "no member of {host} responds on port {port}: check its pods and the NetworkPolicies"
            )),
        })
    }

    async fn dialer(&self) -> Result<Dialer, Box<Failure>> {
        let endpoint = match &self.endpoint {
            EndpointSource::Fixed(endpoint) => endpoint.clone(),
            EndpointSource::File(path) => {
                let text = read("the log's address", path, read_file).await;
                let text = text
                    .map_err(|failure| self.paxos_cluster.as_deref().map_or(failure, missing_config_map))?;
                text.trim().parse().map_err(unreachable_failure)?
            }
        };
        let token = self.token().await?;
        if token.as_ref().is_some_and(String::is_empty) {
            return Err(unreachable_failure(
                "the proxy's token file is empty: the next connection reads it again",
            ));
        }
        if token.as_ref().is_some_and(|token| !token.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(Failure::new(
                Reason::Unauthenticated,
                "the proxy's token file must contain one token only",
            )
            .into());
        }
        if !endpoint.is_tls {
            return Ok(Dialer { endpoint, token, tls: None, round_trip: Mutex::default() });
        }
        let path = self
            .ca_file
            .as_deref()
            .ok_or_else(|| unreachable_failure("the proxy needs --ca-file for an https endpoint"))?;
        let config = tls::parse_roots(read("the log's CA", path, read_pem_file).await?.as_bytes())
            .and_then(tls::client_config);
        let config = config.map_err(|error| {
            unreachable_failure(format!("{} is not a CA bundle: {error}", path.display()))
        })?;
        Ok(Dialer {
            endpoint,
            token,
            tls: Some(TlsConnector::from(Arc::new(config))),
            round_trip: Mutex::default(),
        })
    }
}

impl Dialer {
    async fn wait_for_end_of_pass(&self, preference: Preference<'_>, limit: Duration) {
        sleep(limit).await;
        // A member in the proxy's own zone is not distant.
        if !matches!(preference, Preference::Zone(_)) {
            let round_trip = *self.round_trip.lock();
            sleep(HANDSHAKE_ROUND_TRIPS * round_trip).await;
        }
    }

    fn record_tcp_handshake(&self, elapsed: Duration) {
        let mut longest = self.round_trip.lock();
        // A whole second is the wait for the retransmission of a lost SYN.
        *longest = Duration::new(0, elapsed.subsec_nanos()).max(*longest);
    }

    /// Starts an attempt per address, the next one after a delay or a failure. Returns the first tunnel.
    async fn race_addresses(
        &self,
        addresses: &[Target<'_>],
        preference: Preference<'_>,
        failures: &mut Vec<Failure>,
    ) -> Option<Box<dyn Tunnel>> {
        let (mut addresses, mut attempts) = (addresses.iter(), FuturesUnordered::new());
        let delay =
            if matches!(preference, Preference::Zone(_)) { ZONE_ATTEMPT_DELAY } else { ATTEMPT_DELAY };
        loop {
            attempts.extend(addresses.next().map(|&(address, host)| self.attempt(address, host, preference)));
            if let Ok(finished) = timeout(delay, attempts.next()).await {
                match finished? {
                    Ok(tunnel) => return Some(tunnel),
                    Err(failure) => failures.push(*failure),
                }
            }
        }
    }

    async fn attempt(
        &self,
        address: SocketAddr,
        host: &str,
        preference: Preference<'_>,
    ) -> Result<Box<dyn Tunnel>, Box<Failure>> {
        let opening = async {
            if self.tls.is_none() && self.token.is_some() && !address.ip().is_loopback() {
                return Err(io::Error::other("a token is not sent in plaintext: use an https endpoint"));
            }
            let began = Instant::now();
            let stream = TcpStream::connect(address).await?;
            self.record_tcp_handshake(began.elapsed());
            stream.set_nodelay(true)?;
            // An HTTP/1 client sends no pings, and would wait forever for a member whose node is gone.
            sockopt::set_socket_keepalive(&stream, true)?;
            sockopt::set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
            sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
            let mut stream: Box<dyn Tunnel> = match &self.tls {
                Some(connector) => {
                    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
                    Box::new(connector.connect(name, stream).await?)
                }
                None => Box::new(stream),
            };
            let declined =
                tunnel::request(&mut stream, &address.to_string(), self.token.as_deref(), preference).await?;
            Ok((stream, declined))
        };
        match opening.await {
            Ok((stream, None)) => Ok(stream),
            Ok((_, Some(failure))) => Err(failure.into()),
            Err(error) => {
                let advice = match error.kind() {
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                        ". Check the endpoint's scheme and name, and the CA"
                    }
                    _ => "",
                };
                Err(unreachable_failure(format!("{address}: {}{advice}", error_chain(&error))))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slow_lookup_serves_the_next_connection() {
        let (last, host) = (LastAddresses::default(), ("log".to_owned(), 7403));
        let addresses = vec![SocketAddr::from(([10, 0, 0, 1], 7403))];
        let (respond, response) = tokio::sync::oneshot::channel();
        assert!(
            last.resolve(host.clone(), async { Ok(response.await.unwrap()) }, Duration::ZERO).await.is_err()
        );
        respond.send(addresses.clone()).unwrap();
        while last.0.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(last.resolve(host, std::future::pending(), Duration::ZERO).await.unwrap(), addresses);
    }
}
