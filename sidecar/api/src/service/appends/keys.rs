//! The lookup of idempotency keys.

use crate::convert;
use crate::failure::{self, Result};
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use synod_log::appends::KeyUse;
use synod_log::{Index, limits};
use synod_member::replica::log_view::{ReadView, with_view};
use synod_proto::v1::{IdempotencyKey, LookupKeyRequest, LookupKeyResponse};

impl Service {
    pub(crate) async fn lookup_key(
        &self,
        context: &RequestContext,
        LookupKeyRequest { key, stream, consistency }: LookupKeyRequest,
    ) -> Result<LookupKeyResponse> {
        let IdempotencyKey { mut key, minted_at } = key.unwrap_or_default();
        if !(1..=limits::KEY_BYTES).contains(&key.len()) {
            return Err(failure::invalid(format!("`key` has 1 to {} bytes", limits::KEY_BYTES)));
        }
        convert::check_stream(&stream)?;
        // A grant has its own keys, so it learns only about its own appends.
        if let Some(remote) = &context.remote {
            key = remote.stored_key(&key);
        }
        let (_permit, deadline) = (self.read_permit(context)?, context.deadline);
        let (handle, last) = consistency::data_read_point(&self.shared, consistency, deadline).await?;
        let stream = Some(stream).filter(|stream| !stream.is_empty());
        let search = |view: ReadView| {
            let (key, stream) = (key.clone(), stream.clone());
            async move {
                let through = view.state_index(last)?;
                let view = view.at(through);
                view.search(through, deadline, move |source| KeyUse::find(source, &key, stream.as_deref()))
                    .await
            }
        };
        let found = Box::pin(with_view(&handle, deadline, search)).await?;
        let reply = handle.inspect(move |state| KeyUse::reply(found, minted_at.map(Index), state)).await?;
        let reply = reply.ok_or_else(failure::stopping)?.map_err(|error| failure::identity_error(&error))?;
        Ok(LookupKeyResponse { appended: reply.map(convert::append_response) })
    }
}
