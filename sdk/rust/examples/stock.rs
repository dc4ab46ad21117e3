//! The program of docs/start/rust.md: the stock of a shop, as a state that is built from the log.

use std::collections::BTreeMap;
use std::error::Error;
use synod_client::{AppendOptions, Client, Deduplication, IdempotencyKey, Until};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let log = Client::connect_from_env()?; // the socket that SYNOD_SOCKET names
    if log.checkpoints().list().await?.is_empty() {
        // Until there is a real checkpoint, this one keeps retention from trimming the log.
        log.checkpoints().save(0, std::io::Cursor::new([])).await?;
    }
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [order, item, count] => book(&log, order, format!("{item} {count}")).await,
        _ => show(&log).await,
    }
}

/// Appends a change once, however often it is called with the same order.
async fn book(log: &Client, order: &str, change: String) -> Result<(), Box<dyn Error>> {
    let key = IdempotencyKey::new(order.to_owned());
    let options = AppendOptions { deduplication: Deduplication::Key(key), ..AppendOptions::default() };
    let done = log.append_with(vec![change.into()], options).await?;
    println!("{order} is entry {}{}", done.first_index, if done.duplicate { ", as before" } else { "" });
    Ok(())
}

/// Builds the state: the newest checkpoint, then every entry after it. Saves it as the next checkpoint.
async fn show(log: &Client) -> Result<(), Box<dyn Error>> {
    let (mut stock, mut last) = (BTreeMap::new(), 0);
    if let Some(saved) = log.checkpoints().fetch_newest().await? {
        let mut state = Vec::new();
        last = saved.copy_to(&mut state).await?.index;
        String::from_utf8(state)?.lines().try_for_each(|line| apply(&mut stock, line))?;
    }
    // A server uses `subscribe`, which never ends.
    let mut entries = log.subscribe_until(last + 1, Until::Tail).await?;
    println!("The checkpoint has entries up to {last}.");
    while let Some(entry) = entries.recv().await? {
        if let Err(error) = apply(&mut stock, &String::from_utf8_lossy(&entry.payload)) {
            eprintln!("skipping invalid entry {}: {error}", entry.index);
        }
        last = entry.index;
    }
    let state: String = stock.iter().map(|(item, count)| format!("{item} {count}\n")).collect();
    print!("{state}");
    log.checkpoints().save(last, std::io::Cursor::new(state.into_bytes())).await?;
    Ok(())
}

fn apply(stock: &mut BTreeMap<String, i64>, change: &str) -> Result<(), Box<dyn Error>> {
    let (item, count) = change.split_once(' ').ok_or("a change is an item and a count")?;
    let count: i64 = count.parse()?;
    *stock.entry(item.to_owned()).or_default() += count;
    Ok(())
}
