//! Tests that damage to the nodes' files costs only the pages that have no other copy.

use crate::WAIT_TIMEOUT;
use redoubt_conformance::members::{cluster_status, member_pid, protection_groups, send_signal};
use redoubt_conformance::{Server, scratch_dir, unused_port};
use redoubt_io::portable::{PortableOptions, PortableStorage};
use redoubt_io::{PageDevice, Storage, block_on};
use redoubt_node::log::block::BlockHeader;
use redoubt_node::log::sealed::Footer;
use redoubt_node::pages::damage::Structure;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::PageId;
use serde_json::Value;
use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

const FULL_NODES: [u64; 3] = [1, 3, 5];
const ROW_COUNT: u64 = 12_000;
const COUNT_SQL: &str = "SELECT count(*) FROM t WHERE length(v) = 1808";

fn start(dir: &Path) -> Server {
    start_with(dir, &[])
}

fn start_with(dir: &Path, arguments: &[&str]) -> Server {
    let small = [
        "--processes",
        "-cshared_buffers=32MB",
        "-credoubt.shards=1",
        "-credoubt.log_size=128MB",
        "-credoubt.log_lazy_size=16MB",
        "-credoubt.file_cache_size=0",
        "-credoubt.prewarm=off",
    ];
    Server::start_with(dir, unused_port(), &[&small, arguments].concat())
}

#[track_caller]
fn wait_for_status(dir: &Path, what: &str, condition: impl Fn(&Value) -> bool) {
    let deadline = Instant::now() + 2 * WAIT_TIMEOUT;
    while !condition(&cluster_status(dir)) {
        assert!(Instant::now() < deadline, "{what}: {:#}", cluster_status(dir));
    }
}

/// Returns the number of segments for which the writer reports `flag`.
fn count_segments(status: &Value, flag: &str) -> usize {
    let segments = protection_groups(status).iter().flat_map(|group| group["segments"].as_array()).flatten();
    segments.filter(|segment| segment[flag] == true).count()
}

fn node_counter(status: &Value, node: u64, name: &str) -> Option<u64> {
    status["nodes"].as_array()?.iter().find(|one| one["node"] == node)?[name].as_u64()
}

/// Creates a stopped cluster with a table of about 3,000 pages, whose records have left the logs.
fn create_cluster(name: &str) -> PathBuf {
    let dir = scratch_dir(name).join("data");
    let server = start(&dir);
    let rows = |count| {
        format!(
            "SELECT string_agg(gen_random_uuid()::text, '') v FROM generate_series(1, 50) g, generate_series(1, {count}) h GROUP BY h"
        )
    };
    server.psql(&format!(
        "CREATE TABLE t AS SELECT 'row of t' || v v FROM ({}) r; CREATE TABLE ballast (v text)",
        rows(ROW_COUNT)
    ));
    server.psql("VACUUM FREEZE t");
    let loaded = cluster_status(&dir)["writer"]["vdl"].as_u64();
    let is_coalesced = |node: &Value| node["segments"][0]["coalesced"].as_u64() >= loaded;
    while !cluster_status(&dir)["nodes"].as_array().expect("nodes").iter().all(is_coalesced) {
        server.psql(&format!("TRUNCATE ballast; INSERT INTO ballast {}", rows(4000)));
    }
    assert_eq!(server.stop(), Some(0));
    dir
}

fn page_files(dir: &Path, node: u64) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join(format!("node-{node}/data/pages"))).expect("a folder");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

/// Opens the page store of a stopped node. Also returns the pages that have rows of the table.
async fn open_store(dir: &Path, node: u64) -> Result<(PageStore<impl PageDevice>, Vec<u64>), Box<dyn Error>> {
    let path = &page_files(dir, node)[0];
    let name = path.file_name().and_then(|name| name.to_str()).expect("a name");
    let id = u64::from_str_radix(&name[name.len() - 16..], 16).expect("an ID");
    let storage = PortableStorage::open(&dir.join(format!("node-{node}/data")), PortableOptions::default());
    let device = storage?.open_pages(&format!("pages/{name}")).await?;
    let store = PageStore::open(device, id, StoreOptions::default()).await?;
    store.scan_index_for_free_space().await?;
    let mut of_table = Vec::new();
    for id in store.page_ids().await? {
        let page = store.read(id).await?.ok_or("not stored")?;
        of_table.extend(page.bytes().windows(8).any(|text| text == b"row of t").then_some(id.get()));
    }
    Ok((store, of_table))
}

/// Changes one bit in the index leaf of a stopped node that lists the table's nth page.
fn flip_bit_in_leaf(dir: &Path, node: u64, nth: usize) {
    let path = &page_files(dir, node)[0];
    let offset = block_on(async {
        let (store, of_table) = open_store(dir, node).await?;
        // A removal merges the journal into the tree.
        let mut staged = StagedUpdates::default();
        store.stage_updates(&mut staged, &[PageUpdate::remove(PageId::new(1 << 17))]).await?;
        store.commit_staged(staged, &[]).await?;
        let pages = store.page_ids().await?;
        let leaf = of_table.get(nth).ok_or("too few pages")? / 64;
        let earlier_leaves =
            BTreeSet::from_iter(pages.iter().map(|id| id.get() / 64).filter(|other| *other < leaf));
        let mut leaves = store.structures().await?.into_iter().filter(|(kind, _)| *kind == Structure::Leaf);
        Ok::<_, Box<dyn Error>>(leaves.nth(earlier_leaves.len()).ok_or("too few leaves")?.1.start + 9)
    });
    let offset = offset.expect("a sound store");
    let file = fs::File::options().read(true).write(true).open(path).expect("the file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("read");
    file.write_all_at(&[byte[0] ^ 1], offset).expect("written");
}

/// Overwrites a few bytes in four places of a running node's page file, most of which is images.
fn damage_images(dir: &Path, node: u64) {
    let file = fs::File::options().write(true).open(&page_files(dir, node)[0]).expect("the file");
    (4..8).for_each(|mib| file.write_all_at(b"rot", (mib << 20) + 100_000).expect("written"));
}

#[test]
fn a_wrong_bit_in_each_full_segment_loses_nothing() {
    let dir = create_cluster("three-bits");
    for (node, page) in FULL_NODES.into_iter().zip([600, 1200, 1800]) {
        flip_bit_in_leaf(&dir, node, page);
    }
    let server = start(&dir);
    assert_eq!(server.psql(COUNT_SQL), ROW_COUNT.to_string());
    wait_for_status(&dir, "the repair", |status| {
        let is_repaired = |node| node_counter(status, node, "damage_repaired") >= Some(64);
        FULL_NODES.into_iter().all(is_repaired) && status["writer"]["copies_missing"] == 0
    });
}

#[test]
fn a_corrupt_block_of_the_newest_chunk_is_fetched_again_after_a_restart() {
    const SUM_SQL: &str = "SELECT sum(n) FROM t";
    let dir = scratch_dir("newest-chunk").join("data");
    let server = start_with(&dir, &["--readers=1"]);
    // Each row has a page, so that no later record shows that an update is missing.
    server.psql(
        "CREATE TABLE t WITH (fillfactor = 10, autovacuum_enabled = off) AS
        SELECT id, 0 n, repeat('x', 900) FROM generate_series(1, 300) id",
    );
    (1..=300).for_each(|id| drop(server.psql(&format!("UPDATE t SET n = 1 WHERE id = {id}"))));
    // The next writer's epoch makes each node write a slot.
    send_signal(&dir, "instance-1", "-KILL");
    wait_for_status(&dir, "the next writer", |_| server.try_psql("CREATE TABLE later ()").is_ok());
    assert_eq!(server.stop(), Some(0));

    let chunks = fs::read_dir(dir.join("node-1/data/log")).expect("a folder").flatten();
    let used_bytes = |path: &Path| fs::read(path).expect("read").iter().rposition(|byte| *byte != 0);
    let ends = chunks.filter_map(|chunk| Some((used_bytes(&chunk.path())?, chunk.path())));
    let [(end, path)] = &Vec::from_iter(ends)[..] else { panic!("the log has more than one chunk") };
    let file = fs::File::options().write(true).open(path).expect("the file");
    file.write_all_at(&[0x77; 64 << 10], *end as u64 - (512 << 10)).expect("written");

    let server = start_with(&dir, &["--readers=1"]);
    server.psql("DROP TABLE later");
    wait_for_status(&dir, "the repair", |status| {
        node_counter(status, 1, "damage_repaired") >= Some(1) && status["writer"]["copies_missing"] == 0
    });
    let others = [2, 3, 4, 5, 6].map(|node| format!("node-{node}"));
    others.iter().for_each(|node| send_signal(&dir, node, "-STOP"));
    let sum = server.try_psql(&format!("SET statement_timeout = '60s'; {SUM_SQL}"));
    others.iter().for_each(|node| send_signal(&dir, node, "-CONT"));
    assert_eq!(sum.as_deref(), Ok("300"));
}

#[test]
fn the_records_of_a_deleted_chunk_are_fetched_again() {
    let dir = scratch_dir("deleted-chunk").join("data");
    let mut server = start(&dir);
    server.psql(
        "CREATE TABLE t WITH (fillfactor = 10, autovacuum_enabled = off) AS
        SELECT id, 0 n, repeat('x', 900) FROM generate_series(1, 300) id",
    );
    // A start begins a new chunk. No later record shows that an update in the one before is missing.
    for sql in ["UPDATE t SET n = 1", "CREATE TABLE later ()"] {
        assert_eq!(server.stop(), Some(0));
        server = start(&dir);
        server.psql(sql);
    }
    assert_eq!(server.stop(), Some(0));
    let chunks = fs::read_dir(dir.join("node-1/data/log")).expect("a folder").flatten();
    let generation_of =
        |path: PathBuf| Some((BlockHeader::decode(&fs::read(&path).ok()?).ok()?.0.generation, path));
    let by_generation = BTreeSet::from_iter(chunks.filter_map(|chunk| generation_of(chunk.path())));
    fs::remove_file(&by_generation.iter().nth_back(1).expect("two chunks").1).expect("removed");

    let server = start(&dir);
    server.psql("DROP TABLE later");
    wait_for_status(&dir, "the repair", |status| {
        node_counter(status, 1, "damage_repaired") >= Some(1) && status["writer"]["copies_missing"] == 0
    });
    let others = [2, 3, 4, 5, 6].map(|node| format!("node-{node}"));
    others.iter().for_each(|node| send_signal(&dir, node, "-STOP"));
    let sum = server.try_psql("SET statement_timeout = '60s'; SELECT sum(n) FROM t");
    others.iter().for_each(|node| send_signal(&dir, node, "-CONT"));
    assert_eq!(sum.as_deref(), Ok("300"));
}

#[test]
fn a_node_restarts_to_repair_a_chunk_with_damage_in_its_index_and_its_records() {
    const LOAD_SQL: &str = "INSERT INTO t SELECT 'row of t' || string_agg(gen_random_uuid()::text, '')
        FROM generate_series(1, 50) g, generate_series(1, 2000) h GROUP BY h";
    let dir = scratch_dir("lost-index").join("data");
    let server = start_with(&dir, &["-crestart_after_crash=off"]);
    server.psql("CREATE TABLE t (v text)");
    let sealed_chunk = || {
        let paths =
            fs::read_dir(dir.join("node-1/data/log")).expect("a folder").flatten().map(|file| file.path());
        let footer_of = |path: PathBuf| {
            let bytes = fs::read(&path).ok()?;
            Some((Footer::decode(&bytes[bytes.len().checked_sub(512)?..], bytes.len())?, path))
        };
        paths.filter_map(footer_of).max_by_key(|(footer, _)| footer.generation)
    };
    let mut row_count = 0;
    let mut load = || {
        server.psql(LOAD_SQL);
        row_count += 2000;
    };
    // A chunk may be coalesced before it is damaged.
    let mut damaged_generation = None;
    while !Server::read_log(&dir).contains("starting again to repair the log") {
        load();
        let Some((footer, path)) = sealed_chunk() else { continue };
        assert!(footer.generation.get() < 20, "the damage is never found");
        if damaged_generation.replace(footer.generation) != Some(footer.generation) {
            let file = fs::File::options().write(true).open(path).expect("the file");
            let places = [footer.data_end / 2, footer.index_offset_bytes];
            places.iter().for_each(|at| file.write_all_at(&[0x77; 4096], (*at).into()).expect("written"));
        }
    }
    load();
    wait_for_status(&dir, "the repair", |status| {
        node_counter(status, 1, "damage_repaired") >= Some(1) && status["writer"]["copies_missing"] == 0
    });
    let others = ["node-3", "node-5"];
    others.iter().for_each(|node| send_signal(&dir, node, "-STOP"));
    let count = server.try_psql(COUNT_SQL);
    others.iter().for_each(|node| send_signal(&dir, node, "-CONT"));
    assert_eq!(count, Ok(row_count.to_string()));
}

#[test]
fn a_wrong_bit_in_the_last_copy_loses_one_leaf_and_the_status_tells() {
    let dir = create_cluster("last-copy");
    flip_bit_in_leaf(&dir, 1, 1200);
    let files = page_files(&dir, 1);
    for node in [3, 4, 5] {
        fs::remove_dir_all(dir.join(format!("node-{node}"))).expect("it is there");
    }
    let server = start(&dir);
    server.psql("TRUNCATE ballast");
    wait_for_status(&dir, "the refill", |status| {
        FULL_NODES.into_iter().all(|node| node_counter(status, node, "unknown_pages") == Some(64))
            && count_segments(status, "damaged") >= 3
            && status["writer"]["tolerates"]["data"] == -1
    });
    assert_eq!(page_files(&dir, 1), files);
    let error = server.try_psql(COUNT_SQL).expect_err("some pages are lost");
    assert!(error.contains("damaged"), "{error}");
    let count_readable_pages = "DO $$ DECLARE lost int := 0; BEGIN
        FOR page IN 0..pg_relation_size('t') / 8192 - 1 LOOP BEGIN
            PERFORM FROM t WHERE ctid = format('(%s,1)', page)::tid;
        EXCEPTION WHEN data_corrupted THEN lost := lost + 1; END; END LOOP;
        ASSERT lost BETWEEN 1 AND 64, lost; END $$";
    server.psql(count_readable_pages);
}

#[test]
fn a_table_can_be_dropped_whichever_of_its_pages_are_lost() {
    // An extent has 16 pages, and the first page of a table's first extent lists its extents.
    for (lost_extents, statement) in [(1.., "DROP TABLE t"), (0.., "TRUNCATE t; DROP TABLE t")] {
        let dir = create_cluster("drop-lost");
        let mut lost_count = 0;
        for node in FULL_NODES {
            let lose_pages = async {
                let (store, of_table) = open_store(&dir, node).await?;
                let extents =
                    Vec::from_iter(of_table.chunk_by(|a, b| a / 16 == b / 16).filter(|run| run.len() >= 15));
                let mut staged = StagedUpdates::default();
                for run in &extents[lost_extents.clone()] {
                    staged.mark_unknown(run[0] / 16 * 16..run[0] / 16 * 16 + 16);
                }
                store.commit_staged(staged, &[]).await?;
                Ok::<_, Box<dyn Error>>(store.unknown_pages().page_count())
            };
            lost_count = block_on(lose_pages).expect("a sound store");
        }
        let server = start(&dir);
        assert!(server.try_psql(COUNT_SQL).is_err_and(|error| error.contains("damaged")));
        server.psql(statement);
        server.psql("CREATE TABLE t AS SELECT repeat('x', 1808) v FROM generate_series(1, 1000)");
        assert_eq!(server.psql(COUNT_SQL), "1000");
        // Without the list, only the first extent is known to be the table's.
        let left_count = if lost_extents.start == 0 { lost_count - 16 } else { 0 };
        wait_for_status(&dir, "the lost pages are freed", |status| {
            node_counter(status, 1, "unknown_pages") == Some(left_count)
        });
        assert_eq!(server.stop(), Some(0));
    }
}

#[test]
fn empty_segments_do_not_count_as_copies() {
    let dir = create_cluster("empty-segments");
    let _server = start(&dir);
    wait_for_status(&dir, "all copies", |status| status["writer"]["copies_missing"] == 0);
    // Nothing can fill a new segment while its node cannot get pages, and node 1 waits for some seconds before it
    // sends those that it cannot read.
    for node in [3, 4, 5] {
        send_signal(&dir, &format!("node-{node}"), "-STOP");
    }
    damage_images(&dir, 1);
    for node in [3, 4, 5] {
        let pid = member_pid(&dir, &format!("node-{node}"));
        fs::remove_dir_all(dir.join(format!("node-{node}"))).expect("it is there");
        assert!(Command::new("kill").args(["-KILL", &pid]).status().expect("kill runs").success());
    }
    wait_for_status(&dir, "the empty segments", |status| {
        count_segments(status, "ready") == 6
            && count_segments(status, "filling") >= 2
            && status["writer"]["tolerates"]["data"].as_i64() <= Some(0)
    });
}

#[test]
fn lost_page_files_are_replaced_and_stop_no_commits() {
    let dir = create_cluster("page-files");
    for nodes in [&[2, 4, 6][..], &[1, 3], &[5]] {
        let lost: Vec<PathBuf> = nodes.iter().flat_map(|node| page_files(&dir, *node)).collect();
        lost.iter().for_each(|path| fs::write(path, [0x77; 2 * 8192]).expect("overwritten"));
        let server = start(&dir);
        server.psql("TRUNCATE ballast");
        assert_eq!(server.psql(COUNT_SQL), ROW_COUNT.to_string());
        wait_for_status(&dir, "the repair", |status| {
            status["writer"]["copies_missing"] == 0 && !lost.iter().any(|path| path.exists())
        });
        assert_eq!(server.stop(), Some(0));
    }
}
