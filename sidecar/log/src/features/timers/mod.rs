//! Timers: entries with a due time, and the replicated clock by which they become due (docs: design/queues.md, "Delayed jobs").

mod clock;

pub use clock::ClockOperation;
