//! Saves and fetches through the socket: complete, interrupted and rejected.

use super::{
    MIB, append_numbers, begin, call, chunk, complete_files, digest, fetch_checkpoint, files, finish,
    list_checkpoints, reason, received_bytes, save_parts, service, state, wait_for_all_checkpoints,
};
use crate::common::{Cluster, binary, stderr, until};
use bytes::Bytes;
use serde_json::Value;
use std::fs;
use std::io::{Cursor, Write};
use std::os::unix::fs::FileExt;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use synod_client::{Progress, Reason, Resource};
use synod_proto::v1::save_checkpoint_request::Part;
use synod_proto::v1::{SaveBegin, SaveCheckpointRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// docs: reference/api.md, "Checkpoints": a state that was saved at one member can be fetched at every other.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn saved_checkpoint_is_fetched_from_every_member() {
    let cluster = Cluster::start_formed(3).await;
    append_numbers(&cluster.members[0].client(), 100).await;
    assert!(cluster.members[1].client().checkpoints().fetch_newest().await.unwrap().is_none());
    let first = state(1, 3 * MIB + 17);
    let saved = cluster.members[0].client().checkpoints().save(40, Cursor::new(first.clone())).await.unwrap();
    assert_eq!((saved.index, saved.length), (40, first.len() as u64));
    assert_eq!(saved.digest.as_slice(), digest(&first).as_ref());
    // A quorum has the state by now, and every member serves it, from its own disk or another's.
    let holding = cluster.members.iter().filter(|member| complete_files(member).len() == 1).count();
    assert!(holding >= 2, "{holding}");
    for member in &cluster.members {
        let (checkpoint, bytes) = fetch_checkpoint(member).await;
        assert!(checkpoint == saved && bytes == first, "{}", member.name);
        wait_for_all_checkpoints(member).await;
    }
    // A stream of unknown length, an empty state, and the first state again: a repeat is harmless.
    let other = state(2, 2 * MIB);
    let checkpoints = cluster.members[1].client().checkpoints();
    assert_eq!(checkpoints.save_stream(50, other.as_slice()).await.unwrap().length, other.len() as u64);
    assert_eq!(checkpoints.save(60, Cursor::new(Vec::new())).await.unwrap().length, 0);
    assert_eq!(checkpoints.save(40, Cursor::new(first.clone())).await.unwrap(), saved);
    for member in &cluster.members {
        let list = list_checkpoints(member).await;
        assert_eq!(list.iter().map(|listed| listed.checkpoint.index).collect::<Vec<_>>(), [40, 50, 60]);
        assert!(fetch_checkpoint(member).await.1.is_empty());
        let mut old = Vec::new();
        let at = member.client().checkpoints().fetch(Some(50)).await.unwrap();
        at.copy_to(&mut old).await.unwrap();
        assert!(old == other);
        let none = member.client().checkpoints().fetch(Some(41)).await;
        assert_eq!(reason(none), Reason::NotFound.of(Resource::Checkpoint));
    }
}

/// An interrupted Save is resumed, also after the member was killed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn interrupted_save_resumes() {
    let mut cluster = Cluster::start_formed(3).await;
    append_numbers(&cluster.members[0].client(), 10).await;
    let state = state(3, 8 * MIB + 5);
    let (parts, queue) = mpsc::channel(1);
    let mut client = service(&cluster.members[0]);
    let cut = tokio::spawn(async move { client.save_checkpoint(ReceiverStream::new(queue)).await });
    let say = |part| parts.send(SaveCheckpointRequest { part: Some(part) });
    say(begin(10, &state)).await.unwrap();
    for part in state.chunks(MIB).take(5) {
        say(chunk(part)).await.unwrap();
    }
    until("5 MiB stand", || async {
        match received_bytes(&cluster.members[0], 10, &state).await {
            bytes if bytes == 5 * MIB as u64 => Ok(()),
            bytes => Err(bytes),
        }
    })
    .await;
    // The member dies while the stream is open, then the client ends.
    cluster.members[0].kill();
    assert!(cut.await.unwrap().is_err());
    cluster.members[0].start();
    assert_eq!(received_bytes(&cluster.members[0], 10, &state).await, 5 * MIB as u64);
    cluster.members[0].ready().await;
    let least = Arc::new(Mutex::new(u64::MAX));
    let seen = least.clone();
    let checkpoints = cluster.members[0].client().checkpoints().observe(move |progress| {
        if let Progress::Sent(bytes) = progress {
            let mut least = seen.lock().unwrap();
            *least = bytes.min(*least);
        }
    });
    checkpoints.save(10, Cursor::new(state.clone())).await.unwrap();
    assert!(*least.lock().unwrap() > 5 * MIB as u64, "what stood was sent again");
    assert!(fetch_checkpoint(&cluster.members[2]).await.1 == state);
}

/// docs: reference/reliability.md, faults 3 and 5, for checkpoints: an incomplete state, or one that was not
/// announced, is never saved.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn incomplete_checkpoint_is_not_saved() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append_numbers(&member.client(), 10).await;
    let state = state(4, 2 * MIB);
    let (one, two) = state.split_at(MIB);
    // Without a known digest, no later request can resume the part.
    let begins = || Part::Begin(SaveBegin { index: 9, ..SaveBegin::default() });
    let ended = save_parts(member, vec![begins(), chunk(one)]).await;
    assert_eq!(reason(ended), Reason::Invalid.into());
    let wrong = save_parts(member, vec![begins(), chunk(one), chunk(two), finish(one)]).await;
    assert_eq!(reason(wrong), Reason::Interrupted.of(Resource::Checkpoint));
    until("nothing stays", || async { if files(member).is_empty() { Ok(()) } else { Err(files(member)) } })
        .await;
    // The bytes differ from the announced ones.
    let wrong = save_parts(member, vec![begin(9, &state), chunk(two), chunk(one), finish(&state)]).await;
    assert_eq!(reason(wrong), Reason::Interrupted.of(Resource::Checkpoint));
    let long = save_parts(member, vec![begin(9, one), chunk(one), chunk(b"x"), finish(one)]).await;
    assert_eq!(reason(long), Reason::Interrupted.of(Resource::Checkpoint));
    assert!(files(member).is_empty() && list_checkpoints(member).await.is_empty());
    // A part that a crash has damaged: the SDK starts again by itself.
    let cut = save_parts(member, vec![begin(9, &state), chunk(one)]).await;
    assert_eq!(reason(cut), Reason::Invalid.into());
    cluster.members[0].kill();
    let member = &mut cluster.members[0];
    let part = fs::OpenOptions::new().write(true).open(&files(member)[0]).unwrap();
    part.write_all_at(&[0; 4_096], 12_288).unwrap();
    fs::write(member.data_dir.join("checkpoints/unfinished-77"), one).unwrap();
    member.start();
    member.ready().await;
    assert_eq!(received_bytes(member, 9, &state).await, MIB as u64);
    member.client().checkpoints().save(9, Cursor::new(state.clone())).await.unwrap();
    assert!(fetch_checkpoint(member).await.1 == state);
    // Parts without a name were removed at the start.
    assert!(files(member).len() == 1 && complete_files(member).len() == 1, "{:?}", files(member));
}

/// An interrupted fetch is resumed over another connection and from another source.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn interrupted_fetch_resumes() {
    let mut cluster = Cluster::start_formed(3).await;
    append_numbers(&cluster.members[0].client(), 10).await;
    let state = state(5, 24 * MIB);
    cluster.members[0].client().checkpoints().save(10, Cursor::new(state.clone())).await.unwrap();
    let mut fetching = cluster.members[1].client().checkpoints().fetch_newest().await.unwrap().unwrap();
    let mut bytes = Vec::new();
    for round in 0..3 {
        while bytes.len() < (round + 1) * 5 * MIB {
            bytes.extend_from_slice(&fetching.chunk().await.unwrap().unwrap());
        }
        cluster.members[1].kill();
        if round == 1 {
            // From now on the bytes come from a peer.
            fs::remove_dir_all(cluster.members[1].data_dir.join("checkpoints")).unwrap();
        }
        cluster.members[1].start();
    }
    while let Some(chunk) = fetching.chunk().await.unwrap() {
        bytes.extend_from_slice(&chunk);
    }
    assert!(bytes == state);
    // A slow reader is throttled, not failed, and delays no other request.
    let mut slow = cluster.members[0].client().checkpoints().fetch_newest().await.unwrap().unwrap();
    assert!(slow.chunk().await.unwrap().is_some());
    append_numbers(&cluster.members[0].client(), 1).await;
}

/// Limits and order of a Save; invalid input never reaches the log (docs: reference/api.md).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rejections_have_reasons() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    append_numbers(&client, 20).await;
    let member = &cluster.members[0];
    let small = state(11, 1_000);
    let large = save_parts(member, vec![begin(5, &small), chunk(&vec![0; MIB + 1])]).await;
    assert_eq!(reason(large), Reason::TooLarge.of(Resource::Transfer));
    let larger = save_parts(member, vec![begin(5, &small), chunk(&vec![0; 3 * MIB])]).await;
    assert_eq!(reason(larger), Reason::TooLarge.of(Resource::Request));
    for wrong in [
        vec![chunk(&small)],
        vec![begin(5, &small), begin(5, &small)],
        vec![Part::Begin(SaveBegin { index: 5, length: Some(3), ..SaveBegin::default() })],
        vec![Part::Begin(SaveBegin { digest: Bytes::from_static(b"short"), ..SaveBegin::default() })],
    ] {
        assert_eq!(reason(save_parts(member, wrong).await), Reason::Invalid.into());
    }
    let skipping = Part::Begin(SaveBegin {
        index: 5,
        length: Some(1_000),
        digest: digest(&small),
        offset: 10,
        ..SaveBegin::default()
    });
    assert_eq!(reason(save_parts(member, vec![skipping]).await), Reason::Interrupted.of(Resource::Transfer));
    let beyond = call(client.checkpoints().save(21, Cursor::new(small.clone())).await);
    assert_eq!((beyond.kind(), beyond.tail), (Reason::BeyondTail.into(), Some(20)));
    client.checkpoints().save(15, Cursor::new(small.clone())).await.unwrap();
    let older = call(client.checkpoints().save(14, Cursor::new(small.clone())).await);
    assert_eq!(older.kind(), Reason::Conflict.of(Resource::Checkpoint));
    assert_eq!(older.checkpoint, Some(15));
    // Another state at the same index replaces it.
    let other = state(12, 2_000);
    client.checkpoints().save(15, Cursor::new(other.clone())).await.unwrap();
    assert!(fetch_checkpoint(member).await.1 == other);
    assert_eq!(list_checkpoints(member).await.len(), 1);
    // If the disk has no space for a state, none of it stays, and the existing one is still served.
    let member = &mut cluster.members[0];
    assert_eq!(member.terminate(), Some(0));
    member.extra = vec!["--disk-reserve".into(), (1_u64 << 60).to_string()];
    member.start();
    member.ready().await;
    let before = files(member);
    for outcome in [
        member.client().checkpoints().save(16, Cursor::new(state(13, 2 * MIB))).await,
        member.client().checkpoints().save_stream(16, state(13, 2 * MIB).as_slice()).await,
    ] {
        let full = call(outcome);
        assert_eq!(full.kind(), Reason::DiskFull.into());
    }
    until("nothing half stays", || async {
        if files(member) == before { Ok(()) } else { Err(files(member)) }
    })
    .await;
    assert!(fetch_checkpoint(member).await.1 == other);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn cli_matches_the_api() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append_numbers(&member.client(), 5).await;
    let run = |arguments: &[&str]| {
        let mut command = binary();
        command.arg("checkpoint").args(arguments).arg("--socket").arg(&member.socket).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // The command may end without reading its input.
        drop(child.stdin.take().unwrap().write_all(b"from a pipe"));
        child.wait_with_output().unwrap()
    };
    let output = |arguments: &[&str]| {
        let output = run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
        output.stdout
    };
    let text = |arguments: &[&str]| String::from_utf8(output(arguments)).unwrap();
    assert!(text(&["list"]).contains("No checkpoint"));
    let none = run(&["fetch", "-"]);
    assert!(!none.status.success() && stderr(&none).contains("NOT_FOUND/CHECKPOINT"), "{}", stderr(&none));
    let bytes = state(14, 300_000);
    let (file, copy) = (cluster.dir.path().join("state"), cluster.dir.path().join("copy"));
    fs::write(&file, &bytes).unwrap();
    let (file, target) = (file.to_str().unwrap(), copy.to_str().unwrap());
    let saved: Value = serde_json::from_str(&text(&["save", "3", file, "-o", "json"])).unwrap();
    assert_eq!((&saved["index"], &saved["length"]), (&Value::from(3), &Value::from(300_000)));
    assert_eq!(text(&["save", "4", "-"]).split(',').next(), Some("saved: index 4"));
    assert_eq!(output(&["fetch", "-"]), b"from a pipe");
    assert!(text(&["fetch", "--index", "3", target]).starts_with("fetched: index 3, 300000 bytes"));
    assert!(fs::read(&copy).unwrap() == bytes);
    // Behind a link is the file that is meant.
    let link = cluster.dir.path().join("link");
    std::os::unix::fs::symlink(&copy, &link).unwrap();
    output(&["fetch", "--index", "4", link.to_str().unwrap()]);
    assert!(link.is_symlink() && fs::read(&copy).unwrap() == b"from a pipe");
    let list: Value = serde_json::from_str(&text(&["list", "-o", "json"])).unwrap();
    let list = &list["checkpoints"];
    assert_eq!(list[0]["checkpoint"]["digest"], saved["digest"]);
    assert_eq!((&list[1]["checkpoint"]["index"], &list[1]["here"]), (&Value::from(4), &Value::from(true)));
    assert!(text(&["list"]).lines().all(|line| line.len() <= 80));
    let beyond = run(&["save", "6", file]);
    assert!(!beyond.status.success() && stderr(&beyond).contains("the log ends at index 5"));
    for arguments in [&["--help"][..], &["save", "--help"], &["fetch", "--help"]] {
        let help = binary().arg("checkpoint").args(arguments).output().unwrap();
        let help = String::from_utf8(help.stdout).unwrap();
        assert!(help.contains("--help") && help.lines().all(|line| line.len() <= 80), "{help}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn trickling_upload_gives_way_to_another_save() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append_numbers(&member.client(), 1).await;
    let whole_state = state(1, MIB);
    let (parts, stream) = mpsc::channel(1);
    let mut slow = service(member);
    let slow = tokio::spawn(async move { slow.save_checkpoint(ReceiverStream::new(stream)).await });
    let trickled = whole_state.clone();
    tokio::spawn(async move {
        for part in [begin(1, &trickled)].into_iter().chain(trickled.chunks(1).map(chunk)) {
            if parts.send(SaveCheckpointRequest { part: Some(part) }).await.is_err() {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    });
    until("the slow upload has the file", || async { files(member).pop().ok_or("no file") }).await;
    let checkpoints = member.client().checkpoints();
    let saving = checkpoints.save(1, Cursor::new(whole_state.clone()));
    tokio::time::timeout(crate::common::TIMEOUT, saving).await.unwrap().unwrap();
    assert!(fetch_checkpoint(member).await.1 == whole_state);
    let ended = slow.await.unwrap().unwrap_err();
    assert!(ended.message().contains("blocks other transfers"), "{ended}");
}
