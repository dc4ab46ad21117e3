//! Translates the retention rules, and the record of what has expired, was deleted or is missing.

use super::entries::Summary;
use super::number;
use super::terms::Terms;
use crate::export_log::lines::Lines;
use crate::export_log::{STREAMS_WARNING, Warnings, gaps_warning};
use serde_json::{Map, Value, json};
use synod_log::settings::Retention;
use synod_log::{Index, SystemState};

pub(super) fn write(
    state: &SystemState,
    summary: &Summary,
    terms: &Terms,
    lines: &mut Lines,
    warnings: &mut Warnings,
) -> anyhow::Result<()> {
    let (history, manifest) = (state.history(), &state.history().manifest);
    lines.part(
        "ages",
        json!({"entries": state.ages(), "timeline": state.timeline(), "overhead": state.overhead()}),
    )?;
    lines.part("deletions", json!({"progress": history.deletions, "shares": state.deletion_shares()}))?;
    let watermarks = json!({
        "last_expired_by_default": manifest.last_expired_by_default,
        "last_changed": manifest.last_changed,
        "change_count": manifest.change_count,
        "purged_through": manifest.purged_through,
    });
    lines.part("watermarks", watermarks)?;

    // An entry that is gone may have had a type or a tag, unless the first entry with any is later.
    let (first_indexed, _) = state.conflicts().indexed_range();
    let may_have_lost_names = (Index(1)..=manifest.last_changed).contains(&first_indexed);
    let mut removals = json!(history.removals);
    removals["has_streams"] = json!(summary.has_tags || may_have_lost_names);
    removals["has_types"] = json!(summary.has_types || may_have_lost_names);
    let truncated =
        removals["gaps"]["truncated_through"].as_u64().unwrap_or(manifest.last_expired_by_default.0);
    translate_gaps(&mut removals["gaps"], if may_have_lost_names { truncated } else { 0 }, terms);
    // Version 0.2.0 kept no such record for any kind of removal.
    let unknown_through = if terms.is_rekeyed() { manifest.last_changed } else { Index(truncated) };
    if may_have_lost_names && unknown_through > Index(0) {
        warnings.push(gaps_warning(unknown_through));
    }
    if summary.has_tags && state.settings().retention != Retention::default() {
        warnings.push(STREAMS_WARNING.into());
    }
    lines.part("rules", &history.rules)?;
    Ok(lines.part("removals", removals)?)
}

/// In 0.3.0, the default retention may have removed the entries of any name up to `truncated`, unless `protected_after` has a
/// lower index for it. Today the record of each name says that.
fn translate_gaps(gaps: &mut Value, truncated: u64, terms: &Terms) {
    let protected_after =
        gaps.as_object_mut().and_then(|gaps| gaps.remove("protected_after")).unwrap_or_default();
    let table = &mut gaps["table"];
    let (mut records, mut with_rules) = (Map::new(), Vec::new());
    for (term, mut gap) in table["records"].as_object_mut().map(std::mem::take).unwrap_or_default() {
        let protected = protected_after[&term].as_u64();
        add_causes(&mut gap, protected.unwrap_or(truncated).min(truncated), protected.is_some());
        match term.parse().ok().and_then(|term| terms.rename(term)) {
            Some(term) => {
                with_rules.extend(protected.map(|_| term));
                records.insert(term.to_string(), gap);
            }
            // The record of all other names then stands for this one too, which can only overstate their gaps.
            None => join(&mut table["others"], &gap),
        }
    }
    table["records"] = records.into();
    add_causes(&mut table["others"], truncated, false);
    add_causes(&mut table["any_stream"], truncated, false);
    gaps["with_rules"] = json!(with_rules);
}

/// Adds the fields that tell why entries were removed. Where 0.3.0 has not recorded that, each is an upper bound.
fn add_causes(gap: &mut Value, truncated: u64, has_rule: bool) {
    // What `keepLast` has removed counts only as changed.
    let causes: &[&str] =
        if has_rule { &["changed"] } else { &["expired", "hole", "by_former_rule", "by_rule"] };
    gap["by_rule"] = json!(causes.iter().map(|cause| number(&gap[cause])).max());
    gap["truncated_type"] = json!(truncated);
    gap["truncated_stream"] = json!(truncated);
}

fn join(gap: &mut Value, other: &Value) {
    for (field, index) in other.as_object().into_iter().flatten() {
        gap[field] = json!(number(&gap[field]).max(number(index)));
    }
}
