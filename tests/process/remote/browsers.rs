//! A client port that needs no token, and the requests that a web page can send to it.

use crate::common::{Cluster, free_address, read_all};
use std::io::{Read, Write};

#[tokio::test(flavor = "multi_thread")]
async fn foreign_pages_can_neither_append_nor_read() {
    let port = free_address();
    let cluster = Cluster::start_with(1, |member| member.extra.push(format!("--client-listen={port}"))).await;
    cluster.form().await;
    for (method, headers, status) in [
        ("POST", "Host: localhost\r\nOrigin: https://evil.example", 403),
        ("POST", "Host: localhost\r\nOrigin: http://203.0.113.1", 403),
        ("POST", "Host: localhost\r\nOrigin: null", 403),
        ("GET", "Host: evil.example:7403", 403),
        ("GET", "Host: localhost.evil.example.", 403),
        ("GET", "Host: [::1]:7403", 200),
        ("GET", "Host: synod:7403", 200),
        ("POST", "Host: 127.0.0.1:7403\r\nOrigin: http://localhost:5173", 200),
    ] {
        let (mut stream, mut response) = (std::net::TcpStream::connect(port).unwrap(), String::new());
        let body = if method == "POST" { "x" } else { "" };
        write!(
            stream,
            "{method} /v1/entries HTTP/1.1\r\n{headers}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len()
        )
        .unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{headers}: {response}");
    }
    assert_eq!(read_all(&cluster.members[0].client()).await, ["x"]);
}
