//! `role`.

use super::Format;
use super::connect::Member;
use clap::Args;
use futures::TryStreamExt;
use serde::Serialize;
use std::io::Write;
use synod_paxos::MemberId;

#[derive(Clone, Debug, Args)]
pub(super) struct Options {
    #[command(flatten)]
    member: Member,
    /// Continue, with a line for each change.
    #[arg(short, long)]
    follow: bool,
    /// text: `leader` or `follower`, and the fencing epoch. json: an object a line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

impl AsMut<Member> for Options {
    fn as_mut(&mut self) -> &mut Member {
        &mut self.member
    }
}

/// A member's role.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Role {
    leads: bool,
    fencing_epoch: u64,
    leader: Option<String>,
}

impl Role {
    fn print(&self, output: Format) -> anyhow::Result<()> {
        let mut out = std::io::stdout().lock();
        match output {
            Format::Text => {
                let word = if self.leads { "leader" } else { "follower" };
                writeln!(out, "{word}\t{}", self.fencing_epoch)?;
            }
            Format::Json => writeln!(out, "{}", serde_json::to_string(self)?)?,
        }
        Ok(out.flush()?)
    }
}

/// Prints whether the member leads, for scripts that should run beside one replica only. Fails if the member does not
/// say it. With `-f`, a member that falls silent later counts as one that does not lead.
pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let role = synod_client::wire::role(&client).await.map_err(|error| options.member.explain(error))?;
    let (leads, fencing_epoch, leader) =
        (role.leads, role.fencing_epoch, role.leader.map(|id| MemberId(id).to_string()));
    let mut printed = Role { leads, fencing_epoch, leader };
    printed.print(options.output)?;
    if !options.follow {
        return Ok(());
    }
    let mut roles = client.watch_role();
    while let Some(role) = roles.try_next().await.map_err(|error| options.member.explain(error))? {
        // The stream begins without an epoch if the member has just fallen silent.
        let fencing_epoch =
            if role.leads { role.fencing_epoch } else { role.fencing_epoch.max(printed.fencing_epoch) };
        let role =
            Role { leads: role.leads, fencing_epoch, leader: role.leader.map(|id| MemberId(id).to_string()) };
        if role != printed {
            role.print(options.output)?;
            printed = role;
        }
    }
    Ok(())
}
