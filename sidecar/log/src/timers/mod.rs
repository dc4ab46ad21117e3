//! Timers: entries with a due time, and the replicated clock by which they become due (docs: design/queues.md, "Delayed jobs").

mod clock;
pub mod due;

pub use clock::{ClockOperation, TIMER_STEP, Timers};
