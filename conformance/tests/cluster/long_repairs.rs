//! Tests absences and repairs that last five times as long as the log, on a volume twenty times its size, while a client
//! writes. `REDOUBT_REPAIR_PERCENT` scales the volume and the durations. The test needs root and `nft`.

use crate::network::{command_output, run_ip_command};
use crate::{Client, Cluster, wait};
use redoubt_conformance::members::{self, cluster_status, is_caught_up};
use serde_json::Value;
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The smallest log that a node accepts.
const LOG_BYTES: u64 = 128 << 20;
const LOGS_PER_VOLUME: u64 = 20;
const LOGS_PER_FAULT: u64 = 5;
/// The table `seed` has this many slices, which do not compress. Each commit writes one.
const SLICE_COUNT: u64 = 16;
const SLICE_BYTES: u64 = 256 << 10;
const CREATE_TABLES_SQL: &str =
    "CREATE TABLE seed AS SELECT r % 16 slice, string_agg(uuid_send(gen_random_uuid()), '') v
        FROM generate_series(1, 16 * 146) r, generate_series(1, 112) GROUP BY r;
    CREATE TABLE big (v bytea); CREATE TABLE hot (v bytea); CREATE TABLE commits AS SELECT 0::bigint n";
const DIGEST_QUERY: &str = "SELECT count(*), sum(get_byte(v, 7)) FROM big";
/// The test fails if neither a commit nor a repair makes progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// The writing client's counters.
#[derive(Default)]
struct Load {
    commit_count: AtomicU64,
    longest_gap_ms: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    fn run(&self, mut writer: Client) {
        let mut last_commit = Instant::now();
        while !self.is_stopped.load(Relaxed) {
            let slice = self.commit_count.load(Relaxed) % SLICE_COUNT;
            let truncate = if slice.is_multiple_of(4) { "TRUNCATE hot;" } else { "" };
            writer.run(&format!(
                "{truncate} INSERT INTO hot SELECT v FROM seed WHERE slice = {slice}; UPDATE commits SET n = n + 1"
            ));
            self.commit_count.fetch_add(1, Relaxed);
            self.longest_gap_ms.fetch_max(last_commit.elapsed().as_millis() as u64, Relaxed);
            last_commit = Instant::now();
        }
    }

    fn written_bytes(&self) -> u64 {
        self.commit_count.load(Relaxed) * SLICE_BYTES
    }
}

/// A cluster under load, whose nodes are slow to send to each other.
struct SlowCluster<'a> {
    cluster: &'a Cluster,
    load: &'a Load,
    /// How much the client writes during each fault.
    fault_bytes: u64,
    page_count: u64,
}

impl Drop for SlowCluster<'_> {
    fn drop(&mut self) {
        self.load.is_stopped.store(true, Relaxed);
        // A failed test must not wait for a commit that never ends.
        if std::thread::panicking() {
            let _ended = Command::new("kill").arg(self.cluster.server.pid().to_string()).status();
        }
    }
}

fn node_status(status: &Value, node: u64) -> &Value {
    &status["nodes"][node as usize - 1]
}

/// Moves this thread, and so every process that it starts, into a network namespace of its own.
fn enter_network_namespace() -> Result<(), String> {
    command_output(Command::new("nft").arg("--version"))?;
    let name = format!("redoubt-{}-repairs", std::process::id());
    run_ip_command(&format!("netns add {name}"))?;
    let namespace = std::fs::File::open(format!("/run/netns/{name}"));
    run_ip_command(&format!("netns delete {name}"))?;
    let namespace = namespace.map_err(|error| error.to_string())?;
    rustix::thread::move_into_link_name_space(namespace.as_fd(), None).map_err(|error| error.to_string())?;
    run_ip_command("link set lo up").map(drop)
}

/// Limits the bytes that all nodes together send to each other.
fn limit_peers(status: &Value, bytes_per_second: u64) {
    let addresses = (1..=6).filter_map(|node| node_status(status, node)["listen"].as_str());
    let ports = Vec::from_iter(addresses.filter_map(|address| address.rsplit(':').next())).join(", ");
    let rules = format!(
        "flush ruleset; table ip slow {{ chain input {{ type filter hook input priority 0; \
         udp sport {{ {ports} }} udp dport {{ {ports} }} limit rate over {bytes_per_second} bytes/second drop; }}; }}"
    );
    command_output(Command::new("nft").arg(rules)).expect("the limit is set");
}

impl SlowCluster<'_> {
    /// Polls the status until `is_done`. Meanwhile it keeps the nodes' bandwidth at which copying the volume lasts as long as
    /// a fault.
    fn run_until(&self, what: &str, mut is_done: impl FnMut(&Value) -> bool) {
        let began = Instant::now();
        let first_bytes = self.load.written_bytes();
        let mut last_progress = (first_bytes, began);
        loop {
            let status = cluster_status(&self.cluster.server.dir);
            if is_done(&status) {
                return;
            }
            let written_bytes = self.load.written_bytes();
            if written_bytes > last_progress.0 {
                last_progress = (written_bytes, Instant::now());
                let rate = (written_bytes - first_bytes) * 1000 / began.elapsed().as_millis().max(1) as u64;
                limit_peers(&status, rate.max(SLICE_BYTES) * LOGS_PER_VOLUME / LOGS_PER_FAULT);
            }
            assert!(last_progress.1.elapsed() < STALL_TIMEOUT, "commits stop before {what}: {status:#}");
            let is_overdue =
                written_bytes - first_bytes > 10 * self.fault_bytes && began.elapsed() > STALL_TIMEOUT;
            assert!(!is_overdue, "{what} does not come about: {status:#}");
            std::thread::park_timeout(Duration::from_millis(500));
        }
    }

    fn write_for_a_fault(&self) {
        let end_bytes = self.load.written_bytes() + self.fault_bytes;
        self.run_until("the end of the fault", |_| self.load.written_bytes() >= end_bytes);
    }

    fn received_pages(&self, node: u64) -> u64 {
        let status = cluster_status(&self.cluster.server.dir);
        node_status(&status, node)["peer_images"].as_u64().unwrap_or(0)
    }

    /// Waits until every node has what is durable now, and every log is within its size.
    fn wait_for_repairs(&self) {
        let tail = |status: &Value| {
            members::protection_groups(status).first().and_then(|group| group["tail"].as_u64())
        };
        let mut durable = None;
        self.run_until("the end of the repair", |status| {
            durable = durable.or(tail(status));
            let is_repaired = |node| {
                let node = node_status(status, node);
                node["segments"][0]["scl"].as_u64() >= durable && node["chunks_set_aside"] == 0
            };
            durable.is_some() && status["writer"]["copies_missing"] == 0 && (1..=6).all(is_repaired)
        });
    }

    fn report(&self, fault: &str, received: u64) {
        let gap_ms = self.load.longest_gap_ms.swap(0, Relaxed);
        let pages = self.page_count;
        eprintln!(
            "{fault}: the longest gap between commits was {gap_ms} ms; {received} pages of {pages} were sent"
        );
        assert!(5 * received <= 6 * pages, "{fault}");
    }

    fn keep_nodes_away(&self, fault: &str, nodes: &[u64]) {
        let total = |nodes: &[u64]| nodes.iter().map(|node| self.received_pages(*node)).sum::<u64>();
        let others = Vec::from_iter((1..=6).filter(|node| !nodes.contains(node)));
        let before = total(nodes);
        let others_before = total(&others);
        let paused = Vec::from_iter(nodes.iter().map(|node| self.cluster.pause(&format!("node-{node}"))));
        self.write_for_a_fault();
        drop(paused);
        self.wait_for_repairs();
        self.report(
            fault,
            total(nodes).saturating_sub(before) + total(&others).saturating_sub(others_before),
        );
    }

    fn empty_node(&self, node: u64, donor: u64) {
        let name = format!("node-{node}");
        let first_bytes = self.load.written_bytes();
        let paused = self.cluster.pause(&name);
        std::fs::remove_dir_all(self.cluster.server.dir.join(&name)).expect("removed");
        command_output(Command::new("kill").args(["-KILL", &paused.0])).expect("killed");
        let mut received = 0;
        for (thirds, killed) in [(1, donor), (2, node)] {
            self.run_until("the progress of the refill", |status| {
                received = node_status(status, node)["peer_images"].as_u64().unwrap_or(0);
                3 * received >= thirds * self.page_count
            });
            self.cluster.kill(&format!("node-{killed}"));
        }
        self.wait_for_repairs();
        let written_bytes = self.load.written_bytes() - first_bytes;
        eprintln!("the refill lasted for {:.1} logs", written_bytes as f64 / LOG_BYTES as f64);
        assert!(2 * written_bytes >= self.fault_bytes, "the refill is too quick to test anything");
        self.report("an emptied node", received + self.received_pages(node));
    }

    fn pause_reader(&self) {
        let _reader = self.cluster.connect_instance(2).with_setup_sql("SELECT pg_wal_replay_pause()");
        self.write_for_a_fault();
        self.wait_for_repairs();
        self.report("a paused reader", 0);
    }
}

#[test]
fn commits_continue_and_repairs_end_however_long_they_take() {
    if let Err(error) = enter_network_namespace() {
        return eprintln!("SKIPPED: long repairs, which need root and nft: {error}");
    }
    let percent = std::env::var("REDOUBT_REPAIR_PERCENT").map_or(100, |text| text.parse().expect("a number"));
    let settings = [
        "redoubt.log_size=128MB",
        "redoubt.log_lazy_size=16MB",
        "redoubt.shards=1",
        "shared_buffers=64MB",
        "redoubt.file_cache_size=0",
        "redoubt.prewarm=off",
        "max_standby_streaming_delay=-1",
    ];
    let cluster = Cluster::start(1, &settings);
    let mut writer = cluster.connect_writer().with_setup_sql(CREATE_TABLES_SQL);
    for _ in 0..LOGS_PER_VOLUME * LOG_BYTES * percent / 100 / (SLICE_COUNT * SLICE_BYTES) {
        writer.run("INSERT INTO big SELECT v FROM seed");
    }
    writer.run("VACUUM FREEZE big");
    let digest = writer.run(DIGEST_QUERY);
    let page_count = writer.run("SELECT sum(pg_database_size(oid))::bigint / 8192 FROM pg_database");
    let load = Load::default();
    std::thread::scope(|scope| {
        scope.spawn(|| load.run(writer));
        let slow = SlowCluster {
            cluster: &cluster,
            load: &load,
            fault_bytes: LOGS_PER_FAULT * LOG_BYTES * percent / 100,
            page_count: page_count.parse().expect("a number"),
        };
        slow.keep_nodes_away("one node away", &[5]);
        slow.keep_nodes_away("a zone away", &[1, 2]);
        slow.empty_node(3, 1);
        slow.pause_reader();
    });
    wait("all nodes catch up", || {
        (1..=6).all(|node| is_caught_up(&cluster_status(&cluster.server.dir), node))
    });
    // Only the refilled node can serve pages now.
    let _paused = ["node-1", "node-5"].map(|node| cluster.pause(node));
    let mut writer = cluster.connect_writer();
    writer.assert_result("SELECT n FROM commits", &load.commit_count.load(Relaxed).to_string());
    writer.assert_result(DIGEST_QUERY, &digest);
}
