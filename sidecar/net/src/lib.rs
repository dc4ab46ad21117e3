//! What every listener needs: TLS, limits on connections and requests, authentication of remote clients, the audit log, and spans.
//!
//! [`runtime`] has what these share with the rest of a member, such as the clock and rate limits.
#![forbid(unsafe_code)]

pub mod access;
pub mod audit;
pub mod connections;
pub mod log_queue;
pub mod runtime;
pub mod spans;
pub mod tls;

/// An error and its causes, in one line. A cause that its error already quotes is omitted.
pub fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(error.source(), |error| error.source()).map(ToString::to_string);
    causes.fold(
        error.to_string(),
        |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") },
    )
}
