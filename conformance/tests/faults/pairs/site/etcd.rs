//! An etcd cluster with one member on each machine, which shares that machine's disk, power and network.

use super::{ThreeMachineCluster, retry_until_ok};
use crate::network::{MACHINES, command_output, machine_address};
use redoubt_conformance::etcd_path;
use serde_json::{Value, json};
use std::process::Command;

pub fn etcd_url() -> String {
    format!("etcd://{}", MACHINES.map(|machine| machine_address(machine, 2379).to_string()).join(","))
}

pub fn wait_until_serving() {
    for machine in MACHINES {
        retry_until_ok("etcd serves", || member_request(machine, "list", &json!({})));
    }
}

impl ThreeMachineCluster {
    /// Starts the etcd members that are not running. The member of a lost machine is replaced as etcd's manual
    /// describes.
    pub fn start_etcd(&mut self) {
        self.signal_etcd("CONT", &MACHINES);
        let lost = self.lost_etcd_machine.take();
        MACHINES.into_iter().filter(|at| Some(*at) != lost).for_each(|at| self.start_member(at, "new"));
        if let Some(machine) = lost {
            retry_until_ok("etcd takes a new member", || {
                let ask = |method, request| member_request(machine % 3 + 1, method, &request);
                let (listed, urls) = (ask("list", json!({}))?, json!([peer_url(machine)]));
                for old in
                    listed["members"].as_array().into_iter().flatten().filter(|old| old["peerURLs"] == urls)
                {
                    ask("remove", json!({ "ID": old["ID"] }))?;
                }
                ask("add", json!({ "peerURLs": urls }))
            });
            // The new member exits immediately if the member that it contacts has not learned of it yet.
            for other in MACHINES.into_iter().filter(|at| *at != machine) {
                retry_until_ok("etcd's members agree", || {
                    let lists = [other, machine % 3 + 1].map(|at| member_request(at, "list", &json!({})));
                    let [own, first] = lists.map(|list| list.map(|list| list["members"].clone()));
                    (own? == first?).then_some(()).ok_or(String::new())
                });
            }
            self.start_member(machine, "existing");
            wait_until_serving();
        }
    }

    pub fn kill_etcd(&mut self, machines: &[usize]) {
        machines.iter().for_each(|machine| self.kill(&member_dir(*machine)));
    }

    pub fn signal_etcd(&self, signal: &str, machines: &[usize]) {
        for child in machines.iter().filter_map(|machine| self.processes.get(&member_dir(*machine))) {
            self.run_shell(&format!("kill -{signal} {}", child.id()));
        }
    }

    /// Copies the data directories of all etcd members at a single point in time.
    pub fn back_up_etcd(&self) {
        self.signal_etcd("STOP", &MACHINES);
        let threads = MACHINES
            .map(|at| format!("/proc/{}/task/*/stat", self.processes[&member_dir(at)].id()))
            .join(" ");
        self.run_shell(&format!(
            "rm -rf etcd.backup; mkdir etcd.backup; while grep -qv ') T ' {threads}; do :; done
             cp -a --sparse=always --parents m?/etcd etcd.backup"
        ));
        self.signal_etcd("CONT", &MACHINES);
    }

    /// Restarts all members, either empty or from the backup.
    pub fn reset_etcd(&mut self, is_restored: bool) {
        self.kill_etcd(&MACHINES);
        let restore = if is_restored { "cp -a etcd.backup/$m/etcd $m;" } else { "" };
        self.run_shell(&format!("for m in m?; do rm -rf $m/etcd; {restore} sync -f $m; done"));
        self.lost_etcd_machine = None;
        self.start_etcd();
    }

    fn start_member(&mut self, machine: usize, state: &str) {
        let (name, clients, peers) = (member_dir(machine), machine_address(machine, 2379), peer_url(machine));
        let all = MACHINES.map(|at| format!("m{at}={}", peer_url(at))).join(",");
        let words = format!(
            "--name m{machine} --data-dir {name} --listen-client-urls http://{clients} --advertise-client-urls http://{clients}
             --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} --initial-cluster {all}
             --initial-cluster-state {state} --strict-reconfig-check=false --pre-vote"
        );
        self.spawn(machine, &name, &etcd_path(), &words);
    }
}

fn member_dir(machine: usize) -> String {
    format!("m{machine}/etcd")
}

fn peer_url(machine: usize) -> String {
    format!("http://{}", machine_address(machine, 2380))
}

fn member_request(machine: usize, method: &str, request: &Value) -> Result<Value, String> {
    let url = format!("http://{}/v3/cluster/member/{method}", machine_address(machine, 2379));
    let answer = command_output(Command::new("curl").args([
        "-sSfgm10",
        "--noproxy",
        "*",
        &url,
        "-d",
        &request.to_string(),
    ]))?;
    serde_json::from_str(&answer).map_err(|error| error.to_string())
}
