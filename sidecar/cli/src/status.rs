//! `status`, `members` and `cluster-history`: what fits a terminal of 80 columns.

use super::Format;
use super::connect::Member;
use super::escape::escape_output;
use super::failure::print_line;
use super::output::print_response;
use clap::Args;
use comfy_table::{ContentArrangement, Table, TableStyle, presets};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use std::io::Write;
use std::time::Duration;
use synod_api::retention_status::format_wait;
use synod_client::Client;
use synod_paxos::MemberId;
use synod_proto::v1::{
    Configuration, ConfiguredMember, HistoryStatus, MissingFile, PeerStatus, PurgeStatus, SpaceLevel,
    StatusResponse, TieringStatus,
};

const WIDTH: u16 = 80;

#[derive(Clone, Debug, Args)]
pub(super) struct Options {
    #[command(flatten)]
    pub(super) member: Member,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub(super) output: Format,
}

impl AsMut<Member> for Options {
    fn as_mut(&mut self) -> &mut Member {
        &mut self.member
    }
}

impl Options {
    /// Runs a command with a client, and adds advice to its error.
    pub(super) async fn with_client(
        &self,
        command: impl AsyncFnOnce(&Client, Format) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        command(&self.member.client()?, self.output).await.map_err(|error| self.member.explain(error))
    }
}

/// The word for a value of one of the API's enums.
pub(super) fn enum_word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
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
    if bar.is_hidden() {
        tokio::spawn(print_progress_lines(bar.downgrade()));
    }
    Ok(bar)
}

/// Shows the progress of long work where standard error is no terminal, as in a Job.
async fn print_progress_lines(bar: indicatif::WeakProgressBar) {
    loop {
        tokio::time::sleep(Duration::from_secs(30)).await;
        let Some(bar) = bar.upgrade().filter(|bar| !bar.is_finished()) else { return };
        let (message, done) = (bar.message(), HumanBytes(bar.position()));
        match bar.length() {
            Some(0) => {}
            Some(total) => {
                super::failure::print_stderr(format_args!("{message}: {done} of {}", HumanBytes(total)))
            }
            None => super::failure::print_stderr(format_args!("{message}: {done}")),
        }
    }
}

fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

pub(super) async fn fetch_status(options: &Options) -> anyhow::Result<StatusResponse> {
    let status = synod_client::wire::status(&options.member.client()?).await;
    status.map_err(|error| options.member.explain(error))
}

pub(super) async fn status(options: Options) -> anyhow::Result<()> {
    let status = fetch_status(&options).await?;
    if options.output == Format::Json {
        return print_response(&status);
    }
    let mut table = table(presets::NOTHING);
    let mut row = |name: &str, value: String| {
        table.add_row(vec![name.to_owned(), value]);
    };
    row("Member", format!("{} ({})", MemberId(status.member), status.name));
    let ready = if status.ready { "ready".to_owned() } else { format!("not ready: {}", status.reason) };
    row("State", format!("{}, {ready}", enum_word(status.state())));
    if status.demoted {
        row("Writes", "rejected: the log is demoted; see `synod admin demotion status`".to_owned());
    }
    if !status.damage.is_empty() {
        row("Damage", status.damage.clone());
    }
    row("Role", enum_word(status.role()));
    let leader = match status.leader {
        Some(id) => format!("{} ({})", MemberId(id), name_of(&status, id)),
        None => "none known".to_owned(),
    };
    row("Leader", leader);
    replication_rows(&status, &mut row);
    row("Fencing epoch", status.fencing_epoch.to_string());
    row(
        "Cluster",
        uuid::Uuid::from_slice(&status.cluster_id).map_or_else(|_| "none".to_owned(), |id| id.to_string()),
    );
    if let Some(configuration) = &status.configuration {
        let pending = if status.configuration_in_force { "" } else { ", not in force yet" };
        let voters = configuration.members.iter().filter(|member| member.voter).count();
        let learners = configuration.members.len() - voters;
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
        let space_level = match disk.space_level() {
            SpaceLevel::Low => ", low: make the volume larger or lower the retention",
            SpaceLevel::Full => ", full: appends are rejected",
            SpaceLevel::Spent => ", full: half of the reserve is used up",
            _ => "",
        };
        let stalled = if disk.stalled { "; stalled: writes do not complete" } else { "" };
        row("Disk", format!("{} MiB free{space_level}{stalled}", disk.free_bytes >> 20));
    }
    if let Some(history) = &status.history {
        history_rows(history, &mut row);
    }
    row("Starts", status.incarnation.to_string());
    row("Version", status.version);
    print(&table)
}

/// Adds a row for each peer, after those that say why this member cannot serve.
fn replication_rows(status: &StatusResponse, row: &mut impl FnMut(&str, String)) {
    if let Some(leader) = status.unreachable_leader {
        row("Link", format!("{} cannot reach the leader {}", status.name, name_of(status, leader)));
    }
    if status.behind {
        row("Behind", "this member rejects writes until it has caught up".to_owned());
    }
    for member in sorted_members(status.configuration.as_ref()) {
        if member.member != status.member {
            let peer = find_peer(status, member.member).cloned().unwrap_or_default();
            row("Peer", format!("{}: {}", member.name, describe_peer(&peer)));
        }
    }
}

/// The members by name, with shop-2 before shop-10.
fn sorted_members(configuration: Option<&Configuration>) -> Vec<&ConfiguredMember> {
    let mut members =
        Vec::from_iter(configuration.into_iter().flat_map(|configuration| &configuration.members));
    members.sort_by_key(|&member| (member.name.len(), &member.name));
    members
}

pub(super) fn name_of(status: &StatusResponse, id: u64) -> String {
    let found = sorted_members(status.configuration.as_ref()).into_iter().find(|member| member.member == id);
    found.map_or_else(|| MemberId(id).to_string(), |member| member.name.clone())
}

fn find_peer(status: &StatusResponse, id: u64) -> Option<&PeerStatus> {
    status.peers.iter().find(|peer| peer.member == id)
}

fn describe_peer(peer: &PeerStatus) -> String {
    let [round_trip, lag] = [peer.round_trip, peer.lag].map(|span| synod_proto::span(&span?));
    let mut parts = vec![match (peer.connected, round_trip) {
        (false, _) => "not connected".to_owned(),
        (true, None) => "connected".to_owned(),
        (true, Some(time)) => format!("round trip {:.1} ms", time.as_secs_f64() * 1e3),
    }];
    parts.extend(lag.map(|lag| format!("lag {:.1} s", lag.as_secs_f64())));
    parts.extend(peer.lag_entries.map(|entries| match entries {
        1 => "1 entry behind".to_owned(),
        _ => format!("{entries} entries behind"),
    }));
    if peer.gave_up_leadership {
        parts.push("gave up leadership".to_owned());
    }
    parts.join(", ")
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
    if history.streams_exceed_retention {
        row(
            "Retention",
            "streams without a rule exceed the default retention: give their categories a rule".to_owned(),
        );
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
    let status = fetch_status(&options).await?;
    if options.output == Format::Json {
        return print_response(&status);
    }
    let members = sorted_members(status.configuration.as_ref());
    if members.is_empty() {
        return print_line("This member belongs to no cluster yet.");
    }
    let mut table = table(presets::NOTHING);
    // No cell is split, so that ids can be copied.
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["NAME", "MEMBER", "ROLE", "CONNECTED", "CAUGHT UP", "STARTS", "ON DISK"]);
    table.add_rows(members.into_iter().map(|member| member_row(&status, member)));
    print(&table)
}

fn member_row(status: &StatusResponse, member: &ConfiguredMember) -> [String; 7] {
    let role = match (status.leader == Some(member.member), member.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let (connected, starts, progress) = match find_peer(status, member.member) {
        _ if member.member == status.member => {
            ("this one", status.incarnation, Some((status.ready, status.durable_through)))
        }
        Some(peer) => {
            // Only the leader knows the progress of its peers.
            let progress =
                (status.leader == Some(status.member)).then_some((peer.caught_up, peer.durable_through));
            (yes_or_no(peer.connected), peer.incarnation, progress)
        }
        None => ("no", 0, None),
    };
    let (caught_up, on_disk) = progress.unzip();
    [
        member.name.clone(),
        MemberId(member.member).to_string(),
        role.to_owned(),
        connected.to_owned(),
        caught_up.map_or("-", yes_or_no).to_owned(),
        starts.to_string(),
        on_disk.map_or_else(|| "-".to_owned(), |slot| slot.to_string()),
    ]
}

pub(super) async fn history(options: Options) -> anyhow::Result<()> {
    let history = synod_client::wire::history(&options.member.client()?).await;
    let history = history.map_err(|error| options.member.explain(error))?;
    if options.output == Format::Json {
        return print_response(&history);
    }
    if history.configurations.is_empty() {
        return print_line("This member belongs to no cluster yet.");
    }
    let mut configurations = table(presets::NOTHING);
    configurations.set_header(vec!["VERSION", "SLOT", "IN FORCE FROM", "MEMBERS"]);
    for configuration in &history.configurations {
        let members = sorted_members(Some(configuration))
            .into_iter()
            .map(|member| format!("{}{}", member.name, if member.voter { "" } else { " (learner)" }));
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
        let ballot = leadership.ballot.unwrap_or_default();
        let ballot = format!("{}.{}", ballot.round, MemberId(ballot.member));
        leaders.add_row(vec![leadership.fencing_epoch.to_string(), ballot]);
    }
    print(&leaders)
}

pub(super) fn pluralize(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status of n1 in a cluster of three.
    fn status_with(peers: Vec<PeerStatus>) -> StatusResponse {
        let members =
            (0..3).map(|member| ConfiguredMember { member, name: format!("n{member}"), voter: true });
        let configuration = Some(Configuration { members: members.collect(), ..Configuration::default() });
        StatusResponse { member: 1, name: "n1".into(), configuration, peers, ..StatusResponse::default() }
    }

    fn rows(response: &StatusResponse) -> Vec<String> {
        let mut rows = Vec::new();
        replication_rows(response, &mut |name, value| rows.push(format!("{name} {value}")));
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
    }
}
