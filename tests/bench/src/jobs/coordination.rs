//! Locks and tables beside etcd. As there, each put has a new key, and all gets read one key.

use super::subject::Subject;
use super::{Options, PAYLOAD, checked_rate, ratio};
use crate::figure::Figure;
use crate::measure::{Call, measure};
use crate::report::System;
use anyhow::{Context, ensure};
use std::sync::atomic::{AtomicU64, Ordering};
use synod_client::{Client, Lock, LockOptions, Table};

#[derive(Clone)]
enum Request {
    Handover(Lock),
    Put(Table),
    Get(Table),
}

impl Request {
    async fn send(&self) -> anyhow::Result<()> {
        static KEY: AtomicU64 = AtomicU64::new(0);
        match self {
            Request::Handover(lock) => {
                ensure!(lock.acquire(LockOptions::default()).await?.release().await?, "the lock was lost");
            }
            Request::Put(table) => {
                table.put(&format!("{:016x}", KEY.fetch_add(1, Ordering::Relaxed)), PAYLOAD, None).await?;
            }
            Request::Get(table) => {
                table.get("read").await?.context("the key is missing")?;
            }
        }
        Ok(())
    }
}

impl Call for Request {
    async fn once(&mut self) -> Result<(), String> {
        self.send().await.map_err(|error| error.to_string())
    }
}

async fn rate(options: &Options, clients: u32, request: impl Fn(&Client) -> Request) -> anyhow::Result<f64> {
    let subject = Subject::start(&options.setup, 3).await?;
    subject.client.table("table").put("read", PAYLOAD, None).await?;
    checked_rate(&measure(vec![request(&subject.client)], clients, options.span()).await?)
}

/// With few contenders, etcd's waiters often start a watch at a past revision, which its server serves only every 100 ms.
pub(super) async fn locks(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for clients in [8, 128] {
        let ours = rate(options, clients, |client| Request::Handover(client.lock("lock"))).await?;
        let theirs = options.peer_rate(System::Etcd, &format!("--work locks --clients {clients}")).await?;
        figures.extend(ratio(&format!("lock handovers, {clients} clients"), ours, "etcd", theirs, 2.0));
    }
    Ok(figures)
}

pub(super) async fn tables(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (name, work, request) in [
        ("puts", "append", Request::Put as fn(Table) -> Request),
        ("linearizable gets", "read", Request::Get),
    ] {
        let ours = rate(options, 256, |client| request(client.table("table"))).await?;
        let theirs = options.peer_rate(System::Etcd, &format!("--work {work} --clients 256")).await?;
        figures.extend(ratio(&format!("{name}, 256 clients"), ours, "etcd", theirs, 3.0));
    }
    Ok(figures)
}
