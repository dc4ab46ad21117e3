//! Reading the log: consistency, pages, selections and subscriptions.

pub(crate) mod batch;
pub(crate) mod consistency;
mod encoding;
pub(crate) mod flow_control;
pub(super) mod listing;
pub(crate) mod loads;
pub(crate) mod page_read;
pub(crate) mod pages;
mod redactions;
pub(crate) mod requests;
pub(super) mod rollback;
pub(super) mod rows;
pub(crate) mod selection;
mod start;
pub(crate) mod subscription;
pub(crate) mod time_search;
pub(super) mod truncation;
