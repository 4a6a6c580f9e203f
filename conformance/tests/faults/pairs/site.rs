//! Simulates three machines, each with a file system, two storage nodes, an instance and a member of etcd.

mod etcd;

use super::{archive, manual, retry_until_ok, rows};
use crate::network::{
    CLIENT_MACHINE, MACHINES, command_output, host_address, machine_address, namespace_name, run_ip_command,
};
use redoubt_conformance::{SeededRng, ShiftedClock, members, redoubt_binary};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// A Perl script that makes a directory's ext4 file system discard all unflushed data: `EXT4_IOC_SHUTDOWN` with
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
const CRASH_FILE_SYSTEM_SCRIPT: &str =
    r#"open(F, "<", $ARGV[0]) && ioctl(F, 0x8004587d, $how = pack("L", 2)) or die $!"#;
/// The instances' settings. The caches are small, so that the test's checks have to read pages from the storage nodes.
const SETTINGS: &str = "-cunix_socket_directories= -cshared_buffers=2MB -credoubt.file_cache_size=0";

pub struct ThreeMachineCluster {
    pub home: PathBuf,
    /// The machine of each storage node.
    pub machine_by_node: BTreeMap<u64, usize>,
    /// The clock of each instance.
    pub clocks: [ShiftedClock; 3],
    last_node_id: u64,
    /// The machine whose etcd member has to be replaced.
    lost_etcd_machine: Option<usize>,
    archive_location: String,
    join_token: String,
    /// The running processes, keyed by their directories.
    processes: BTreeMap<String, Child>,
}

pub fn instance_dir(machine: usize) -> String {
    format!("m{machine}/instance")
}

impl ThreeMachineCluster {
    /// Starts a cluster that archives to `archive`.
    pub fn start(home: &Path, archive: &str) -> Self {
        let (machine_by_node, processes, join_token) = Default::default();
        let mut site = Self {
            home: home.into(),
            machine_by_node,
            clocks: MACHINES.map(|_| ShiftedClock::unshifted()),
            last_node_id: 0,
            lost_etcd_machine: None,
            archive_location: archive.into(),
            join_token,
            processes,
        };
        MACHINES.into_iter().for_each(|machine| site.make_disk(machine));
        site.run_shell(&format!("cp '{}' redoubt", redoubt_binary().display()));
        site.start_etcd_and_nodes();
        site.start_instance(1);
        let rules = home.join(instance_dir(1)).join("pg_hba.conf");
        retry_until_ok("a writer", || {
            members::writer_status(&site.status(1)?)["pid"].as_u64().ok_or("none".into())
        });
        fs::write(rules, format!("host all all {}/128 trust\n", host_address(CLIENT_MACHINE)))
            .expect("written");
        site.run_shell(&format!("kill -HUP {}", site.processes[&instance_dir(1)].id()));
        retry_until_ok("clients are let in", || rows::query_once(machine_address(1, 5432), "SELECT 1"));
        site.start_all();
        site
    }

    /// Starts etcd and six nodes, without a volume.
    pub fn start_etcd_and_nodes(&mut self) {
        self.reset_etcd(false);
        let init = manual::documented_command("cluster init", &[("--metadata", &etcd::etcd_url())]);
        etcd::wait_until_serving();
        self.join_token = self.run_until_success(1, &format!("{init} --segment-pages 2048"));
        self.last_node_id = 0;
        self.join_missing_nodes();
    }

    /// Adds nodes until each machine has two. Returns the IDs of the new ones.
    pub fn join_missing_nodes(&mut self) -> Vec<u64> {
        let first = self.last_node_id + 1;
        for machine in MACHINES {
            for _ in self.machine_by_node.values().filter(|at| **at == machine).count()..2 {
                self.last_node_id += 1;
                let id = self.last_node_id;
                self.machine_by_node.insert(id, machine);
                self.start_node(id);
                let socket = self.home.join(self.node_dir(id)).join(format!("node-{id}/control"));
                retry_until_ok("a node joins", || socket.exists().then_some(()).ok_or(format!("node {id}")));
            }
        }
        (first..=self.last_node_id).collect()
    }

    /// Starts the members that a fault has stopped. A member that exited on its own fails the test.
    pub fn start_all(&mut self) {
        MACHINES.into_iter().for_each(|machine| self.start_instance(machine));
        self.machine_by_node.clone().into_keys().for_each(|id| self.start_node(id));
    }

    /// Replaces the installed `redoubt` binary with another file. Successive calls alternate between two files.
    pub fn install_binary(&self) {
        self.run_shell("[ -e next ] || cp redoubt next; ln redoubt last; mv next redoubt; mv last next");
    }

    /// Checks that every process on the machines runs the installed binary.
    pub fn check_upgraded(&self) {
        let old = self.home.join("next").metadata().expect("the file before").ino();
        for machine in MACHINES {
            for pid in
                run_ip_command(&format!("netns pids {}", namespace_name(machine))).expect("listed").lines()
            {
                let is_old = fs::metadata(format!("/proc/{pid}/exe")).is_ok_and(|file| file.ino() == old);
                assert!(!is_old, "not upgraded: {:?}", fs::read_to_string(format!("/proc/{pid}/cmdline")));
            }
        }
    }

    /// Returns a random machine, and the directory of its instance or of one of its nodes.
    pub fn random_member(&self, rng: &mut SeededRng) -> (usize, String) {
        let (id, at) =
            self.machine_by_node.iter().nth(rng.next_below(self.machine_by_node.len())).expect("a node");
        (*at, if rng.chance(50) { self.node_dir(*id) } else { instance_dir(*at) })
    }

    pub fn node_dir(&self, id: u64) -> String {
        format!("m{}/node{id}", self.machine_by_node[&id])
    }

    pub fn kill(&mut self, name: &str) {
        let _ended = self.processes.remove(name).map(|mut child| child.kill().and_then(|()| child.wait()));
    }

    /// Simulates a power cut: the machines' processes die immediately, and their disks keep only flushed data.
    pub fn cut_power(&mut self, machines: &[usize]) {
        retry_until_ok("the machines are off", || {
            let pids = machines
                .iter()
                .map(|machine| run_ip_command(&format!("netns pids {}", namespace_name(*machine))));
            let pids = pids.collect::<Result<Vec<_>, _>>()?.join(" ");
            let _ended = command_output(Command::new("kill").arg("-9").args(pids.split_whitespace()));
            pids.trim().is_empty().then_some(()).ok_or(pids)
        });
        for disk in machines.iter().map(|machine| format!("m{machine}")) {
            self.processes.retain(|name, child| !(name.starts_with(&disk) && child.wait().is_ok()));
            let [own, host] =
                [&self.home.join(&disk), &self.home].map(|at| at.metadata().expect("there").dev());
            assert_ne!(own, host, "only a file system that the test has made may be shut down");
            self.run_shell(&format!("perl -e '{CRASH_FILE_SYSTEM_SCRIPT}' {disk}"));
            self.unmount(&disk);
            self.run_shell(&format!("mount -o loop,discard {disk}.image {disk}"));
        }
    }

    /// Replaces a machine with an empty one at the same address. Returns the nodes that were on it.
    pub fn replace_machine(&mut self, machine: usize) -> Vec<u64> {
        self.cut_power(&[machine]);
        self.unmount(&format!("m{machine}"));
        self.make_disk(machine);
        self.lost_etcd_machine = Some(machine);
        self.machine_by_node.extract_if(.., |_, at| *at == machine).map(|(id, _)| id).collect()
    }

    /// Returns a command that runs `redoubt WORDS` on a machine, and is killed after the global timeout.
    pub fn redoubt_command(&self, machine: usize, words: &str) -> Command {
        let words = format!("{} {} {words}", crate::TIMEOUT.as_secs(), redoubt_binary().display());
        self.command(machine, Path::new("timeout"), &words)
    }

    /// Retries a command until it succeeds, as an operator would while members start.
    pub fn run_until_success(&self, machine: usize, words: &str) -> String {
        retry_until_ok(words, || command_output(&mut self.redoubt_command(machine, words)))
    }

    pub fn status(&self, machine: usize) -> Result<Value, String> {
        self.status_from(machine, &instance_dir(machine))
    }

    pub fn status_from(&self, machine: usize, directory: &str) -> Result<Value, String> {
        let words = manual::documented_command("ctl status", &[("-D", directory)]) + " --json";
        Ok(serde_json::from_str(&command_output(&mut self.redoubt_command(machine, &words))?).expect("JSON"))
    }

    /// Waits until the cluster has two readers, and every protection group has one segment on each node. Each segment
    /// must have all the data written so far.
    pub fn wait_until_healthy(&self, machine: usize) {
        let mut tails = BTreeMap::new();
        retry_until_ok("six copies", || {
            let status = self.status(machine)?;
            let is_whole = |group: &Value| {
                let tail = *tails.entry(group["pg"].as_u64()).or_insert(group["tail"].as_u64());
                let segments = group["segments"].as_array().expect("a list");
                let is_complete =
                    |segment: &Value| segment["ready"] == true && segment["scl"].as_u64() >= tail;
                let has_one =
                    |id: &u64| segments.iter().any(|found| found["node"] == *id && is_complete(found));
                let full = segments.iter().filter(|segment| segment["full"] == true).count();
                group["change"].is_null()
                    && segments.len() == 6
                    && full >= 3
                    && self.machine_by_node.keys().all(has_one)
            };
            let groups = members::protection_groups(&status);
            (!groups.is_empty() && groups.iter().all(is_whole)).then_some(()).ok_or(status.to_string())
        });
        let readers = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        retry_until_ok("two readers", || {
            rows::query_once(machine_address(machine, 5432), readers)
                .and_then(|count| (count == "2").then_some(()).ok_or(count))
        });
    }

    /// Starts a restored directory on the clients' machine, checks its rows, and deletes it.
    pub fn check_restored(&mut self, name: &str, acknowledged: rows::AckedRowNumbers) {
        let start = manual::documented_command("start", &[("-D", name)]);
        let words =
            format!("{start} --listen {} -carchive_mode=off {SETTINGS}", host_address(CLIENT_MACHINE));
        self.spawn(CLIENT_MACHINE, name, &redoubt_binary(), &words);
        rows::check_acked_rows(machine_address(CLIENT_MACHINE, 5432), acknowledged, name);
        self.kill(name);
        fs::remove_dir_all(self.home.join(name)).expect("removed");
    }

    pub fn run_shell(&self, script: &str) {
        command_output(Command::new("sh").args(["-ec", script]).current_dir(&self.home)).expect(script);
    }

    fn make_disk(&self, machine: usize) {
        self.run_shell(&format!(
            "d=m{machine}; rm -f $d.image; truncate -s 8G $d.image; mkfs.ext4 -qF -m0 $d.image
             mkdir -p $d; mount -o loop,discard $d.image $d"
        ));
    }

    fn unmount(&self, disk: &str) {
        retry_until_ok("a disk is free", || command_output(Command::new("umount").arg(self.home.join(disk))));
    }

    fn start_node(&mut self, id: u64) {
        let (machine, name) = (self.machine_by_node[&id], self.node_dir(id));
        let words =
            manual::documented_command("node", &[("-D", &name), ("--zone", ["a", "b", "c"][machine - 1])]);
        self.spawn(machine, &name, &self.home.join("redoubt"), &format!("{words} -credoubt.shards=1"));
    }

    fn start_instance(&mut self, machine: usize) {
        let start = manual::documented_command(
            "start",
            &[("-D", &instance_dir(machine)), ("--listen", &host_address(machine))],
        );
        let words = format!(
            "{start} {SETTINGS} -carchive_mode=on -credoubt.archive_location={}",
            self.archive_location
        );
        self.spawn(machine, &instance_dir(machine), &self.home.join("redoubt"), &words);
    }

    fn spawn(&mut self, machine: usize, name: &str, program: &Path, words: &str) {
        if let Some(child) = self.processes.get_mut(name) {
            return assert_eq!(child.try_wait().expect("a child"), None, "{name} has ended");
        }
        let log = self.home.join(name.replace('/', "-") + ".log");
        let log = File::options().create(true).append(true).open(log).expect("a log");
        let mut command = self.command(machine, program, words);
        if name == instance_dir(machine) {
            self.clocks[machine - 1].apply_to(&mut command);
        }
        let child = command.stderr(log).spawn().expect("it starts");
        self.processes.insert(name.into(), child);
    }

    fn command(&self, machine: usize, program: &Path, words: &str) -> Command {
        // `ip netns exec` would copy the mounts, and so keep every disk in use.
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", namespace_name(machine))).arg(program);
        command.args(words.split_whitespace()).current_dir(&self.home);
        archive::set_credentials(&mut command);
        command.envs((machine != CLIENT_MACHINE).then_some(("REDOUBT_JOIN", &self.join_token)));
        command
    }
}
