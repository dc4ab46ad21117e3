//! Plants the bug that the mutation tests request for this process.

/// Plants the bug in `SYNOD_PLANTED`. Does nothing in a build without planted bugs.
pub(crate) fn plant() {
    #[cfg(feature = "planted")]
    if let Ok(name) = std::env::var("SYNOD_PLANTED") {
        let bug = synod_paxos::planted::Bug::ALL.iter().find(|bug| bug.name() == name);
        synod_paxos::planted::plant(*bug.expect("SYNOD_PLANTED names a bug of the list"));
    }
}
