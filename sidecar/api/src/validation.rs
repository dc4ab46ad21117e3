//! The checks of a client's request before it reaches the core, for fuzzing.

use super::admin::genesis_from_request;
use super::convert;
use prost::Message as _;
use synod_log::query::{TermHasher, TermKey};
use synod_log::value::{CheckpointOperation, Command, ConsumerOperation, Operation, Origin};
use synod_log::{Genesis, Incarnation, Index, MemberId, RequestId, Settings};
use synod_proto::admin::v1::{ChangeSettingsRequest, InitializeRequest};
use synod_proto::v1;

/// Passes bytes through everything that a client's request passes on its way to the core.
pub(crate) fn check_request(bytes: &[u8]) {
    let hasher = TermHasher(TermKey([7; 16]));
    if let Ok(request) = v1::AppendRequest::decode(bytes)
        && let Ok(operation) = convert::append(request, hasher, || None)
    {
        check_call(operation);
    }
    if let Ok(request) = v1::AppendStreamRequest::decode(bytes)
        && let Some(request) = request.appends.into_iter().next()
        && let Ok(operation) = convert::append(request, hasher, || None)
    {
        check_call(operation);
    }
    if let Ok(v1::AdvanceConsumerRequest { name, index }) = v1::AdvanceConsumerRequest::decode(bytes) {
        check_call(Operation::Consumer(ConsumerOperation::Set { name, index: Index(index) }));
    }
    if let Ok(request) = v1::GetUploadRequest::decode(bytes)
        && let Some(checkpoint) = synod_member::maintenance::checkpoints::from_proto(request.checkpoint)
    {
        check_call(Operation::Checkpoint(CheckpointOperation::Save { name: "app".into(), checkpoint }));
    }
    if let Ok(request) = ChangeSettingsRequest::decode(bytes) {
        let settings = convert::changed_settings(Settings::default(), &request.settings.unwrap_or_default());
        if settings.validate().is_ok() {
            check_call(Operation::ChangeSettings { expected_version: request.expected_version, settings });
        }
    }
    if let Ok(request) = InitializeRequest::decode(bytes)
        && let Ok(genesis) = genesis_from_request(request)
        && genesis.validate().is_ok()
    {
        assert_eq!(Genesis::decode(genesis.encode()).as_ref(), Ok(&genesis));
    }
}

/// Checks that every member decodes an accepted call as it was encoded.
fn check_call(mut operation: Operation) {
    // The names of a condition serve only the member's own search.
    if let Operation::Append(append) | Operation::FencedAppend { append, .. } = &mut operation
        && let Some(preconditions) = &mut append.preconditions
    {
        preconditions.clear_names();
    }
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let call = Command { origin, operation };
    if call.validate().is_ok() {
        assert_eq!(Command::decode(call.encode()).as_ref(), Ok(&call));
    }
}
