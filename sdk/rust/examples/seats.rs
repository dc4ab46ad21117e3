//! The Rust tutorial: a seat is held for one person, and released after 15 minutes.

use std::time::Duration;
use synod_client::{Aggregate, AppendOptions, Client, Entry, NewEntry, Query};

#[derive(Default)]
struct Seat {
    is_held: bool,
}

impl Aggregate for Seat {
    fn evolve(&mut self, event: &Entry) {
        self.is_held = event.event_type.as_deref() == Some("held");
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let log = Client::connect_from_env()?;
    if let Some(person) = std::env::args().nth(1) {
        let held = NewEntry::new(person).event_type("held").delay(Duration::from_secs(15 * 60));
        let hold = |seat: &Seat| if seat.is_held { Err("taken") } else { Ok(vec![held.clone()]) };
        match log.stream("seat:7").decide(hold).await {
            Ok(_) => println!("held"),
            Err(error) => println!("{error}"),
        }
        return Ok(());
    }
    let queue = log.queue("holds");
    queue.create(Query::types(["held"])).await?;
    let worker = queue.work(move |job| {
        let seat = log.stream(&job.entry.tags[0]);
        async move {
            let released = NewEntry::new("expired").event_type("released");
            seat.append_with(vec![released], None, AppendOptions::default().with_ack(&job)).await?;
            Ok(())
        }
    });
    Ok(worker.await?)
}
