//! `kubectl synod admin backup`: shows what can be restored, or uploads the newest entries at once.

use clap::Args;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use serde_json::json;

use super::member::Member;
use super::spec::backup_of;
use crate::{ClusterArgs, PluginError, tables};
use synod_operator::crd::{BackupStatus, Condition, ConditionType, RestorableRange};

#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    args: ClusterArgs,

    /// Upload every acknowledged entry now, and wait until the archive has them
    #[arg(long)]
    now: bool,

    /// Let the archive expire again after the volumes were cloned, or adopted by a new PaxosCluster. No other copy of them may
    /// run again: it could lose its tiered history
    #[arg(long, conflicts_with = "now")]
    claim: bool,
}

impl Backup {
    /// Runs the command.
    pub(crate) fn run(&self) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        let object = cluster.object()?;
        let status = &object.status;
        let succession = tables::succession_lines(status);
        if status.restore.is_some() && !object.has_log() && !self.now && !self.claim {
            return Ok(self
                .args
                .output
                .render(|| succession, &json!({ "restore": object.raw_status("restore") })));
        }
        backup_of(&object)?;
        if self.claim {
            let text = || "This log owns the archive. Objects expire again within five minutes.\n".to_owned();
            return Ok(self
                .args
                .output
                .render(text, &Member::find(cluster)?.run(&["admin", "backup", "claim"])?));
        }
        if self.now {
            let index = Member::find(cluster)?.flush()?;
            let text = || format!("The archive has every entry up to index {index}.\n");
            return Ok(self.args.output.render(text, &json!({ "lastIndex": index })));
        }
        let (backup, condition) = (status.backup.as_ref(), object.condition(ConditionType::BackupReady));
        let all = json!({ "backup": object.raw_status("backup"), "condition": condition, "demotion": object.raw_status("demotion") });
        Ok(self.args.output.render(|| format_backup(backup, condition) + &succession, &all))
    }
}

fn format_backup(backup: Option<&BackupStatus>, condition: Option<&Condition>) -> String {
    let mut table = tables::table();
    let mut row = |name: &str, value: String| {
        table.add_row(vec![name.to_owned(), value]);
    };
    row("State", condition.map_or_else(|| "the operator has not reported yet".into(), tables::backup_state));
    let Some(backup) = backup else { return tables::render_table(&table) };
    if backup.ranges.is_empty() {
        row("Restorable", "nothing yet".into());
    }
    for (position, range) in backup.ranges.iter().enumerate() {
        let RestorableRange { first_index, last_index, first_time, last_time } = range;
        row(
            if position == 0 { "Restorable" } else { "After a gap" },
            format!("index {first_index} to {last_index}"),
        );
        row("", format!("{} to {}", format_time(first_time), format_time(last_time)));
    }
    row("Lag", backup.lag_seconds.map_or_else(|| "unknown".into(), |seconds| format!("{seconds} s")));
    row("Size", format!("{} objects, {:.2} MiB", backup.objects, backup.bytes as f64 / f64::from(1 << 20)));
    let verified = backup.verification.as_ref().map(|last| {
        let result = if last.error.is_empty() { "intact" } else { "damaged" };
        format!("{}, up to index {}: {result}", format_time(&last.time), last.last_index)
    });
    row("Verified", verified.unwrap_or_else(|| "not yet".into()));
    // Outside the table, which would wrap it.
    format!("{}\n\n{}\nThe positions are up to 30 s old.\n", backup.url, tables::render_table(&table))
}

fn format_time(time: &Option<MicroTime>) -> String {
    time.as_ref().map_or_else(|| "-".into(), |time| time.0.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_shows_the_error_and_each_gap() {
        let range = |first: u64, last: u64| json!({ "firstIndex": first, "lastIndex": last, "lastTime": "2026-12-01T10:00:00.500000Z" });
        let backup =
            json!({ "url": "s3://b/ns/shop/6f1c", "ranges": [range(0, 7), range(20, 31)], "bytes": 3 << 19 });
        let condition = json!({ "type": "BackupReady", "status": "False", "reason": "BackupFailing", "message": "access denied" });
        let status =
            crate::object::example(json!({ "status": { "backup": backup, "conditions": [condition] } }))
                .status;
        let text = format_backup(status.backup.as_ref(), status.conditions.first())
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        for part in [
            "BackupFailing: access denied",
            "to 2026-12-01T10:00:00.5Z After a gap index 20 to 31",
            "1.50 MiB",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(format_backup(None, None).contains("not reported yet"));
    }
}
