//! Tests of a member's parts in one process: storage faults, decoders and instruction counts.
#![allow(clippy::unwrap_used)]

mod disk_fault_list;
mod disk_faults;
mod fuzz_corpus;
mod fuzz_seeds;
mod instructions;
mod pages;
mod storage_model;
