//! Runs the commands in README.md and the guides that need Kubernetes, as they are
//! written (blocks `sh cluster`).

#[path = "../../../process/guides/page.rs"]
mod page;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use page::{On, PAGES, Shell, blocks, follow, follow_blocks, runbooks_of};
use synod_e2e::Test;
use synod_e2e::s3::S3Server;

use super::last_release::{baseline, load_baseline_image};

const README: &str = "README.md";
const RELEASE: &str = "docs/operate/release.md";
/// It needs a second cluster and faults, so the tests in `sites` follow it.
pub(super) const SITES: &str = "docs/operate/sites.md";

/// The operator is installed once for all tests. The manifests that a page installs are rendered and
/// validated by the API server, but not kept.
const SETUP: &str = r#"
cp "$KUBECONFIG" kubeconfig
export KUBECONFIG="$PWD/kubeconfig"
kubectl config set-context --current --namespace="$NAMESPACE" > /dev/null
# The Prometheus operator is not here, only the kinds that it reads.
for kind in PodMonitor ServiceMonitor PrometheusRule; do
  plural="${kind,,}s"
  echo "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
    metadata: {name: $plural.monitoring.coreos.com}, spec: {group: monitoring.coreos.com, scope: Namespaced,
    names: {kind: $kind, plural: $plural}, versions: [{name: v1, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}"
  echo ---
done | kubectl apply --server-side -f - > /dev/null
kubectl wait --for=condition=Established crd/{podmonitors,servicemonitors,prometheusrules}.monitoring.coreos.com > /dev/null
check() { command kubectl apply --server-side --force-conflicts --dry-run=server -f - > /dev/null; }
helm() {
  arguments=()
  for argument in "${@:2}"; do [ "$argument" = --reuse-values ] || arguments+=("$argument"); done
  command helm template "${arguments[@]}" > rendered.yaml
  check < rendered.yaml
}
kubectl() {
  if [ "$*" = 'apply --server-side -f -' ]; then check; else command kubectl "$@"; fi
}
"#;

/// The tree that has the pages and their examples, and the version that they name.
pub(super) struct Manual {
    tree: PathBuf,
    version: &'static str,
}

impl Manual {
    pub(super) fn current() -> Manual {
        Manual { tree: synod_e2e::root(), version: "0.6.0" }
    }

    /// Its reader has today's chart, operator and programs.
    fn of_last_release() -> Manual {
        Manual { tree: baseline("source").into(), version: "0.5.0" }
    }

    fn follow_guides(&self, test: &Test, journal: &str) {
        test.install_operator();
        let root = synod_e2e::root();
        // The program that docs/guides/state-machines.md builds.
        let kv = test.example_image("kv-go");
        let pods = format!("/namespaces/{}/pods/", test.namespace);
        let s3 = S3Server::start("guides");
        let image_command =
            format!("synod-cluster --root {} image --name {}", root.display(), test.local().layout().name);
        let known = |text: &str| {
            text.replace(&format!("REGISTRY/journal:{}", self.version), journal)
                .replace(&format!("REGISTRY/kv:{}", self.version), &kv)
                .replace("image: busybox:1", "image: localhost/busybox:1")
                .replace("synod-cluster image", &image_command)
                .replace("https://s3.example.com", &s3.endpoint())
                .replace("/namespaces/default/pods/", &pods)
        };
        // Objects that one page creates are there for the next one.
        let is_guide =
            |page: &&&str| ![README, RELEASE, SITES].contains(page) && self.tree.join(page).exists();
        let guides = PAGES.iter().filter(is_guide).map(ToString::to_string);
        for page in guides.chain(runbooks_of(&self.tree)) {
            self.follow(test, &page, known);
        }
    }

    fn follow_readme(&self, test: &Test) {
        test.install_operator();
        // As `make cluster` does.
        let curl = synod_cluster::images::readme_image(test.local().layout()).unwrap();
        test.local().load_images(&[curl]).unwrap();
        self.follow(test, README, str::to_owned);
    }

    fn follow_release_guide(&self, test: &Test) {
        test.install_operator();
        self.follow(test, RELEASE, |text| text.replace("image: busybox:1", "image: localhost/busybox:1"));
    }

    /// Runs a page's commands in the test's namespace. `known` replaces the page's placeholders.
    pub(super) fn follow(&self, test: &Test, page: &str, known: impl Fn(&str) -> String) {
        println!("following {page}");
        let mut reader = Reader::start(test, page, SETUP);
        let examples = reader.folder.join("examples");
        fs::remove_file(&examples).unwrap();
        symlink(self.tree.join("examples"), examples).unwrap();
        follow(&self.tree, page, On::Cluster, &reader.folder, &mut reader.shell, known);
        assert_yaml_is_valid(&reader.folder);
    }
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn guides_work_on_kubernetes() {
    let test = Test::new("guides");
    Manual::current().follow_guides(&test, &test.image("journal"));
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn readme_works_on_kubernetes() {
    Manual::current().follow_readme(&Test::new("readme"));
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn release_guide_works_on_kubernetes() {
    Manual::current().follow_release_guide(&Test::new("release-guide"));
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn old_guides_still_work() {
    let test = Test::new("old-guides");
    Manual::of_last_release().follow_guides(&test, &load_baseline_image(&test, "journal"));
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn old_readme_still_works() {
    Manual::of_last_release().follow_readme(&Test::new("old-readme"));
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn old_release_guide_still_works() {
    Manual::of_last_release().follow_release_guide(&Test::new("old-release-guide"));
}

/// The content of a file that a page asks its reader to save.
pub(super) fn file_on_page(page: &str, file: &str) -> String {
    let text = fs::read_to_string(synod_e2e::root().join(page)).unwrap();
    let block = blocks(&text).into_iter().find(|block| block.info.get(1).is_some_and(|name| name == file));
    block.unwrap_or_else(|| panic!("{page} has no {file}")).text
}

/// Checks the files that a reader has saved, including those for Prometheus.
fn assert_yaml_is_valid(folder: &Path) {
    for file in fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()) {
        if file.extension().is_some_and(|ending| ending == "yaml") {
            let text = fs::read_to_string(&file).unwrap();
            for document in serde_yaml::Deserializer::from_str(&text) {
                let value: Result<serde_yaml::Value, _> = serde::Deserialize::deserialize(document);
                assert!(value.is_ok(), "{}: {value:?}", file.display());
            }
        }
    }
}

/// The shell and the folder of someone who follows a page.
pub(super) struct Reader {
    page: String,
    pub(super) folder: PathBuf,
    shell: Shell,
}

impl Reader {
    /// Starts a shell with access to the test's cluster, and runs `setup` in it.
    pub(super) fn start(test: &Test, page: &str, setup: &str) -> Reader {
        let root = synod_e2e::root();
        let (kubectl, helm) = (test.cluster.kubectl(), test.cluster.helm());
        let folder_of =
            |program: &std::ffi::OsStr| Path::new(program).parent().unwrap().display().to_string();
        let path = [
            folder_of(kubectl.get_program()),
            folder_of(helm.get_program()),
            root.join("target/debug").display().to_string(),
            std::env::var("PATH").unwrap(),
        ];
        let config = test.local().kubeconfig().display().to_string();
        let environment =
            [("PATH", path.join(":")), ("KUBECONFIG", config), ("NAMESPACE", test.namespace.clone())];
        let folder = root.join("target/e2e/guides").join(&test.namespace).join(page);
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).unwrap();
        let mut shell = Shell::start(&root, &folder, &environment);
        let (output, code) = shell.run(&folder, setup, true);
        assert_eq!(code, "0", "{output}");
        Reader { page: page.to_owned(), folder, shell }
    }

    /// Runs the commands between a heading and the next one.
    pub(super) fn follow_section(&mut self, heading: &str, known: impl Fn(&str) -> String) {
        let root = synod_e2e::root();
        let text = fs::read_to_string(root.join(&self.page)).unwrap();
        let headings = (1..).zip(text.lines()).filter(|(_, line)| line.starts_with("##"));
        let mut from_here = headings.skip_while(|(_, line)| line.trim_start_matches(['#', ' ']) != heading);
        let (first, _) = from_here.next().unwrap_or_else(|| panic!("{} lacks {heading}", self.page));
        let end = from_here.next().map_or(usize::MAX, |(number, _)| number);
        let mut section = blocks(&text);
        section.retain(|block| (first..end).contains(&block.line));
        assert!(!section.is_empty(), "{heading} has no commands");
        follow_blocks(&root, (&self.page, section), On::Cluster, &self.folder, &mut self.shell, known);
    }
}
