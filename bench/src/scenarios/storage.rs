//! What storage writes and keeps when the data are ten times `shared_buffers`. Each peer runs alone, Redoubt with its archive.

use super::{Run, SELECT_ONLY, Scenario, Size, TPCB, pause, remove};
use crate::peer::{Peer, PeerName, output_of};
use crate::pgbench;
use crate::sustained::SCARCE_KB;
use redoubt_conformance::disk::device_written_bytes;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub const SCENARIO: Scenario =
    Scenario { name: "storage", size: Size { seconds: 120, rounds: 3, scale: 100 }, measure };

/// Ours, and the one it is compared with.
const PAIRS: [[PeerName; 2]; 2] =
    [[PeerName::Embedded, PeerName::PgSingle], [PeerName::Processes, PeerName::PgQuorum]];

fn measure(run: &mut Run<'_>) -> Result<(), String> {
    for pair in PAIRS {
        let chosen = run.peers;
        let rates = pair.into_iter().filter(|name| chosen.contains(name)).map(|name| measure_peer(run, name));
        if let [ours, theirs] = rates.collect::<Result<Vec<_>, _>>()?[..] {
            let percent = [0, 1].map(|load| 100.0 * ours[load] / theirs[load]);
            run.note(&format!("{} against {}: TPC-B and -S, %", pair[0], pair[1]), &percent);
        }
    }
    Ok(())
}

/// Returns the rates of TPC-B in its last round and of `-S`.
fn measure_peer(run: &mut Run<'_>, name: PeerName) -> Result<[f64; 2], String> {
    let Size { seconds, rounds, scale } = run.size;
    let mut settings = vec![format!("shared_buffers={}kB", SCARCE_KB * scale)];
    settings.extend(name.is_redoubt().then(|| "archive_mode=on".into()));
    let home = run.home.join(name.as_str());
    let peer = Peer::start(name, run.suite, &home, &settings)?;
    run.note(&format!("{name}: load, s"), &[pgbench::load(run.suite, &peer, scale)?]);
    if name.is_redoubt() {
        base_backups(run, &peer)?;
    }
    let writes = (1..=rounds).try_fold(0.0, |_, round| write_round(run, &peer, round))?;
    let data_mb = peer.sql(run.suite, "SELECT pg_database_size('postgres') / 1e6")?;
    run.note(&format!("{name}: data, MB"), &[data_mb.parse().map_err(|_| format!("no size: {data_mb}"))?]);
    note_sizes(run, &peer, "under load");
    run.tps(peer.port(), &[SELECT_ONLY, &format!("-T{}", seconds.div_ceil(6))])?;
    let reads = run.tps(peer.port(), &[SELECT_ONLY, &format!("-T{}", seconds.div_ceil(3))])?;
    run.note(&format!("{name}: -S, tps"), &[reads]);
    if name.is_redoubt() {
        let wait_s = (seconds * rounds).min(60);
        peer.sql(run.suite, "DROP TABLE pgbench_accounts")?;
        pause(Duration::from_secs(wait_s.into()));
        note_sizes(run, &peer, &format!("{wait_s} s after the drop"));
    }
    drop(peer);
    remove(&home).map(|()| [writes, reads])
}

/// The rows that change between the two are spread evenly over the table.
fn base_backups(run: &mut Run<'_>, peer: &Peer) -> Result<(), String> {
    let backup = |words: &str| run.redoubt(&format!("ctl backup {words} -D {}/data", peer.name));
    let create_mb = |is_incremental: bool| -> Result<f64, String> {
        backup(if is_incremental { "create" } else { "create --full" })?;
        let list: serde_json::Value =
            serde_json::from_str(&backup("list --json")?).map_err(|error| error.to_string())?;
        let newest = list["base_backups"].as_array().and_then(|bases| bases.last());
        let bytes = newest
            .filter(|base| base["incremental"] == is_incremental)
            .and_then(|base| base["bytes"].as_f64());
        Ok(bytes.ok_or_else(|| format!("the newest base backup is not of the kind asked for: {list}"))? / 1e6)
    };
    // The command joins a backup that is under way, and one that began during the load lacks most pages.
    backup("create")?;
    let first = create_mb(false)?;
    let rows = format!("ARRAY(SELECT {} * generate_series(1, 1000))", 100 * run.size.scale);
    peer.sql(run.suite, &format!("UPDATE pgbench_accounts SET abalance = 1 WHERE aid = ANY ({rows})"))?;
    let second = create_mb(true)?;
    run.note(
        &format!("{}: a base backup, and the next after 1,000 rows changed, MB", peer.name),
        &[first, second],
    );
    Ok(())
}

/// Returns the rate. What the round leaves in the kernel's cache counts as written.
fn write_round(run: &mut Run<'_>, peer: &Peer, round: u32) -> Result<f64, String> {
    let written = || {
        output_of(Command::new("sync").arg("-f").arg(&peer.home)).map(|_| device_written_bytes(&peer.home))
    };
    let log_mb = || sizes_mb(&peer.home).get("log").copied().unwrap_or(0.0);
    let (name, before, log_before) = (format!("{}: round {round}", peer.name), written()?, log_mb());
    let load = run.load(peer.port(), &[TPCB])?;
    run.note(&format!("{name}, TPC-B, tps"), &[load.tps]);
    if let Some((after, before)) = written()?.zip(before) {
        let each_kb = (after - before) as f64 / 1e3 / load.transactions as f64;
        run.note(&format!("{name}, written a transaction, kB"), &[each_kb]);
    }
    run.note(&format!("{name}, growth of the log's files, MB"), &[log_mb() - log_before]);
    Ok(load.tps)
}

fn note_sizes(run: &mut Run<'_>, peer: &Peer, when: &str) {
    let sizes = sizes_mb(&peer.home);
    run.note(&format!("{}: directory {when}, MB", peer.name), &[sizes.values().sum()]);
    let (parts, values): (Vec<_>, Vec<_>) = sizes.into_iter().unzip();
    run.note(&format!("{}: {} {when}, MB", peer.name, parts.join("; ")), &values);
}

/// The allocated space by its use. Files may go while it counts, which `du` takes for an error.
fn sizes_mb(home: &Path) -> BTreeMap<&'static str, f64> {
    const REST: &str = "pages and the rest";
    let (mut sizes, mut folders) = (BTreeMap::new(), vec![(home.to_owned(), REST)]);
    while let Some((folder, part)) = folders.pop() {
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            let Ok(file) = entry.metadata() else { continue };
            let part = match (part, entry.file_name().to_str()) {
                (REST, Some("log" | "pg_wal")) => "log",
                (REST, Some("archive")) => "archive",
                (REST, Some("file_cache")) => "file cache",
                _ => part,
            };
            *sizes.entry(part).or_default() += file.blocks() as f64 * 512.0 / 1e6;
            folders.extend(file.is_dir().then(|| (entry.path(), part)));
        }
    }
    sizes
}
