//! `redoubt ctl status`.

use crate::admin::status::{Kind, Status};
use crate::cli::output;
use crate::cluster::standby::StandbyStatus;
use crate::error::Result;
use crate::instance::health::Tolerance;
use crate::instance::reports::{GroupStatus, HeldSegment, NodeStatus, SegmentStatus, WriterStatus};
use redoubt_session::cluster::Member;
use redoubt_version::PostgresVersion;
use std::collections::BTreeSet;
use std::path::Path;

pub(super) fn run(directory: &Path, json: bool) -> Result<()> {
    let status = Status::seen_from(directory)?;
    let status = if json { status.with_members(directory)? } else { status };
    output::either(json, &status, &status.standby.as_ref().map_or_else(|| table(&status), standby_table))
}

fn table(status: &Status) -> String {
    let writer = status.writer.as_ref().or(status.remote_writer.as_ref());
    let mut out = match &status.writer {
        Some(writer) => format!("writer      {}\n", writer.pid),
        None if writer.is_some() => "writer      not here\n".into(),
        None if status.mode == Kind::Machine => "writer      not here, and does not answer\n".into(),
        None => "writer      not running\n".into(),
    };
    out.extend(writer.map(writer_table));
    out.extend(
        writer
            .filter(|writer| writer.disk_full)
            .map(|_| "disk        full: writes fail until space is freed\n"),
    );
    out.extend(writer.and_then(|writer| Some(survival_row(status.mode, writer.copies, writer.tolerates?))));
    let of_nodes = status.nodes.iter().flat_map(|node| &node.process).flat_map(|process| &process.io_method);
    let io_methods: BTreeSet<_> =
        of_nodes.chain(writer.and_then(|writer| writer.io_method.as_ref())).collect();
    out.extend(io_methods.iter().map(|method| format!("I/O         {method}\n")));
    let proofs = writer.iter().flat_map(|writer| &writer.archiver).flat_map(super::backups::proof_rows);
    out.extend(proofs.map(|(label, value)| format!("{label:<11} {value}\n")));
    if let Some(instances) = status.instances.as_ref().filter(|instances| !instances.is_empty()) {
        out += "\ninstance     role          pid   port          LSN   lag ms  connections\n";
        out.extend(instances.iter().map(instance_row));
    }
    let held = status.nodes.iter().flat_map(|node| &node.process).flat_map(|process| &process.segments);
    let taking: Vec<_> = held.filter(|held| held.images.is_some()).collect();
    for group in writer.iter().flat_map(|writer| &writer.groups) {
        let GroupStatus { pg, pgcl, tail, membership_epoch, .. } = group;
        out += &format!("\ngroup {pg}: PGCL {pgcl}, tail {tail}, membership epoch {membership_epoch}\n");
        out += "  node  zone  segment          SCL  state\n";
        out.extend(group.segments.iter().map(|segment| segment_row(group, segment, &taking)));
    }
    if !status.nodes.is_empty() {
        out += "\nnode  zone      pid  listen                 from writer   from peers  log writes  chunks\n";
        out.extend(status.nodes.iter().map(node_row));
    }
    out
}

fn survival_row(mode: Kind, copies: Option<usize>, Tolerance { writes, data }: Tolerance) -> String {
    let text = match mode {
        _ if data < 0 => "nothing: too few nodes answer to vouch for the data".into(),
        _ if writes < 0 => "no further failure, and commits wait for nodes".into(),
        _ if copies == Some(1) => "a crash, but no damage to its one copy".into(),
        Kind::Embedded => "damage to copies, but not the loss of their one disk".into(),
        _ => format!("further node failures: {writes} with commits going on, {data} without loss"),
    };
    format!("survives    {text}\n")
}

fn writer_table(writer: &WriterStatus) -> String {
    let lines = [
        ("port", writer.port.into()),
        ("PostgreSQL", writer.postgres_version.unwrap_or(PostgresVersion::default().major()).into()),
        ("copies", writer.copies.unwrap_or_default() as u64),
        ("epoch", writer.volume_epoch),
        ("VDL", writer.vdl),
        ("VCL", writer.vcl),
        ("next LSN", writer.next_lsn),
        ("read floor", writer.read_floor),
    ];
    lines.map(|(label, value)| format!("{label:<11} {value}\n")).concat()
}

fn instance_row(Member { id, role, pid, port, lsn, lag_us, connections, .. }: &Member) -> String {
    let (role, lag_ms) = (format!("{role:?}").to_lowercase(), *lag_us as f64 / 1e3);
    format!("instance-{id:<3} {role:<8} {pid:>8} {port:>6} {lsn:>12} {lag_ms:>8.1} {connections:>12}\n")
}

/// With the segment's part in a change of its group's membership, and how far it is with the images that a peer gives it.
fn segment_row(group: &GroupStatus, status: &SegmentStatus, taking: &[&HeldSegment]) -> String {
    let SegmentStatus { node, zone, segment, scl, .. } = *status;
    let state = if status.ready { "ready" } else { status.failed.as_deref().unwrap_or("not connected") };
    let mut out = format!("  {node:>4}  {:>4}  {segment:>7}  {scl:>11}  {state}", zone.unwrap_or('-'));
    match &group.change {
        Some(change) if change.joining == segment => {
            out +=
                &format!(", joining ({}): counts from SCL {}, is at {scl}", change.step, change.join_point);
        }
        Some(change) if change.leaving == segment => out += ", leaving",
        _ => {}
    }
    for images in taking.iter().filter(|held| held.segment == segment).flat_map(|held| &held.images) {
        let page = images.next_page.map_or("the last".into(), |page| page.to_string());
        out += &format!(", images from segment {} up to page {page}", images.source);
    }
    out + "\n"
}

fn node_row(NodeStatus { node, zone, process, .. }: &NodeStatus) -> String {
    let Some(said) = process else { return format!("{node:>4}  {zone:>4}  not running\n") };
    format!(
        "{node:>4}  {zone:>4}  {:>7}  {:<21}  {:>11}  {:>11}  {:>10}  {:>6}\n",
        said.pid,
        said.listen,
        said.writer_record_bytes,
        said.peer_record_bytes,
        said.log_writes,
        said.chunks_in_use
    )
}

fn standby_table(said: &StandbyStatus) -> String {
    let lines = [
        ("standby", Some(said.pid.to_string())),
        ("port", Some(said.port.to_string())),
        ("follows", Some(said.archive.clone())),
        ("failing", said.error.clone()),
        ("received", Some(said.received_lsn.clone())),
        ("replayed", Some(said.replayed.lsn.clone())),
        ("last commit", said.replayed.last_commit.clone()),
        ("complete at", said.complete_at.clone()),
        ("lag ms", Some(said.lag_ms.to_string())),
    ];
    lines.into_iter().filter_map(|(label, value)| Some(format!("{label:<12} {}\n", value?))).collect()
}
