//! Simulates three machines, each with a file system, two storage nodes, an instance and a member of etcd.

mod etcd;

use super::{archive, manual, rows, wait_for};
use crate::network::{CLIENTS, MACHINES, address, host, ip, namespace, output};
use redoubt_conformance::{SeededRng, ShiftedClock, members, redoubt_binary};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// A Perl script that makes a directory's ext4 file system discard all unflushed data: `EXT4_IOC_SHUTDOWN` with
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
const SHUT_DOWN: &str = r#"open(F, "<", $ARGV[0]) && ioctl(F, 0x8004587d, $how = pack("L", 2)) or die $!"#;
/// The instances' settings. The caches are small, so that checks read from the nodes.
const SETTINGS: &str = "-cunix_socket_directories= -cshared_buffers=2MB -credoubt.file_cache_size=0";

pub struct Site {
    pub home: PathBuf,
    /// The machine of each storage node.
    pub nodes: BTreeMap<u64, usize>,
    /// The clock of each instance.
    pub clocks: [ShiftedClock; 3],
    last_node: u64,
    /// The machine whose etcd member has to be replaced.
    lost_etcd: Option<usize>,
    archive: String,
    token: String,
    /// The running processes, keyed by their directories.
    running: BTreeMap<String, Child>,
}

pub fn instance(machine: usize) -> String {
    format!("m{machine}/instance")
}

impl Site {
    /// Starts a cluster that archives to `archive`.
    pub fn start(home: &Path, archive: &str) -> Self {
        let (nodes, running, token) = Default::default();
        let mut site = Self {
            home: home.into(),
            nodes,
            clocks: MACHINES.map(|_| ShiftedClock::unshifted()),
            last_node: 0,
            lost_etcd: None,
            archive: archive.into(),
            token,
            running,
        };
        MACHINES.into_iter().for_each(|machine| site.make_disk(machine));
        site.shell(&format!("cp '{}' redoubt", redoubt_binary().display()));
        site.make_cluster();
        site.start_instance(1);
        let rules = home.join(instance(1)).join("pg_hba.conf");
        wait_for("a writer", || members::writer(&site.status(1)?)["pid"].as_u64().ok_or("none".into()));
        fs::write(rules, format!("host all all {}/128 trust\n", host(CLIENTS))).expect("written");
        site.shell(&format!("kill -HUP {}", site.running[&instance(1)].id()));
        wait_for("clients are let in", || rows::query_once(address(1, 5432), "SELECT 1"));
        site.start_all();
        site
    }

    /// Starts etcd and six nodes, without a volume.
    pub fn make_cluster(&mut self) {
        self.reset_etcd(false);
        let init = manual::command("cluster init", &[("--metadata", &etcd::url())]);
        etcd::wait_until_serving();
        self.token = self.run_until_success(1, &format!("{init} --segment-pages 2048"));
        self.last_node = 0;
        self.join_missing_nodes();
    }

    /// Adds nodes until each machine has two. Returns the IDs of the new ones.
    pub fn join_missing_nodes(&mut self) -> Vec<u64> {
        let first = self.last_node + 1;
        for machine in MACHINES {
            for _ in self.nodes.values().filter(|at| **at == machine).count()..2 {
                self.last_node += 1;
                let id = self.last_node;
                self.nodes.insert(id, machine);
                self.start_node(id);
                let socket = self.home.join(self.node(id)).join(format!("node-{id}/control"));
                wait_for("a node joins", || socket.exists().then_some(()).ok_or(format!("node {id}")));
            }
        }
        (first..=self.last_node).collect()
    }

    /// Starts the members that a fault has stopped. A member that exited on its own fails the test.
    pub fn start_all(&mut self) {
        MACHINES.into_iter().for_each(|machine| self.start_instance(machine));
        self.nodes.clone().into_keys().for_each(|id| self.start_node(id));
    }

    /// Replaces the binary with another file, alternating between two.
    pub fn install_binary(&self) {
        self.shell("[ -e next ] || cp redoubt next; ln redoubt last; mv next redoubt; mv last next");
    }

    /// Checks that every process on the machines runs the installed binary.
    pub fn check_upgraded(&self) {
        let old = self.home.join("next").metadata().expect("the file before").ino();
        for machine in MACHINES {
            for pid in ip(&format!("netns pids {}", namespace(machine))).expect("listed").lines() {
                let is_old = fs::metadata(format!("/proc/{pid}/exe")).is_ok_and(|file| file.ino() == old);
                assert!(!is_old, "not upgraded: {:?}", fs::read_to_string(format!("/proc/{pid}/cmdline")));
            }
        }
    }

    /// Returns a random machine, and the directory of its instance or of one of its nodes.
    pub fn random_member(&self, dice: &mut SeededRng) -> (usize, String) {
        let (id, at) = self.nodes.iter().nth(dice.below(self.nodes.len())).expect("a node");
        (*at, if dice.chance(50) { self.node(*id) } else { instance(*at) })
    }

    pub fn node(&self, id: u64) -> String {
        format!("m{}/node{id}", self.nodes[&id])
    }

    pub fn kill(&mut self, name: &str) {
        let _ended = self.running.remove(name).map(|mut child| child.kill().and_then(|()| child.wait()));
    }

    /// Simulates a power cut: the machines' processes die immediately, and their disks keep only flushed data.
    pub fn cut_power(&mut self, machines: &[usize]) {
        wait_for("the machines are off", || {
            let pids = machines.iter().map(|machine| ip(&format!("netns pids {}", namespace(*machine))));
            let pids = pids.collect::<Result<Vec<_>, _>>()?.join(" ");
            let _ended = output(Command::new("kill").arg("-9").args(pids.split_whitespace()));
            pids.trim().is_empty().then_some(()).ok_or(pids)
        });
        for disk in machines.iter().map(|machine| format!("m{machine}")) {
            self.running.retain(|name, child| !(name.starts_with(&disk) && child.wait().is_ok()));
            let [own, host] =
                [&self.home.join(&disk), &self.home].map(|at| at.metadata().expect("there").dev());
            assert_ne!(own, host, "only a file system that the test has made may be shut down");
            self.shell(&format!("perl -e '{SHUT_DOWN}' {disk}"));
            self.unmount(&disk);
            self.shell(&format!("mount -o loop,discard {disk}.image {disk}"));
        }
    }

    /// Replaces a machine with an empty one at the same address. Returns the nodes that were on it.
    pub fn replace_machine(&mut self, machine: usize) -> Vec<u64> {
        self.cut_power(&[machine]);
        self.unmount(&format!("m{machine}"));
        self.make_disk(machine);
        self.lost_etcd = Some(machine);
        self.nodes.extract_if(.., |_, at| *at == machine).map(|(id, _)| id).collect()
    }

    /// Returns a command that runs `redoubt WORDS` on a machine, and is killed after the global timeout.
    pub fn redoubt(&self, machine: usize, words: &str) -> Command {
        let words = format!("{} {} {words}", crate::TIMEOUT.as_secs(), redoubt_binary().display());
        self.command(machine, Path::new("timeout"), &words)
    }

    /// Retries a command until it succeeds, as an operator would while members start.
    pub fn run_until_success(&self, machine: usize, words: &str) -> String {
        wait_for(words, || output(&mut self.redoubt(machine, words)))
    }

    pub fn status(&self, machine: usize) -> Result<Value, String> {
        self.status_from(machine, &instance(machine))
    }

    pub fn status_from(&self, machine: usize, directory: &str) -> Result<Value, String> {
        let words = manual::command("ctl status", &[("-D", directory)]) + " --json";
        Ok(serde_json::from_str(&output(&mut self.redoubt(machine, &words))?).expect("JSON"))
    }

    /// Waits until every group has one segment on each node with all data written so far, and there are two readers.
    pub fn wait_until_healthy(&self, machine: usize) {
        let mut tails = BTreeMap::new();
        wait_for("six copies", || {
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
                    && self.nodes.keys().all(has_one)
            };
            let groups = members::groups(&status);
            (!groups.is_empty() && groups.iter().all(is_whole)).then_some(()).ok_or(status.to_string())
        });
        let readers = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        wait_for("two readers", || {
            rows::query_once(address(machine, 5432), readers)
                .and_then(|count| (count == "2").then_some(()).ok_or(count))
        });
    }

    /// Starts a restored directory on the clients' machine, checks its rows, and deletes it.
    pub fn check_restored(&mut self, name: &str, acknowledged: rows::Acknowledged) {
        let start = manual::command("start", &[("-D", name)]);
        let words = format!("{start} --listen {} -carchive_mode=off {SETTINGS}", host(CLIENTS));
        self.spawn(CLIENTS, name, &redoubt_binary(), &words);
        rows::check(address(CLIENTS, 5432), acknowledged, name);
        self.kill(name);
        fs::remove_dir_all(self.home.join(name)).expect("removed");
    }

    pub fn shell(&self, script: &str) {
        output(Command::new("sh").args(["-ec", script]).current_dir(&self.home)).expect(script);
    }

    fn make_disk(&self, machine: usize) {
        self.shell(&format!(
            "d=m{machine}; rm -f $d.image; truncate -s 8G $d.image; mkfs.ext4 -qF -m0 $d.image
             mkdir -p $d; mount -o loop,discard $d.image $d"
        ));
    }

    fn unmount(&self, disk: &str) {
        wait_for("a disk is free", || output(Command::new("umount").arg(self.home.join(disk))));
    }

    fn start_node(&mut self, id: u64) {
        let (machine, name) = (self.nodes[&id], self.node(id));
        let words = manual::command("node", &[("-D", &name), ("--zone", ["a", "b", "c"][machine - 1])]);
        self.spawn(machine, &name, &self.home.join("redoubt"), &format!("{words} -credoubt.shards=1"));
    }

    fn start_instance(&mut self, machine: usize) {
        let start = manual::command("start", &[("-D", &instance(machine)), ("--listen", &host(machine))]);
        let words =
            format!("{start} {SETTINGS} -carchive_mode=on -credoubt.archive_location={}", self.archive);
        self.spawn(machine, &instance(machine), &self.home.join("redoubt"), &words);
    }

    fn spawn(&mut self, machine: usize, name: &str, program: &Path, words: &str) {
        if let Some(child) = self.running.get_mut(name) {
            return assert_eq!(child.try_wait().expect("a child"), None, "{name} has ended");
        }
        let log = self.home.join(name.replace('/', "-") + ".log");
        let log = File::options().create(true).append(true).open(log).expect("a log");
        let mut command = self.command(machine, program, words);
        if name == instance(machine) {
            self.clocks[machine - 1].apply_to(&mut command);
        }
        let child = command.stderr(log).spawn().expect("it starts");
        self.running.insert(name.into(), child);
    }

    fn command(&self, machine: usize, program: &Path, words: &str) -> Command {
        // `ip netns exec` would copy the mounts, and so keep every disk in use.
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", namespace(machine))).arg(program);
        command.args(words.split_whitespace()).current_dir(&self.home);
        archive::set_credentials(&mut command);
        command.envs((machine != CLIENTS).then_some(("REDOUBT_JOIN", &self.token)));
        command
    }
}
