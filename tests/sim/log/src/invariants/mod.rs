//! Properties that must hold between members after every step; each has its own file.
//!
//! | property | file | source |
//! |---|---|---|
//! | the same chain at the same slot on every member | `agreement` | docs: design/recovery.md, "Integrity" |
//! | a value is applied only when a quorum of conf(slot) has it on disk under one ballot | `chosen` | *Paxos Made Simple*, 2.2 |
//! | what is promised on disk never goes down | `promises` | *Paxos Made Simple*, P1a |
//! | fencing epochs and their ballots only grow | `epochs` | docs: design/protocol.md, "Leader", 4 |
//! | no message is sent before the state that it reports is durable | `outgoing` | docs: design/protocol.md, "Acceptor"; reference/reliability.md, fault 1 |
//! | a disk that shows less than it had acknowledged never votes again | `rollbacks`, `outgoing` | docs: design/recovery.md, "Identity and amnesia" |
//! | a member that lacks a vote is undecided, and lacks no configuration | `lost_tails` | docs: design/recovery.md, "An undecided WAL record" |
//! | an intact disk is never quarantined; followers remember each other's counters | `counters` | docs: design/recovery.md, "Identity and amnesia" |
//! | a promise reports every vote under a lower ballot | `complete_promises` | *Paxos Made Simple*, 2.2, P2c |
//! | one value per ballot and slot; a watermark covers only what was proposed or learnt | `proposals` | *Paxos Made Simple*, 2.2; docs: design/protocol.md, "Leader", 6 |
//! | recovery proposes the highest-ballot value that was reported | `recovery` | *Paxos Made Simple*, 2.2; docs: design/protocol.md, "Leader", 3 |
//! | the write backlog is bounded | `memory` | docs: reference/reliability.md, "Bounds" |
//! | no lease is valid once another member leads | `leases` | docs: design/protocol.md, "Leases and reads"; reference/reliability.md, faults 21 to 24 |
//! | a member that hears from a leader grants no pre-vote | `stickiness` | docs: design/protocol.md, "Leader", 1, "Evidence of a dead leader" |
//! | what is reported as chosen is chosen | `chosen` | docs: design/protocol.md, "Leader", 6 |
//! | a removed voter answers until it is not needed | `retirement` | docs: design/protocol.md, "Configurations", removed voters |
//! | request ids are not reused across incarnations | `request_ids` | docs: design/protocol.md, "Leases and reads" |
//! | a trim needs a quorum's snapshots and waits for lagging members | `trims` | docs: design/protocol.md, "Snapshots, checkpoints, trim" |
//! | an installed snapshot is the whole state, the same bytes everywhere | `snapshots` | docs: design/protocol.md, "Snapshots", install |
//! | an install keeps votes above its slot | `votes` | docs: design/protocol.md, "Snapshots", install |
//! | a batch after a higher LeaderStart adds nothing | `epochs` | docs: design/protocol.md, "Settling earlier requests" |
//! | a change of leader alone fails no command before its deadline | `early_failures` | docs: design/protocol.md, "Leader", 7 |
//! | a slot record that was lost prevents promises until it heals | `outgoing` | docs: design/recovery.md, "Integrity" |
//! | a subscriber's stream has no gap and no duplicate | `stream` | docs: reference/reliability.md, fault 43 |

pub mod agreement;
pub mod chosen;
pub mod complete_promises;
pub mod counters;
pub mod early_failures;
pub mod epochs;
pub mod leases;
pub mod lost_tails;
pub mod memory;
pub mod outgoing;
pub mod promises;
pub mod proposals;
pub mod recovery;
pub mod request_ids;
pub mod retirement;
pub mod rollbacks;
pub mod snapshots;
pub mod stickiness;
pub mod stream;
pub mod trims;
pub mod votes;
