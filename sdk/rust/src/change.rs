//! What a decision appends.

use crate::{AppendError, AppendOptions, Cancellation, Condition, Job, LockToken, NewEntry};

/// The entries of a decision, with the options of their append that depend on the state. A `Vec<NewEntry>` converts into one.
///
/// ```
/// # use synod_client::{Change, NewEntry};
/// # let timer = 7;
/// let paid = Change::from(vec![NewEntry::new("").event_type("paid")]).with_cancel("unpaid", [timer]);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// The entries. Without any, nothing is appended, and no other field may be set.
    pub entries: Vec<NewEntry>,
    /// See [`AppendOptions::conditions`]. They are added to those of the call. If one fails, the decision is made again.
    pub conditions: Vec<Condition>,
    /// See [`AppendOptions::ack`].
    pub ack: Option<Vec<Job>>,
    /// See [`AppendOptions::lease`].
    pub lease: Option<Vec<Job>>,
    /// See [`AppendOptions::cancel`].
    pub cancel: Option<Cancellation>,
    /// See [`AppendOptions::lock`].
    pub lock: Option<LockToken>,
    /// See [`AppendOptions::fence`].
    pub fence: Option<u64>,
}

impl From<Vec<NewEntry>> for Change {
    fn from(entries: Vec<NewEntry>) -> Change {
        Change { entries, ..Change::default() }
    }
}

impl Change {
    /// Adds a job to acknowledge.
    #[must_use]
    pub fn with_ack(mut self, job: &Job) -> Change {
        self.ack.get_or_insert_default().push(job.clone());
        self
    }

    /// Cancels the jobs of `queue` at these 1 to 1,000 indexes.
    #[must_use]
    pub fn with_cancel(self, queue: impl Into<String>, indexes: impl Into<Vec<u64>>) -> Change {
        Change { cancel: Some(Cancellation { queue: queue.into(), indexes: indexes.into() }), ..self }
    }

    /// Requires a lock.
    #[must_use]
    pub fn with_lock(self, name: impl Into<String>, token: u64) -> Change {
        Change { lock: Some(LockToken { name: name.into(), token }), ..self }
    }

    /// Adds its options to those of the call, and returns its entries. It fails rather than drop an option.
    pub(crate) fn merge_into(self, options: &mut AppendOptions) -> Result<Vec<NewEntry>, AppendError> {
        let Change { entries, conditions, ack, lease, cancel, lock, fence } = self;
        if entries.is_empty() && !conditions.is_empty() {
            return Err(AppendError::invalid_argument("a change with `conditions` needs at least one entry"));
        }
        options.conditions.extend(conditions);
        merge("ack", ack, &mut options.ack, &entries)?;
        merge("lease", lease, &mut options.lease, &entries)?;
        merge("cancel", cancel, &mut options.cancel, &entries)?;
        merge("lock", lock, &mut options.lock, &entries)?;
        merge("fence", fence, &mut options.fence, &entries)?;
        Ok(entries)
    }
}

fn merge<T>(
    name: &str,
    decided: Option<T>,
    option: &mut Option<T>,
    entries: &[NewEntry],
) -> Result<(), AppendError> {
    let Some(value) = decided else { return Ok(()) };
    if entries.is_empty() {
        return Err(AppendError::invalid_argument(&format!(
            "a change with `{name}` needs at least one entry"
        )));
    }
    if option.replace(value).is_some() {
        return Err(AppendError::invalid_argument(&format!(
            "`{name}` is set both in the call and in the change"
        )));
    }
    Ok(())
}
