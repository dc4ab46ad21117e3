//! examples/java, on the loopback ports of a leader that is killed and of a follower.

use super::{Program, folder, install_library};
use crate::common::{Cluster, free_loopback_ports};
use std::collections::BTreeSet;
use tokio::process::Command;

const CUSTOMERS: usize = 80;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn each_customer_gets_one_seat_through_a_failover() {
    let build = tempfile::tempdir().unwrap();
    let class_path =
        install_library("grpc-java", &[build.path(), &folder().join("../../../examples/java")]).await;
    let first_port = usize::from(free_loopback_ports());
    let mut ports = first_port..;
    let mut cluster = Cluster::start_with(3, |member| {
        member.extra.push(format!("--loopback-port={}", ports.next().unwrap()))
    })
    .await;
    cluster.form().await;
    let leader = cluster.leader().await;
    let mut offices = [leader, (leader + 1) % 3].map(|number| {
        let mut java = Command::new("java");
        java.env("SYNOD_LOOPBACK_ADDRESS", format!("127.0.0.1:{}", first_port + number));
        java.env("SYNOD_LOOPBACK_TOKEN_FILE", cluster.members[number].socket.with_extension("sock.token"));
        Program::start(java.arg("-cp").arg(&class_path).arg("BoxOffice"))
    });

    // The leader dies while the first half is being sold. The second half cannot have been sold by then.
    for customer in 0..CUSTOMERS / 2 {
        offices[customer % 2].send(&customer.to_string()).await;
    }
    let mut printed = [vec![offices[0].response().await], vec![offices[1].response().await]];
    cluster.members[leader].kill();
    for customer in CUSTOMERS / 2..CUSTOMERS {
        offices[customer % 2].send(&customer.to_string()).await;
    }
    let last_of_follower = format!(" for {}", CUSTOMERS - 1);
    while !printed[1].last().unwrap().ends_with(&last_of_follower) {
        printed[1].push(offices[1].response().await);
    }
    cluster.members[leader].start();
    for (office, tickets) in offices.iter_mut().zip(&mut printed) {
        while tickets.len() < CUSTOMERS {
            tickets.push(office.response().await);
        }
    }

    assert_eq!(printed[0], printed[1]);
    let (seats, customers): (BTreeSet<_>, BTreeSet<_>) =
        printed[0].iter().map(|ticket| ticket.split_once(" for ").unwrap()).unzip();
    assert_eq!((seats.len(), customers.len()), (CUSTOMERS, CUSTOMERS), "{printed:?}");
    let entries = crate::common::read_all(&cluster.members[leader].client()).await;
    assert_eq!(entries.len(), 2 * CUSTOMERS, "a sale and a ticket for each customer");
}
