//! `redoubt status` and `ctl status`.

use crate::admin::status::diagnosis::{ClusterHealth, Diagnosis, HealthIssue};
use crate::admin::status::{Status, TopologyKind};
use crate::cli::{DirectoryArgument, backups, escaping, output};
use crate::cluster::standby::StandbyStatus;
use crate::datadir::topology::Topology;
use crate::error::{Error, Result};
use crate::instance::health::FaultTolerance;
use crate::instance::reports::{GroupStatus, NodeSegmentStatus, NodeStatus, SegmentStatus, WriterStatus};
use redoubt_archive::PgLsn;
use redoubt_page::Lsn;
use redoubt_session::cluster::Member;
use redoubt_version::PostgresVersion;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;

/// The exit code when no server is running. This code and the one defined next are the same as those of `pg_ctl
/// status`.
const EXIT_NOT_RUNNING: u8 = 3;
pub(super) const EXIT_STATUS_UNKNOWN: u8 = 4;

/// Arguments of `redoubt status`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: DirectoryArgument,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
    /// Prints only problems and warnings.
    #[arg(short, long, conflicts_with = "json")]
    silent: bool,
    /// Fails if the status is not complete within this time. Without it, each request has its own timeout.
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Accepted and ignored, as by pg_ctl status.
    #[arg(short = 'w', long = "wait", short_alias = 'W', alias = "no-wait", action = clap::ArgAction::Count)]
    _wait: u8,
}

impl Arguments {
    fn diagnose(&self) -> Result<Diagnosis> {
        let dir = self.place.directory.clone();
        let Some(seconds) = self.timeout else { return Diagnosis::diagnose(&dir) };
        let (sender, receiver) = mpsc::channel();
        let work = move || drop(sender.send(Diagnosis::diagnose(&dir)));
        std::thread::Builder::new().spawn(work).map_err(Error::ThreadSpawn)?;
        receiver
            .recv_timeout(Duration::from_secs(seconds))
            .map_err(|_| Error::Unavailable(format!("the status is not complete after {seconds} s")))?
    }

    fn print(&self, diagnosis: &Diagnosis) -> Result<()> {
        if self.silent {
            return output::print(&issue_rows(&diagnosis.troubles, &diagnosis.warnings).concat());
        }
        output::print_json_or_text(self.json, diagnosis, &diagnosis_text(diagnosis))
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let diagnosis = arguments.diagnose()?;
    arguments.print(&diagnosis)?;
    Ok(if diagnosis.running { ExitCode::SUCCESS } else { ExitCode::from(EXIT_NOT_RUNNING) })
}

/// Runs `redoubt ctl status`. It fails if an embedded server or a standby does not respond. Scripts rely on that
/// failure to wait until the server is up.
pub(super) fn run_ctl(arguments: &Arguments) -> Result<()> {
    Topology::detect(&arguments.place.directory)?;
    let diagnosis = arguments.diagnose()?;
    match (&diagnosis.status, diagnosis.troubles.first()) {
        (
            Status {
                mode: TopologyKind::Embedded | TopologyKind::Standby, writer: None, standby: None, ..
            },
            Some(trouble),
        ) => Err(Error::Unavailable(format!("{}; {}", trouble.problem, trouble.remedy))),
        _ => arguments.print(&diagnosis),
    }
}

fn diagnosis_text(
    Diagnosis { verdict, troubles, warnings, start_command, status, .. }: &Diagnosis,
) -> String {
    let headline = match verdict {
        ClusterHealth::Healthy if status.standby.is_some() => "healthy: the standby follows its archive",
        ClusterHealth::Healthy => "healthy: no trouble was found",
        ClusterHealth::Paused => "paused: the next connection starts a writer",
        ClusterHealth::Degraded => "degraded: clients are served, but the cluster needs attention",
        ClusterHealth::Unavailable => "unavailable: the cluster takes no writes",
        ClusterHealth::Stopped => "stopped",
    };
    let mut paragraphs = vec![format!("{headline}\n")];
    paragraphs.extend(issue_rows(troubles, warnings));
    if *verdict != ClusterHealth::Stopped {
        paragraphs.extend(status.standby.as_ref().map(standby_table));
        paragraphs.extend(status.local_or_remote_writer().map(|writer| format_summary(status, writer)));
        paragraphs.extend(start_command.as_ref().map(|command| format_row("started as", command)));
        paragraphs.extend(format_tables(status));
    }
    paragraphs.join("\n")
}

fn issue_rows(troubles: &[HealthIssue], warnings: &[HealthIssue]) -> Vec<String> {
    let labelled =
        troubles.iter().map(|one| ("trouble", one)).chain(warnings.iter().map(|one| ("warning", one)));
    labelled
        .map(|(label, HealthIssue { problem, remedy })| {
            format_row(label, problem) + &format_row("remedy", remedy)
        })
        .collect()
}

fn format_summary(status: &Status, writer: &WriterStatus) -> String {
    let mut out = format_row(
        "writer",
        status.writer.as_ref().map_or("not here".into(), |own| format!("pid {}", own.pid)),
    );
    let has_router = status.instances.as_ref().is_some_and(|instances| !instances.is_empty());
    let remark = if has_router { ", this instance's own; the cluster's port follows a failover" } else { "" };
    out += &format_row("port", format!("{}{remark}", writer.port));
    out += &format_row("PostgreSQL", writer.postgres_version.unwrap_or(PostgresVersion::default().major()));
    out.extend(writer.copies.map(|copies| format_row("copies", copies)));
    out.extend(
        writer
            .tolerates
            .map(|left| format_row("survives", describe_fault_tolerance(status.mode, writer.copies, left))),
    );
    out += &format_row("durable", format!("up to LSN {}", format_lsn(writer.vdl)));
    if let Some(cause) = &writer.throttled_by {
        out += &format_row(
            "throttle",
            format!("bulk writes wait for: {cause}; the backlog is {} ms", writer.backlog_ms),
        );
    }
    if writer.damaged_reads > 0 {
        out += &format_row(
            "damage",
            format!("found in {} of this writer's reads; check the nodes' disks", writer.damaged_reads),
        );
    }
    out.extend(
        writer
            .origin_lsn
            .map(|at| format_row("origin", format!("at LSN {}; not detached yet", format_lsn(at)))),
    );
    out += &match &writer.archiver {
        None => format_row("archive", "off: there are no backups without archive_mode = on"),
        // The last successful restore test may have been of a former archive location.
        Some(archiver) if archiver.error.is_some() => format_row("archive", "failing"),
        Some(archiver) => {
            format_row(
                "archive",
                format!("up to LSN {}, {} ms behind", archiver.archived_lsn, archiver.lag_ms),
            ) + &format_row("proven", backups::describe_verified_point(archiver))
        }
    };
    let of_nodes = status.nodes.iter().flat_map(|node| &node.process).flat_map(|process| &process.io_method);
    out.extend(
        BTreeSet::from_iter(of_nodes.chain(&writer.io_method)).iter().map(|method| format_row("I/O", method)),
    );
    out
}

fn format_tables(status: &Status) -> Vec<String> {
    let mut tables = Vec::new();
    if let Some(instances) = status.instances.as_ref().filter(|instances| !instances.is_empty()) {
        let header =
            ["instance", "role", "pid", "port", "LSN", "lag", "connections", "tier", "machine", "zone"];
        tables.push(output::format_table(header, instances.iter().map(instance_row)));
    }
    if !status.nodes.is_empty() {
        let header =
            ["node", "zone", "pid", "listen", "from writer", "from peers", "log writes", "log in use"];
        tables.push(output::format_table(header, status.nodes.iter().map(node_row)));
    }
    let Some(writer) = status.local_or_remote_writer() else { return tables };
    let [vdl, vcl, next, read_floor] =
        [writer.vdl, writer.vcl, writer.next_lsn, writer.read_floor].map(format_lsn);
    let numbering = if status.mode == TopologyKind::Embedded {
        "its nodes run inside the writer, and are numbered from 0\n"
    } else {
        ""
    };
    tables.push(format!(
        "volume: epoch {}, VDL {vdl}, VCL {vcl}, next LSN {next}, read floor {read_floor}\n{numbering}",
        writer.volume_epoch
    ));
    let held = status.nodes.iter().flat_map(|node| &node.process).flat_map(|process| &process.segments);
    let taking: Vec<_> = held.filter(|held| held.images.is_some()).collect();
    for group @ GroupStatus { pg, pgcl, tail, membership_epoch, .. } in &writer.groups {
        let rows = group.segments.iter().map(|segment| segment_row(group, segment, &taking));
        let table = output::format_table(["node", "zone", "segment", "complete to LSN", "state"], rows);
        let (pgcl, tail) = (format_lsn(*pgcl), format_lsn(*tail));
        tables.push(format!(
            "group {pg}: PGCL {pgcl}, tail {tail}, membership epoch {membership_epoch}\n{table}"
        ));
    }
    tables
}

fn describe_fault_tolerance(
    mode: TopologyKind,
    copies: Option<usize>,
    FaultTolerance { writes, data }: FaultTolerance,
) -> String {
    match mode {
        _ if data < 0 => {
            "nothing: too few nodes answer with all their data to confirm that it is intact".into()
        }
        _ if writes < 0 => "no further failure, and commits wait for nodes".into(),
        _ if copies == Some(1) => "a crash, but no damage to its one copy".into(),
        TopologyKind::Embedded => "damage to copies, but not the loss of their one disk".into(),
        _ => format!("further node failures: {writes} without blocking commits, {data} without data loss"),
    }
}

fn instance_row(member @ Member { role, pid, port, lag_us, connections, .. }: &Member) -> [String; 10] {
    let (role, lag) = (format!("{role:?}").to_lowercase(), format!("{:.1} ms", *lag_us as f64 / 1e3));
    [
        member.name(),
        role,
        pid.to_string(),
        port.to_string(),
        format_lsn(member.lsn),
        lag,
        connections.to_string(),
        member.promotion_tier().to_string(),
        member.address.map_or("-".into(), |address| address.to_string()),
        member.zone.unwrap_or('-').to_string(),
    ]
}

/// Formats a segment's table row, including its role in a membership change of its group, and its progress in receiving
/// page images from a peer.
fn segment_row(group: &GroupStatus, status: &SegmentStatus, taking: &[&NodeSegmentStatus]) -> [String; 5] {
    let SegmentStatus { node, zone, segment, scl, .. } = *status;
    let mut state =
        if status.ready { "ready" } else { status.failed.as_deref().unwrap_or("not connected") }.to_owned();
    state += if status.filling { ", being filled" } else { "" };
    state += if status.damaged { ", damaged" } else { "" };
    match &group.change {
        Some(change) if change.joining == segment => {
            state +=
                &format!(", joining ({}): counts from LSN {}", change.step, format_lsn(change.join_point));
        }
        Some(change) if change.leaving == segment => state += ", leaving",
        _ => {}
    }
    for images in taking.iter().filter(|held| held.segment == segment).flat_map(|held| &held.images) {
        let page = images.next_page.map_or("the last".into(), |page| page.to_string());
        state += &format!(", images from segment {} up to page {page}", images.source);
    }
    [node.to_string(), zone.unwrap_or('-').into(), segment.to_string(), format_lsn(scl), state]
}

fn node_row(NodeStatus { node, zone, process, .. }: &NodeStatus) -> [String; 8] {
    let (node, zone) = (node.to_string(), zone.to_string());
    let Some(said) = process else {
        return [&node, &zone, "-", "not running", "", "", "", ""].map(String::from);
    };
    let log_bytes =
        said.chunks_in_use.saturating_mul(redoubt_node::ShardOptions::default().chunk_bytes as u64);
    let [from_writer, from_peers, log] =
        [said.writer_record_bytes, said.peer_record_bytes, log_bytes].map(output::format_size);
    [
        node,
        zone,
        said.pid.to_string(),
        said.listen.clone(),
        from_writer,
        from_peers,
        said.log_writes.to_string(),
        log,
    ]
}

fn standby_table(said: &StandbyStatus) -> String {
    let lines = [
        ("standby", Some(format!("pid {}", said.pid))),
        ("port", Some(said.port.to_string())),
        ("follows", Some(said.archive.clone())),
        ("received", Some(said.received_lsn.clone())),
        ("replayed", Some(said.replayed.lsn.clone())),
        ("last commit", said.replayed.last_commit.clone()),
        ("complete at", said.complete_at.clone()),
        ("lag ms", Some(said.lag_ms.to_string())),
    ];
    lines.into_iter().filter_map(|(label, value)| Some(format_row(label, value?))).collect()
}

fn format_row(label: &str, value: impl std::fmt::Display) -> String {
    format!("{label:<11} {}\n", escaping::escape_single_line(&value.to_string()))
}

/// Formats an LSN as `pg_lsn` does.
fn format_lsn(number: u64) -> String {
    PgLsn(Lsn::new(number)).to_string()
}
