//! Exhaustive search of small cases of the consensus core (docs: design/testing.md, "Layers of testing", 3).
//!
//! The real [`synod_paxos::Node`] is driven through every order of a few messages, writes, timeouts and
//! crashes. In every reached state the properties in [`model::properties`] are checked on the contents of the disks,
//! not on what the core reports.
//!
//! A state is not a copy of three cores, but a number for each member and for each message in transit. A
//! member's number represents a fingerprint of its core and disk, and one list of events that leads there,
//! from which [`member::Member`] rebuilds both. The effect of each event on each member state is computed
//! once (`cache`).
//!
//! # What is left out, and why nothing is lost by it
//!
//! | left out | why |
//! |---|---|
//! | duplicates of a message | they change nothing: scripts `lost_messages`, and the simulator |
//! | losing a message | the same as never delivering it: no rule waits for an absence |
//! | a member that is down for a while | the same as one to which nothing is delivered; so a crash and the next start are one step |
//! | writes in progress while others act, unless asked for | a message that waits for a write was not sent, so it may as well be sent later; a crash right before each write is a step |
//! | the incarnation of a message's sender | members drop messages of earlier incarnations; here they accept them, which is more than can happen |
//! | time | a timeout is a step that any member may take whenever it likes; only its own clock moves |
//! | pre-voting | everyone is always willing: safety must not rest on it |
//! | leases | granted by heartbeats only; they only delay promises |
//! | heartbeats, reads, forwarded commands | they choose nothing; `chosen_through` also travels with Accepts |
//! | the handshake after a restart | it is answered at once; write counters are equal (restored disks: the simulator) |
//! | slots above the bound | Accepts for them are lost |
//! | Nacks, unless asked for | they only make a leader stop, which is the same as delivering nothing to it |
//! | counters of writes, views, timers, random numbers | masked in the fingerprint: no rule of agreement reads them |
//! | hash collisions | states are distinguished by 64 bits of the fingerprint: among 10 million states, two collide with a probability of 1 in 300,000 |
//!
//! The case `recovery` leaves less out. Member 2 crashes at any moment and loses the end of its WAL. Its handshake and the
//! heartbeats of a serving leader to it are delayed and reordered like other messages, and every message has its true counters. Of the
//! reductions it uses `writes` and the first slot record of `mail`, so the counters in a message of a superseded ballot never arrive.
//!
//! # Reductions
//!
//! These make a search smaller ([`bounds::Reductions`]; `--without` disables them). Every property concerns
//! the contents of disks and the applied log, and a violation persists: all votes ever given are remembered,
//! and the applied log is checked when it changes. So a reduction is sound if the members can still reach the
//! same votes and the same applied log, in every combination. `tests/small.rs` checks this: with all
//! reductions, without each one, and without any, a search checks the same set of combinations within the
//! bound. `tests/mutants.rs` finds its bugs with all of them.
//!
//! | reduction | what it does | why nothing is lost by it |
//! |---|---|---|
//! | `mail` | discards a Prepare or Accept below a promise on its receiver's disk, and a response to a candidacy or leadership that is over | promises never decrease, which every search checks, and no ballot is resumed. Such a message can only cause a Nack, or raise the highest round that a member has *seen*: it campaigns above its own promise anyway |
//! | `mail` | discards a message that changes nothing at its receiver and causes no new response, now or later | it is tried on the real core, including writes, so a core that does act on it is noticed. It stays without effect: Accepted, because a slot leaves flight once and a vote is counted once; a Promise, once its candidate's LeaderStart is proposed or all slots within the bound are proposed, because from then on it changes only who has promised, which matters where learners are promoted (not in these cases); a Prepare at the very ballot that was promised, because only its response matters; an Accept, once no crash is left, because no member forgets |
//! | `writes` | once no crash is left, what a member writes is durable before anything else happens; what it applied on the way is still checked | without crashes a write only makes its messages later, and these may be late anyway. Not with `--slow-disks`, which is the test of that |
//! | `traces` | treats states as equal that differ only in [`fingerprint`]'s `TRACES` | each serves a rule that is left out above: heartbeats, learning from others, when the system state is written |
//! | `quiet` | distinguishes a member that will not campaign again, and is no proposer or has proposed in every slot within the bound, only by its disk, its acceptor, its ballot and the votes for it, and what it applied | it never again sends a Prepare, nor an Accept that is not lost. What is masked is read by candidates, by leaders for new slots, and by clients. Two such members may still differ in their own votes *above* the bound, where nothing can be chosen: of those, not all combinations are seen. Not in `growth`, where a leader may be asked for a change |
//!
//! # Completed searches
//!
//! Number of states. These were counted before members recorded a peer's incarnation with its first message, which
//! about doubles them: one round each with one crash now has 123,552. With `quiet` the order of the search changes it by a few in ten thousand, because
//! members that count as equal may differ above the bound.
//!
//! | case | without reductions | with them |
//! |---|---|---|
//! | `leaders`, one round each, no crash | 1,470,581 | 3,097 |
//! | one slot, one round each, one crash | 706,159 | 9,290 |
//! | one round each, one crash | | 57,083 |
//! | two rounds and one, one crash | | 845,023 |
//! | two rounds each, no crash | | 658,077 |
//! | two rounds each, one crash: `make search` | stopped at 266 million, with the first slot record of `mail` alone | 18.9 million |
//! | `growth`, two leaders compete, one crash | | 473,158 |
//! | `growth`, three leaders compete, one crash: `make search` | | 16,976,460 |

pub mod bounds;
mod cache;
pub mod fingerprint;
pub mod mail;
pub mod member;
pub mod model;
pub mod report;
pub mod verdict;
