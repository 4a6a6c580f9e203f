//! Injects every kind of fault once under load, or at random for `FAULT_MINUTES` (`make faults`). No acknowledged write
//! may be lost, and the cluster must recover fully on its own.

use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TIMEOUT, TestFileSystem, wait_until};
use redoubt_conformance::acked_writes::{
    AckedWrite, CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist,
};
use redoubt_conformance::members::{
    MemberProcess, cluster_status, is_caught_up, kill_with_sigkill, send_signal,
};
use redoubt_conformance::zones::{Network, host_address};
use redoubt_conformance::{Server, unused_port};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::{Duration, Instant};

#[rustfmt::skip]
const SETTINGS: [&str; 10] = [
    "-c", "redoubt.log_size=128MB", "-c", "redoubt.log_lazy_size=16MB", "-c", "redoubt.disk_full_notice_s=2",
    "-c", "shared_buffers=4MB", "-c", "redoubt.file_cache_size=0",
];

type InjectFault = fn(&mut Cluster, &WriteClients, [u64; 2]);

const FAULTS: [(&str, InjectFault); 11] = [
    ("two nodes are killed", Cluster::kill_nodes),
    ("two nodes pause", Cluster::pause_nodes),
    ("two nodes are cut off", Cluster::drop_node_packets_one_way),
    ("the disk is full", Cluster::fill_disk),
    ("the writer is killed", Cluster::kill_writer),
    ("the writer pauses", Cluster::pause_writer),
    ("the writer is cut off", Cluster::cut_off_writer),
    ("bytes of a node are flipped", Cluster::flip_bytes),
    ("a node's page index is damaged", Cluster::damage_index),
    ("a node's directory is deleted", Cluster::delete_node),
    ("everybody is killed", Cluster::kill_all),
];

struct Cluster {
    disk: TestFileSystem,
    server: Server,
    /// The members that the test has restarted.
    members: BTreeMap<String, MemberProcess>,
    rng_state: u64,
    is_across_zones: bool,
}

impl Cluster {
    fn random_below(&mut self, end: u64) -> u64 {
        self.rng_state =
            self.rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng_state >> 33) % end
    }

    fn restart(&mut self, member: &str) {
        let port = self.server.port.to_string();
        let role = match member.strip_prefix("node-") {
            Some(id) if self.is_across_zones => {
                format!(
                    "node --id {id} --listen {}:0 -credoubt.shards=1",
                    host_address(id.parse().expect("a number"))
                )
            }
            Some(id) => format!("start --processes --node {id}"),
            None => format!("start --processes --writer -p {port} -cunix_socket_directories="),
        };
        self.members.insert(
            member.into(),
            MemberProcess::run(&self.disk.0, &Vec::from_iter(role.split(' ').chain(SETTINGS))),
        );
    }

    /// Checks that small and large commits still succeed, and that pages can be read.
    fn check_progress(&self, clients: &WriteClients) {
        self.server
            .psql("TRUNCATE ballast; INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 6)");
        assert_eq!(self.server.psql("SELECT count(*) FROM ballast JOIN noise USING (bytes)"), "6006");
        clients.wait_for_acks(clients.acked_count() + 20, &self.server);
    }

    fn kill_nodes(&mut self, clients: &WriteClients, nodes: [u64; 2]) {
        nodes.iter().for_each(|id| kill_with_sigkill(&self.disk.0, &node_name(*id)));
        self.check_progress(clients);
        nodes.iter().for_each(|id| self.restart(&node_name(*id)));
    }

    fn pause_nodes(&mut self, clients: &WriteClients, nodes: [u64; 2]) {
        nodes.iter().for_each(|id| send_signal(&self.disk.0, &node_name(*id), "-STOP"));
        self.check_progress(clients);
        nodes.iter().for_each(|id| send_signal(&self.disk.0, &node_name(*id), "-CONT"));
    }

    /// Drops packets while `meanwhile` runs. Each entry of `ends` is a node ID with `dport`, to drop the packets to
    /// that node, or `sport`, to drop the packets from it.
    fn with_packets_dropped(&self, ends: &[(u64, &str)], meanwhile: impl FnOnce()) {
        let status = cluster_status(&self.disk.0);
        let rules = |verb| {
            for (id, end) in ends {
                let listen = status["nodes"][*id as usize - 1]["listen"].as_str().expect("it runs");
                let port = listen.rsplit(':').next().expect("a port");
                let rule = ["rule", verb, "pref", "10", "ipproto", "udp", end, port, "blackhole"];
                assert!(Command::new("ip").args(rule).status().expect("ip runs").success());
            }
        };
        rules("add");
        meanwhile();
        rules("del");
    }

    /// Drops the incoming packets of one node and the outgoing packets of another.
    fn drop_node_packets_one_way(&mut self, clients: &WriteClients, [deaf, mute]: [u64; 2]) {
        self.with_packets_dropped(&[(deaf, "dport"), (mute, "sport")], || self.check_progress(clients));
    }

    /// Returns a random outage duration, which sometimes exceeds the connections' idle timeout.
    fn random_outage_duration(&mut self) -> Duration {
        Duration::from_millis(self.random_below(6000))
    }

    fn pause_writer(&mut self, clients: &WriteClients, _: [u64; 2]) {
        send_signal(&self.disk.0, "writer", "-STOP");
        std::thread::park_timeout(self.random_outage_duration());
        send_signal(&self.disk.0, "writer", "-CONT");
        self.check_progress(clients);
    }

    /// Drops the packets that the writer sends to half of the nodes, and the packets that the other half send back.
    fn cut_off_writer(&mut self, clients: &WriteClients, _: [u64; 2]) {
        let (ends, outage) =
            ((1..=6).zip(["dport", "sport"].repeat(3)).collect::<Vec<_>>(), self.random_outage_duration());
        self.with_packets_dropped(&ends, || std::thread::park_timeout(outage));
        self.check_progress(clients);
    }

    fn fill_disk(&mut self, _: &WriteClients, _: [u64; 2]) {
        // The volume never shrinks, so this insert eventually fills the disk. Later rounds reuse the space that the
        // first one allocated.
        let _filling = self.disk.fill_leaving_free(0);
        if let Err(error) =
            self.server.try_psql("INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 150)")
        {
            assert!(error.contains("No space left on device"), "{error}");
        }
    }

    fn kill_writer(&mut self, _: &WriteClients, _: [u64; 2]) {
        kill_with_sigkill(&self.disk.0, "writer");
        self.restart("writer");
    }

    /// Corrupts bytes in a storage node's log and page images, but not in its index. Damage to the index might be found
    /// only during a later fault, when two other copies are already unavailable.
    fn flip_bytes(&mut self, clients: &WriteClients, _: [u64; 2]) {
        send_signal(&self.disk.0, "node-1", "-STOP");
        let folders = ["pages", "log"].map(|folder| self.disk.0.join("node-1/data").join(folder));
        for entry in folders.iter().flat_map(fs::read_dir).flatten().flatten() {
            let file = File::options().read(true).write(true).open(entry.path()).expect("a file");
            // The index is stored in separate extents.
            let mut extent = vec![0; 256 << 10];
            let extents = file.metadata().expect("a length").len() / extent.len() as u64;
            for _ in 0..extents.min(20) {
                let (extent_at, at) = (
                    self.random_below(extents) * extent.len() as u64,
                    self.random_below(extent.len() as u64),
                );
                file.read_exact_at(&mut extent, extent_at).expect("read");
                let is_index = |magic: &[u8]| matches!(magic, b"RdLs" | b"RdSb" | b"RdIx" | b"RdAp");
                if !extent.windows(4).any(is_index) {
                    file.write_all_at(&[!extent[at as usize]], extent_at + at).expect("flipped");
                }
            }
        }
        send_signal(&self.disk.0, "node-1", "-CONT");
        self.check_progress(clients);
    }

    fn damage_index(&mut self, clients: &WriteClients, [id, _]: [u64; 2]) {
        kill_with_sigkill(&self.disk.0, &node_name(id));
        let entries = fs::read_dir(self.disk.0.join(node_name(id)).join("data/pages")).expect("a folder");
        let paths = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
        for path in &paths {
            let file = File::options().write(true).open(path).expect("a file");
            file.write_all_at(&[0x77; 2 * 8192], 0).expect("its superblocks are overwritten");
        }
        self.restart(&node_name(id));
        self.check_progress(clients);
        wait_until("its page store is replaced", || !paths.iter().any(|path| path.exists()));
    }

    fn delete_node(&mut self, clients: &WriteClients, [id, _]: [u64; 2]) {
        kill_with_sigkill(&self.disk.0, &node_name(id));
        fs::remove_dir_all(self.disk.0.join(node_name(id))).expect("it is there");
        self.restart(&node_name(id));
        self.check_progress(clients);
    }

    fn kill_all(&mut self, _: &WriteClients, _: [u64; 2]) {
        self.restart_all();
    }

    fn restart_all(&mut self) {
        let all: Vec<_> = (1..=6).map(node_name).chain(["writer".into()]).collect();
        all.iter().for_each(|member| kill_with_sigkill(&self.disk.0, member));
        all.iter().for_each(|member| self.restart(member));
    }

    fn wait_until_healthy(&self) {
        wait_until("commits go on", || self.server.try_psql("TRUNCATE ballast").is_ok());
        let deadline = Instant::now() + TIMEOUT;
        for id in 1..=6 {
            while !is_caught_up(&cluster_status(&self.disk.0), id) {
                assert!(
                    Instant::now() < deadline,
                    "node {id} stays incomplete: {}",
                    cluster_status(&self.disk.0)
                );
            }
        }
    }
}

fn node_name(id: u64) -> String {
    format!("node-{id}")
}

#[test]
fn acknowledged_rows_survive_single_faults() {
    let Some(disk) = TestFileSystem::with_size("5G") else { return };
    run_faults(disk, false);
}

#[test]
fn acknowledged_rows_survive_with_delay_and_loss() {
    let Some(disk) = TestFileSystem::with_size("5G") else { return };
    let run = |network: &Network| {
        network.loss_percent.store(1, std::sync::atomic::Ordering::Relaxed);
        run_faults(disk, true);
        Ok(network.bytes_sent())
    };
    assert!(Network::run_in_namespace(run).expect("a network").iter().all(|bytes| *bytes > 1 << 20));
}

fn run_faults(disk: TestFileSystem, is_across_zones: bool) {
    let number = |name| std::env::var(name).map_or(0, |text| text.parse::<u64>().expect("a number"));
    let end = Instant::now() + Duration::from_mins(number("FAULT_MINUTES"));
    let arguments =
        [&["--processes", "-crestart_after_crash=off", "--segment-pages", "4096"], &SETTINGS[..]].concat();
    let server = Server::start_with(&disk.0, unused_port(), &arguments);
    server.psql(&format!("{CREATE_ACKED_TABLE_SQL}; {CREATE_INCOMPRESSIBLE_DATA_SQL}"));
    let mut cluster =
        Cluster { disk, server, members: BTreeMap::new(), rng_state: number("FAULT_SEED"), is_across_zones };
    if is_across_zones {
        cluster.restart_all();
        cluster.wait_until_healthy();
    }
    let (mut noted, kinds): (Vec<AckedWrite>, _) = (Vec::new(), FAULTS.len() as u64);
    for round in (0..).take_while(|round| *round < kinds || Instant::now() < end) {
        let (name, accident) =
            FAULTS[if round < kinds { round } else { cluster.random_below(kinds) } as usize];
        let first = cluster.random_below(6);
        let nodes = match [first + 1, (first + 1 + cluster.random_below(5)) % 6 + 1] {
            // A group's full segments are on the odd nodes or on the even ones. Losing nodes 3 and 5 would leave some
            // groups with only one full segment, on the node whose bytes are corrupted.
            [3, 5] | [5, 3] => [first + 1, 1],
            nodes => nodes,
        };
        eprintln!("round {round}: {name}, {nodes:?}; {} transactions so far", noted.len());
        let clients = WriteClients::start(&cluster.server, 2, round * 100_000);
        clients.wait_for_acks(20, &cluster.server);
        accident(&mut cluster, &clients, nodes);
        noted.extend(clients.finish());
        cluster.wait_until_healthy();
        assert_acked_writes_exist(&cluster.server, &noted, &format!("after round {round}"));
    }
    cluster.server.assert_integrity();
}
