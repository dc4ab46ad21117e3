//! `kubectl synod plan`: runs the operator's own validation, builder and review on a manifest, and applies nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use clap::Args;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use prost::Message;
use serde::Serialize;
use serde_json::{Value, json};
use synod_proto::admin::v1::JobDeclarationResults;

use super::kubectl::CONVERT;
use super::{Cluster, Format, Kubectl, PluginError, RESOURCE};
use synod_operator::crd::{DeclarationState, FieldClass, PaxosCluster, PendingChange};
use synod_operator::members::{job_declarations, report};
use synod_operator::model::names::CONTAINER;
use synod_operator::model::report::Report;
use synod_operator::plan::changes::{Review, ReviewError, review};
use synod_operator::validate::{Desired, Part, validate};
use synod_operator::{build, manifests, status};

/// Exit code of a plan with a change that could lose entries, or repeat or skip jobs.
const AT_RISK: u8 = 4;

#[derive(Debug, Args)]
pub(super) struct Preview {
    /// The manifest; - for standard input. Objects other than PaxosClusters are ignored
    #[arg(short = 'f', long, value_name = "FILE")]
    filename: String,
    /// Merge as a server-side apply by this manager would, such as kustomize-controller [default: as `kubectl apply`]
    #[arg(long, value_name = "NAME")]
    field_manager: Option<String>,
    /// Compare with the log of this PaxosCluster: what happens if the manifest's cluster takes over from it
    #[arg(long, value_name = "NAME")]
    inherit_from: Option<String>,
    /// The output format
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    kubectl: Kubectl,
}

/// What applying one PaxosCluster would do.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Effects {
    namespace: String,
    name: String,
    /// The fields that differ from the live object.
    fields: BTreeMap<String, FieldClass>,
    /// The number of pods that restart, one at a time.
    restarts: u32,
    /// Before and after.
    members: [u32; 2],
    voters: [u32; 2],
    /// What is applied at once.
    immediate: Vec<String>,
    /// What is at stake in the changes that are confirmed, or have no grace period.
    permitted: Vec<String>,
    pending: Vec<PendingChange>,
    /// The entries that a stricter retention would remove now, if nothing held them.
    expiring_entries: Option<u64>,
    new_queues: BTreeMap<String, NewQueue>,
    /// Whether a log exists, but has no member that the manifest could be compared with.
    hibernated: bool,
    errors: Vec<String>,
    notes: Vec<String>,
}

/// The entries in the log that match a new queue.
#[derive(Debug, Serialize)]
struct NewQueue {
    runs: u64,
    skips: u64,
}

impl Preview {
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let plans: Vec<Effects> =
            self.manifests()?.iter().map(|manifest| self.plan(manifest)).collect::<Result<_, _>>()?;
        let output = self.output.render(|| plans.iter().map(Effects::describe).collect(), &json!(plans));
        let code = if plans.iter().any(|plan| !plan.errors.is_empty()) {
            1
        } else if plans.iter().any(Effects::is_at_risk) {
            AT_RISK
        } else {
            return Ok(output);
        };
        std::io::stdout().write_all(output.as_bytes())?;
        Err(PluginError::Exit(code))
    }

    /// The PaxosClusters in the file. kubectl parses it, because the YAML of Kubernetes has its own rules.
    fn manifests(&self) -> Result<Vec<Value>, PluginError> {
        let input = (self.filename == "-").then(|| synod_input::text::read(std::io::stdin())).transpose()?;
        let arguments = [&CONVERT[..], &["-f", &self.filename, "-o", "json"]].concat();
        let text = Kubectl::default().run_with_input(&arguments, input.as_deref())?;
        let mut objects: Vec<Value> =
            serde_json::Deserializer::from_str(&text).into_iter().collect::<Result<_, _>>()?;
        objects.retain(|object| object["kind"] == "PaxosCluster");
        if objects.is_empty() {
            return Err(rejected(format!("{} has no PaxosCluster", self.filename)));
        }
        Ok(objects)
    }

    /// The object as the API server would store it, with defaults and with the fields of other managers.
    fn dry_run(&self, manifest: &Value) -> Result<PaxosCluster, PluginError> {
        let mut arguments = vec!["apply", "--dry-run=server", "-o", "json", "-f", "-"];
        if let Some(manager) = &self.field_manager {
            arguments.extend(["--server-side", "--force-conflicts", "--field-manager", manager]);
        }
        Ok(serde_json::from_str(&self.kubectl.run_with_input(&arguments, Some(&manifest.to_string()))?)?)
    }

    fn plan(&self, manifest: &Value) -> Result<Effects, PluginError> {
        let next = self.dry_run(manifest)?;
        let (namespace, name) = (next.namespace().unwrap_or_default(), next.name_any());
        let kubectl = self.kubectl.in_namespace(&namespace);
        let image = kubectl.sidecar_image().unwrap_or_else(|| manifests::SIDECAR_IMAGE.to_owned());
        let resolve = |cluster: &PaxosCluster| validate(cluster, &image, "cluster.local").map_err(rejected);
        let desired = resolve(&next)?;
        let mut effects = Effects {
            namespace,
            name: name.clone(),
            members: [0, desired.replicas],
            voters: [0, desired.voters()],
            errors: desired.errors.iter().map(|error| error.why.to_string()).collect(),
            ..Effects::default()
        };
        if let Some(live) = kubectl.find::<PaxosCluster>(RESOURCE, &name)? {
            collect_changed_fields("", &json!(live.spec), &json!(next.spec), &mut effects.fields);
            let live = resolve(&live)?;
            effects.compare_pods(&live, &desired);
            effects.compare_volumes(&live, &desired);
        }
        if !desired.is_invalid(Part::Template) {
            effects.check_objects(&kubectl, &desired);
        }
        if effects.members[0] == 0 || effects.restarts > 0 {
            effects.notes.extend(build::template_adjustments(&desired));
        }
        if next.spec.paused {
            effects.notes.push("nothing is applied while spec.paused is true".into());
        }
        let has_log =
            next.status.as_ref().is_some_and(|status| status.cluster_id.is_some() && status.replicas > 0);
        if has_log || self.inherit_from.is_some() {
            let log = Cluster { name: self.inherit_from.clone().unwrap_or(name), kubectl };
            effects.compare_with_log(&log, &next, &desired)?;
        } else {
            effects.hibernated = next.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
            if let Some(sites) = &next.spec.sites {
                effects.voters[1] =
                    sites.list.iter().filter(|site| site.name == name).map(|site| site.voters).sum();
            }
            let note = match desired.sites {
                Some(_) => {
                    "this site runs no member yet, so its spec was not compared with the log: `why` will name any difference"
                }
                None => {
                    "no log runs here, so retention and jobs were not compared; for a standby, use --inherit-from"
                }
            };
            effects.notes.push(note.into());
        }
        if let Some(warning) = synod_operator::plan::redundancy_warning(effects.voters[0], &desired) {
            // Its class would call the edit reversible.
            effects.fields.remove("replicas");
            effects.permitted.push(warning);
        }
        Ok(effects)
    }
}

impl Effects {
    fn is_at_risk(&self) -> bool {
        // The edit meets a hibernated log when that wakes, long after the pull request was merged.
        let may_do_harm = |class: &FieldClass| matches!(class, FieldClass::Delayed | FieldClass::Confirmed);
        let is_unchecked = self.hibernated && self.fields.values().any(may_do_harm);
        is_unchecked || !self.pending.is_empty() || !self.permitted.is_empty()
    }

    fn compare_pods(&mut self, live: &Desired, next: &Desired) {
        (self.members[0], self.voters[0]) = (live.replicas, live.voters());
        let template = |desired| build::stateful_set(desired, 1, None).value["spec"]["template"].take();
        if !next.is_invalid(Part::Template) && template(live) != template(next) {
            self.restarts = live.replicas.min(next.replicas);
        }
    }

    fn compare_volumes(&mut self, live: &Desired, next: &Desired) {
        let class = &next.spec.storage.storage_class_name;
        if next.storage_bytes < live.storage_bytes
            || (class.is_some() && *class != live.spec.storage.storage_class_name)
        {
            let note = "members on other volumes are replaced one at a time, if the data fits; one more pod runs meanwhile";
            self.notes.push(note.into());
        }
        if live.spec.volume_claim_templates != next.spec.volume_claim_templates {
            let note = "the application's bound PVCs stay as they are; a new claim waits until every member is healthy";
            self.notes.push(note.into());
        }
    }

    /// Has the API server validate the objects that take parts of the spec unchecked, such as the pod template.
    fn check_objects(&mut self, kubectl: &Kubectl, desired: &Desired) {
        let mut objects = build::supporting_objects(desired, 1);
        objects.retain(|object| object.kind == build::Kind::NetworkPolicy);
        objects.push(build::stateful_set(desired, 1, None));
        for build::Object { kind, name, mut value } in objects {
            // Another name, because the live object has immutable fields.
            value["metadata"]["name"] = format!("{name}-dry-run").into();
            value["metadata"]["ownerReferences"] = Value::Null;
            let create = ["create", "--dry-run=server", "--validate=strict", "-f", "-"];
            match kubectl.warnings_of(&create, &value.to_string()).map_err(|error| error.to_string()) {
                Ok(warnings) => self.notes.extend(warnings),
                // The user's permissions and quotas say nothing about the operator's update.
                Err(why) if why.contains("(Forbidden)") => {
                    self.notes.push(format!("the {kind:?} was not validated: {why}"))
                }
                Err(why) => self.errors.push(why),
            }
        }
    }

    fn compare_with_log(
        &mut self,
        log: &Cluster,
        next: &PaxosCluster,
        desired: &Desired,
    ) -> Result<(), PluginError> {
        let (pod, status) = log.query_any("status")?;
        let run = |command: &[&str], input: &str| {
            let arguments = [&["exec", "-i", &pod, "-c", CONTAINER, "--", "synod"], command].concat();
            log.kubectl.run_with_input(&arguments, Some(input))
        };
        let id = status["cluster_id"].as_str().and_then(|id| id.parse().ok());
        let id = id.ok_or_else(|| rejected(format!("no member of {} has a log", log.name)))?;
        let request = hex::encode(job_declarations(id, &next.spec).encode_to_vec());
        let (member, jobs) = parse_check(&run(&["admin", "check-spec"], &request)?)?;
        match review(next, desired, &member, &jobs, Timestamp::now()) {
            Err(elsewhere @ ReviewError::NotPrimary(_)) => {
                self.notes.push(elsewhere.to_string());
                return Ok(());
            }
            reviewed => self.add_review(reviewed.map_err(rejected)?),
        }
        if log.name != self.name {
            // A confirmation names the log, whose id is not known yet.
            self.pending.iter_mut().for_each(|change| change.confirmation = None);
        }
        for (name, preview) in jobs.previews {
            self.new_queues.insert(
                name,
                NewQueue { runs: preview.jobs, skips: preview.matching.saturating_sub(preview.jobs) },
            );
        }
        let keeps_less = self.pending.iter().any(|change| change.field == "retention")
            || self.permitted.iter().any(|message| message.starts_with("spec.retention"));
        if keeps_less {
            let mut retention = next.spec.retention.clone().unwrap_or_default();
            retention.max_bytes = desired.settings.retention.bytes.map(|bytes| bytes.to_string());
            match run(
                &["admin", "retention", "plan", "-", "-o", "json", "--timeout", "25s"],
                &json!(retention).to_string(),
            ) {
                Ok(text) => self.add_expiring_entries(&serde_json::from_str(&text)?),
                Err(error) => self.notes.push(format!(
                    "the entries that expire were not counted ({error}): run `synod admin retention plan` in a pod"
                )),
            }
        }
        Ok(())
    }

    fn add_expiring_entries(&mut self, plan: &Value) {
        let counts = plan["by_rule"].as_array().into_iter().flatten().chain([&plan["by_default"]]);
        self.expiring_entries = Some(counts.filter_map(|count| count["entries"].as_u64()).sum());
        if plan["lower_bound"] == true {
            self.notes
                .push("keepLast and maxIdle may remove more: they have too many streams to count".into());
        }
    }

    fn add_review(&mut self, review: Review) {
        self.immediate.extend(review.new_sites.iter().map(|list| format!("sites: {list}")));
        self.immediate
            .extend(review.retention_differences.iter().map(|difference| format!("retention: {difference}")));
        let partial = review.jobs.partial_updates.iter();
        self.immediate.extend(partial.map(|(name, update)| format!("queue {name}: {}", update.description)));
        for (kind, declarations) in [("queue", review.jobs.queues), ("schedule", review.jobs.schedules)] {
            for declared in declarations {
                let list = match declared.state {
                    DeclarationState::Pending => &mut self.immediate,
                    DeclarationState::Rejected => &mut self.errors,
                    DeclarationState::Retained => &mut self.notes,
                    DeclarationState::Applied | DeclarationState::Blocked => {
                        continue;
                    }
                };
                list.push(format!(
                    "{kind} {}: {}",
                    declared.name,
                    declared.message.as_deref().unwrap_or("as in the manifest")
                ));
            }
        }
        (self.permitted, self.pending) = (review.permitted, review.status.pending);
    }

    fn describe(&self) -> String {
        let mut rows = Vec::new();
        rows.extend(
            self.fields
                .iter()
                .map(|(field, class)| ("edits", format!("spec.{field} ({})", class.describe()))),
        );
        for (label, [before, after]) in [("members", self.members), ("voters", self.voters)] {
            rows.extend((before != after).then(|| (label, format!("from {before} to {after}"))));
        }
        rows.extend(
            (self.restarts > 0)
                .then(|| ("restarts", format!("{} of the pods, one at a time", self.restarts))),
        );
        rows.extend(self.pending.iter().map(|change| ("WAITS", status::describe_change(change))));
        rows.extend(
            self.expiring_entries
                .map(|count| ("entries", format!("{count} would expire if the retention applied now"))),
        );
        for (name, NewQueue { runs, skips }) in &self.new_queues {
            rows.push((
                "jobs",
                format!("the new queue {name} would run {runs} existing entries, and skip {skips}"),
            ));
        }
        for (label, texts) in [
            ("applies", &self.immediate),
            ("AT ONCE", &self.permitted),
            ("REJECTED", &self.errors),
            ("note", &self.notes),
        ] {
            rows.extend(texts.iter().map(|text| (label, text.clone())));
        }
        let mut lines = vec![format!(
            "{}/{}:{}",
            self.namespace,
            self.name,
            if rows.is_empty() { " no changes" } else { "" }
        )];
        lines.extend(rows.iter().map(|(label, text)| format!("  {label:<9} {text}")));
        lines.join("\n") + "\n"
    }
}

fn rejected(why: impl ToString) -> PluginError {
    PluginError::Rejected(why.to_string())
}

/// Parses the output of `synod admin check-spec`.
fn parse_check(output: &str) -> Result<(Report, JobDeclarationResults), PluginError> {
    let mut lines = output.lines();
    let mut next = || hex::decode(lines.next().unwrap_or_default()).map_err(rejected);
    let status = Message::decode(&next()?[..]).map_err(rejected)?;
    Ok((report(status).map_err(rejected)?, Message::decode(&next()?[..]).map_err(rejected)?))
}

fn collect_changed_fields(path: &str, old: &Value, new: &Value, found: &mut BTreeMap<String, FieldClass>) {
    if old == new {
        return;
    }
    if let Some(class) = FieldClass::of(path) {
        found.insert(path.to_owned(), class);
        return;
    }
    let [old_items, new_items] = [old, new].map(items_by_name);
    for name in old_items.keys().chain(new_items.keys()) {
        match (old_items.get(name), new_items.get(name)) {
            (Some(old), Some(new)) => collect_changed_fields(path, old, new, found),
            // The other fields of an item that is added or removed are not edited.
            (Some(item), None) | (None, Some(item)) if item["name"].is_string() => {
                collect_changed_fields(&format!("{path}.name"), &Value::Null, &item["name"], found);
            }
            (old, new) => {
                collect_changed_fields(path, old.or(new).unwrap_or(&&Value::Null), &Value::Null, found)
            }
        }
    }
    let keys: BTreeSet<&String> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(|object| object.keys()).collect();
    for key in keys {
        collect_changed_fields(format!("{path}.{key}").trim_start_matches('.'), &old[key], &new[key], found);
    }
}

/// The items of a list by their names, or else by their positions.
fn items_by_name(list: &Value) -> BTreeMap<String, &Value> {
    let items = list.as_array().into_iter().flatten().enumerate();
    items
        .map(|(position, item)| (item.get("name").map_or(position.to_string(), Value::to_string), item))
        .collect()
}
