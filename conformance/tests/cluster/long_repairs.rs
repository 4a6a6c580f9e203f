//! Tests absences and repairs that last five times as long as the log, on a volume twenty times its size, while a client
//! writes. `REDOUBT_REPAIR_PERCENT` scales the volume and the durations. The test needs root and `nft`.

use crate::network::{command_output, run_ip_command};
use crate::{Client, Cluster, wait};
use redoubt_conformance::members::{self, cluster_status, is_caught_up};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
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
/// Every fifth row of `seed` is short, so that each page of `big` has one that can be updated in place.
const SEED_ROWS: u64 = 2920;
const CREATE_TABLES_SQL: &str =
    "CREATE TABLE seed AS SELECT r, r % 16 slice, string_agg(uuid_send(gen_random_uuid()), '') FILTER (WHERE r % 5 > 0) v
        FROM generate_series(1, 2920) r, generate_series(1, 112) GROUP BY r ORDER BY r;
    CREATE TABLE big (id bigint, n int, v bytea) WITH (autovacuum_enabled = off); CREATE INDEX ON big (id) WHERE v IS NULL;
    CREATE TABLE hot (v bytea); CREATE TABLE commits AS SELECT 0::bigint n";
/// Each commit changes this many pages of `big`, which makes two fifths of them during a fault.
const UPDATES_PER_COMMIT: u64 = 64;
/// A prime that scatters the updates.
const UPDATE_STRIDE: u64 = 1_000_003;
const DIGEST_QUERY: &str = "SELECT count(*), sum(get_byte(v, 7)) FROM big";
/// The test fails if neither a commit nor a repair makes progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
/// The longest time for which a limit on bandwidth stays unchanged. Each new limit lets a second's worth of bytes through.
const LIMIT_INTERVAL: Duration = Duration::from_secs(20);

/// The writing client's counters.
#[derive(Default)]
struct Load {
    commit_count: AtomicU64,
    longest_gap_ms: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    fn run(&self, mut writer: Client, short_row_count: u64) {
        let mut last_commit = Instant::now();
        while !self.is_stopped.load(Relaxed) {
            let commit = self.commit_count.load(Relaxed);
            let slice = commit % SLICE_COUNT;
            let truncate = if slice == 0 { "TRUNCATE hot;" } else { "" };
            let updates = commit * UPDATES_PER_COMMIT..(commit + 1) * UPDATES_PER_COMMIT;
            let ids =
                Vec::from_iter(updates.map(|n| (5 + 5 * (n * UPDATE_STRIDE % short_row_count)).to_string()));
            writer.run(&format!(
                "{truncate} INSERT INTO hot SELECT v FROM seed WHERE slice = {slice}; UPDATE commits SET n = n + 1;
                UPDATE big SET n = n + 1 WHERE v IS NULL AND id IN ({})",
                ids.join(", ")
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
    /// Every port that a node has had. A node takes a new one at each start.
    node_ports: RefCell<BTreeSet<String>>,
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

impl SlowCluster<'_> {
    /// Drops the packets between nodes that meet a condition of `nft`.
    fn drop_between_peers(&self, condition: &str) {
        let ports = Vec::from_iter(self.node_ports.borrow().iter().cloned()).join(", ");
        let rules = format!(
            "flush ruleset; table ip slow {{ chain input {{ type filter hook input priority 0; \
             udp sport {{ {ports} }} udp dport {{ {ports} }} {condition} drop; }}; }}"
        );
        command_output(Command::new("nft").arg(rules)).expect("the rule is set");
    }

    /// Notes the ports of the running nodes, and returns whether one is new.
    fn note_ports(&self, status: &Value) -> bool {
        let mut ports = self.node_ports.borrow_mut();
        let known_count = ports.len();
        let addresses = (1..=6).filter_map(|node| node_status(status, node)["listen"].as_str());
        ports.extend(addresses.filter_map(|address| address.rsplit(':').next()).map(String::from));
        ports.len() > known_count
    }

    /// Polls the status until `is_done`. Meanwhile it keeps the nodes' bandwidth at which copying the volume lasts as long as
    /// a fault.
    fn run_until(&self, what: &str, mut is_done: impl FnMut(&Value) -> bool) {
        let began = Instant::now();
        let first_bytes = self.load.written_bytes();
        let mut last_progress = (first_bytes, began);
        let mut next_limit_at = began;
        loop {
            let status = cluster_status(&self.cluster.server.dir);
            if self.note_ports(&status) {
                next_limit_at = Instant::now();
            }
            if is_done(&status) {
                return;
            }
            let written_bytes = self.load.written_bytes();
            if written_bytes > last_progress.0 {
                last_progress = (written_bytes, Instant::now());
            }
            if written_bytes > first_bytes && Instant::now() >= next_limit_at {
                next_limit_at = Instant::now() + began.elapsed().min(LIMIT_INTERVAL);
                let rate = (written_bytes - first_bytes) * 1000 / began.elapsed().as_millis().max(1) as u64;
                let limit = rate.max(SLICE_BYTES) * LOGS_PER_VOLUME / LOGS_PER_FAULT;
                self.drop_between_peers(&format!("limit rate over {limit} bytes/second"));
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

    /// Returns how many pages each node has sent since it started, whether or not they were used.
    fn sent_pages(&self) -> [u64; 6] {
        let mut counts = [None; 6];
        wait("every node reports", || {
            let status = cluster_status(&self.cluster.server.dir);
            counts =
                std::array::from_fn(|at| node_status(&status, at as u64 + 1)["peer_images_sent"].as_u64());
            !counts.contains(&None)
        });
        counts.map(Option::unwrap_or_default)
    }

    fn total_sent_pages(&self) -> u64 {
        self.sent_pages().iter().sum()
    }

    /// Kills a node, and returns how many pages it has sent. It gets no request between the count and its death.
    fn count_and_kill(&self, node: u64) -> u64 {
        self.drop_between_peers("");
        let mut count = None;
        wait("the node has answered all requests", || {
            let now = Some(self.sent_pages()[node as usize - 1]);
            std::mem::replace(&mut count, now) == now
        });
        self.cluster.kill(&format!("node-{node}"));
        count.unwrap_or_default()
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

    fn report(&self, fault: &str, sent: u64) {
        let gap_ms = self.load.longest_gap_ms.swap(0, Relaxed);
        let pages = self.page_count;
        eprintln!(
            "{fault}: the longest gap between commits was {gap_ms} ms; {sent} pages of {pages} were sent"
        );
        assert!(5 * sent <= 6 * pages, "{fault}");
    }

    fn keep_nodes_away(&self, fault: &str, nodes: &[u64]) {
        let before = self.total_sent_pages();
        let paused = Vec::from_iter(nodes.iter().map(|node| self.cluster.pause(&format!("node-{node}"))));
        self.write_for_a_fault();
        drop(paused);
        self.wait_for_repairs();
        self.report(fault, self.total_sent_pages() - before);
    }

    fn empty_node(&self, node: u64, donor: u64) {
        let name = format!("node-{node}");
        let first_bytes = self.load.written_bytes();
        let before = self.sent_pages();
        let paused = self.cluster.pause(&name);
        std::fs::remove_dir_all(self.cluster.server.dir.join(&name)).expect("removed");
        command_output(Command::new("kill").args(["-KILL", &paused.0])).expect("killed");
        let mut sent_by_killed = before[node as usize - 1];
        for (thirds, killed) in [(1, donor), (2, node)] {
            self.run_until("the progress of the refill", |status| {
                3 * node_status(status, node)["peer_images"].as_u64().unwrap_or(0) >= thirds * self.page_count
            });
            sent_by_killed += self.count_and_kill(killed);
        }
        self.wait_for_repairs();
        let written_bytes = self.load.written_bytes() - first_bytes;
        eprintln!("the refill lasted for {:.1} logs", written_bytes as f64 / LOG_BYTES as f64);
        assert!(5 * written_bytes >= 4 * self.fault_bytes, "the refill is too quick to test anything");
        self.report("an emptied node", sent_by_killed + self.total_sent_pages() - before.iter().sum::<u64>());
    }

    fn pause_reader(&self) {
        let before = self.total_sent_pages();
        let _reader = self.cluster.connect_instance(2).with_setup_sql("SELECT pg_wal_replay_pause()");
        self.write_for_a_fault();
        self.wait_for_repairs();
        self.report("a paused reader", self.total_sent_pages() - before);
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
    let seed_count = LOGS_PER_VOLUME * LOG_BYTES * percent / 100 / (SLICE_COUNT * SLICE_BYTES);
    for copy in 0..seed_count {
        writer.run(&format!("INSERT INTO big SELECT {copy} * {SEED_ROWS} + r, 0, v FROM seed ORDER BY r"));
    }
    writer.run("INSERT INTO hot SELECT v FROM seed");
    writer.run("VACUUM (FREEZE, ANALYZE) big");
    let digest = writer.run(DIGEST_QUERY);
    let page_count = writer.run("SELECT sum(pg_database_size(oid))::bigint / 8192 FROM pg_database");
    let load = Load::default();
    std::thread::scope(|scope| {
        scope.spawn(|| load.run(writer, seed_count * SEED_ROWS / 5));
        let slow = SlowCluster {
            cluster: &cluster,
            load: &load,
            fault_bytes: LOGS_PER_FAULT * LOG_BYTES * percent / 100,
            page_count: page_count.parse().expect("a number"),
            node_ports: RefCell::default(),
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
    let commit_count = load.commit_count.load(Relaxed);
    writer.assert_result("SELECT n FROM commits", &commit_count.to_string());
    writer.assert_result("SELECT sum(n) FROM big", &(commit_count * UPDATES_PER_COMMIT).to_string());
    writer.assert_result(DIGEST_QUERY, &digest);
}
