//! `kubectl synod admin resume`: lets a demoted log accept appends again.

use clap::Args;
use serde_json::json;

use super::member::{Member, Phase};
use super::reject;
use crate::{ClusterArgs, PluginError};

#[derive(Debug, Args)]
pub(crate) struct Resume {
    #[command(flatten)]
    args: ClusterArgs,

    /// Also after a committed switchover. Delete the standby first: it takes over, or has already
    #[arg(long)]
    force: bool,
}

impl Resume {
    /// Runs the command.
    pub(crate) fn run(&self) -> Result<String, PluginError> {
        let (member, name) = (Member::find(&self.args.cluster)?, &self.args.cluster.name);
        let before = member.demotion(&["status"])?;
        let successor = before.successor();
        let after = match before.phase {
            // Unlike `resume`, this fails if the switchover was committed meanwhile.
            Some(Phase::Prepared) => member.demotion(&["abort", "--successor", successor])?,
            Some(Phase::Committed) if !self.force => {
                return reject(format!(
                    "{name} has switched over to the log {successor}, and lacks what was appended there. To go back without a \
                     loss, run `kubectl synod admin switchover` from that cluster with --to {name}. If it is deleted, add --force"
                ));
            }
            Some(_) => member.demotion(&["resume", "--successor", successor])?,
            None => member.demotion(&["resume"])?,
        };
        let mut report = match before.phase {
            None => format!("{name} was not demoted. The markers in its archive, if any, are dismissed.\n"),
            Some(Phase::Prepared) => format!("The switchover is aborted: {name} accepts appends again.\n"),
            Some(_) => format!("{name} accepts appends again.\n"),
        };
        if let Some(other) = after.successor.as_ref().filter(|_| before.phase != Some(Phase::Prepared)) {
            report += &match after.only_here() {
                Some(entries) => format!("Only {name} has its {entries}.\n"),
                None => format!("Its successor began with every entry of {name}.\n"),
            };
            report += &format!(
                "The log {other} is not stopped: save the entries that only it has, and delete it.\n"
            );
        }
        Ok(self.args.output.render(|| report, &json!(after)))
    }
}
