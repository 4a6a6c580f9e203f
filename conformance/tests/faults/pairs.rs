//! Injects pairs of faults on three machines while another activity is in progress. The simulated operator uses only
//! the commands in the manual. After each pair, all six copies must be rebuilt, and both the cluster and a restore must
//! have every acknowledged row. At the end a restore test must pass; then all machines are destroyed, and new ones are
//! restored from the archive.
//!
//! By default one round runs. With `FAULT_MINUTES` (`make faults`), rounds continue for that long. Each round has a
//! seed, counting up from `FAULT_SEED`.

mod archive;
mod manual;
mod rows;
mod site;

use crate::network::{self, CLIENT_MACHINE, MACHINES, command_output, machine_address};
use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TIMEOUT, TestFileSystem};
use archive::Archive;
use redoubt_conformance::{SeededRng, ShiftedClock, etcd_path, members, project_path};
use rows::{AckedRowNumbers, RowWriters};
use site::{ThreeMachineCluster, instance_dir};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A node restarts without its data.
    DiskEmptied,
    NodeLost,
    MachineLost,
    PowerCut,
    PowerCutEverywhere,
    Partition,
    /// Two of etcd's three members are down.
    EtcdDown,
    EtcdMemberHangs,
    EtcdRestoredFromBackup,
    EtcdLost,
    StoreDown,
    StoreFull,
    StoreHangs,
    StoreLosesResponses,
    StoreThrottles,
    /// A log object in the archive is damaged. It is one that a restore to the latest state needs.
    ArchivedLogDamaged,
    /// An instance's clock jumps by between a day and a month in either direction, and later jumps back.
    ClockJumps,
}

/// All kinds of fault. Any two different faults together destroy at most one availability zone plus one storage node.
const FAULTS: [Fault; 17] = {
    use Fault::*;
    [
        DiskEmptied,
        NodeLost,
        MachineLost,
        PowerCut,
        PowerCutEverywhere,
        Partition,
        EtcdDown,
        EtcdMemberHangs,
        EtcdRestoredFromBackup,
        EtcdLost,
        StoreDown,
        StoreFull,
        StoreHangs,
        StoreLosesResponses,
        StoreThrottles,
        ArchivedLogDamaged,
        ClockJumps,
    ]
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackgroundActivity {
    Failover,
    Growth,
    Restore,
    Snapshot,
    Upgrade,
}

/// One round of the fault test: the activity and the two faults that a seed selects. Machines are numbered relative to
/// the writer's machine.
#[derive(Debug)]
struct FaultTestRound {
    activity: BackgroundActivity,
    faults_with_machines: [(Fault, usize); 2],
}

impl FaultTestRound {
    fn random(rng: &mut SeededRng) -> Self {
        let mut left = FAULTS.to_vec();
        let faults_with_machines =
            [(); 2].map(|()| (left.remove(rng.next_below(left.len())), rng.next_below(3)));
        let activities = [
            BackgroundActivity::Failover,
            BackgroundActivity::Growth,
            BackgroundActivity::Restore,
            BackgroundActivity::Snapshot,
            BackgroundActivity::Upgrade,
        ];
        Self { faults_with_machines, activity: *rng.pick(&activities) }
    }

    /// Whether this round loses both the writer's machine and a disk on another machine. Keeping six copies is designed
    /// to survive this case.
    fn is_machine_and_disk_loss(&self) -> bool {
        self.activity == BackgroundActivity::Failover
            && self.faults_with_machines == [(Fault::MachineLost, 0), (Fault::NodeLost, 1)]
    }

    fn has_fault(&self, accident: Fault) -> bool {
        self.faults_with_machines.iter().any(|(drawn, _)| *drawn == accident)
    }
}

struct FaultTest {
    cluster: ThreeMachineCluster,
    archive: Archive,
    row_writers: Arc<RowWriters>,
    /// The acknowledged rows that are known to be in the archive.
    archived_rows: AckedRowNumbers,
    lost_nodes: Vec<u64>,
}

/// Retries an operation until it succeeds.
#[track_caller]
fn retry_until_ok<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(error) => assert!(begun.elapsed() < TIMEOUT, "never: {what}: {error}"),
        }
        thread::park_timeout(Duration::from_millis(100));
    }
}

fn run_sql(text: &str) -> String {
    retry_until_ok(text, || rows::query_once(machine_address(1, 5432), text))
}

impl FaultTest {
    fn run(&mut self, seed: u64) {
        let (mut dice, begun) = (SeededRng::new(seed), Instant::now());
        let (round, directory) = (FaultTestRound::random(&mut dice), run_sql("SHOW data_directory"));
        let writer =
            MACHINES.iter().position(|at| directory.ends_with(&instance_dir(*at))).expect(&directory);
        eprintln!("seed {seed}: {round:?}, with the writer in {directory}");
        if dice.chance(20) {
            self.cluster.back_up_etcd();
        }
        if round.has_fault(Fault::ArchivedLogDamaged) {
            self.choose_object_to_damage();
        }
        let (before, snapshot) = (self.row_writers.acked_numbers(), format!("round-{seed}"));
        let activity = self.begin_activity(round.activity, self.cluster.random_member(&mut dice), &snapshot);
        // These delays only vary the timing of the faults. No check depends on them.
        for (accident, from_writer) in round.faults_with_machines {
            thread::park_timeout(Duration::from_millis(1 << dice.next_below(11)));
            self.inject(accident, MACHINES[(writer + from_writer) % 3], &mut dice);
        }
        thread::park_timeout(Duration::from_millis(100 << dice.next_below(8)));
        self.undo_faults_and_repair(&round);
        // A fault may interrupt the activity. If it reports success, its result must be valid.
        let outcome = activity.join().expect("no panic");
        if round.activity == BackgroundActivity::Restore && outcome.is_ok() {
            self.cluster.check_restored("meanwhile", self.archived_rows);
        }
        self.check_cluster(*dice.pick(&MACHINES));
        if round.activity == BackgroundActivity::Snapshot && outcome.is_ok() {
            let restore = format!("{} --snapshot {snapshot}", self.restore_command("snapshot"));
            command_output(&mut self.cluster.redoubt_command(CLIENT_MACHINE, &restore)).expect("a restore");
            self.cluster.check_restored("snapshot", before);
        } else if round.activity == BackgroundActivity::Snapshot {
            self.drop_interrupted_snapshot(&snapshot);
        }
        if round.activity == BackgroundActivity::Upgrade {
            let (at, directory) = self.cluster.random_member(&mut dice);
            if !outcome.as_ref().is_ok_and(|said| said.contains("all members run")) {
                self.cluster
                    .run_until_success(at, &manual::documented_command("ctl upgrade", &[("-D", &directory)]));
            }
            self.check_cluster(at);
            self.cluster.check_upgraded();
        }
        self.check_archive(&round);
        let (rows, groups) = (
            self.archived_rows,
            members::protection_groups(&retry_until_ok("status", || self.cluster.status(1))).len(),
        );
        let outcome = outcome.as_ref().map(|said| said.lines().last().unwrap_or_default());
        eprintln!("  {:.0?}; {rows:?} rows, {groups} groups; meanwhile {outcome:?}", begun.elapsed());
    }

    fn choose_object_to_damage(&mut self) {
        let name = retry_until_ok("an object with records", || {
            self.flush_archive();
            let name = run_sql("SELECT last_archived_wal FROM pg_stat_archiver");
            let ends: Vec<_> = name.split(['/', '-']).collect();
            (ends.get(1) != ends.get(2)).then(|| name.clone()).ok_or(name.clone())
        });
        let listed = self.cluster.run_until_success(1, &format!("ctl backup list -D {}", instance_dir(1)));
        let folder = listed.split(['/', '?', '\n']).find(|part| part.starts_with("volume-")).expect(&listed);
        self.archive.choose_object_to_damage(format!("{folder}/{name}"));
    }

    fn check_archive(&mut self, round: &FaultTestRound) {
        if round.has_fault(Fault::ArchivedLogDamaged) {
            self.run_restore_test(true);
        }
        let mut restore = self.cluster.redoubt_command(CLIENT_MACHINE, &self.restore_command("restored"));
        if round.has_fault(Fault::ClockJumps) {
            retry_until_ok("the writer's clock is right", || {
                let now_s = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
                let shown_s = run_sql("SELECT extract(epoch FROM now())::bigint");
                shown_s.parse().is_ok_and(|shown_s| now_s.abs_diff(shown_s) < 30).then_some(()).ok_or(shown_s)
            });
            self.flush_archive();
            restore.args(["--time", &run_sql("SELECT now()")]);
            run_sql("SELECT pg_switch_wal()");
        } else {
            self.flush_archive();
        }
        command_output(&mut restore).expect("a restore");
        self.cluster.check_restored("restored", self.archived_rows);
        self.archive.undo_damage();
    }

    /// Runs `ctl backup drill` (the restore test), retrying until it succeeds, for example after a failover. A failed
    /// verification fails the test, unless it reports damage that the test injected (`has_damage`). The cluster must
    /// recover from such damage.
    fn run_restore_test(&self, has_damage: bool) {
        let words = manual::documented_command("ctl backup drill", &[("-D", &instance_dir(2))]);
        retry_until_ok(&words, || {
            command_output(&mut self.cluster.redoubt_command(2, &words)).inspect_err(|said| {
                let is_injected = has_damage && said.contains("is damaged");
                assert!(is_injected || !said.contains("failed verification"), "{said}");
            })
        });
    }

    fn drop_interrupted_snapshot(&self, snapshot: &str) {
        let words = manual::documented_command("ctl snapshot drop NAME", &[("-D", &instance_dir(1))])
            .replace("NAME", snapshot);
        retry_until_ok(&words, || match command_output(&mut self.cluster.redoubt_command(1, &words)) {
            Err(error) if !error.contains("does not exist") => Err(error),
            _ => Ok(()),
        });
    }

    fn begin_activity(
        &self,
        activity: BackgroundActivity,
        (machine, directory): (usize, String),
        snapshot: &str,
    ) -> JoinHandle<Result<String, String>> {
        let ctl = |name| {
            self.cluster.redoubt_command(machine, &manual::documented_command(name, &[("-D", &directory)]))
        };
        let mut command = match activity {
            BackgroundActivity::Failover => ctl("ctl failover"),
            BackgroundActivity::Upgrade => {
                self.cluster.install_binary();
                ctl("ctl upgrade")
            }
            BackgroundActivity::Snapshot => {
                let words = manual::documented_command("ctl snapshot create may", &[("-D", &directory)]);
                self.cluster.redoubt_command(machine, &words.replace("may", snapshot))
            }
            BackgroundActivity::Restore => {
                self.cluster.run_shell("rm -rf meanwhile");
                self.cluster.redoubt_command(CLIENT_MACHINE, &self.restore_command("meanwhile"))
            }
            BackgroundActivity::Growth => {
                // Insert one row per page, which adds one protection group.
                let grow = "INSERT INTO sparse SELECT substr(bytes, 1, 900) FROM (TABLE noise LIMIT 512) n, generate_series(1, 4)";
                return thread::spawn(move || rows::query_once(machine_address(machine, 5432), grow));
            }
        };
        thread::spawn(move || command_output(&mut command))
    }

    fn inject(&mut self, accident: Fault, machine: usize, rng: &mut SeededRng) {
        let site = &mut self.cluster;
        match accident {
            Fault::DiskEmptied | Fault::NodeLost => {
                // Pick a node on that machine, unless the machine has just been lost.
                let drawn =
                    site.machine_by_node.iter().min_by_key(|(_, at)| (**at != machine, rng.next_below(100)));
                let id = *drawn.expect("a node").0;
                let name = site.node_dir(id);
                site.kill(&name);
                site.run_shell(&format!("rm -rf {name}/node-{id}/data; sync -f {name}"));
                if accident == Fault::NodeLost {
                    site.machine_by_node.remove(&id);
                    self.lost_nodes.push(id);
                }
            }
            Fault::MachineLost => self.lost_nodes.extend(site.replace_machine(machine)),
            Fault::PowerCut => site.cut_power(&[machine]),
            Fault::PowerCutEverywhere => site.cut_power(&MACHINES),
            Fault::Partition => network::set_partitioned(machine, true),
            Fault::EtcdDown => site.kill_etcd(&[machine, machine % 3 + 1]),
            Fault::EtcdMemberHangs => site.signal_etcd("STOP", &[machine]),
            Fault::EtcdRestoredFromBackup => site.reset_etcd(true),
            Fault::EtcdLost => site.reset_etcd(false),
            Fault::ClockJumps => {
                site.clocks[machine - 1].shift(rng.pick(&[-86_400, 86_400]) * i64::from(rng.between(1, 30)))
            }
            Fault::ArchivedLogDamaged => self.archive.damage_object(),
            Fault::StoreDown
            | Fault::StoreThrottles
            | Fault::StoreFull
            | Fault::StoreHangs
            | Fault::StoreLosesResponses => self.archive.inject_store_fault(accident),
        }
    }

    /// Undoes every injected fault that can be undone, and then follows the manual's repair procedure.
    fn undo_faults_and_repair(&mut self, round: &FaultTestRound) {
        MACHINES.into_iter().for_each(|machine| network::set_partitioned(machine, false));
        self.archive.clear_faults();
        self.cluster.clocks.iter().for_each(|clock| clock.shift(0));
        let site = &mut self.cluster;
        let survivor =
            MACHINES.into_iter().find(|at| site.home.join(instance_dir(*at)).exists()).expect("one");
        let directory = instance_dir(survivor);
        site.start_etcd();
        if round.has_fault(Fault::EtcdLost) {
            site.run_until_success(
                survivor,
                &manual::documented_command("cluster rebuild", &[("-D", &directory)]),
            );
        }
        site.run_until_success(survivor, &manual::documented_command("ctl node list", &[("-D", &directory)]));
        site.start_all();
        let (new, lost) = (site.join_missing_nodes(), std::mem::take(&mut self.lost_nodes));
        for (name, subject) in manual::documented_steps("A machine is gone for good") {
            for id in if subject == "new node" { &new } else { &lost } {
                site.run_until_success(
                    survivor,
                    &manual::documented_command(&name, &[("N", &id.to_string()), ("-D", &directory)]),
                );
            }
        }
    }

    fn check_cluster(&self, asked: usize) {
        self.row_writers.wait_for_commits_on_every_machine();
        self.cluster.wait_until_healthy(asked);
        let (id, at) = self.cluster.machine_by_node.last_key_value().expect("a node");
        let members =
            MACHINES.map(|at| (at, instance_dir(at))).into_iter().chain([(*at, self.cluster.node_dir(*id))]);
        for (at, directory) in members {
            retry_until_ok("every member's status shows the whole cluster", || {
                let status = self.cluster.status_from(at, &directory)?;
                let is_whole =
                    members::writer_status(&status).is_object() && status["instances"][2].is_object();
                is_whole.then_some(()).ok_or(format!("{directory}: {status}"))
            });
        }
        self.check_acked_rows_on_instances(self.row_writers.acked_numbers());
        self.check_integrity(*at, &self.cluster.node_dir(*id));
    }

    /// Runs `ctl check`, and repeats it if a failover interrupts it. Corruption fails the test immediately.
    fn check_integrity(&self, machine: usize, directory: &str) {
        retry_until_ok("ctl check", || {
            let words = format!("ctl check -D {directory}");
            let said = self.cluster.redoubt_command(machine, &words).output().expect("the binary starts");
            assert!(!String::from_utf8_lossy(&said.stdout).contains("DAMAGED"), "{said:?}");
            said.status.success().then_some(()).ok_or(format!("{said:?}"))
        });
    }

    fn check_acked_rows_on_instances(&self, acknowledged: AckedRowNumbers) {
        MACHINES.into_iter().for_each(|at| {
            rows::check_acked_rows(machine_address(at, 5434), acknowledged, &instance_dir(at))
        });
    }

    fn flush_archive(&mut self) {
        self.archived_rows = self.row_writers.acked_numbers();
        run_sql("SELECT pg_switch_wal()");
    }

    fn restore_command(&self, directory: &str) -> String {
        manual::documented_command("restore", &[("--from", &self.archive.location), ("-D", directory)])
    }

    fn lose_all_machines(&mut self) {
        self.flush_archive();
        self.run_restore_test(false);
        self.cluster.run_until_success(
            2,
            &manual::documented_command("ctl backup verify", &[("-D", &instance_dir(2))]),
        );
        MACHINES.into_iter().for_each(|machine| drop(self.cluster.replace_machine(machine)));
        self.cluster.start_etcd_and_nodes();
        command_output(&mut self.cluster.redoubt_command(1, &self.restore_command(&instance_dir(1))))
            .expect("a restore");
        self.cluster.start_all();
        self.cluster.wait_until_healthy(3);
        self.check_acked_rows_on_instances(self.archived_rows);
        self.check_integrity(3, &instance_dir(3));
    }
}

#[test]
fn three_machines_survive_pairs_of_faults() {
    // Download the tools while the process still has the real network.
    etcd_path();
    ShiftedClock::unshifted();
    let _reported_later = Command::new(project_path("tools/fetch-seaweedfs")).output();
    let Some(disk) = TestFileSystem::with_size("4G") else { return };
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let end = Instant::now() + Duration::from_mins(number("FAULT_MINUTES").unwrap_or(0));
    // Mount a private tmpfs, so that the namespaces' names disappear with the test's mounts.
    std::fs::create_dir_all("/run/netns").expect("a folder");
    command_output(Command::new("mount").args(["-t", "tmpfs", "none", "/run/netns"])).expect("mounted");
    network::create_namespaces().expect("a network");
    let (home, archive) = (disk.0.parent().expect("a scratch directory").to_owned(), Archive::start(disk));
    let cluster = ThreeMachineCluster::start(&home, &archive.location);
    cluster.wait_until_healthy(1);
    cluster.back_up_etcd();
    run_sql(&format!(
        "{}; {CREATE_INCOMPRESSIBLE_DATA_SQL}; CREATE TABLE sparse (LIKE noise) WITH (fillfactor = 10)",
        rows::CREATE_TABLE_SQL
    ));
    let row_writers = Arc::new(RowWriters::default());
    let clients = MACHINES.map(|machine| {
        let rows = row_writers.clone();
        thread::spawn(move || rows.insert_through_machine(machine))
    });
    row_writers.wait_for_commits_on_every_machine();
    let mut campaign =
        FaultTest { cluster, archive, row_writers, archived_rows: [0; 3], lost_nodes: Vec::new() };
    campaign.flush_archive();
    let default = || {
        (0..u64::MAX)
            .find(|seed| FaultTestRound::random(&mut SeededRng::new(*seed)).is_machine_and_disk_loss())
    };
    let first = number("FAULT_SEED").or_else(default).expect("a seed");
    (first..).take_while(|seed| *seed == first || Instant::now() < end).for_each(|seed| campaign.run(seed));
    campaign.row_writers.is_stopped.store(true, SeqCst);
    clients.into_iter().for_each(|client| client.join().expect("no panic"));
    campaign.lose_all_machines();
    campaign
        .cluster
        .run_shell("if grep -A3 panicked ./*.log >&2; then exit 1; fi; rm -f ./*.image redoubt next");
}
