//! Formats every event in the harness as one short line, for scripts and failing tests.

#![allow(unreachable_patterns, reason = "a new variant is printed with Debug until it has its own format")]

use synod_log::Reply;
use synod_log::membership::Change;
use synod_log::value::{Command, Entry, Operation, Value};
use synod_paxos::io::Applied;
use synod_paxos::messages::{
    Accept, Accepted, Busy, Forward, ForwardOutcome, ForwardReply, Heartbeat, HeartbeatReply, Hello,
    LeaderTransfer, LearnRequest, Learned, Nack, PreVote, PreVoteReply, Prepare, Promise, PromiseMore,
    ReadPoint, ReadPointRequest, Retire, SnapshotChunk, SnapshotRequest, Welcome,
};
use synod_paxos::{Ballot, Incoming, Message, Notice, Output, SlotRecord, Write};

/// `1>2 Prepare b1.1 from s1`
pub(crate) fn incoming(incoming: &Incoming) -> String {
    let (from, to) = (incoming.from.0, incoming.to.0);
    format!("{from}>{to} {}", message(&incoming.message))
}

/// Returns the name of a message's kind, by which scripts select it.
pub(crate) fn kind(message: &Message) -> String {
    // Formatting stops when the buffer is full. A whole message may have megabytes.
    let mut start = [b' '; 32];
    drop(std::io::Write::write_fmt(&mut &mut start[..], format_args!("{message:?}")));
    text(&start).split([' ', '{']).next().unwrap_or_default().to_string()
}

fn message(message: &Message) -> String {
    let kind = kind(message);
    let body = match message {
        Message::Hello(Hello { needs_genesis, .. }) => {
            if *needs_genesis { "needs genesis" } else { "" }.into()
        }
        Message::Welcome(Welcome { remembered, full_genesis, chosen_through, .. }) => {
            let genesis = if full_genesis.is_some() { ", genesis" } else { "" };
            let (boots, writes) = (remembered.incarnation.0, remembered.written.0);
            format!("remembers boot {boots} write {writes}, chosen {chosen_through:?}{genesis}")
        }
        Message::PreVote(PreVote { ballot, from, .. }) => format!("{ballot:?} from {from:?}"),
        Message::PreVoteReply(PreVoteReply { willing, promised, chosen_through, .. }) => {
            let word = if *willing { "willing" } else { "unwilling" };
            format!("{word}, promised {promised:?}, chosen {chosen_through:?}")
        }
        Message::Prepare(Prepare { ballot, from, leader_transfer, .. }) => {
            let why = leader_transfer.map(|b| format!(" transferred by {b:?}")).unwrap_or_default();
            format!("{ballot:?} from {from:?}{why}")
        }
        Message::Promise(Promise { ballot, chunk, last, trim_through, chosen_through, records, .. }) => {
            let last = if *last { " last" } else { "" };
            let trim = if trim_through.0 > 0 { format!(", trimmed {trim_through:?}") } else { String::new() };
            format!(
                "{ballot:?} chunk {chunk}{last}, chosen {chosen_through:?}{trim}:{}",
                self::records(records)
            )
        }
        Message::PromiseMore(PromiseMore { ballot, chunk, .. }) => format!("{ballot:?} chunk {chunk}"),
        Message::Nack(Nack { ballot, promised, .. }) => format!("{ballot:?}, promised {promised:?}"),
        Message::Accept(Accept { ballot, slot, value, chosen_through, .. }) => {
            format!("{slot:?}@{ballot:?} {}, chosen {chosen_through:?}", self::value(value, *ballot))
        }
        Message::Accepted(Accepted { ballot, slots, .. }) => format!("{ballot:?} {slots:?}"),
        Message::Heartbeat(Heartbeat { ballot, chosen_through, has_quorum, .. }) => {
            let quorum = if *has_quorum { "" } else { ", no quorum" };
            format!("{ballot:?}, chosen {chosen_through:?}{quorum}")
        }
        Message::HeartbeatReply(HeartbeatReply { ballot, chosen_through, durable_through, .. }) => {
            format!("{ballot:?}, chosen {chosen_through:?}, durable {durable_through:?}")
        }
        Message::LearnRequest(LearnRequest { from, through, .. }) => format!("{from:?} to {through:?}"),
        Message::Learned(Learned { chosen_through, records, .. }) => {
            format!("chosen {chosen_through:?}:{}", self::records(records))
        }
        Message::Forward(Forward { request, ballot, sequence, .. }) => {
            format!("{request:?} under {ballot:?} number {sequence}")
        }
        Message::ForwardReply(ForwardReply { request, outcome, .. }) => match outcome {
            ForwardOutcome::Appended { first, last, .. } => {
                format!("{request:?} appended {first:?}..{last:?}")
            }
            other => format!("{request:?} {other:?}"),
        },
        Message::ReadPointRequest(ReadPointRequest { ballot, .. }) => format!("under {ballot:?}"),
        Message::ReadPoint(ReadPoint { slot: Some(slot), .. }) => format!("at {slot:?}{}", voted(message)),
        Message::ReadPoint(ReadPoint { slot: None, .. }) => "refused".into(),
        Message::Watermark(watermark) => {
            format!("{:?} chosen {:?}{}", watermark.ballot, watermark.chosen_through, voted(message))
        }
        Message::LeaderTransfer(LeaderTransfer { ballot, .. }) => format!("{ballot:?}"),
        Message::Retire(Retire { version, slot, .. }) => format!("version {version} by {slot:?}"),
        Message::Busy(Busy { ballot, wait, .. }) => format!("{ballot:?} for {} ms", wait.as_millis()),
        Message::SnapshotRequest(SnapshotRequest { slot, offset, .. }) => {
            format!("of {slot:?} from byte {offset}")
        }
        Message::SnapshotChunk(SnapshotChunk { slot, .. }) => format!("of {slot:?}"),
        other => return format!("{other:?}"),
    };
    [kind, body].join(" ").trim_end().to_string()
}

fn records(records: &[SlotRecord]) -> String {
    if records.is_empty() {
        return " nothing".into();
    }
    records.iter().map(|r| format!(" {}", record(r))).collect::<Vec<_>>().join(",")
}

/// Formats a record: `s1@b1.1 [x]`. A `!` after the ballot marks a record that is known to be chosen.
pub(crate) fn record(record: &SlotRecord) -> String {
    let mark = if record.chosen { "!" } else { "" };
    format!("{:?}@{:?}{mark} {}", record.slot, record.ballot, value(&record.value, record.ballot))
}

/// Formats a value as briefly as possible. A batch shows its ballot only if it differs from the record's.
fn value(bytes: &bytes::Bytes, under: Ballot) -> String {
    match Value::decode(bytes.clone()) {
        Ok(Value::NoOp) => "no-op".into(),
        Ok(Value::LeaderStart { ballot, .. }) => format!("start {ballot:?}"),
        Ok(Value::Batch { ballot, commands, .. }) => {
            let texts: Vec<_> = commands.iter().flat_map(entries).map(|e| text(&e.payload)).collect();
            let of = if ballot == under { String::new() } else { format!(" of {ballot:?}") };
            format!("[{}]{of}", texts.join(" "))
        }
        Ok(Value::Configuration(entry)) => {
            let version = entry.expected_version;
            match entry.change {
                Change::AddLearner { member, .. } => format!("version {version} add {}", member.0),
                Change::Promote { member } => format!("version {version} promote {}", member.0),
                Change::Demote { member } => format!("version {version} demote {}", member.0),
                Change::Remove { member } => format!("version {version} remove {}", member.0),
            }
        }
        Ok(other) => format!("{other:?}"),
        Err(error) => format!("unreadable: {error}"),
    }
}

/// Returns the entries of a command.
fn entries(command: &Command) -> &[Entry] {
    match &command.operation {
        Operation::Append(append) => &append.entries,
        _ => &[],
    }
}

/// A payload as text.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Formats an output of a member; `None` for outputs that only move records between the core and its disk.
pub(crate) fn output(member: u64, output: &Output) -> Option<String> {
    Some(match output {
        Output::Send(outgoing) => incoming(&outgoing.to_incoming()),
        Output::Persist(batch) => {
            let writes: Vec<_> = batch.writes().iter().filter_map(write).collect();
            if writes.is_empty() {
                return None;
            }
            format!("{member} writes {}", writes.join(", "))
        }
        Output::Applied(Applied { slot, entries, first, .. }) if entries.is_empty() => {
            let _ = first;
            format!("{member} applies {slot:?}")
        }
        Output::Applied(Applied { slot, entries, first, .. }) => {
            let texts: Vec<_> = entries.iter().map(|e| text(&e.payload)).collect();
            format!("{member} applies {slot:?}: {first:?} [{}]", texts.join(" "))
        }
        Output::CommandReply { request, outcome: Ok(Reply::Appended { first, last, .. }) } => {
            format!("{member} answers {request:?}: appended {first:?}..{last:?}")
        }
        Output::CommandReply { request, outcome: Ok(reply) } => {
            format!("{member} answers {request:?}: {reply:?}")
        }
        Output::CommandReply { request, outcome: Err(rejection) } => {
            format!("{member} answers {request:?}: {rejection}")
        }
        Output::ReadReady { request, outcome: Ok(index), .. } => {
            format!("{member} answers {request:?}: read up to {index:?}")
        }
        Output::ReadReady { request, outcome: Err(rejection), .. } => {
            format!("{member} answers {request:?}: {rejection}")
        }
        Output::AdminReply { request, outcome: Err(rejection) } => {
            format!("{member} answers {request:?}: {rejection}")
        }
        Output::AdminReply { request, outcome: Ok(done) } => {
            let text = format!("{done:?}");
            let word = text.split(['(', ' ']).next().unwrap_or_default().to_lowercase();
            format!("{member} answers {request:?}: {word}")
        }
        Output::LeaderChanged { leader: Some(ballot) } => format!("{member} follows {ballot:?}"),
        Output::LeaderChanged { leader: None } => format!("{member} follows nobody"),
        Output::Notice(notice) => format!("{member} notes: {}", self::notice(notice)),
        Output::Installed { slot, index } => format!("{member} is at {slot:?}, {index:?}"),
        Output::OpenView { .. }
        | Output::ReadView { .. }
        | Output::CloseView(_)
        | Output::ReadSnapshot { .. } => return None,
        other => format!("{member} gives {other:?}"),
    })
}

/// Formats a write; `None` for the counters of peers, which accompany other writes.
fn write(write: &Write) -> Option<String> {
    Some(match write {
        Write::Promised(ballot) => format!("promised {ballot:?}"),
        Write::Record(record) => format!("record {}", self::record(record)),
        Write::ChosenThrough(slot) => format!("chosen {slot:?}"),
        Write::System { applied, .. } => format!("state {applied:?}"),
        Write::Genesis(_) => "genesis".into(),
        Write::Joined { .. } => "cluster to join".into(),
        Write::GenesisConfirmed => "genesis confirmed".into(),
        Write::Tombstone { version, .. } => format!("tombstone by version {version}"),
        Write::Undecided(undecided) => format!("undecided {undecided}"),
        Write::Quarantined(_) => "quarantine".into(),
        Write::Snapshot { slot, .. } => format!("snapshot {slot:?}"),
        Write::Trim { through } => format!("trim {through:?}"),
        Write::SnapshotPart(part) => format!("snapshot {:?} up to byte {}", part.slot, part.end()),
        Write::Install { slot, .. } => format!("install {slot:?}"),
        Write::Lease(longest) => format!("longest lease {} ms", longest.as_millis()),
        Write::Peer { .. } => return None,
        other => format!("{other:?}"),
    })
}

fn notice(notice: &Notice) -> String {
    match notice {
        Notice::Campaigning(ballot) => format!("campaigns under {ballot:?}"),
        Notice::Leading { ballot, epoch } => format!("leads under {ballot:?}, epoch {epoch:?}"),
        Notice::SteppedDown { ballot, why } => format!("stepped down from {ballot:?}: {why}"),
        Notice::Configured(c) => {
            let voters: Vec<_> = c.voters().map(|m| m.0.to_string()).collect();
            let learners: Vec<_> =
                c.members.iter().filter(|(_, m)| !m.voter).map(|(id, _)| id.0.to_string()).collect();
            let learners = if learners.is_empty() {
                String::new()
            } else {
                format!(", learners {}", learners.join(" "))
            };
            let from = c.effective_from;
            format!("version {} from {from:?}: voters {}{learners}", c.version, voters.join(" "))
        }
        Notice::Damaged { slot, from } => match from {
            Some(from) => format!("{slot:?} came damaged from {}", from.0),
            None => format!("{slot:?} is damaged on its disk"),
        },
        Notice::Healed { slot } => format!("{slot:?} is healed"),
        Notice::Installed { slot, from } => format!("took the snapshot of {slot:?} from {}", from.0),
        Notice::Quarantined(why) => format!("quarantined: {why}"),
        other => format!("{other:?}"),
    }
}

fn voted(message: &Message) -> String {
    message.announced_vote().map(|slot| format!(" voted {slot:?}")).unwrap_or_default()
}
