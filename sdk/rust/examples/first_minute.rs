//! The program of docs/reference/api.md, "Quick start with gRPC".

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let log = synod_client::Client::connect_from_env()?;
    println!("appended at {}", log.append("hello").await?.first_index);
    let mut entries = log.subscribe_until(1, synod_client::Until::Tail).await?;
    while let Some(entry) = entries.recv().await? {
        println!("{} {}", entry.index, String::from_utf8_lossy(&entry.payload));
    }
    Ok(())
}
