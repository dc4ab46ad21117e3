//! The check that a member has a feature. An older member ignores the fields that it does not know, and would give wrong results.

use crate::error::RequestError;
use crate::retry::with_retries;
use crate::transport::Transport;
use std::sync::PoisonError;
use std::time::Duration;
use synod_proto::v1::cluster_client::ClusterClient;
use synod_proto::v1::{Reason, ServerInfoRequest};

/// Fails unless the member has the feature. It asks again only while the feature is missing, so an upgrade is noticed.
pub(crate) async fn require(
    channel: &Transport,
    timeout: Duration,
    feature: &str,
) -> Result<(), RequestError> {
    let known = &channel.binding.features;
    let is_known = || known.read().unwrap_or_else(PoisonError::into_inner).contains(feature);
    if is_known() {
        return Ok(());
    }
    let send = |request| async { ClusterClient::new(channel.clone()).server_info(request).await };
    let info = Box::pin(with_retries(timeout, ServerInfoRequest {}, send)).await?;
    known.write().unwrap_or_else(PoisonError::into_inner).extend(info.features);
    if is_known() {
        return Ok(());
    }
    Err(missing(feature))
}

pub(crate) fn missing(feature: &str) -> RequestError {
    let message =
        format!("the member lacks the feature {feature}: upgrade the log, or use the SDK of its version");
    RequestError::local(Reason::Invalid, message)
}
