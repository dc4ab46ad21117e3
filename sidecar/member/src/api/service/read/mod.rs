//! Reading the log: consistency, pages, filters and subscriptions.

pub(crate) mod consistency;
pub(crate) mod filter;
pub(crate) mod flow_control;
pub(crate) mod pages;
pub(crate) mod subscription;
pub(crate) mod time_search;
