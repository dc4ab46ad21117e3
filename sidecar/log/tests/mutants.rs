//! Enables the mutant that the mutation tests request for this process.

/// Enables the mutant in `SYNOD_MUTANT`. Does nothing in a build without mutants.
pub(crate) fn enable() {
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var("SYNOD_MUTANT") {
        let bug = synod_log::mutants::Mutant::ALL.iter().find(|bug| bug.name() == name);
        synod_log::mutants::enable(*bug.expect("SYNOD_MUTANT names a bug of the list"));
    }
}
