//! Rejects a second process with the id of a running member, such as one started on a copy of its volume (docs:
//! design/recovery.md, "Identity and amnesia").

use super::Context;
use std::time::Duration;
use synod_paxos::MemberId;
use synod_proto::peer::v1::Greeting;
use tonic::Status;

/// A new process waits for the connection to its predecessor to end: for as long as the pings on that connection take to
/// fail, and this much longer.
const PREDECESSOR_MARGIN: Duration = Duration::from_millis(200);
/// The longest wait. The listener closes a connection that is not admitted in time, and the new process would get no reason.
const MAX_PREDECESSOR_WAIT: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Checks the greeting of a process that has dialled member `own`.
///
/// # Errors
/// Returns `ALREADY_EXISTS` if this process, or one that it is connected to, has the same member id.
pub(super) async fn check(context: &Context, own: MemberId, greeting: &Greeting) -> Result<(), Status> {
    let member = MemberId(greeting.member);
    let is_other = |process: u64| process != greeting.process;
    let original = if member == own {
        is_other(context.process).then(|| context.identity().borrow().address.clone())
    } else {
        let linked = || {
            let linked = context.linked.lock();
            linked.get(&member).filter(|peer| is_other(peer.process)).map(|peer| peer.address.clone())
        };
        let keep_alive = context.linked.lock().get(&member).map(|peer| peer.keep_alive);
        let silence = keep_alive.map_or(Duration::ZERO, |pings| pings.interval + pings.timeout);
        let deadline = tokio::time::Instant::now() + (silence + PREDECESSOR_MARGIN).min(MAX_PREDECESSOR_WAIT);
        while linked().is_some() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        linked()
    };
    let Some(original) = original else { return Ok(()) };
    let message = format!(
        "duplicate identity: member {member} runs at {original} and at {}; stop the process whose volume is a \
         copy, or give it an empty volume",
        greeting.address
    );
    context.shared.note_duplicate(&message);
    Err(Status::already_exists(message))
}
