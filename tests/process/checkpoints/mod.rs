//! Checkpoints: the application's state is saved and fetched, and a quorum has it before the log names it
//! (docs: design/protocol.md, "Snapshots, checkpoints, trim"; design/protocol.md, "Checkpoints").

mod members;
mod streams;

use crate::common::append_numbers;
use crate::common::{Member, until};
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::{Path, PathBuf};
use synod_client::wire::channel;
use synod_client::{Checkpoint, CheckpointError, ErrorKind, ListedCheckpoint, RequestError};
use synod_proto::v1::checkpoints_client::CheckpointsClient;
use synod_proto::v1::save_checkpoint_request::Part;
use synod_proto::v1::{self, GetUploadRequest, SaveBegin, SaveCheckpointRequest, SaveFinish};
use tonic::transport::Channel;

const MIB: usize = 1 << 20;

/// Pseudo-random bytes.
fn state(seed: u64, length: usize) -> Vec<u8> {
    let mut number = seed;
    let next = |_| {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        number.to_be_bytes()[0]
    };
    (0..length).map(next).collect()
}

fn digest(state: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(state))
}

async fn fetch_checkpoint(member: &Member) -> (Checkpoint, Vec<u8>) {
    let fetched = member.client().checkpoints().fetch_newest().await.unwrap().unwrap();
    let mut state = Vec::new();
    (fetched.copy_to(&mut state).await.unwrap(), state)
}

async fn list_checkpoints(member: &Member) -> Vec<ListedCheckpoint> {
    member.client().checkpoints().list().await.unwrap()
}

/// Waits until this member has every checkpoint that the log names on its own disk.
async fn wait_for_all_checkpoints(member: &Member) {
    until("every checkpoint is here", || async {
        let list = list_checkpoints(member).await;
        if list.iter().all(|listed| listed.here) { Ok(()) } else { Err(list) }
    })
    .await;
}

/// Files in the member's checkpoints directory, by name.
fn files(member: &Member) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(member.data_dir.join("checkpoints")) else { return Vec::new() };
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn is_complete(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "checkpoint")
}

fn complete_files(member: &Member) -> Vec<PathBuf> {
    files(member).into_iter().filter(|path| is_complete(path)).collect()
}

fn service(member: &Member) -> CheckpointsClient<Channel> {
    CheckpointsClient::new(channel(&member.socket).unwrap())
}

async fn received_bytes(member: &Member, index: u64, state: &[u8]) -> u64 {
    let checkpoint = v1::Checkpoint { index, length: state.len() as u64, digest: digest(state) };
    let request = GetUploadRequest { checkpoint: Some(checkpoint) };
    until("the member answers", || async { service(member).get_upload(request.clone()).await })
        .await
        .into_inner()
        .bytes
}

fn begin(index: u64, state: &[u8]) -> Part {
    let length = Some(state.len() as u64);
    Part::Begin(SaveBegin { index, length, digest: digest(state), ..SaveBegin::default() })
}

fn chunk(bytes: &[u8]) -> Part {
    Part::Chunk(Bytes::copy_from_slice(bytes))
}

fn finish(state: &[u8]) -> Part {
    Part::Finish(SaveFinish { length: state.len() as u64, digest: digest(state) })
}

/// Sends exactly these parts in a Save call, and waits for its end.
async fn save_parts(member: &Member, parts: Vec<Part>) -> Result<v1::Checkpoint, RequestError> {
    let parts = parts.into_iter().map(|part| SaveCheckpointRequest { part: Some(part) });
    let saved = service(member).save_checkpoint(futures::stream::iter(parts.collect::<Vec<_>>())).await;
    let saved = saved.map_err(|status| synod_client::wire::error(&status))?;
    Ok(saved.into_inner().checkpoint.unwrap())
}

fn reason<T: std::fmt::Debug>(outcome: Result<T, RequestError>) -> ErrorKind {
    outcome.unwrap_err().kind()
}

fn call(outcome: Result<Checkpoint, CheckpointError>) -> RequestError {
    match outcome {
        Err(CheckpointError::Request(error)) => error,
        other => panic!("{other:?}"),
    }
}
