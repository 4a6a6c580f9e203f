//! Simulates three machines with network namespaces, over IPv6. Each has an etcd, two storage nodes and an instance.
//! The test's own thread runs in a fourth namespace, which has the bridge.

mod commands;
mod copies;
mod declarative;
mod draining;
mod duplicates;
mod environment_changes;
mod joining;
mod loopback;
mod managed_branches;
mod metadata;
mod monitoring;
mod on_demand;
mod repair;
mod restores;

use crate::histories::{History, SCHEMA_SQL, failover_rounds};
use crate::network::{
    self, CLIENT_MACHINE, MACHINES, command_output, host_address, machine_address, namespace_name,
    run_ip_command,
};
use crate::{Client, wait};
use redoubt_conformance::{etcd_path, members, redoubt_binary, report_skipped, scratch_dir};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Instant;

fn query_machine(machine: usize, sql: &str) -> Result<String, String> {
    Client::connect_at(machine_address(machine, 5432), "postgres")?.try_run(sql)
}

struct MachineCluster {
    root_dir: PathBuf,
    join_token: String,
    /// The running processes, keyed by their directories.
    processes: BTreeMap<String, Child>,
}

impl MachineCluster {
    fn create() -> Result<Self, String> {
        let network =
            Self { root_dir: scratch_dir("machines"), join_token: String::new(), processes: BTreeMap::new() };
        network::create_namespaces()?;
        Ok(network)
    }

    fn spawn(&mut self, machine: usize, name: &str, program: &Path, words: &str) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.root_dir.join(format!("{name}.log")))
            .expect("a log");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespace_name(machine)]).arg(program).args(words.split_whitespace());
        command.env("REDOUBT_JOIN", &self.join_token).current_dir(&self.root_dir).stderr(log);
        self.processes.insert(name.to_owned(), command.spawn().expect("it starts"));
    }

    fn kill(&mut self, name: &str) {
        let _ended = self.processes.remove(name).map(|mut child| child.kill().and_then(|()| child.wait()));
    }

    fn start_etcd(&mut self, machine: usize) {
        let all = MACHINES
            .map(|machine| format!("etcd{machine}=http://{}", machine_address(machine, 2380)))
            .join(",");
        let [clients, peers] = [2379, 2380].map(|port| format!("http://{}", machine_address(machine, port)));
        let words = format!(
            "--name etcd{machine} --initial-cluster {all} --pre-vote --listen-client-urls {clients}
             --advertise-client-urls {clients} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
        );
        self.spawn(machine, &format!("etcd{machine}"), &etcd_path(), &words);
    }

    fn start_node(&mut self, machine: usize, id: usize, zone: char) {
        self.spawn(
            machine,
            &format!("node{id}"),
            &redoubt_binary(),
            &format!("node -D node{id} --zone {zone} -credoubt.shards=1"),
        );
        wait("a node runs", || self.root_dir.join(format!("node{id}/node-{id}/control")).exists());
    }

    fn start_instance(&mut self, machine: usize) {
        let name = format!("instance{machine}");
        let words = format!(
            "start -D {name} -clisten_addresses=* -cunix_socket_directories= -cshared_buffers=1MB -credoubt.file_cache_size=0"
        );
        self.spawn(machine, &name, &redoubt_binary(), &words);
        wait("an instance runs", || self.root_dir.join(format!("{name}/instance-{machine}/pid")).exists());
    }

    fn run_redoubt(&self, words: &str) -> Result<String, String> {
        command_output(Command::new(redoubt_binary()).args(words.split(' ')).current_dir(&self.root_dir))
    }

    /// Starts all members. The instances start first, and wait for the nodes.
    fn start_cluster(&mut self) {
        MACHINES.into_iter().for_each(|machine| self.start_etcd(machine));
        let init = format!(
            "cluster init --segment-pages 4096 --metadata etcd://{}",
            MACHINES.map(|machine| format!("[{}]", host_address(machine))).join(",")
        );
        wait("etcd serves", || self.run_redoubt(&init).map(|token| self.join_token = token).is_ok());
        assert!(self.run_redoubt(&init).is_err_and(|error| error.ends_with("holds a cluster already")));
        for machine in MACHINES {
            self.start_instance(machine);
            fs::write(
                self.root_dir.join(format!("instance{machine}/pg_hba.conf")),
                format!("host all all {}/128 trust", host_address(CLIENT_MACHINE)),
            )
            .expect("written");
            members::kill_with_sigkill(
                &self.root_dir.join(format!("instance{machine}")),
                &format!("instance-{machine}"),
            );
        }
        (1..=6)
            .zip("aabbcc".chars())
            .for_each(|(id, zone)| self.start_node(usize::div_ceil(id, 2), id, zone));
    }
}

impl Drop for MachineCluster {
    fn drop(&mut self) {
        for machine in MACHINES {
            let pids = run_ip_command(&format!("netns pids {}", namespace_name(machine))).unwrap_or_default();
            let _none = command_output(Command::new("kill").arg("-9").args(pids.lines()));
        }
        self.processes.values_mut().for_each(|child| drop(child.wait()));
        MACHINES
            .into_iter()
            .chain([CLIENT_MACHINE])
            .for_each(|machine| drop(run_ip_command(&format!("netns del {}", namespace_name(machine)))));
        for machine in MACHINES.into_iter().filter(|_| std::thread::panicking()) {
            eprintln!(
                "{}",
                fs::read_to_string(self.root_dir.join(format!("instance{machine}.log"))).unwrap_or_default()
            );
        }
    }
}

/// Waits until the cluster has a writer with at least `readers` readers, and returns the writer's machine. A writer on
/// machine number `not` does not count. The queries are sent to machine number `through`.
fn wait_for_writer(through: usize, not: usize, readers: usize) -> usize {
    let sql = format!(
        "SELECT right(aurora_db_instance_identifier(), 1) FROM pg_stat_replication WHERE state = 'streaming' HAVING count(*) >= {readers}"
    );
    let mut found = not;
    wait("a writer with its readers", || {
        found = query_machine(through, &sql).ok().and_then(|text| text.parse().ok()).unwrap_or(not);
        found != not
    });
    found
}

/// A fault's name and the function that injects it. The function receives the number of the writer's machine and that
/// of another machine.
type NamedFault = (&'static str, fn(&mut MachineCluster, &History, usize, usize));

const FAULTS: [NamedFault; 4] = [
    ("switchover", |network, _, _, other| {
        wait("a session moves", || {
            let Ok(mut client) = Client::connect_at(machine_address(other, 5432), "postgres") else {
                return false;
            };
            client.try_run("SET my.own = kept").is_ok()
                && network.run_redoubt(&format!("ctl failover -D instance{other}")).is_ok()
                && client.try_run("SHOW my.own").as_deref() == Ok("kept")
        });
    }),
    ("writer killed", |network, _, own, other| {
        members::kill_with_sigkill(
            &network.root_dir.join(format!("instance{own}")),
            &format!("instance-{own}"),
        );
        wait_for_writer(other, 0, 0);
    }),
    ("writer's machine cut off", |_, history, own, other| {
        network::set_partitioned(own, true);
        wait_for_writer(other, own, 1);
        history.wait_for_some_progress();
        network::set_partitioned(own, false);
    }),
    ("etcd down", |network, history, _, _| {
        MACHINES.into_iter().for_each(|machine| network.kill(&format!("etcd{machine}")));
        let begun = Instant::now();
        // This lasts longer than any lease.
        while begun.elapsed().as_secs() < 3 {
            history.wait_for_some_progress();
            assert_eq!(
                MACHINES.map(|machine| query_machine(machine, "SELECT pg_is_in_recovery()")),
                MACHINES.map(|_| Ok("f".into()))
            );
        }
        MACHINES.into_iter().for_each(|machine| network.start_etcd(machine));
    }),
];

/// Replaces node 1 while it is running, and node 2 after it has exited. Then checks that the volume works without
/// machine 3.
fn replace_nodes(network: &mut MachineCluster, history: &History) {
    let change = |network: &MachineCluster, words: &str| {
        network.run_redoubt(&format!("ctl node {words} -D instance2"))
    };
    wait("etcd serves", || change(network, "list").is_ok());
    assert_eq!(
        change(network, "drain 1"),
        Err("redoubt: every zone needs two active nodes; add another first".into())
    );
    assert_eq!(change(network, "remove 1"), Err("redoubt: node 1 has to be drained first".into()));
    network.start_node(1, 7, 'a');
    for words in ["add 7", "drain 1", "add 1"] {
        change(network, words).expect(words);
    }
    network.kill("node2");
    change(network, "drain 2").expect("drained");
    let table = change(network, "remove 2").expect("removed");
    assert!(
        table
            .lines()
            .skip(1)
            .map(|row| (row[..4].trim(), row.ends_with("active")))
            .eq(["1", "3", "4", "5", "6", "7"].map(|id| (id, true))),
        "{table}"
    );
    ["node5", "node6", "etcd3", "instance3"].into_iter().for_each(|name| network.kill(name));
    wait_for_writer(1, 3, 1);
    history.wait_for_some_progress();
}

/// Runs a query that is distributed across the two readers. It is issued on the writer and on each reader in turn.
fn run_distributed_query() {
    const DISTRIBUTED_QUERY: &str =
        "SELECT count(*), sum(n) FROM (SELECT g % 50, count(DISTINCT g) AS n FROM many GROUP BY 1) s";
    let table =
        "CREATE TABLE many WITH (fillfactor = 10) AS SELECT g FROM generate_series(1, 15000) g; ANALYZE many";
    query_machine(1, &format!("SET synchronous_commit = remote_apply; {table}")).expect("made");
    for machine in MACHINES {
        let mut client = Client::connect_at(machine_address(machine, 5434), "postgres").expect("a session");
        client.run("SET redoubt.max_readers_per_query = 2; SET min_parallel_table_scan_size = 0");
        client.run("SET redoubt.executor = datafusion");
        wait("both readers take part", || client.reader_count(DISTRIBUTED_QUERY) == 2);
        client.assert_result(DISTRIBUTED_QUERY, "50|15000");
    }
}

fn run_faults(mut network: MachineCluster) {
    network.start_cluster();
    wait_for_writer(1, 0, 2);
    for machine in MACHINES {
        let ends = format!("{}|{}", host_address(CLIENT_MACHINE), host_address(machine));
        wait("the client's address is known", || {
            query_machine(machine, "SELECT inet_client_addr(), inet_server_addr()")
                .is_ok_and(|found| found == ends)
        });
    }
    query_machine(1, &format!("SET synchronous_commit = remote_apply; {SCHEMA_SQL}")).expect("made");
    run_distributed_query();
    let history = History::default();
    history.run_clients(&MACHINES.map(|machine| machine_address(machine, 5432)), || {
        for (name, accident) in (0..failover_rounds().div_ceil(10)).flat_map(|_| FAULTS) {
            history.wait_for_progress();
            let own = wait_for_writer(1, 0, 2);
            history.take_longest_commit_gap();
            accident(&mut network, &history, own, own % 3 + 1);
            history.wait_for_progress();
            println!("{name}: {} ms without a commit", history.take_longest_commit_gap().as_millis());
        }
        replace_nodes(&mut network, &history);
    });
    for name in ["instance1", "instance2"] {
        let child = network.processes.get_mut(name).expect("it runs");
        command_output(Command::new("kill").arg(child.id().to_string())).expect("told to stop");
        assert!(child.wait().expect("it ends").success());
    }
    [2, 1].into_iter().for_each(|machine| network.start_instance(machine));
    history.check_snapshots(&[machine_address(1, 5434), machine_address(2, 5434)]);
}

#[test]
fn three_machines_survive_the_loss_of_one() {
    // Download etcd while this thread still has the real network.
    etcd_path();
    let alone = crate::MACHINE_LOCK.write();
    let test = std::thread::spawn(|| {
        MachineCluster::create().map_or_else(|reason| report_skipped("several machines", &reason), run_faults)
    });
    let outcome = test.join();
    drop(alone);
    outcome.expect("no panic");
}
