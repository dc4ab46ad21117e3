//! The requests for `spec.queues` and `spec.schedules`. The member validates them, as it does for any client.

use std::time::Duration;

use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::admin::v1::{JobDeclarations, PutSpecRecordRequest, SpecRecord};
use synod_proto::v1;
use tonic::transport::Channel;

use super::rpc::{MemberError, rpc_error, with_timeout};
use super::{MemberResponse, convert};
use crate::crd::{
    Declaration, DeclarationState, MissedTicks, OnDeadLetter, PaxosClusterSpec, Queue, Schedule,
};
use crate::model::names::ClusterId;
use crate::plan::changes::{JobReview, Origin, Placeholders, declared_start};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Every reconcile makes this check, so a leader that has just lost its quorum must not delay it for long.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The declarations of the spec.
pub fn job_declarations(cluster: ClusterId, spec: &PaxosClusterSpec) -> JobDeclarations {
    JobDeclarations {
        cluster_id: convert::cluster_id_bytes(cluster).into(),
        queues: spec.queues.iter().cloned().map(queue_request).collect(),
        schedules: spec.schedules.iter().cloned().map(schedule_request).collect(),
        starts: spec
            .queues
            .iter()
            .filter_map(|queue| Some((queue.name.clone(), declared_start(spec, queue)?)))
            .collect(),
        ..JobDeclarations::default()
    }
}

/// The request that creates and deletes placeholders.
pub(crate) fn placeholder_declarations(cluster: ClusterId, placeholders: &Placeholders) -> JobDeclarations {
    let mut jobs = JobDeclarations {
        cluster_id: convert::cluster_id_bytes(cluster).into(),
        obsolete_placeholders: placeholders.obsolete.clone(),
        ..JobDeclarations::default()
    };
    for (name, placeholder) in &placeholders.new {
        // The queue that gets the jobs decides whether a redacted one runs.
        let config = v1::QueueConfig {
            query: Some(placeholder.query.clone()),
            all_entries: placeholder.query.items.is_empty(),
            run_redacted: Some(true),
            ..Default::default()
        };
        let after = (placeholder.origin == Origin::Declaration).then_some(placeholders.declared_after);
        jobs.queues.push(v1::CreateQueueRequest { name: name.clone(), config: Some(config), after });
        if let Origin::Source(start) = &placeholder.origin {
            jobs.starts.insert(name.clone(), start.clone());
        }
    }
    jobs
}

/// The declarations that the review permits, including the deletions of schedules.
pub(crate) fn permitted_declarations(
    cluster: ClusterId,
    spec: &PaxosClusterSpec,
    review: &JobReview,
) -> JobDeclarations {
    let is_due = |declared: &&Declaration| declared.state == DeclarationState::Pending;
    let (mut jobs, mut starts) = (job_declarations(cluster, spec), review.starts.clone());
    jobs.queues.retain(|queue| {
        review.partial_updates.contains_key(&queue.name)
            || review.queues.iter().filter(is_due).any(|due| due.name == queue.name)
    });
    for queue in &mut jobs.queues {
        if let Some((update, config)) = review.partial_updates.get(&queue.name).zip(queue.config.as_mut()) {
            (config.query, config.run_redacted) = (Some(update.query.clone()), Some(update.run_redacted));
        }
        // `Now` is the time of the declaration. If the types have different starts, the backfill adds the jobs before the last one.
        let starts_now = starts.get(&queue.name).is_some_and(|start| start.source.is_empty());
        if let Some(backfill) = review.backfills.get(&queue.name).filter(|_| starts_now) {
            starts.remove(&queue.name);
            queue.after = backfill.queries.iter().map(|version| version.after).max();
        }
    }
    let schedules = review.schedules.iter().filter(is_due).map(|due| {
        let declared = jobs.schedules.iter().find(|schedule| schedule.name == due.name);
        v1::PutScheduleRequest {
            name: due.name.clone(),
            config: declared.and_then(|schedule| schedule.config.clone()),
        }
    });
    // Deletions come first, so that a renamed schedule never runs under both names.
    let mut schedules = Vec::from_iter(schedules);
    schedules.sort_by_key(|schedule| schedule.config.is_some());
    JobDeclarations { schedules, starts, backfills: review.backfills.clone(), ..jobs }
}

fn queue_request(queue: Queue) -> v1::CreateQueueRequest {
    // What the schema should have rejected becomes a value that the member rejects.
    let duration =
        |text: String| synod_proto::duration(synod_input::parse_duration(&text).unwrap_or(Duration::MAX));
    let count = |number: Option<i32>| number.map_or(0, i32::cast_unsigned);
    let item = v1::QueryItem { types: queue.types, tags: queue.tags, categories: queue.categories };
    let on_dead_letter = match queue.on_dead_letter {
        Some(OnDeadLetter::Block) => v1::OnDeadLetter::Block,
        Some(OnDeadLetter::Continue) | None => v1::OnDeadLetter::Continue,
    };
    let config = v1::QueueConfig {
        all_entries: item == v1::QueryItem::default(),
        query: Some(v1::Query {
            items: Vec::from_iter(Some(item).filter(|item| *item != v1::QueryItem::default())),
        }),
        lease: queue.lease.map(duration),
        max_attempts: count(queue.max_attempts),
        backoff: queue.backoff.map(duration),
        max_backoff: queue.max_backoff.map(duration),
        order_by: queue.order_by.unwrap_or_default(),
        max_in_flight: count(queue.max_in_flight),
        max_dead_letters: count(queue.max_dead_letters),
        timeout: queue.timeout.map(duration),
        max_leased: Some(count(queue.max_leased)),
        rate: queue.rate,
        max_per_group: count(queue.max_per_group),
        dead_letter_type: queue.dead_letter_type,
        // If it were unset, the queue would keep its value.
        dead_letter_ttl: Some(queue.dead_letter_ttl.map(duration).unwrap_or_default()),
        on_dead_letter: on_dead_letter.into(),
        run_redacted: Some(queue.run_redacted.unwrap_or(false)),
    };
    v1::CreateQueueRequest { name: queue.name, config: Some(config), after: None }
}

fn schedule_request(
    Schedule { name, cron, time_zone, missed, skip_if_unfinished_in, entry }: Schedule,
) -> v1::PutScheduleRequest {
    let missed = match missed {
        Some(MissedTicks::Skip) => v1::MissedTicks::Skip,
        Some(MissedTicks::Once) | None => v1::MissedTicks::Once,
        Some(MissedTicks::All) => v1::MissedTicks::All,
    };
    let entry = Some(v1::NewEntry {
        payload: entry.payload.unwrap_or_default().into(),
        headers: entry.headers,
        r#type: entry.event_type.unwrap_or_default(),
        tags: entry.tags,
        ..v1::NewEntry::default()
    });
    let config = v1::ScheduleConfig {
        cron,
        time_zone: time_zone.unwrap_or_default(),
        entry,
        missed: missed.into(),
        skip_if_unfinished_in: skip_if_unfinished_in.unwrap_or_default(),
    };
    v1::PutScheduleRequest { name, config: Some(config) }
}

pub(super) async fn check(
    mut client: AdminClient<Channel>,
    jobs: JobDeclarations,
) -> Result<MemberResponse, MemberError> {
    // The jobs of a new queue are counted.
    let timeout = if jobs.queues.is_empty() { CHECK_TIMEOUT } else { TIMEOUT };
    let response = client.check_jobs(with_timeout(jobs, timeout)).await.map_err(rpc_error("CheckJobs"))?;
    Ok(MemberResponse::Jobs(response.into_inner()))
}

pub(super) async fn apply(
    mut client: AdminClient<Channel>,
    jobs: JobDeclarations,
) -> Result<MemberResponse, MemberError> {
    let response = client.apply_jobs(with_timeout(jobs, TIMEOUT)).await.map_err(rpc_error("ApplyJobs"))?;
    Ok(MemberResponse::Jobs(response.into_inner()))
}

pub(super) async fn put_record(
    mut client: AdminClient<Channel>,
    cluster: ClusterId,
    record: SpecRecord,
) -> Result<(), MemberError> {
    let request =
        PutSpecRecordRequest { cluster_id: convert::cluster_id_bytes(cluster).into(), record: Some(record) };
    client.put_spec_record(with_timeout(request, TIMEOUT)).await.map(drop).map_err(rpc_error("PutSpecRecord"))
}
