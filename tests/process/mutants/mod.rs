//! Mutants of the member, and the test that kills each.
//!
//! They are patches to a copy of the source, not switches in it: no build of the real source may contain a way around
//! authentication. All are compiled into one program, and the variable `MUTANT` selects one.

mod remote;
mod tag_index;
mod tenants;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// In `patched`, `ORIGINAL` stands for `original`, and `ACTIVE` for whether the mutant is selected.
struct Mutant {
    name: &'static str,
    /// Relative to sidecar.
    file: &'static str,
    original: &'static str,
    patched: &'static str,
    killed_by: &'static str,
}

/// The module whose tests flood a cluster, and so run one at a time.
const TENANTS: &str = "remote::tenants";

/// Each mutant, with the module of its test.
fn mutants() -> impl Iterator<Item = (&'static Mutant, &'static str)> {
    let lists = [(remote::MUTANTS, "remote"), (tag_index::MUTANTS, "tag_index"), (tenants::MUTANTS, TENANTS)];
    lists.into_iter().flat_map(|(list, module)| list.iter().map(move |mutant| (mutant, module)))
}

/// What the patches need, for the end of the lib.rs of `synod-api`.
const SUPPORT: &str = r#"
mod mutant {
    use rustls::client::danger::{HandshakeSignatureValid as Valid, ServerCertVerified, ServerCertVerifier};
    use rustls::pki_types::{CertificateDer as Der, ServerName, UnixTime};
    use rustls::{DigitallySignedStruct as Signed, Error, SignatureScheme};

    pub(crate) fn is(name: &str) -> bool { std::env::var("MUTANT").is_ok_and(|active| active == name) }

    #[derive(Debug)]
    pub(crate) struct AnyCertificate;

    impl ServerCertVerifier for AnyCertificate {
        fn verify_server_cert(&self, _: &Der, _: &[Der], _: &ServerName, _: &[u8], _: UnixTime)
            -> Result<ServerCertVerified, Error> { Ok(ServerCertVerified::assertion()) }
        fn verify_tls12_signature(&self, _: &[u8], _: &Der, _: &Signed) -> Result<Valid, Error> { Ok(Valid::assertion()) }
        fn verify_tls13_signature(&self, _: &[u8], _: &Der, _: &Signed) -> Result<Valid, Error> { Ok(Valid::assertion()) }
        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> { vec![SignatureScheme::ECDSA_NISTP256_SHA256] }
    }
}
"#;

/// The same for the other crates. `synod-log` has no `std`.
const CORE_SUPPORT: &str = r#"
mod mutant {
    extern crate std;
    pub(crate) fn is(name: &str) -> bool { std::env::var("MUTANT").is_ok_and(|active| active == name) }
}
"#;

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

impl Mutant {
    fn path(&self, root: &Path) -> PathBuf {
        root.join("sidecar").join(self.file)
    }

    fn apply(&self, source: &str) -> String {
        assert_eq!(
            source.matches(self.original).count(),
            1,
            "the patch of {} no longer fits {}",
            self.name,
            self.file
        );
        let active = format!("crate::mutant::is({:?})", self.name);
        source.replace(
            self.original,
            &self.patched.replace("ORIGINAL", self.original).replace("ACTIVE", &active),
        )
    }
}

#[test]
fn every_patch_fits_the_source() {
    for (mutant, _) in mutants() {
        mutant.apply(&fs::read_to_string(mutant.path(&workspace())).unwrap());
    }
}

/// Builds the sidecar with all mutants in `home`, and returns its path.
fn build(home: &Path) -> PathBuf {
    let source = home.join("source");
    let copy = r#"rm -rf "$0"; mkdir -p "$0"; git ls-files -z --cached --others --exclude-standard | tar -c --null -T - | tar -xC "$0""#;
    assert!(
        Command::new("sh")
            .current_dir(workspace())
            .args(["-ec", copy])
            .arg(&source)
            .status()
            .unwrap()
            .success()
    );
    for (mutant, _) in mutants() {
        let path = mutant.path(&source);
        fs::write(&path, mutant.apply(&fs::read_to_string(&path).unwrap())).unwrap();
    }
    for (folder, support) in
        [("api", SUPPORT), ("net", CORE_SUPPORT), ("member", CORE_SUPPORT), ("log", CORE_SUPPORT)]
    {
        let lib = source.join(format!("sidecar/{folder}/src/lib.rs"));
        fs::write(&lib, fs::read_to_string(&lib).unwrap() + support).unwrap();
    }
    // A target directory of its own: in a shared one, Cargo would give the mutated crates the names of the real ones.
    // Through rustup's proxy, which pins the toolchain: redb has a toolchain file of its own.
    let mut cargo = Command::new("cargo");
    cargo.current_dir(&source).args(["build", "--locked", "--workspace", "--bin=synod", "--target-dir"]);
    assert!(
        cargo.arg(home).env("CARGO_INCREMENTAL", "0").status().unwrap().success(),
        "the mutants do not build"
    );
    home.join("debug/synod")
}

/// Whether a test passes with this program and mutant.
fn passes(program: &Path, test: &str, mutant: &str) -> bool {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--include-ignored"]);
    let output =
        command.env(crate::common::PROGRAM_VARIABLE, program).env("MUTANT", mutant).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("running 1 test"), "there is no test {test}");
    let report = String::from_utf8_lossy(&output.stdout);
    if let Some(why) = report.lines().skip_while(|line| !line.contains("panicked at")).nth(1) {
        println!("{mutant:<36} {why:.160}");
    }
    output.status.success()
}

#[test]
#[ignore = "suite: mutants"]
fn every_mutant_is_killed() {
    let program = &build(&workspace().join("target/member-mutants"));
    // At once, because several of them are killed by a timeout.
    std::thread::scope(|scope| {
        for (Mutant { name, killed_by, .. }, module) in mutants().filter(|(_, module)| *module != TENANTS) {
            scope.spawn(move || {
                let killed_by = &format!("{module}::{killed_by}");
                assert!(passes(program, killed_by, ""), "{killed_by} fails without a mutant");
                assert!(!passes(program, killed_by, name), "{name} survives {killed_by}");
                println!("{name:<36} killed by {killed_by}");
            });
        }
    });
    let mut known_to_pass = std::collections::BTreeSet::new();
    for Mutant { name, killed_by, .. } in tenants::MUTANTS {
        let test = &format!("{TENANTS}::{killed_by}");
        assert!(
            !known_to_pass.insert(killed_by) || passes(program, test, ""),
            "{test} fails without a mutant"
        );
        assert!(!passes(program, test, name), "{name} survives {test}");
        println!("{name:<36} killed by {test}");
    }
}
