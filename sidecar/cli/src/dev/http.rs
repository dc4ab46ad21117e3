//! Requests to the control sockets of a dev cluster and its members.

use anyhow::{Context, bail};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Sends a request without a body, and returns that of a successful response.
pub(super) async fn request(socket: &Path, method: &str, path: &str) -> anyhow::Result<String> {
    let stream = UnixStream::connect(socket).await;
    let mut stream = stream.with_context(|| format!("no dev cluster runs in {}", socket.display()))?;
    // HTTP/1.0: the response ends with the connection.
    stream.write_all(format!("{method} {path} HTTP/1.0\r\nContent-Length: 0\r\n\r\n").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    match head.split_whitespace().nth(1) {
        Some("200" | "204") => Ok(body.to_owned()),
        _ if body.is_empty() => bail!("the cluster responded: {}", head.lines().next().unwrap_or("nothing")),
        _ => bail!("{}", body.trim_end()),
    }
}
