//! Listing streams and types.

use crate::read::{log, system_time};
use crate::retry::with_retries;
use crate::{Client, Consistency, RequestError};
use std::time::SystemTime;
use synod_proto::v1::{self, ListStreamsRequest, ListTypesRequest};

/// Maximum number of names in a page.
const PAGE_NAMES: u32 = 1_000;

/// Options of [`Client::streams`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// Lists only the streams of this category, such as `order`; `None` for all. An empty name is an invalid argument.
    pub category: Option<String>,
    /// Lists the names after this one. To continue a list, pass its last name.
    pub after: String,
    /// Maximum number of streams; `None` for all. A shorter list is complete.
    pub limit: Option<usize>,
    /// How fresh the list must be.
    pub consistency: Consistency,
}

/// A stream that has entries.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamInfo {
    /// Its tag.
    pub name: String,
    /// The index of its last entry.
    pub version: u64,
    /// The time of that entry.
    pub time: Option<SystemTime>,
}

impl Client {
    /// Returns the streams that have entries, in the byte order of their names. All pages show the log at one index.
    ///
    /// # Errors
    /// See [`RequestError`]. The timeout applies to each page.
    pub async fn streams(&self, options: ListOptions) -> Result<Vec<StreamInfo>, RequestError> {
        match self.stream_pages(options.clone()).await {
            // The log has removed a part of the state that the first page showed.
            Err(RequestError { reason: v1::Reason::Compacted, .. }) => self.stream_pages(options).await,
            result => result,
        }
    }

    async fn stream_pages(&self, options: ListOptions) -> Result<Vec<StreamInfo>, RequestError> {
        let ListOptions { category, mut after, limit, consistency } = options;
        if category.as_deref() == Some("") {
            return Err(RequestError::invalid_argument("the category is empty: `None` lists all streams"));
        }
        let category = category.unwrap_or_default();
        let send = |request| async { log(self.channels.requests.clone()).list_streams(request).await };
        let (mut streams, wanted) = (Vec::new(), limit.unwrap_or(usize::MAX));
        let mut position = String::new();
        while streams.len() < wanted {
            let limit = u32::try_from(wanted - streams.len()).unwrap_or(u32::MAX).min(PAGE_NAMES);
            let consistency = consistency.to_wire(&self.seen);
            let request =
                ListStreamsRequest { category: category.clone(), after, position, limit, consistency };
            let page = with_retries(self.timeout, request, send).await?;
            for v1::StreamInfo { name, version, time } in page.streams {
                self.not_before(version);
                streams.push(StreamInfo { name, version, time: time.and_then(system_time) });
            }
            if page.next.is_empty() {
                break;
            }
            (after, position) = (page.next, page.position);
        }
        Ok(streams)
    }

    /// Returns the types of the stored entries, in byte order.
    ///
    /// # Errors
    /// See [`RequestError`]. The timeout applies to each page.
    pub async fn types(&self, consistency: Consistency) -> Result<Vec<String>, RequestError> {
        let send = |request| async { log(self.channels.requests.clone()).list_types(request).await };
        let (mut types, mut after) = (Vec::new(), String::new());
        loop {
            let request =
                ListTypesRequest { after, limit: PAGE_NAMES, consistency: consistency.to_wire(&self.seen) };
            let page = with_retries(self.timeout, request, send).await?;
            types.extend(page.types);
            if page.next.is_empty() {
                return Ok(types);
            }
            after = page.next;
        }
    }
}
