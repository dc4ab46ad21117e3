//! Tests of a member's parts in one process: storage faults, decoders and instruction counts.
#![allow(clippy::unwrap_used)]

mod disk_fault_list;
mod disk_faults;
mod instructions;
mod outside;
mod outside_seeds;
mod pages;
mod storage_model;
