//! Helpers that the controllers of all resources share.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Resource};
use tokio::sync::watch;

use crate::context::Context;
use crate::error::Error;

/// The API of one namespace, or of all.
pub(crate) fn scoped_api<K>(ctx: &Context, namespace: Option<&str>) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope>,
    K::DynamicType: Default,
{
    match namespace {
        Some(ns) => Api::namespaced(ctx.client.clone(), ns),
        None => Api::all(ctx.client.clone()),
    }
}

/// Turns a panic into the failure of one reconcile. Otherwise one cluster could crash-loop the operator for all.
pub(crate) async fn catch_panic<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(Error::Panicked(text.unwrap_or_default()))
    })
}

/// Completes when `stop` becomes true, or its sender is dropped.
pub(crate) async fn wait_for_stop(mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A panic must not end the reconciles of other clusters, which share this process.
    #[tokio::test]
    async fn panic_is_the_failure_of_one_reconcile() {
        let pods: Vec<u32> = Vec::new();
        let failed = catch_panic(async { Ok(pods[7]) }).await.unwrap_err();
        assert!(matches!(&failed, Error::Panicked(why) if why.contains("out of bounds")), "{failed}");
        assert_eq!(catch_panic(async { Ok(7) }).await.unwrap(), 7);
    }
}
