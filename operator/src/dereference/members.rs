//! Asks the members for their status.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use super::{Access, target};
use crate::context::Context;
use crate::members::{Answer, Ask, MemberError};
use crate::observation::{PodFacts, Report, Trust};
use crate::validate::Desired;

/// What the members said, by ordinal. [`crate::observation::Observed`] describes the fields.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) reports: BTreeMap<u32, Report>,
    pub(super) silent: BTreeMap<u32, String>,
    pub(super) without_space: BTreeSet<u32>,
}

/// Asks the members of all pods in parallel.
pub(super) async fn ask(
    ctx: &Context,
    desired: &Desired,
    pods: &BTreeMap<u32, PodFacts>,
    access: &Access,
) -> Answers {
    let questions = pods
        .iter()
        .map(|(ordinal, pod)| async move { (*ordinal, report(ctx, desired, *ordinal, pod, access).await) });
    let mut answers = Answers::default();
    for (ordinal, answer) in join_all(questions).await {
        match answer {
            Ok(report) => drop(answers.reports.insert(ordinal, report)),
            Err(None) => drop(answers.silent.insert(ordinal, "it has no address yet".to_owned())),
            Err(Some(error)) => {
                answers.without_space.extend(matches!(error, MemberError::DiskFull).then_some(ordinal));
                answers.silent.insert(ordinal, error.to_string());
            }
        }
    }
    answers
}

/// Asks one member, trying one set of credentials after the other. The error is `None` if it cannot be asked yet.
async fn report(
    ctx: &Context,
    desired: &Desired,
    ordinal: u32,
    pod: &PodFacts,
    access: &Access,
) -> Result<Report, Option<MemberError>> {
    let trusts: Vec<Trust> = match access {
        Access::Tls(ways) => ways.iter().map(|w| w.trust).collect(),
        Access::Plain | Access::NotYet => vec![Trust::Newest],
    };
    let mut last = None;
    for trust in trusts {
        let Some(target) = target(desired, ordinal, pod, access, trust) else { break };
        last = Some(match ctx.members.ask(&target, Ask::Status).await {
            Ok(Answer::Report(report)) => return Ok(Report { trust, ..*report }),
            Ok(Answer::Done | Answer::Recovery(_)) => MemberError::Malformed("it is no report".to_owned()),
            // It has accepted these credentials.
            Err(full @ MemberError::DiskFull) => return Err(Some(full)),
            Err(error) => error,
        });
    }
    Err(last)
}
