//! Finds a HorizontalPodAutoscaler of a log. People and autoscalers both write to `/scale`, so the write does not tell them apart.

use k8s_openapi::api::autoscaling::v1::HorizontalPodAutoscaler;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::context::Context;
use crate::error::Error;
use crate::validate::Desired;

/// The name of an autoscaler that targets this log, and may have chosen its `spec.replicas`.
pub(crate) async fn find(ctx: &Context, desired: &Desired) -> Result<Option<String>, Error> {
    let api: Api<HorizontalPodAutoscaler> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let all =
        api.list(&ListParams::default()).await.map_err(Error::api("listing the HorizontalPodAutoscalers"))?;
    let found = all.items.iter().find(|autoscaler| {
        let target = &autoscaler.spec.scale_target_ref;
        target.kind == "PaxosCluster" && target.name == desired.name.name
    });
    Ok(found.map(ResourceExt::name_any))
}
