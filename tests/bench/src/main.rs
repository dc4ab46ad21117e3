//! The replica that tests/bench/machines/measure.py describes, in Rust.

use anyhow::Context;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};
use synod_client::machine::{ApplyError, Machine, MachineError, Replica};
use synod_client::{Client, Entry};

const MIB: u64 = 1 << 20;

#[derive(Default)]
struct Large {
    mebibytes: u64,
}

impl Machine for Large {
    type Output = ();

    fn apply(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        if let Some(number) = entry.payload.strip_prefix(b"grow ") {
            self.mebibytes = serde_json::from_slice(number).map_err(ApplyError::invalid_entry)?;
        }
        Ok(())
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![1; usize::try_from(self.mebibytes * MIB).unwrap_or(usize::MAX)]
    }

    fn restore(&mut self, mut state: &[u8]) -> Result<(), MachineError> {
        self.restore_from(&mut state)
    }

    fn digest(&self) -> Option<Vec<u8>> {
        Some(self.mebibytes.to_be_bytes().into())
    }

    fn is_streamed(&self) -> bool {
        true
    }

    fn snapshot_stream(&self) -> Result<Box<dyn Read + Send>, MachineError> {
        Ok(Box::new(io::repeat(1).take(self.mebibytes * MIB)))
    }

    fn restore_from(&mut self, state: &mut dyn Read) -> Result<(), MachineError> {
        self.mebibytes = io::copy(state, &mut io::sink())? / MIB;
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let socket = std::env::args().nth(1).context("give the socket of a member")?;
    let replica = Replica::start(Client::connect(socket)?, Large::default()).await?;
    replica.wait_until_current(Duration::from_secs(3_600)).await?;
    writeln!(io::stdout(), "{}", replica.query(|machine| machine.mebibytes).await?)?;
    for line in io::stdin().lines() {
        line?;
        let (mut longest, end) = (Duration::ZERO, Instant::now() + Duration::from_secs(1));
        while Instant::now() < end {
            let began = Instant::now();
            replica.propose("command").await?;
            longest = longest.max(began.elapsed());
        }
        writeln!(io::stdout(), "{}", longest.as_micros())?;
    }
    Ok(())
}
