//! Tests copies of a page that are intact but differ: `ctl check` and the scrub find them, and only `ctl repair`
//! changes them.
//!
//! Releases up to 0.4.0 could leave such copies. The tests write them into the page stores of a stopped cluster.

use crate::releases::{last_release_binary, storage_format};
use crate::wait;
use redoubt_client::MetadataStore;
use redoubt_conformance::members::{self, MemberProcess};
use redoubt_conformance::{
    Server, read_metrics, redoubt_binary, scratch_dir, unused_metrics_port, unused_port,
};
use redoubt_crypto::{Cipher, MasterKeys};
use redoubt_embedded::SharedFileMetadata;
use redoubt_io::portable::{PortableOptions, PortableStorage};
use redoubt_io::{Storage, block_on};
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::{Lsn, Op, Page, apply_op, set_lsn_after_record};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const MASTER_KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n";
const TABLE_NAMES: [&str; 3] = ["outdated", "lacking", "diverged"];
const EXIT_DAMAGED: i32 = 16;

/// Settings that make the log small, and that disable every cache that would survive a restart.
const SETTINGS: [&str; 8] = [
    "-crestart_after_crash=off",
    "-cautovacuum=off",
    "-cshared_buffers=8MB",
    "-credoubt.shards=1",
    "-credoubt.log_lazy_size=16MB",
    "-credoubt.prewarm=off",
    "-credoubt.file_cache_size=0",
    "-credoubt.column_cache=0",
];

/// A data directory under test. If it belongs to an embedded cluster, it is encrypted.
struct DataDir {
    dir: PathBuf,
    is_embedded: bool,
    metrics_port: u16,
}

/// The damage to apply to a node's copy of a table's only page.
#[derive(Clone, Copy)]
enum PageCopyFault {
    /// The page is reverted to its state before the last insert.
    OlderVersion,
    /// The page loses the last row, but keeps its LSN.
    AlteredContents,
    Missing,
}

impl DataDir {
    fn new(is_embedded: bool) -> Self {
        let dir = scratch_dir("copies").join("data");
        fs::write(dir.with_extension("key"), MASTER_KEY).expect("written");
        Self { dir, is_embedded, metrics_port: unused_metrics_port() }
    }

    /// Creates a data directory whose tables have two rows each. The rows exist only in the page stores, and no longer
    /// in the log.
    fn with_tables(is_embedded: bool) -> Self {
        let home = Self::new(is_embedded);
        let server = home.start();
        for table in TABLE_NAMES {
            server.psql(&format!("CREATE TABLE {table} (v text); INSERT INTO {table} VALUES ('first')"));
            server.psql(&format!("INSERT INTO {table} VALUES ('second of {table}')"));
        }
        let server = home.restart_and_coalesce(server);
        let findings = &home.run_ctl_json("check --copies", 0)["copies"];
        assert!(findings["compared_pages"].as_u64() > Some(100), "{findings}");
        assert_eq!(server.stop(), Some(0));
        home
    }

    fn command(&self, binary: &Path) -> Command {
        let mut command = Command::new(binary);
        command.envs(self.is_embedded.then(|| ("REDOUBT_KEY_FILE", self.dir.with_extension("key"))));
        command
    }

    fn start_binary(&self, binary: &Path) -> Server {
        let (mut command, port) = (self.command(binary), unused_port());
        command.args(Server::command(&self.dir, port, &SETTINGS).get_args());
        command.args((!self.is_embedded).then_some("--processes"));
        command.arg(format!("-credoubt.metrics_address=127.0.0.1:{}", self.metrics_port));
        Server::start_from_command(command, &self.dir, port)
    }

    fn start(&self) -> Server {
        self.start_binary(&redoubt_binary())
    }

    /// The first write after a start begins a new log chunk.
    fn start_in_a_new_chunk(&self) -> Server {
        let server = self.start();
        server.psql("SELECT pg_logical_emit_message(true, 'chunk', '')");
        server
    }

    /// Starts the server and waits until the old log chunks are recycled. A node keeps only the last two.
    fn start_and_wait_for_log_recycling(&self) -> Server {
        let server = self.start_in_a_new_chunk();
        wait("old chunks are recycled", || match self.is_embedded {
            true => (1.0..=2.0).contains(&self.read_metric("redoubt_log_chunks")),
            false => {
                [1, 3, 5].into_iter().all(|node| (1..=2).contains(&self.node_counter(node, "chunks_in_use")))
            }
        });
        server
    }

    fn restart_and_coalesce(&self, server: Server) -> Server {
        assert_eq!(server.stop(), Some(0));
        assert_eq!(self.start_in_a_new_chunk().stop(), Some(0));
        self.start_and_wait_for_log_recycling()
    }

    fn read_metric(&self, name: &str) -> f64 {
        read_metrics(self.metrics_port, [name]).map_or(-1.0, |[value]| value)
    }

    fn node_counter(&self, node: usize, name: &str) -> u64 {
        members::cluster_status(&self.dir)["nodes"][node - 1][name].as_u64().unwrap_or(0)
    }

    fn kill_node(&self, node: u64) {
        members::kill_with_sigkill(&self.dir, &format!("node-{node}"));
    }

    /// Restarts a node, and waits until it has caught up.
    fn restart_node(&self, binary: &Path, node: u64) -> MemberProcess {
        let words = ["start", "--processes", "--node", &node.to_string(), "-credoubt.log_lazy_size=16MB"];
        let member = MemberProcess::run_binary(binary, &self.dir, &words);
        wait("the node has caught up", || members::is_caught_up(&members::cluster_status(&self.dir), node));
        member
    }

    #[track_caller]
    fn run_ctl(&self, words: &str, exit_code: i32) -> String {
        let mut command = self.command(&redoubt_binary());
        command.args(["--detailed-exit-codes", "ctl"]).args(words.split(' ')).arg("-D").arg(&self.dir);
        let output = command.output().expect("the binary starts");
        assert_eq!(output.status.code(), Some(exit_code), "{words}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    #[track_caller]
    fn assert_ctl_output(&self, words: &str, exit_code: i32, part: &str) {
        let text = self.run_ctl(words, exit_code);
        assert!(text.contains(part), "{words}: {text}");
    }

    #[track_caller]
    fn run_ctl_json(&self, words: &str, exit_code: i32) -> Value {
        serde_json::from_str(&self.run_ctl(&format!("{words} --json"), exit_code)).expect("JSON")
    }

    /// Returns the number of pages with differing copies that the cluster status lists.
    fn recorded_page_count(&self) -> usize {
        members::cluster_status(&self.dir)["damage"][0]["copies"]["pages"].as_array().map_or(0, Vec::len)
    }

    fn cipher(&self) -> Cipher {
        let store = SharedFileMetadata::open(&self.dir.join("keys")).expect("the keys");
        let stored = store.read("data-key").expect("readable").expect("a key").value;
        let key = MasterKeys::parse(MASTER_KEY).expect("a key").decrypt(b"data-key", &stored).expect("ours");
        Cipher::new(key.try_into().expect("its length"))
    }

    /// Modifies the page store of a stopped node through the store's own interface, so that all checksums stay valid.
    fn damage_pages(&self, node: u16, faults: &[(&str, PageCopyFault)]) {
        let files =
            self.dir.join(if self.is_embedded { "volume".into() } else { format!("node-{node}/data") });
        let storage = PortableStorage::open(&files, PortableOptions::default()).expect("the node's files");
        let options =
            StoreOptions { cipher: self.is_embedded.then(|| self.cipher()), ..StoreOptions::default() };
        block_on(async {
            let (names, prefix) =
                (storage.list_names().await.expect("listed"), format!("pages/node-{node}-"));
            let id = names.iter().find_map(|name| name.strip_prefix(&prefix)).expect("a page store");
            let device = storage.open_pages(&format!("{prefix}{id}")).await.expect("opened");
            let id = u64::from_str_radix(id, 16).expect("its identity");
            let store = PageStore::open(device, id, options).await.expect("a store");
            store.scan_index_for_free_space().await.expect("its index");
            let mut updates = Vec::new();
            for id in store.page_ids().await.expect("its index") {
                let page = store.read(id).await.expect("readable").expect("stored");
                let is_of = |table: &str| {
                    page.item(1).is_some_and(|row| contains_text(row, &format!("second of {table}")))
                };
                updates.extend(
                    faults.iter().find(|(table, _)| is_of(table)).map(|(_, fault)| fault.apply(&page)),
                );
            }
            assert_eq!(updates.len(), faults.len());
            let mut staged = StagedUpdates::default();
            store.stage_updates(&mut staged, &updates).await.expect("written");
            store.commit_staged(staged, &[]).await.expect("durable");
        });
    }
}

impl PageCopyFault {
    fn apply(self, page: &Page) -> PageUpdate {
        let id = page.page_id();
        let lsn = match self {
            Self::OlderVersion => Lsn::new(page.lsn().get() - 1),
            Self::AlteredContents => page.lsn(),
            Self::Missing => return PageUpdate::remove(id),
        };
        let mut image = Page::never_written(id);
        for op in [Op::FullImage { bytes: page.bytes() }, Op::DeleteItem { slot: 1, shifts_slots: false }] {
            apply_op(&mut image, &op).expect("the page has two rows");
        }
        set_lsn_after_record(&mut image, lsn);
        image.set_checksum(id);
        PageUpdate::from_full_image(&image)
    }
}

fn contains_text(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Returns the entry for a table's first page in the JSON report of `ctl repair`.
#[track_caller]
fn page_report<'a>(document: &'a Value, table: &str) -> &'a Value {
    let owner = format!("block 0 of {table} in database postgres");
    let found =
        document["pages"].as_array().expect("pages").iter().find(|page| page["owner"] == owner.as_str());
    found.unwrap_or_else(|| panic!("{table} is not in {document:#}"))
}

/// Returns one field of each copy in a page's entry.
fn field_of_each_copy(evidence: &Value, name: &str) -> Vec<u64> {
    let copies = evidence["copies"].as_array().expect("copies");
    copies.iter().map(|copy| copy[name].as_u64().unwrap_or(0)).collect()
}

fn table_contents(server: &Server, table: &str) -> String {
    server.psql(&format!("SELECT string_agg(split_part(v, ' ', 1), ' ' ORDER BY v) FROM {table}"))
}

#[test]
fn an_encrypted_embedded_server_repairs_only_the_requested_pages() {
    let home = DataDir::with_tables(true);
    home.damage_pages(
        1,
        &[
            ("outdated", PageCopyFault::OlderVersion),
            ("lacking", PageCopyFault::Missing),
            ("diverged", PageCopyFault::AlteredContents),
        ],
    );
    let server = home.start_and_wait_for_log_recycling();
    home.assert_ctl_output("check --copies", EXIT_DAMAGED, ", 3 differ");
    assert_eq!((home.recorded_page_count(), home.read_metric("redoubt_differing_pages")), (3, 3.0));
    // A check of the tables alone does not clear the recorded differences.
    home.run_ctl("check -d template1", 0);
    assert_eq!(home.recorded_page_count(), 3);

    // Nodes 1 and 4 share a page store.
    let document = home.run_ctl_json("repair", EXIT_DAMAGED);
    let [outdated, lacking, diverged] = TABLE_NAMES.map(|table| page_report(&document, table));
    assert_eq!(
        [&outdated["verdict"], &lacking["verdict"], &diverged["verdict"]],
        ["outdated", "outdated", "diverged"]
    );
    assert_eq!(field_of_each_copy(outdated, "items"), [2, 1, 2, 2, 1, 2]);
    assert_eq!(field_of_each_copy(lacking, "items"), [2, 0, 2, 2, 0, 2]);
    let page = format!("repair --page {}", diverged["page"]);
    home.assert_ctl_output(&page, EXIT_DAMAGED, "second of diverged");
    home.assert_ctl_output(&format!("repair --page {} --keep 1", lacking["page"]), 1, "node 1 lacks it");
    home.assert_ctl_output(&format!("{page} --keep 9"), 1, "node 9 has no full segment");
    home.run_ctl("repair --page 999999999999999999", 1);
    home.run_ctl("repair --keep 0", 2);

    home.assert_ctl_output("repair --keep 0 --all", 1, "2 repaired, 1 not repaired");
    assert_eq!(home.recorded_page_count(), 1);
    let saved = home.run_ctl_json(&format!("{page} --keep 1"), 0)["pages"][0]["saved"][0].clone();
    let saved = saved.as_str().expect("the image of node 0");
    assert!(!contains_text(
        &fs::read(home.dir.join("saved_pages").join(saved)).expect("it is kept"),
        "second of"
    ));
    assert_eq!(table_contents(&server, "diverged"), "first");
    home.assert_ctl_output(&format!("{page} --keep 0"), 1, "its copies are equal");
    home.assert_ctl_output(
        &format!("repair --page {} --restore {saved}", outdated["page"]),
        1,
        "NOT REPAIRED",
    );
    home.assert_ctl_output(&format!("{page} --restore {saved}"), 0, "1 repaired");
    assert_eq!((home.recorded_page_count(), home.read_metric("redoubt_differing_pages")), (0, 0.0));

    assert_eq!(server.stop(), Some(0));
    let server = home.start();
    assert_eq!(TABLE_NAMES.map(|table| table_contents(&server, table)), ["first second"; 3]);
    home.assert_ctl_output("check --copies", 0, ", 0 differ");
}

#[test]
fn a_diverged_page_copy_can_be_restored_after_coalescing_overwrites_it() {
    let home = DataDir::with_tables(true);
    home.damage_pages(0, &[("diverged", PageCopyFault::AlteredContents)]);
    let server = home.start_and_wait_for_log_recycling();
    let document = home.run_ctl_json("repair", EXIT_DAMAGED);
    let diverged = page_report(&document, "diverged");
    let (page, lsns) = (&diverged["page"], field_of_each_copy(diverged, "lsn"));
    home.assert_ctl_output("check --copies", EXIT_DAMAGED, ", 1 differ");
    assert_eq!(fs::read_dir(home.dir.join("saved_pages")).expect("listed").count(), 2);

    server.psql("INSERT INTO diverged VALUES ('third')");
    let server = home.restart_and_coalesce(server);
    home.assert_ctl_output("check --copies", 0, ", 0 differ");
    assert!(server.log_tail().contains("no longer differ"), "{}", server.log_tail());
    for (node, expected) in [(0, "first"), (1, "first second")] {
        let words = format!("repair --page {page} --restore page-{page}-node-{node}-{:X}", lsns[node]);
        home.assert_ctl_output(&words, 0, "1 repaired");
        assert_eq!(table_contents(&server, "diverged"), expected);
    }
}

/// Checks that a page whose copies differ can be repaired from the minority of its copies. In this test the damaged
/// copies are in the majority and have the higher LSN.
#[test]
fn diverged_pages_can_be_repaired_from_a_minority_of_copies() {
    let home = DataDir::with_tables(false);
    home.damage_pages(3, &[("diverged", PageCopyFault::OlderVersion), ("lacking", PageCopyFault::Missing)]);
    home.damage_pages(
        5,
        &[("diverged", PageCopyFault::OlderVersion), ("outdated", PageCopyFault::OlderVersion)],
    );
    let server = home.start_and_wait_for_log_recycling();
    home.kill_node(1);
    server.psql("INSERT INTO diverged VALUES ('third')");
    assert_eq!(table_contents(&server, "diverged"), "first third");
    home.assert_ctl_output("check --copies", EXIT_DAMAGED, "NOT COMPARED: node 1");
    home.assert_ctl_output("repair --keep 3 --all", 1, "the copy of node 1 cannot be saved");

    let node = home.restart_node(&redoubt_binary(), 1);
    let document = home.run_ctl_json("repair", EXIT_DAMAGED);
    let diverged = page_report(&document, "diverged");
    let (lsns, unapplied) =
        (field_of_each_copy(diverged, "lsn"), field_of_each_copy(diverged, "unapplied_lsn"));
    assert!(diverged["verdict"] == "diverged" && lsns[0] < lsns[1] && lsns[1] == lsns[2], "{diverged:#}");
    assert!(unapplied[0] > lsns[0] && unapplied[1..] == [0, 0], "{diverged:#}");
    home.assert_ctl_output("check", EXIT_DAMAGED, "DAMAGED: the storage nodes' copies: pages that differ: 3");
    assert_eq!(home.recorded_page_count(), 3);
    home.assert_ctl_output("repair --keep 1 --all", 1, "2 repaired, 1 not repaired");
    home.assert_ctl_output(&format!("repair --keep 1 --page {}", diverged["page"]), 0, "1 repaired");

    // Node 1 has to skip the record that it cannot apply, or its log would fill up.
    assert_eq!(server.stop(), Some(0));
    drop(node);
    assert_eq!(home.start().stop(), Some(0));
    let server = home.start_and_wait_for_log_recycling();
    home.assert_ctl_output("check --copies", 0, ", 0 differ");
    assert_eq!(home.recorded_page_count(), 0);
    home.kill_node(3);
    home.kill_node(5);
    assert_eq!(TABLE_NAMES.map(|table| table_contents(&server, table)), ["first second"; 3]);
}

#[test]
fn the_scrub_reports_a_difference_without_repairing_it() {
    let home = DataDir::with_tables(true);
    home.damage_pages(2, &[("lacking", PageCopyFault::Missing)]);
    let server = home.start_and_wait_for_log_recycling();
    // The scrub begins after a minute, and compares 64 pages per second.
    let begun = std::time::Instant::now();
    while home.read_metric("redoubt_differing_pages") < 1.0 {
        assert!(begun.elapsed().as_secs() < 600, "the scrub has found nothing:\n{}", server.log_tail());
        std::thread::park_timeout(std::time::Duration::from_millis(200));
    }
    assert_eq!(server.stop(), Some(0));
    let _server = home.start_and_wait_for_log_recycling();
    assert_eq!(home.recorded_page_count(), 1);
    home.assert_ctl_output("check --copies", EXIT_DAMAGED, ", 1 differ");
}

#[test]
fn nodes_of_the_last_release_are_compared_and_keep_serving() {
    let Some(old) = last_release_binary() else { return };
    let home = DataDir::new(false);
    assert_eq!(home.start_binary(&old).stop(), Some(0));
    let server = home.start();
    home.kill_node(3);
    fs::remove_dir_all(home.dir.join("node-3")).expect("removed");
    // Simulate a node on a separate machine that has not been upgraded yet.
    fs::write(home.dir.join("REDOUBT_VERSION"), format!("{} processes\n", storage_format(&old)))
        .expect("written");
    let _node = home.restart_node(&old, 3);
    assert!(!home.run_ctl("check --copies", 0).contains("NOT COMPARED"));
    home.kill_node(1);
    home.kill_node(5);
    assert_eq!(server.psql("CREATE TABLE t AS SELECT 1; TABLE t").lines().last(), Some("1"));
}
