//! The metrics of work queues. Only the leader exports them.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_net::runtime::clock;
use synod_proto::v1::Queue;

type Labels = [(&'static str, String); 1];

fn labels(queue: &Queue) -> Labels {
    [("queue", queue.name.clone())]
}

pub(super) fn register_queues(registry: &mut Registry, queues: &[Queue]) {
    let mut gauge = |name: &str, help: &str, read: fn(&Queue) -> u64| {
        let family = Family::<Labels, Gauge>::default();
        for queue in queues {
            family.get_or_create(&labels(queue)).set(i64::try_from(read(queue)).unwrap_or(i64::MAX));
        }
        registry.register(format!("queue_{name}"), format!("{help}; at the leader only"), family);
    };
    gauge("backlog_jobs", "Unfinished jobs, leased and retrying ones included", |queue| queue.backlog);
    gauge("leased_jobs", "Jobs that workers have", |queue| queue.leased.into());
    gauge("retrying_jobs", "Jobs that wait for a retry, or are snoozed", |queue| queue.retrying.into());
    gauge("records", "Records of replicated state in use", |queue| queue.records.into());
    gauge("records_limit", "Records at which the queue takes no new jobs", |queue| queue.record_limit.into());
    gauge("scheduled_jobs", "Jobs that are not due yet", |queue| queue.scheduled);
    gauge("paused", "Whether the queue is paused", |queue| queue.paused.into());
    gauge("dead_letters", "Jobs that failed permanently and hold back trimming", |queue| {
        queue.dead_letters.into()
    });
    gauge("stalled", "Whether a quota or a missing worker keeps jobs from running", |queue| {
        (!queue.stalled.is_empty()).into()
    });
    gauge("oldest_job_age_seconds", "Age of the oldest unfinished job; 0 if there is none", |queue| {
        let appended = queue.oldest_time.as_ref().and_then(synod_proto::micros);
        appended.map_or(0, |micros| clock::wall_time().0.saturating_sub(micros) / 1_000_000)
    });
    let undeclared = Family::<[(&'static str, String); 2], Gauge>::default();
    for queue in queues {
        let labels = [("queue", queue.name.clone()), ("type", queue.undeclared_type.clone())];
        undeclared.get_or_create(&labels).set(queue.undeclared_jobs.into());
    }
    let help = "Jobs that no worker has declared, with the type of the first; at the leader only";
    registry.register("queue_undeclared_jobs", help, undeclared);
    let mut counter = |name: &str, help: &str, read: fn(&Queue) -> u64| {
        let family = Family::<Labels, Counter>::default();
        for queue in queues {
            family.get_or_create(&labels(queue)).inc_by(read(queue));
        }
        let help = format!("{help} since the queue was created; at the leader only");
        registry.register(format!("queue_{name}"), help, family);
    };
    counter("acknowledged_jobs", "Jobs acknowledged", |queue| queue.acknowledged);
    counter("cancelled_jobs", "Jobs cancelled", |queue| queue.cancelled);
    counter("expired_dead_letters", "Dead letters expired", |queue| queue.expired_dead_letters);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_once() {
        let (mut registry, mut text) = (Registry::default(), String::new());
        register_queues(&mut registry, &[Queue { name: r#"a"b\c"#.into(), ..Queue::default() }]);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains(r#"queue_backlog_jobs{queue="a\"b\\c"} 0"#), "{text}");
    }
}
