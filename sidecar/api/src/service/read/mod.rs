//! Reading the log: consistency, pages, selections and subscriptions.

pub(crate) mod batch;
pub(crate) mod consistency;
mod encoding;
pub(crate) mod flow_control;
mod listing;
pub(crate) mod loads;
pub(crate) mod page_read;
pub(crate) mod pages;
pub(crate) mod requests;
pub(crate) mod selection;
pub(crate) mod subscription;
pub(crate) mod time_search;
