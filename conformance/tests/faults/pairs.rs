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

use crate::network::{self, CLIENTS, MACHINES, address, output};
use crate::{Disk, NOISE, TIMEOUT};
use archive::Archive;
use redoubt_conformance::{SeededRng, ShiftedClock, etcd, members, project_path};
use rows::{Acknowledged, Rows};
use site::{Site, instance};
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
    EtcdFromBackup,
    EtcdLost,
    StoreDown,
    StoreFull,
    StoreHangs,
    StoreLosesResponses,
    StoreThrottles,
    /// A log object in the archive is damaged. It is one that a restore to the latest state needs.
    ObjectDamaged,
    /// An instance's clock jumps by between a day and a month in either direction, and later jumps back.
    ClockJumps,
}

/// All faults. No pair of different ones destroys more than one zone and one more node.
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
        EtcdFromBackup,
        EtcdLost,
        StoreDown,
        StoreFull,
        StoreHangs,
        StoreLosesResponses,
        StoreThrottles,
        ObjectDamaged,
        ClockJumps,
    ]
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Failover,
    Growth,
    Restore,
    Snapshot,
    Upgrade,
}

/// One round of the fault test: the activity and the two faults that a seed selects. Machines are numbered relative to
/// the writer's.
#[derive(Debug)]
struct Round {
    activity: Activity,
    faults: [(Fault, usize); 2],
}

impl Round {
    fn random(dice: &mut SeededRng) -> Self {
        let mut left = FAULTS.to_vec();
        let faults = [(); 2].map(|()| (left.remove(dice.below(left.len())), dice.below(3)));
        let activities =
            [Activity::Failover, Activity::Growth, Activity::Restore, Activity::Snapshot, Activity::Upgrade];
        Self { faults, activity: *dice.pick(&activities) }
    }

    /// Whether the writer's machine and a disk on another machine are lost, which is the case that six copies are
    /// designed for.
    fn is_default(&self) -> bool {
        self.activity == Activity::Failover && self.faults == [(Fault::MachineLost, 0), (Fault::NodeLost, 1)]
    }

    fn has(&self, accident: Fault) -> bool {
        self.faults.iter().any(|(drawn, _)| *drawn == accident)
    }
}

struct Campaign {
    site: Site,
    archive: Archive,
    rows: Arc<Rows>,
    /// The acknowledged rows that are known to be in the archive.
    archived: Acknowledged,
    lost_nodes: Vec<u64>,
}

/// Retries an operation until it succeeds.
#[track_caller]
fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(error) => assert!(begun.elapsed() < TIMEOUT, "never: {what}: {error}"),
        }
        thread::park_timeout(Duration::from_millis(100));
    }
}

fn sql(text: &str) -> String {
    wait_for(text, || rows::query_once(address(1, 5432), text))
}

impl Campaign {
    fn run(&mut self, seed: u64) {
        let (mut dice, begun) = (SeededRng::new(seed), Instant::now());
        let (round, directory) = (Round::random(&mut dice), sql("SHOW data_directory"));
        let writer = MACHINES.iter().position(|at| directory.ends_with(&instance(*at))).expect(&directory);
        eprintln!("seed {seed}: {round:?}, with the writer in {directory}");
        if dice.chance(20) {
            self.site.back_up_etcd();
        }
        if round.has(Fault::ObjectDamaged) {
            self.choose_victim();
        }
        let (before, snapshot) = (self.rows.acknowledged(), format!("round-{seed}"));
        let activity = self.begin(round.activity, self.site.random_member(&mut dice), &snapshot);
        // These delays only vary the timing of the faults. No check depends on them.
        for (accident, from_writer) in round.faults {
            thread::park_timeout(Duration::from_millis(1 << dice.below(11)));
            self.inject(accident, MACHINES[(writer + from_writer) % 3], &mut dice);
        }
        thread::park_timeout(Duration::from_millis(100 << dice.below(8)));
        self.repair(&round);
        // A fault may interrupt the activity. If it reports success, its result must be valid.
        let outcome = activity.join().expect("no panic");
        if round.activity == Activity::Restore && outcome.is_ok() {
            self.site.check_restored("meanwhile", self.archived);
        }
        self.check_cluster(*dice.pick(&MACHINES));
        if round.activity == Activity::Snapshot && outcome.is_ok() {
            let restore = format!("{} --snapshot {snapshot}", self.restore_to("snapshot"));
            output(&mut self.site.redoubt(CLIENTS, &restore)).expect("a restore");
            self.site.check_restored("snapshot", before);
        } else if round.activity == Activity::Snapshot {
            self.drop_interrupted(&snapshot);
        }
        if round.activity == Activity::Upgrade {
            let (at, directory) = self.site.random_member(&mut dice);
            if !outcome.as_ref().is_ok_and(|said| said.contains("all members run")) {
                self.site.run_until_success(at, &manual::command("ctl upgrade", &[("-D", &directory)]));
            }
            self.check_cluster(at);
            self.site.check_upgraded();
        }
        self.check_archive(&round);
        let (rows, groups) =
            (self.archived, members::groups(&wait_for("status", || self.site.status(1))).len());
        let outcome = outcome.as_ref().map(|said| said.lines().last().unwrap_or_default());
        eprintln!("  {:.0?}; {rows:?} rows, {groups} groups; meanwhile {outcome:?}", begun.elapsed());
    }

    fn choose_victim(&mut self) {
        let name = wait_for("an object with records", || {
            self.flush_archive();
            let name = sql("SELECT last_archived_wal FROM pg_stat_archiver");
            let ends: Vec<_> = name.split(['/', '-']).collect();
            (ends.get(1) != ends.get(2)).then(|| name.clone()).ok_or(name.clone())
        });
        let listed = self.site.run_until_success(1, &format!("ctl backup list -D {}", instance(1)));
        let folder = listed.split(['/', '?', '\n']).find(|part| part.starts_with("volume-")).expect(&listed);
        self.archive.choose_victim(format!("{folder}/{name}"));
    }

    fn check_archive(&mut self, round: &Round) {
        if round.has(Fault::ObjectDamaged) {
            self.run_restore_test(true);
        }
        let mut restore = self.site.redoubt(CLIENTS, &self.restore_to("restored"));
        if round.has(Fault::ClockJumps) {
            wait_for("the writer's clock is right", || {
                let now_s = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
                let shown_s = sql("SELECT extract(epoch FROM now())::bigint");
                shown_s.parse().is_ok_and(|shown_s| now_s.abs_diff(shown_s) < 30).then_some(()).ok_or(shown_s)
            });
            self.flush_archive();
            restore.args(["--time", &sql("SELECT now()")]);
            sql("SELECT pg_switch_wal()");
        } else {
            self.flush_archive();
        }
        output(&mut restore).expect("a restore");
        self.site.check_restored("restored", self.archived);
        self.archive.undo_damage();
    }

    /// Runs a restore test, and repeats it if a failover interrupts it. It may find only injected damage, and the
    /// cluster must recover from that.
    fn run_restore_test(&self, has_damage: bool) {
        let words = manual::command("ctl backup drill", &[("-D", &instance(2))]);
        wait_for(&words, || {
            output(&mut self.site.redoubt(2, &words)).inspect_err(|said| {
                let is_injected = has_damage && said.contains("is damaged");
                assert!(is_injected || !said.contains("failed verification"), "{said}");
            })
        });
    }

    fn drop_interrupted(&self, snapshot: &str) {
        let words =
            manual::command("ctl snapshot drop NAME", &[("-D", &instance(1))]).replace("NAME", snapshot);
        wait_for(&words, || match output(&mut self.site.redoubt(1, &words)) {
            Err(error) if !error.contains("does not exist") => Err(error),
            _ => Ok(()),
        });
    }

    fn begin(
        &self,
        activity: Activity,
        (machine, directory): (usize, String),
        snapshot: &str,
    ) -> JoinHandle<Result<String, String>> {
        let ctl = |name| self.site.redoubt(machine, &manual::command(name, &[("-D", &directory)]));
        let mut command = match activity {
            Activity::Failover => ctl("ctl failover"),
            Activity::Upgrade => {
                self.site.install_binary();
                ctl("ctl upgrade")
            }
            Activity::Snapshot => {
                let words = manual::command("ctl snapshot create may", &[("-D", &directory)]);
                self.site.redoubt(machine, &words.replace("may", snapshot))
            }
            Activity::Restore => {
                self.site.shell("rm -rf meanwhile");
                self.site.redoubt(CLIENTS, &self.restore_to("meanwhile"))
            }
            Activity::Growth => {
                // Insert one row per page, which adds one protection group.
                let grow = "INSERT INTO sparse SELECT substr(bytes, 1, 900) FROM (TABLE noise LIMIT 512) n, generate_series(1, 4)";
                return thread::spawn(move || rows::query_once(address(machine, 5432), grow));
            }
        };
        thread::spawn(move || output(&mut command))
    }

    fn inject(&mut self, accident: Fault, machine: usize, dice: &mut SeededRng) {
        let site = &mut self.site;
        match accident {
            Fault::DiskEmptied | Fault::NodeLost => {
                // Pick a node on that machine, unless the machine has just been lost.
                let drawn = site.nodes.iter().min_by_key(|(_, at)| (**at != machine, dice.below(100)));
                let id = *drawn.expect("a node").0;
                let name = site.node(id);
                site.kill(&name);
                site.shell(&format!("rm -rf {name}/node-{id}/data; sync -f {name}"));
                if accident == Fault::NodeLost {
                    site.nodes.remove(&id);
                    self.lost_nodes.push(id);
                }
            }
            Fault::MachineLost => self.lost_nodes.extend(site.replace_machine(machine)),
            Fault::PowerCut => site.cut_power(&[machine]),
            Fault::PowerCutEverywhere => site.cut_power(&MACHINES),
            Fault::Partition => network::set_cut_off(machine, true),
            Fault::EtcdDown => site.kill_etcd(&[machine, machine % 3 + 1]),
            Fault::EtcdMemberHangs => site.signal_etcd("STOP", &[machine]),
            Fault::EtcdFromBackup => site.reset_etcd(true),
            Fault::EtcdLost => site.reset_etcd(false),
            Fault::ClockJumps => {
                site.clocks[machine - 1].shift(dice.pick(&[-86_400, 86_400]) * i64::from(dice.between(1, 30)))
            }
            Fault::ObjectDamaged => self.archive.damage(),
            Fault::StoreDown
            | Fault::StoreThrottles
            | Fault::StoreFull
            | Fault::StoreHangs
            | Fault::StoreLosesResponses => self.archive.inject(accident),
        }
    }

    /// Restores everything that can be restored, and then follows the manual's repair procedure.
    fn repair(&mut self, round: &Round) {
        MACHINES.into_iter().for_each(|machine| network::set_cut_off(machine, false));
        self.archive.clear_faults();
        self.site.clocks.iter().for_each(|clock| clock.shift(0));
        let site = &mut self.site;
        let survivor = MACHINES.into_iter().find(|at| site.home.join(instance(*at)).exists()).expect("one");
        let directory = instance(survivor);
        site.start_etcd();
        if round.has(Fault::EtcdLost) {
            site.run_until_success(survivor, &manual::command("cluster rebuild", &[("-D", &directory)]));
        }
        site.run_until_success(survivor, &manual::command("ctl node list", &[("-D", &directory)]));
        site.start_all();
        let (new, lost) = (site.join_missing_nodes(), std::mem::take(&mut self.lost_nodes));
        for (name, subject) in manual::steps("A machine is gone for good") {
            for id in if subject == "new node" { &new } else { &lost } {
                site.run_until_success(
                    survivor,
                    &manual::command(&name, &[("N", &id.to_string()), ("-D", &directory)]),
                );
            }
        }
    }

    fn check_cluster(&self, asked: usize) {
        self.rows.wait_for_commits_everywhere();
        self.site.wait_until_healthy(asked);
        let (id, at) = self.site.nodes.last_key_value().expect("a node");
        let members = MACHINES.map(|at| (at, instance(at))).into_iter().chain([(*at, self.site.node(*id))]);
        for (at, directory) in members {
            wait_for("every member's status shows the whole cluster", || {
                let status = self.site.status_from(at, &directory)?;
                let is_whole = members::writer(&status).is_object() && status["instances"][2].is_object();
                is_whole.then_some(()).ok_or(format!("{directory}: {status}"))
            });
        }
        self.check_instances(self.rows.acknowledged());
        self.check_integrity(*at, &self.site.node(*id));
    }

    /// Runs `ctl check`, and repeats it if a failover interrupts it. Corruption fails the test immediately.
    fn check_integrity(&self, machine: usize, directory: &str) {
        wait_for("ctl check", || {
            let words = format!("ctl check -D {directory}");
            let said = self.site.redoubt(machine, &words).output().expect("the binary starts");
            assert!(!String::from_utf8_lossy(&said.stdout).contains("DAMAGED"), "{said:?}");
            said.status.success().then_some(()).ok_or(format!("{said:?}"))
        });
    }

    fn check_instances(&self, acknowledged: Acknowledged) {
        MACHINES.into_iter().for_each(|at| rows::check(address(at, 5434), acknowledged, &instance(at)));
    }

    fn flush_archive(&mut self) {
        self.archived = self.rows.acknowledged();
        sql("SELECT pg_switch_wal()");
    }

    fn restore_to(&self, directory: &str) -> String {
        manual::command("restore", &[("--from", &self.archive.location), ("-D", directory)])
    }

    fn lose_all_machines(&mut self) {
        self.flush_archive();
        self.run_restore_test(false);
        self.site.run_until_success(2, &manual::command("ctl backup verify", &[("-D", &instance(2))]));
        MACHINES.into_iter().for_each(|machine| drop(self.site.replace_machine(machine)));
        self.site.make_cluster();
        output(&mut self.site.redoubt(1, &self.restore_to(&instance(1)))).expect("a restore");
        self.site.start_all();
        self.site.wait_until_healthy(3);
        self.check_instances(self.archived);
        self.check_integrity(3, &instance(3));
    }
}

#[test]
fn three_machines_survive_pairs_of_faults() {
    // Download the tools while the process still has the real network.
    etcd();
    ShiftedClock::unshifted();
    let _reported_later = Command::new(project_path("tools/fetch-seaweedfs")).output();
    let Some(disk) = Disk::with_size("4G") else { return };
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let end = Instant::now() + Duration::from_mins(number("FAULT_MINUTES").unwrap_or(0));
    // Mount a private tmpfs, so that the namespaces' names disappear with the test's mounts.
    std::fs::create_dir_all("/run/netns").expect("a folder");
    output(Command::new("mount").args(["-t", "tmpfs", "none", "/run/netns"])).expect("mounted");
    network::make().expect("a network");
    let (home, archive) = (disk.0.parent().expect("a scratch directory").to_owned(), Archive::start(disk));
    let site = Site::start(&home, &archive.location);
    site.wait_until_healthy(1);
    site.back_up_etcd();
    sql(&format!("{}; {NOISE}; CREATE TABLE sparse (LIKE noise) WITH (fillfactor = 10)", rows::TABLE));
    let rows = Arc::new(Rows::default());
    let clients = MACHINES.map(|machine| {
        let rows = rows.clone();
        thread::spawn(move || rows.insert_through(machine))
    });
    rows.wait_for_commits_everywhere();
    let mut campaign = Campaign { site, archive, rows, archived: [0; 3], lost_nodes: Vec::new() };
    campaign.flush_archive();
    let default = || (0..u64::MAX).find(|seed| Round::random(&mut SeededRng::new(*seed)).is_default());
    let first = number("FAULT_SEED").or_else(default).expect("a seed");
    (first..).take_while(|seed| *seed == first || Instant::now() < end).for_each(|seed| campaign.run(seed));
    campaign.rows.is_over.store(true, SeqCst);
    clients.into_iter().for_each(|client| client.join().expect("no panic"));
    campaign.lose_all_machines();
    campaign.site.shell("if grep -A3 panicked ./*.log >&2; then exit 1; fi; rm -f ./*.image redoubt next");
}
