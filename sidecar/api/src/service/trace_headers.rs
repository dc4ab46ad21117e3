//! Carries traces with the entries, from the appender to the readers (docs: operate/monitor.md).

use synod_log::value::{Append, Operation, TRACE};
use synod_log::{Settings, limits};
use synod_net::spans::{self, Trace};
use synod_proto::v1::SubscribeResponse;

/// Adds the trace of an append to each of its entries. An entry keeps its own trace if it has one. Nothing is
/// added if the trace is not sampled or it would exceed a size limit: an append is
/// never rejected because of its trace.
pub(super) fn inject(operation: Operation, trace: Option<&Trace>, settings: Option<&Settings>) -> Operation {
    let (Some(trace), Some(settings)) = (trace, settings) else { return operation };
    if !trace.is_sampled() {
        return operation;
    }
    match operation {
        Operation::Append(append) => Operation::Append(with(append, trace, settings)),
        Operation::FencedAppend { fence, append } => {
            Operation::FencedAppend { fence, append: with(append, trace, settings) }
        }
        other => other,
    }
}

fn with(append: Append, Trace(trace): &Trace, settings: &Settings) -> Append {
    let mut headers = 0;
    let traced = append.entries.iter().map(|entry| {
        // A tombstone has nothing but its tag.
        if entry.system_kind().is_some() {
            return Some(entry.clone());
        }
        let mut all = entry.headers();
        all.entry(TRACE.to_owned()).or_insert_with(|| trace.clone());
        headers += all.len();
        let traced = entry.clone().with_headers(&all).ok();
        traced.filter(|traced| traced.size() <= settings.limits.entry_bytes as usize)
    });
    let traced: Option<_> = traced.collect();
    match traced.map(|entries| Append { entries, ..append.clone() }) {
        Some(traced)
            if headers <= limits::REQUEST_HEADERS
                && traced.size() <= settings.limits.request_bytes as usize =>
        {
            traced
        }
        _ => append,
    }
}

/// Records the delivery of entries to a subscriber, whose own request may be traced.
pub(super) fn record_deliveries(message: &SubscribeResponse, call: Option<&Trace>) {
    if !spans::is_exporting() {
        return;
    }
    for entry in &message.entries {
        if let Some(trace) = entry.headers.get(TRACE) {
            spans::record_delivery(trace, entry.index, call);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::collections::BTreeMap;
    use synod_log::value::Entry;

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn found(entry: Entry, trace: &str, settings: &Settings) -> Option<String> {
        let append = Append::of([entry]);
        let injected = inject(Operation::Append(append), Some(&Trace(trace.to_owned())), Some(settings));
        injected.as_append().unwrap().entries[0].headers().remove(TRACE)
    }

    #[test]
    fn trace_is_added_within_the_size_limits() {
        let settings = Settings::default();
        let with = |headers: &[(&str, &str)], bytes| {
            let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            Entry::new(vec![0; bytes].into(), &headers.collect()).unwrap()
        };
        let sampled = Some(SAMPLED.to_owned());
        assert_eq!(found(with(&[], 1), SAMPLED, &settings), sampled);
        assert_eq!(found(with(&[("a", "b")], 1), SAMPLED, &settings), sampled);
        assert_eq!(found(with(&[(TRACE, "own")], 1), SAMPLED, &settings).as_deref(), Some("own"));
        for unsampled in [&SAMPLED.replace("-01", "-00"), "", "01", "00-0-0-01"] {
            assert_eq!(found(with(&[], 1), unsampled, &settings), None, "{unsampled}");
        }
        let largest = Settings::default().limits.entry_bytes as usize;
        assert_eq!(found(with(&[], largest), SAMPLED, &settings), None);
        let many: BTreeMap<String, String> =
            (0..limits::HEADERS).map(|number| (format!("h{number}"), String::new())).collect();
        assert_eq!(found(Entry::new("x".into(), &many).unwrap(), SAMPLED, &settings), None);
    }
}
