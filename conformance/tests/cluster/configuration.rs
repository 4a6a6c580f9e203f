//! Tests that configuration and encryption are shared by the whole cluster. The machines are simulated by processes on
//! the loopback interface, with one etcd.

use crate::{Client, Cluster, loopback_address, reserve_ports, wait};
use redoubt_conformance::{etcd_path, redoubt_binary, scratch_dir};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command};

const REJECTING_HBA_RULES: &str = "host template1 all all reject\nhost all all all trust\n";

struct Machines {
    root_dir: PathBuf,
    first_port: u16,
    _port_reservation: TcpListener,
    join_token: String,
    key_file: &'static str,
    processes: BTreeMap<String, Child>,
}

impl Machines {
    /// Creates a cluster with six nodes. The files `key` and `other` each contain a master key.
    fn new(key_file: &'static str) -> Self {
        let ((first_port, _port_reservation), root_dir) = (reserve_ports(), scratch_dir("configuration"));
        let mut all = Self {
            root_dir,
            first_port,
            _port_reservation,
            join_token: String::new(),
            key_file: "",
            processes: BTreeMap::new(),
        };
        ["key", "other"]
            .iter()
            .for_each(|name| all.write_file(name, &all.run("ctl key new").expect("a key")));
        all.start_etcd("etcd");
        let init = format!("cluster init --metadata etcd://{}", loopback_address(first_port));
        wait("etcd serves", || all.run(&init).map(|token| all.join_token = token).is_ok());
        all.key_file = key_file;
        for (id, zone) in (1..).zip("aabbcc".chars()) {
            all.spawn(
                &format!("n{id}"),
                all.command(&format!("node -D n{id} --zone {zone} -credoubt.shards=1")),
            );
            wait("a node runs", || all.root_dir.join(format!("n{id}/node-{id}/control")).exists());
        }
        all
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(redoubt_binary());
        command.args(words.split_whitespace()).current_dir(&self.root_dir);
        command.env("REDOUBT_JOIN", &self.join_token).env("REDOUBT_KEY_FILE", self.key_file);
        command
    }

    fn run(&self, words: &str) -> Result<String, String> {
        let output = self.command(words).output().expect("the binary starts");
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn spawn(&mut self, name: &str, mut command: Command) {
        let log = File::options().create(true).append(true).open(self.root_dir.join(format!("{name}.log")));
        let child = command.current_dir(&self.root_dir).stderr(log.expect("a log")).spawn();
        self.processes.insert(name.into(), child.expect("it starts"));
    }

    fn start_etcd(&mut self, data: &str) {
        let [clients, peers] =
            [0, 1].map(|offset| format!("http://{}", loopback_address(self.first_port + offset)));
        let mut command = Command::new(etcd_path());
        command.args([
            "--data-dir",
            data,
            "--listen-client-urls",
            &clients,
            "--advertise-client-urls",
            &clients,
        ]);
        command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
        command.args([
            "--initial-cluster",
            &format!("default={peers}"),
            "--heartbeat-interval=20",
            "--election-timeout=100",
        ]);
        self.spawn("etcd", command);
    }

    fn start_instance(&mut self, id: u16, more: &str) {
        let port = self.first_port + 5 * id;
        let words =
            format!("start -D i{id} -p {port} -cunix_socket_directories= -credoubt.file_cache_size=0 {more}");
        self.spawn(&format!("i{id}"), self.command(&words));
        self.wait_for_result(id, "SELECT 1", "1");
    }

    fn stop(&mut self, name: &str) {
        let mut child = self.processes.remove(name).expect("it runs");
        Command::new("kill").arg(child.id().to_string()).status().expect("kill runs");
        child.wait().expect("it ends");
    }

    fn query(&self, id: u16, database: &str, sql: &str) -> Result<String, String> {
        Client::connect_at(loopback_address(self.first_port + 5 * id + 2), database)?.try_run(sql)
    }

    /// Waits until a statement gives the expected result. It is retried, because on a busy machine an instance may
    /// restart at any time.
    #[track_caller]
    fn wait_for_result(&self, id: u16, sql: &str, expect: &str) {
        wait(sql, || {
            self.query(id, "postgres", sql).unwrap_or_else(|error| error.chars().take(5).collect()) == expect
        });
    }

    fn reload(&self, id: u16) {
        self.wait_for_result(id, "SELECT pg_reload_conf()", "t");
    }

    /// Whether an instance enforces [`REJECTING_HBA_RULES`].
    fn enforces_rejecting_hba_rules(&self, id: u16) -> bool {
        let mut answer = Ok(String::new());
        wait("the rules answer", || {
            answer = self.query(id, "template1", "SELECT");
            answer.as_ref().err().is_none_or(|error| error.contains("pg_hba.conf rejects"))
        });
        answer.is_err()
    }

    fn write_file(&self, path: &str, text: &str) {
        fs::write(self.root_dir.join(path), text).expect("written");
    }

    fn read_file(&self, path: &str) -> String {
        fs::read_to_string(self.root_dir.join(path)).unwrap_or_default()
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for child in self.processes.values_mut() {
            let _ended = child.kill().and_then(|()| child.wait());
        }
        if std::thread::panicking() {
            eprintln!("{}", ["i1.log", "i2.log", "i3.log"].map(|log| self.read_file(log)).join("\n"));
        }
    }
}

#[test]
fn instances_share_hba_rules_settings_and_the_archive() {
    const SHOW_SETTINGS_QUERY: &str = "SELECT current_setting('work_mem'), current_setting('lock_timeout'), current_setting('effective_cache_size')";
    let mut all = Machines::new("");
    all.start_instance(1, &format!("-credoubt.archive_location={}/archive", all.root_dir.display()));
    all.write_file("i1/pg_hba.conf", REJECTING_HBA_RULES);
    all.write_file("i1/postgresql.conf", "work_mem = 7MB\neffective_cache_size = 1GB\n");
    all.reload(1);
    all.start_instance(2, "");
    assert!(all.enforces_rejecting_hba_rules(2));
    all.wait_for_result(2, SHOW_SETTINGS_QUERY, "7MB|0|4GB");

    all.write_file("i2/postgresql.local.conf", "work_mem = 9MB");
    all.wait_for_result(2, "ALTER SYSTEM SET lock_timeout = '1h'", "");
    all.reload(1);
    all.wait_for_result(1, SHOW_SETTINGS_QUERY, "7MB|1h|1GB");
    all.wait_for_result(2, SHOW_SETTINGS_QUERY, "9MB|1h|4GB");

    // An invalid edit stays on its machine, and does not prevent that machine from receiving the cluster's rules.
    all.write_file("i2/postgresql.conf", "work_mem = much");
    all.write_file("i2/pg_hba.conf", "nonsense");
    all.reload(2);
    all.wait_for_result(1, "ALTER SYSTEM RESET ALL", "");
    all.write_file("i1/pg_hba.conf", "host all all all trust");
    all.reload(1);
    all.wait_for_result(1, SHOW_SETTINGS_QUERY, "7MB|0|1GB");
    wait("the rules arrive", || !all.enforces_rejecting_hba_rules(2));
    assert_eq!(all.read_file("i2/pg_hba.conf.replaced"), "nonsense");
    // An edit takes effect at a reload on any machine.
    all.write_file("i2/postgresql.conf", "");
    all.wait_for_result(1, "ALTER SYSTEM SET archive_mode = on", "");
    all.reload(1);
    all.wait_for_result(1, SHOW_SETTINGS_QUERY, "4MB|0|1GB");

    all.stop("i1");
    all.wait_for_result(2, "SELECT pg_switch_wal() IS NOT NULL, current_setting('archive_mode')", "t|on");
    wait("the archive can be restored", || all.run("ctl backup create -D i2").is_ok());
    assert!(all.root_dir.join("archive").exists() && !all.root_dir.join("i2/archive").exists());

    all.key_file = "key";
    assert!(all.run("node -D n7 --zone a").is_err_and(|error| error.contains("cluster is not encrypted")));
}

#[test]
fn hba_rules_survive_an_etcd_outage_or_rollback() {
    let mut all = Machines::new("");
    [1, 2].into_iter().for_each(|id| {
        all.start_instance(id, "-credoubt.writer_lease_ms=10s -credoubt.reader_timeout_s=120")
    });
    all.stop("etcd");
    assert!(
        Command::new("cp")
            .args(["-a", "etcd", "old"])
            .current_dir(&all.root_dir)
            .status()
            .expect("cp runs")
            .success()
    );
    all.wait_for_result(1, "ALTER SYSTEM SET work_mem = '7MB'", "F0000");
    all.write_file("i1/pg_hba.conf", REJECTING_HBA_RULES);
    all.reload(1);
    assert!(all.enforces_rejecting_hba_rules(1));
    all.reload(2);
    all.start_etcd("etcd");
    wait("the rules arrive", || all.enforces_rejecting_hba_rules(2));

    all.stop("etcd");
    all.start_etcd("old");
    wait("etcd has them again", || {
        all.run("ctl config status -D i2").is_ok_and(|said| !said.contains("differs"))
    });
    all.start_instance(3, "");
    assert_eq!([1, 2, 3].map(|id| all.enforces_rejecting_hba_rules(id)), [true; 3]);
    all.wait_for_result(3, "SHOW work_mem", "4MB");
}

#[test]
fn older_directories_keep_their_own_files_and_get_a_warning() {
    let mut all = Machines::new("");
    [1, 2].into_iter().for_each(|id| all.start_instance(id, ""));
    for name in ["i2", "i1"] {
        all.stop(name);
        fs::remove_file(all.root_dir.join(name).join("configuration.json")).expect("removed");
    }
    all.write_file("i2/pg_hba.conf", REJECTING_HBA_RULES);
    all.write_file("i1/postgresql.auto.conf", "work_mem = 7MB");
    [1, 2, 3].into_iter().for_each(|id| all.start_instance(id, ""));
    wait("the first is told", || all.read_file("i1.log").contains("pg_hba.conf differs"));
    all.reload(1);
    assert_eq!([1, 2, 3].map(|id| all.enforces_rejecting_hba_rules(id)), [false, true, true]);
    (1..).zip(["7MB", "4MB", "7MB"]).for_each(|(id, value)| all.wait_for_result(id, "SHOW work_mem", value));
    assert_eq!(
        all.run("ctl config status -D i2").as_deref(),
        Ok("postgresql.auto.conf: work_mem differs: not set here, \"7MB\" in the cluster")
    );
    all.run("ctl config publish -D i2").expect("published");
    all.wait_for_result(1, "SHOW work_mem", "4MB");
    wait("the rules arrive", || all.enforces_rejecting_hba_rules(1));
}

#[test]
fn members_need_the_clusters_key_and_dead_nodes_are_listed() {
    let mut all = Machines::new("key");
    all.start_instance(1, "");
    let refuses = |all: &mut Machines, key_file| {
        all.key_file = key_file;
        for words in ["node -D new --zone a", "start -D new"] {
            assert!(
                all.run(words).is_err_and(|error| error.contains("cluster is encrypted with master key"))
            );
        }
    };
    ["", "other"].into_iter().for_each(|key_file| refuses(&mut all, key_file));
    all.write_file("both", &[all.read_file("other"), all.read_file("key")].join("\n"));
    all.key_file = "both";
    all.run("ctl key rotate -D i1").expect("rotated");
    refuses(&mut all, "key");
    assert!(all.run("ctl config status -D n1").is_ok_and(|said| said.starts_with("encryption differs")));

    let lists = |all: &Machines, dir: &str, dead: u16| {
        let table = all.run(&format!("ctl node list -D {dir}")).unwrap_or_default();
        table.lines().skip(1).map(|row| row.contains("unreachable")).eq((1..=6).map(|id| id == dead))
    };
    wait("all nodes answer another", || lists(&all, "n1", 0));
    all.stop("n2");
    wait("one is missed", || lists(&all, "i1", 2));
}

#[test]
fn a_reload_reaches_all_instances_of_one_machine() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .connect_writer()
        .with_setup_sql("ALTER SYSTEM SET work_mem = '7MB'")
        .run("SELECT pg_reload_conf()");
    wait("the reader has it", || cluster.connect_instance(2).run("SHOW work_mem") == "7MB");
}

#[test]
fn an_instance_adopts_tls_when_it_has_certificates() {
    let mut all = Machines::new("");
    [1, 2].into_iter().for_each(|id| all.start_instance(id, ""));
    let certify = |all: &Machines, id: u16| {
        let made = rcgen::generate_simple_self_signed(["localhost".into()]).expect("a certificate");
        let key = format!("i{id}/server.key");
        all.write_file(&format!("i{id}/server.crt"), &made.cert.pem());
        all.write_file(&key, &made.signing_key.serialize_pem());
        fs::set_permissions(all.root_dir.join(key), PermissionsExt::from_mode(0o600)).expect("changed");
        all.reload(id);
        all.wait_for_result(id, "SHOW ssl", "on");
    };
    all.wait_for_result(1, "ALTER SYSTEM SET ssl = on", "");
    all.wait_for_result(1, "ALTER SYSTEM SET work_mem = '7MB'", "");
    certify(&all, 1);
    all.wait_for_result(2, "SHOW work_mem", "7MB");
    all.stop("i2");
    all.start_instance(2, "");
    assert!(all.run("ctl config status -D i2").is_ok_and(|said| said.contains("ssl differs")));
    certify(&all, 2);
    // Neither a new instance nor one that has lost its key falls back to serving without TLS.
    all.stop("i2");
    fs::remove_file(all.root_dir.join("i2/server.key")).expect("removed");
    for dir in ["i2", "i3"] {
        let started = all.run(&format!("start -D {dir} -p {}", all.first_port + 10));
        assert!(started.as_ref().is_err_and(|error| error.contains("/server.")), "{started:?}");
    }
}
