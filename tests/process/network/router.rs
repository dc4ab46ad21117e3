//! Network namespaces, and the conditions of the links between them. `router.py` forwards the packets, because
//! opening a TUN device needs an `ioctl`, which safe Rust does not offer.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

/// Hosts for members, which are numbered from 0: five voters and a spare.
pub(super) const MEMBER_HOSTS: usize = 6;
/// The host of remote clients.
pub(super) const CLIENT_HOST: usize = MEMBER_HOSTS;
/// The host of the DNS server.
pub(super) const DNS_HOST: usize = CLIENT_HOST + 1;

pub(super) fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, u8::try_from(host + 1).unwrap())
}

/// The router's process. Links have no delay, no loss and no rate limit at first.
pub(super) struct Router {
    process: Child,
    responses: BufReader<ChildStdout>,
    namespaces: Vec<String>,
}

impl Router {
    pub(super) fn start(dir: &Path) -> Router {
        let mut command = Command::new("python3");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/process/network/router.py"));
        command.arg((DNS_HOST + 1).to_string()).arg(dir.join("resolv.conf"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("this test needs Python");
        let responses = BufReader::new(process.stdout.take().unwrap());
        let mut router = Router { process, responses, namespaces: Vec::new() };
        router.namespaces = router.read_line().split_whitespace().map(str::to_owned).collect();
        assert!(!router.namespaces.is_empty(), "this test needs root, /dev/net/tun and iproute2");
        router
    }

    /// The command that runs a program on a host. The kernel kills that program if the test is killed.
    pub(super) fn wrapper(&self, host: usize) -> Vec<String> {
        let network = format!("--net={}", self.namespaces[host]);
        let mounts = format!("--mount=/proc/{}/ns/mnt", self.process.id());
        ["nsenter", &network, &mounts, "setpriv", "--pdeathsig=KILL"].map(str::to_owned).into()
    }

    pub(super) fn set_round_trip(&mut self, one: usize, other: usize, round_trip: Duration) {
        self.send(&json!(["set_delay", one, other, round_trip.as_secs_f64() / 2.0]));
    }

    /// Sets the round trip between a host and every member.
    pub(super) fn set_distance(&mut self, host: usize, round_trip: Duration) {
        (0..MEMBER_HOSTS).for_each(|other| self.set_round_trip(host, other, round_trip));
    }

    /// Sets the round trip between any two members.
    pub(super) fn set_all_round_trips(&mut self, round_trip: Duration) {
        (0..MEMBER_HOSTS).for_each(|host| self.set_distance(host, round_trip));
    }

    /// Drops all packets between two hosts.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        self.send(&json!(["set_loss", one, other, 1]));
    }

    /// Drops all packets between a host and the members.
    pub(super) fn isolate(&mut self, host: usize) {
        (0..MEMBER_HOSTS).for_each(|other| self.cut(host, other));
    }

    pub(super) fn reconnect(&mut self, host: usize) {
        (0..MEMBER_HOSTS).for_each(|other| self.send(&json!(["set_loss", host, other, 0])));
    }

    /// Limits what a host sends, and what it receives. All its links share the limit.
    pub(super) fn set_rate(&mut self, host: usize, bytes_per_second: usize) {
        self.send(&json!(["set_rate", host, bytes_per_second]));
    }

    /// Drops larger packets from and to a host without an ICMP error, as an overlay network with a wrong MTU does.
    pub(super) fn set_largest_packet(&mut self, host: usize, bytes: usize) {
        self.send(&json!(["set_largest_packet", host, bytes]));
    }

    /// Drops all packets of the connection that has carried the most bytes in this direction, as a firewall does that
    /// has lost the connection's state. New connections work.
    pub(super) fn black_hole_busiest_connection(&mut self, from: usize, to: usize) {
        self.send(&json!(["black_hole_busiest_connection", from, to]));
    }

    fn send(&mut self, command: &Value) {
        let line = format!("{command}\n");
        self.process.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
        assert_eq!(self.read_line(), "ok\n", "the router has failed at {command}");
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.responses.read_line(&mut line).unwrap();
        line
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // This closes the router's input first, which ends it.
        self.process.wait().unwrap();
    }
}
