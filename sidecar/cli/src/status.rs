//! `status`, `members` and `cluster-history`: what fits a terminal of 80 columns.

use super::Format;
use super::connect::{Member, print_json};
use super::escape::escape_output;
use super::failure::print_line;
use clap::Args;
use comfy_table::{ContentArrangement, Table, TableStyle, presets};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use std::io::Write;
use std::time::Duration;
use synod_api::retention_status::format_wait;
use synod_api::views::{self, History, Status};
use synod_proto::v1::{HistoryStatus, MissingFile, PurgeStatus, TieringStatus};

const WIDTH: u16 = 80;

#[derive(Clone, Debug, Args)]
pub(super) struct Options {
    #[command(flatten)]
    pub(super) member: Member,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub(super) output: Format,
}

pub(super) fn table(style: TableStyle) -> Table {
    let mut table = Table::new();
    table.load_style(style).set_content_arrangement(ContentArrangement::Dynamic).set_width(WIDTH);
    table
}

pub(super) fn print(table: &Table) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{}", escape_output(table.trim_fmt()))?)
}

/// A progress bar for `length` bytes on standard error; hidden unless that is a terminal.
pub(super) fn byte_progress_bar(length: u64) -> anyhow::Result<ProgressBar> {
    let bar = ProgressBar::new(length);
    bar.set_style(ProgressStyle::with_template("{msg:9} {bar:30} {bytes} of {total_bytes}, {eta} left")?);
    Ok(bar)
}

fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

pub(super) async fn fetch_status(options: &Options) -> anyhow::Result<synod_proto::v1::StatusResponse> {
    let status = synod_client::wire::status(&options.member.client()?).await;
    status.map_err(|error| options.member.explain(error))
}

pub(super) async fn status(options: Options) -> anyhow::Result<()> {
    let response = fetch_status(&options).await?;
    let status = Status::from(&response);
    if options.output == Format::Json {
        return print_json(&status);
    }
    let mut table = table(presets::NOTHING);
    let mut row = |name: &str, value: String| {
        table.add_row(vec![name.to_owned(), value]);
    };
    row("Member", format!("{} ({})", status.member, status.name));
    let ready = if status.ready { "ready".to_owned() } else { format!("not ready: {}", status.reason) };
    row("State", format!("{}, {ready}", status.state));
    if status.demoted {
        row("Writes", "rejected: the log is demoted; see `synod admin demotion status`".to_owned());
    }
    if !status.damage.is_empty() {
        row("Damage", status.damage.clone());
    }
    row("Role", status.role.to_owned());
    let leader = match (&status.leader, &status.leader_name) {
        (Some(id), Some(name)) => format!("{id} ({name})"),
        (Some(id), None) => id.clone(),
        (None, _) => "none known".to_owned(),
    };
    row("Leader", leader);
    replication_rows(&status, &mut row);
    row("Fencing epoch", status.fencing_epoch.to_string());
    row("Cluster", status.cluster_id.unwrap_or_else(|| "none".to_owned()));
    if let Some(configuration) = &status.configuration {
        let pending = if status.configuration_in_force { "" } else { ", not in force yet" };
        let (voters, learners) = (configuration.voters.len(), configuration.learners.len());
        row(
            "Configuration",
            format!(
                "version {}: {}, {}{pending}",
                configuration.version,
                pluralize(voters, "voter"),
                pluralize(learners, "learner")
            ),
        );
    }
    row("Last index", status.last_index.to_string());
    row("Chosen slots", format!("{} (on disk {})", status.chosen_through, status.durable_through));
    if let Some(disk) = &status.disk {
        let space_level = match disk.space_level {
            "low" => ", low: make the volume larger or lower the retention",
            "full" => ", full: appends are rejected",
            "spent" => ", full: half of the reserve is used up",
            _ => "",
        };
        let stalled = if disk.stalled { "; stalled: writes do not complete" } else { "" };
        row("Disk", format!("{} MiB free{space_level}{stalled}", disk.free_bytes >> 20));
    }
    if let Some(history) = &response.history {
        history_rows(history, &mut row);
    }
    row("Starts", status.incarnation.to_string());
    row("Version", status.version);
    print(&table)
}

/// Adds a row for each peer, after those that say why this member cannot serve.
fn replication_rows(status: &Status, row: &mut impl FnMut(&str, String)) {
    if let Some(leader) = &status.unreachable_leader {
        row("Link", format!("{} cannot reach the leader {}", status.name, leader.name));
    }
    if status.behind {
        row("Behind", "this member rejects writes until it has caught up".to_owned());
    }
    for peer in status.members.iter().filter(|member| !member.this) {
        row("Peer", describe_peer(peer));
    }
}

fn describe_peer(peer: &views::Member) -> String {
    let mut parts = vec![match (peer.connected, peer.round_trip_ms) {
        (false, _) => "not connected".to_owned(),
        (true, None) => "connected".to_owned(),
        (true, Some(millis)) => format!("round trip {millis:.1} ms"),
    }];
    parts.extend(
        peer.lag_ms.map(|millis| format!("lag {:.1} s", Duration::from_millis(millis).as_secs_f64())),
    );
    parts.extend(peer.lag_entries.map(|entries| match entries {
        1 => "1 entry behind".to_owned(),
        _ => format!("{entries} entries behind"),
    }));
    if peer.gave_up_leadership == Some(true) {
        parts.push("gave up leadership".to_owned());
    }
    format!("{}: {}", peer.name, parts.join(", "))
}

/// Adds the rows about history that have something to say.
fn history_rows(history: &HistoryStatus, row: &mut impl FnMut(&str, String)) {
    if history.files > 0 {
        row(
            "History",
            format!("{}, sealed up to index {}", HumanBytes(history.bytes), history.sealed_through),
        );
    }
    let tiering = history.tiering.clone().unwrap_or_default();
    if let Some(description) = describe_tiering(&tiering) {
        row("Tiering", description);
    }
    for (name, files, place) in
        [("Missing", &history.missing_files, ""), ("Damaged", &tiering.damaged_files, " in the archive")]
    {
        if let Some(MissingFile { first_index, last_index, .. }) = files.first() {
            let files = pluralize(files.len(), "history file");
            row(name, format!("{files}{place}; the first has the indexes {first_index} to {last_index}"));
        }
    }
    if let Some(grace) = describe_grace(history) {
        row("Retention", grace);
    }
    match &history.purge {
        Some(purge) if purge.purged_through < purge.deleted_through => {
            let overdue = if purge.overdue { "overdue: " } else { "" };
            row("Purge", format!("{overdue}waits for {}", purge.waits_for.join("; ")));
        }
        Some(purge) if purge.purged_through > 0 => {
            let through = purge.purged_through;
            match describe_other_copies(purge) {
                Some(note) => {
                    row("Purge", format!("the members are purged up to index {through}, but {note}"))
                }
                None => row("Purge", format!("complete, up to index {through}")),
            }
        }
        _ => {}
    }
}

/// `None` if tiering is off, and no file is remote.
pub(super) fn describe_tiering(tiering: &TieringStatus) -> Option<String> {
    let [local, remote, unverified, evicted] =
        [tiering.local_bytes, tiering.remote_bytes, tiering.unverified_bytes, tiering.evicted_bytes]
            .map(HumanBytes);
    if tiering.enabled {
        return Some(format!("on: {local} local, {remote} remote, {unverified} to verify"));
    }
    tiering.recalling.then(|| format!("ending, so keep the backup: this member has {evicted} to download, and needs that much free space"))
}

/// Says so if other copies may have deleted entries that the members no longer have.
pub(super) fn describe_other_copies(purge: &PurgeStatus) -> Option<String> {
    let through = purge.copies.iter().map(|copy| copy.clean_through).min()?;
    (through < purge.purged_through).then(|| {
        format!(
            "other copies may have what was deleted after index {through}: see `synod admin erasure status`"
        )
    })
}

pub(super) fn describe_grace(history: &HistoryStatus) -> Option<String> {
    let left = format_wait(Duration::from_millis(history.grace_left_ms?));
    Some(format!("the former rules protect their entries for another {left}"))
}

pub(super) async fn members(options: Options) -> anyhow::Result<()> {
    let members = views::members(&fetch_status(&options).await?);
    if options.output == Format::Json {
        return print_json(&members);
    }
    if members.is_empty() {
        return print_line("This member belongs to no cluster yet.");
    }
    let mut table = table(presets::NOTHING);
    table.set_header(vec!["NAME", "MEMBER", "ROLE", "CONNECTED", "CAUGHT UP", "ON DISK"]);
    for member in &members {
        let role = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        table.add_row(vec![
            member.name.clone(),
            member.member.clone(),
            role.to_owned(),
            if member.this { "this one" } else { yes_or_no(member.connected) }.to_owned(),
            member.caught_up.map_or("-", yes_or_no).to_owned(),
            member.durable_through.map_or_else(|| "-".to_owned(), |slot| slot.to_string()),
        ]);
    }
    print(&table)
}

pub(super) async fn history(options: Options) -> anyhow::Result<()> {
    let history = synod_client::wire::history(&options.member.client()?).await;
    let history = history.map_err(|error| options.member.explain(error))?;
    let history = History::from(&history);
    if options.output == Format::Json {
        return print_json(&history);
    }
    if history.configurations.is_empty() {
        return print_line("This member belongs to no cluster yet.");
    }
    let mut configurations = table(presets::NOTHING);
    configurations.set_header(vec!["VERSION", "SLOT", "IN FORCE FROM", "MEMBERS"]);
    for configuration in &history.configurations {
        let members = configuration.names.iter().map(|named| {
            let learner = configuration.learners.contains(&named.member);
            format!("{}{}", named.name, if learner { " (learner)" } else { "" })
        });
        configurations.add_row(vec![
            configuration.version.to_string(),
            configuration.slot.to_string(),
            configuration.effective_from.to_string(),
            members.collect::<Vec<_>>().join(", "),
        ]);
    }
    print(&configurations)?;
    print_line("")?;
    let mut leaders = table(presets::NOTHING);
    leaders.set_header(vec!["FENCING EPOCH", "BALLOT"]);
    for leadership in &history.leaders {
        let ballot = leadership.ballot.clone().unwrap_or_default();
        leaders.add_row(vec![leadership.fencing_epoch.to_string(), ballot]);
    }
    print(&leaders)
}

fn pluralize(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::v1::{Configuration, ConfiguredMember, PeerStatus, StatusResponse};

    /// The status of n1 in a cluster of three.
    fn status_with(peers: Vec<PeerStatus>) -> StatusResponse {
        let members =
            (0..3).map(|member| ConfiguredMember { member, name: format!("n{member}"), voter: true });
        let configuration = Some(Configuration { members: members.collect(), ..Configuration::default() });
        StatusResponse { member: 1, name: "n1".into(), configuration, peers, ..StatusResponse::default() }
    }

    fn rows(response: &StatusResponse) -> Vec<String> {
        let mut rows = Vec::new();
        replication_rows(&Status::from(response), &mut |name, value| rows.push(format!("{name} {value}")));
        rows
    }

    #[test]
    fn the_leader_shows_each_peers_round_trip_and_lag() {
        let distant = PeerStatus {
            member: 2,
            connected: true,
            round_trip: Some(synod_proto::duration(Duration::from_micros(80_400))),
            lag: Some(synod_proto::duration(Duration::from_secs(45))),
            lag_entries: Some(900),
            gave_up_leadership: true,
            ..PeerStatus::default()
        };
        let response = StatusResponse { leader: Some(1), ..status_with(vec![distant]) };
        let expected = "Peer n2: round trip 80.4 ms, lag 45.0 s, 900 entries behind, gave up leadership";
        assert_eq!(rows(&response), ["Peer n0: not connected", expected]);
        let json = &views::status(&response).unwrap()["members"][2];
        assert_eq!(json["round_trip_ms"], 80.4);
        assert_eq!(json["lag_ms"], 45_000);
        assert_eq!(json["lag_entries"], 900);
    }

    #[test]
    fn a_member_says_why_it_cannot_serve() {
        let response =
            StatusResponse { unreachable_leader: Some(0), behind: true, ..status_with(Vec::new()) };
        let expected = [
            "Link n1 cannot reach the leader n0",
            "Behind this member rejects writes until it has caught up",
        ];
        assert_eq!(rows(&response)[..2], expected);
        assert_eq!(views::status(&response).unwrap()["unreachable_leader"]["name"], "n0");
    }
}
