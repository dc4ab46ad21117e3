//! The checks of a client's request before it reaches the core, for fuzzing.

use super::admin::genesis_from_request;
use super::convert;
use bytes::Bytes;
use prost::Message as _;
use synod_log::query::{TermHasher, TermKey};
use synod_log::value::{CheckpointOperation, Command, ConsumerOperation, Operation, Origin};
use synod_log::{Genesis, Incarnation, Index, MemberId, RequestId, Settings};
use synod_proto::admin::v1::{ChangeSettingsRequest, InitializeRequest};
use synod_proto::{AppendView, v1};

/// Passes bytes through everything that a client's request passes on its way to the core.
pub(crate) fn check_request(bytes: &[u8]) {
    check_append(&Bytes::copy_from_slice(bytes));
    if let Ok(request) = v1::AppendStreamRequest::decode(bytes) {
        request.appends.iter().for_each(check_append);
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

/// Checks that an append means the same on a stream, where it is decoded in place, as in a request of its own.
fn check_append(encoded: &Bytes) {
    let Ok(mut request) = v1::AppendRequest::decode(encoded.clone()) else {
        return assert!(AppendView::decode(encoded).is_err(), "only the view accepts {encoded:?}");
    };
    let entries = std::mem::take(&mut request.entries);
    let Ok(view) = AppendView::decode(encoded) else { return };
    assert_eq!(view, AppendView::new(request, &entries));
    if let Ok(operation) = convert::append(view, TermHasher(TermKey([7; 16])), || None) {
        check_call(operation);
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
