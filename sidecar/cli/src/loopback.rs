//! The option of `run` and `proxy` that opens the loopback port.

use clap::Args;
use std::path::Path;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct LoopbackOptions {
    /// Also serve the socket's API on this port of 127.0.0.1, for clients that cannot use a Unix socket. Each request needs the
    /// bearer token that is written to SOCKET.token.
    #[arg(long, env = "SYNOD_LOOPBACK_PORT", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    loopback_port: Option<u16>,
}

impl LoopbackOptions {
    /// Serves the port, if there is one, until the process ends. Call it before the socket opens: the application starts then,
    /// and must find the token.
    pub(crate) async fn start(self, socket: &Path, socket_mode: u32) -> anyhow::Result<()> {
        if let Some(port) = self.loopback_port {
            tokio::spawn(synod_api::loopback::open(port, socket, socket_mode).await?);
        }
        Ok(())
    }
}
