//! The web UI: a page that is embedded in the program, and a gateway from it to the HTTP API of the members
//! (docs: design/tools.md, "The web UI").
//!
//! | request | response |
//! |---|---|
//! | `GET /`, the other views, `/assets/FILE` | the page; it contains no data and needs no token |
//! | `GET /api/cluster` | the newest status and metrics of each member |
//! | `GET /api/members/NAME/v1/...` | that member's response, for the paths that the page reads |
//! | `POST /api/members/NAME/faults/FAULT` | injects a fault; the route exists only for a dev cluster |
//! | `POST /api/members/NAME/v1/...` | retries, cancels or pauses, for a dev cluster or an actor; appends, for a dev cluster (docs: design/tools.md, "The web UI") |
#![forbid(unsafe_code)]

mod access;
mod assets;
mod backend;
mod client;
mod connections;
mod routes;
mod sampler;

pub use backend::{Backend, Fault, FaultInjector, FaultState, Member, Port, Stream};

use access::Token;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::net::TcpListener;

/// The server of the UI, on a loopback port.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    token: Token,
}

impl Server {
    /// Listens on `port` of 127.0.0.1, or on a free port if it is 0, and creates a random token.
    ///
    /// # Errors
    /// If the port is in use, or the system has no randomness.
    pub async fn bind(port: u16) -> io::Result<Server> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
            let message = format!("the web UI cannot listen on port {port} ({error}): choose another port");
            io::Error::new(error.kind(), message)
        })?;
        Ok(Server { address: listener.local_addr()?, listener, token: Token::generate()? })
    }

    /// Returns the address to open in a browser. It contains the token, in the fragment, which browsers send to no server.
    pub fn url(&self) -> String {
        format!("http://{}/#token={}", self.address, self.token.as_str())
    }

    /// Prints the address, and as whom the page acts. It is one write, so a reader may close the pipe once it has the address.
    ///
    /// # Errors
    /// If standard output cannot be written.
    pub fn print_url(&self, actor: Option<&str>) -> io::Result<()> {
        let mode = actor.map_or("is read-only".to_owned(), |actor| {
            format!("can retry and cancel jobs and pause queues, as {actor}")
        });
        let text = format!("The web UI is at:\n  {}\nIt {mode}. Ctrl-C ends it.\n", self.url());
        io::stdout().write_all(text.as_bytes())
    }

    /// Serves until the future is dropped. Members get requests only while a page is open. Without `faults` or a
    /// [`Backend::actor`], no request changes anything.
    ///
    /// # Errors
    /// If the listener fails permanently.
    pub async fn serve(
        self,
        backend: Arc<dyn Backend>,
        faults: Option<Arc<dyn FaultInjector>>,
    ) -> io::Result<()> {
        connections::serve(self.listener, routes::router(self.token, backend, faults)).await
    }
}
