//! The Rust tutorial: a seat is held for one person, and released after 15 minutes.

use std::time::Duration;
use synod_client::{Aggregate, AppendOptions, Client, Entry, NewEntry, Query};

#[derive(Default)]
struct Seat {
    is_held: bool,
}

impl Aggregate for Seat {
    fn evolve(&mut self, event: &Entry) {
        match event.event_type.as_deref() {
            Some("held") => self.is_held = true,
            Some("released") => self.is_held = false,
            _ => {}
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let log = Client::connect_from_env()?;
    if let Some(person) = std::env::args().nth(1) {
        let timer = NewEntry::new("").event_type("hold-due").delay(Duration::from_secs(15 * 60));
        let entries = vec![NewEntry::new(person).event_type("held"), timer];
        let hold = |seat: &Seat| if seat.is_held { Err("taken") } else { Ok(entries.clone()) };
        match log.stream("seat:7").decide(hold).await {
            Ok(_) => println!("held"),
            Err(error) => println!("{error}"),
        }
        return Ok(());
    }
    let queue = log.queue("holds");
    queue.create(Query::types(["hold-due"])).await?;
    let worker = queue.work(move |job| {
        let log = log.clone();
        async move {
            let seat = log.stream(job.entry.tag_of("seat").ok_or("the timer has no seat")?);
            let released = NewEntry::new("expired").event_type("released");
            seat.append_with(vec![released], None, AppendOptions::default().with_ack(&job)).await?;
            Ok(())
        }
    });
    Ok(worker.await?)
}
