//! What workers declare, and what appends require of a queue.

use super::*;

#[test]
fn an_append_that_requires_a_queue_and_its_deletion_as_empty_exclude_each_other() {
    for is_append_first in [false, true] {
        let mut log = Workers::new(|_| {}).log;
        let delete = QueueAction::DeleteEmpty { revision: queue(&log).revision, checked: Index(0) };
        let mut append = Append::of([entry("job")]);
        append.preconditions.get_or_insert_default().queues = vec!["jobs".into()];
        if is_append_first {
            log.apply(Operation::Append(append.clone())).unwrap();
        }
        assert_eq!(log.on_queue(delete), Ok(Reply::Queue(QueueReply::Count((!is_append_first).into()))));
        assert_eq!(log.apply(Operation::Append(append)).is_ok(), is_append_first);
    }
}

#[test]
fn undeclared_jobs_block_only_their_groups_and_use_no_max_in_flight() {
    let mut workers =
        Workers::new(|config| (config.query, config.max_in_flight) = (of_types(&["job", "sms"]), 2));
    let entries = [("sms", "a:1"), ("sms", "b:1"), ("sms", "b:1"), ("job", "a:1"), ("job", "a:2")];
    let entries = entries.map(|(event_type, tag)| event(event_type, tag));
    workers.log.apply(Operation::Append(Append::of(entries.to_vec()))).unwrap();
    let leased = Vec::from_iter((0..5).flat_map(|_| workers.claim_declared(5)));
    assert_eq!(leased, [5]);
    assert_eq!(queue(&workers.log).undeclared_jobs(), Some((Index(1), 3)));

    // A worker that knows them gets them in their order, and the group continues.
    let first = workers.claim(1);
    assert_eq!(first[0].receipt.index, Index(1));
    assert_eq!(queue(&workers.log).undeclared_jobs(), None);
    workers.settle(&first, Settlement::Ack);
    assert_eq!(workers.drain(&Settlement::Ack), [2, 3, 4]);
}

#[test]
fn a_claim_from_before_a_widening_gets_no_job_of_the_added_type() {
    let mut workers = Workers::new(|_| {});
    let choice = Some(Choice::Any { revision: queue(&workers.log).revision });
    let delayed = Scan { choice, ..Scan::new(0, Index(0), Index(0), Vec::new()) };
    workers.update(|update| update.config.query = of_types(&["job", "sms"])).unwrap();
    workers.log.apply(Operation::Append(Append::of(vec![event("sms", "a:1")]))).unwrap();
    workers.claim(0);
    assert_eq!(queue(&workers.log).jobs.available(), 1);
    assert!(workers.propose(1, delayed).is_empty());
}

#[test]
fn only_an_update_replaces_a_declaration() {
    let [old, new, other] = [&["job"][..], &["job", "sms"], &["fax"]].map(of_types);
    let mut config = QueueConfig::new(new.clone());
    assert_eq!([&old, &new].map(|query| config.has_replaced(query)), [true, false]);

    // A later release adds a type to the query of the update.
    config.query = new.union(&other);
    config.note_created(&other);
    assert_eq!([&old, &new, &other].map(|query| config.has_replaced(query)), [true, false, false]);

    // The newer release has created the queue.
    let mut config = QueueConfig::new(new.clone());
    config.note_created(&new);
    assert!(!config.has_replaced(&old));
}
