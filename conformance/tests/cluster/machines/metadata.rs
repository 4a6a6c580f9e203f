//! Tests metadata that is stale, lost or unreachable, and lost responses from etcd.

use super::loopback::{LoopbackCluster, NODE_NAMES, assert_fails_with};
use crate::{loopback_address, wait};
use redoubt_conformance::{Server, members};
use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// Returns SQL that creates a table with more pages than one protection group holds.
fn create_large_table_sql(table: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {table} WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 1100)"
    )
}

fn total_rows_query(tables: &str) -> String {
    let counts: Vec<_> = tables.split(' ').map(|table| format!("(SELECT count(*) FROM {table})")).collect();
    format!("SELECT {}", counts.join(" + "))
}

/// Creates an access key and returns it as `ID:SECRET`.
fn create_key(site: &LoopbackCluster, dir: &str) -> String {
    let printed = site.run(&format!("ctl access-key create postgres -D {dir}")).expect("a key");
    printed.replace("AWS_ACCESS_KEY_ID=", "").replace("\nAWS_SECRET_ACCESS_KEY=", ":")
}

fn run_with_etcd_stopped(site: &mut LoopbackCluster, line: &str) {
    site.stop("etcd");
    site.run_shell(line).expect(line);
    site.start("etcd");
}

#[test]
fn an_old_backup_of_etcd_is_brought_up_to_date() {
    let mut site = LoopbackCluster::new_initialized();
    site.start(NODE_NAMES);
    run_with_etcd_stopped(&mut site, "cp -a etcd before-the-volume");
    site.start("i1");
    site.run_sql("SELECT 1");
    let dropped = create_key(&site, "i1");
    run_with_etcd_stopped(&mut site, "cp -a etcd backup");

    site.run_sql(&create_large_table_sql("a"));
    site.start("n7");
    for words in
        ["node add 7", "node drain 1", "node remove 1", &format!("access-key drop {}", &dropped[..20])]
    {
        site.run(&format!("ctl {words} -D i1")).expect(words);
    }
    site.wait_for_exit("n1");
    site.stop("i1 n2 n3 n4 n5 n6 n7");
    run_with_etcd_stopped(&mut site, "rm -r etcd && cp -a backup etcd");
    // Without zone c, every quorum needs the node that is missing from the etcd backup.
    site.start("n2 n3 n4 n7 i1");
    assert_eq!(site.run_sql(&total_rows_query("a")), "1100");
    assert_eq!(site.run("ctl access-key list -D n2").as_deref(), Ok(""));
    assert_fails_with(site.run("node -D n1"), "node 1");

    // Restore old backups of etcd while the writer is running, and then while only the nodes are.
    site.start("n5 n6");
    run_with_etcd_stopped(&mut site, "rm -r etcd && cp -a backup etcd");
    site.run_sql(&create_large_table_sql("b"));
    site.stop("i1");
    run_with_etcd_stopped(&mut site, "rm -r etcd && cp -a before-the-volume etcd");
    site.start("i1");
    assert_eq!(site.run_sql(&total_rows_query("a b")), "2200");
}

#[test]
fn logins_survive_the_loss_of_etcd_and_one_command_rebuilds_it() {
    let mut site = LoopbackCluster::new_initialized();
    site.start(&format!("{NODE_NAMES} i1"));
    site.run_sql(&create_large_table_sql("a"));
    site.try_sql(1, "CREATE ROLE app LOGIN").expect("made");
    site.run_shell("printf 'host all app all token\nhost all all all trust\n' > i1/pg_hba.conf")
        .expect("written");
    site.run_sql("SELECT pg_reload_conf()");
    let (key, token) = (create_key(&site, "n3"), site.run("ctl token app -D n3").expect("a token"));
    let port = site.port(1);
    let login = |token: &str| {
        format!("PGPASSWORD={token} psql -XAt -h 127.0.0.1 -p {port} -U app postgres -c 'SELECT 1'")
    };
    let call = format!(
        "curl -sSf --noproxy '*' --aws-sigv4 aws:amz:local:rds-data -u {key} http://{}/Execute -d '{{\"sql\": \"SELECT 1\"}}'",
        loopback_address(port + 5)
    );
    wait("tokens are asked for", || {
        site.run_shell(&login("wrong")).is_err_and(|error| error.contains("token"))
    });

    site.stop("etcd");
    site.run_shell(&login(&token)).and(site.run_shell(&call)).expect("logins work without etcd");
    assert_fails_with(site.run_shell(&login("wrong")), "token authentication failed");

    site.stop(&format!("i1 {NODE_NAMES}"));
    site.run_shell("rm -r etcd").expect("removed");
    site.start("etcd");
    assert_fails_with(site.run("ctl node list -D i1"), "run redoubt cluster rebuild");
    site.run(&format!("cluster init --metadata etcd://{}", loopback_address(site.etcd_port())))
        .expect("an operator's mistake");
    assert_fails_with(site.run("ctl access-key list -D i1"), "run redoubt cluster rebuild");
    site.run("cluster rebuild -D n1").expect("rebuilt");
    site.start(&format!("{NODE_NAMES} i1"));
    site.run_sql(&create_large_table_sql("b"));
    assert_eq!(site.run_sql(&total_rows_query("a b")), "2200");
    site.run_shell(&login(&token)).and(site.run_shell(&call)).expect("the credentials are back");
}

#[test]
fn the_metadata_files_of_a_single_machine_are_rebuilt_at_its_start() {
    for (mode, folders) in [(&[][..], "meta volume/metadata"), (&["--processes"], "meta")] {
        let site = LoopbackCluster::new();
        let dir = site.root_dir.join("data");
        let start = |more: &[&str]| Server::start_with(&dir, site.port(1), &[mode, more].concat());
        let epoch = || members::cluster_status(&dir)["writer"]["volume_epoch"].as_u64().expect("an epoch");
        assert_eq!(start(&["--segment-pages=1024"]).stop(), Some(0));
        let dropped = create_key(&site, "data");
        site.run_shell(&format!("tar -C data -cf old.tar {folders}")).expect("saved");
        let (mut server, kept) = (start(&[]), create_key(&site, "data"));
        site.run(&format!("ctl access-key drop {} -D data", &dropped[..20])).expect("dropped");
        for (table, accident) in [("a", "tar -xf ../old.tar"), ("b", "true")] {
            server.psql(&create_large_table_sql(table));
            let before = epoch();
            assert_eq!(server.stop(), Some(0));
            site.run_shell(&format!("cd data && rm -r {folders} && {accident}")).expect(accident);
            server = start(&[]);
            assert_eq!((server.psql(&total_rows_query(table)).as_str(), epoch() > before), ("1100", true));
            assert_eq!(site.run("ctl access-key list -D data"), Ok(format!("{}  postgres", &kept[..20])));
        }
        assert_eq!(server.stop(), Some(0));
    }
}

/// The Base64 prefix of a protection group's etcd key, as it appears in requests.
const GROUP_KEY_BASE64: &str = "L3JlZG91YnQvbWFpbi9ncm91cC0w";
const VOLUME_KEY_BASE64: &str = "L3JlZG91YnQvbWFpbi92b2x1bWU=";

/// The state of a proxy in front of etcd. The proxy forwards every transaction, but drops the response the first time
/// that it sees each one.
#[derive(Default)]
struct ResponseDropper {
    seen_requests: HashSet<String>,
    /// Whether the proxy drops every response to one particular etcd transaction, instead of only the first. That
    /// transaction adds a newly published protection group to the volume.
    drops_volume_updates: bool,
    is_group_published: bool,
}

fn relay(client: &TcpStream, etcd_port: u16, losses: &Mutex<ResponseDropper>) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    loop {
        let head: Vec<_> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let Some(length) = length else { return Ok(()) };
        let body = io::read_to_string(reader.by_ref().take(length))?;
        let mut etcd = TcpStream::connect(loopback_address(etcd_port))?;
        let line = head[0].replace("HTTP/1.1", "HTTP/1.0");
        etcd.write_all(format!("{line}\r\ncontent-length: {length}\r\n\r\n{body}").as_bytes())?;
        let answer = io::read_to_string(etcd)?;
        let is_lost = line.contains("/txn") && {
            let mut losses = losses.lock().expect("no panic");
            losses.is_group_published =
                losses.drops_volume_updates && (losses.is_group_published || body.contains(GROUP_KEY_BASE64));
            losses.is_group_published && body.contains(VOLUME_KEY_BASE64) || losses.seen_requests.insert(body)
        };
        let (status, answer) = match answer.split_once("\r\n\r\n") {
            Some((_, answer)) if !is_lost => (200, answer),
            _ => (503, r#"{"message": "etcdserver: leader changed", "code": 14}"#),
        };
        let response = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
        reader.get_mut().write_all(response.as_bytes())?;
    }
}

#[test]
fn every_metadata_write_tolerates_a_lost_response() {
    let (mut site, losses) = (LoopbackCluster::new(), Arc::new(Mutex::new(ResponseDropper::default())));
    let (proxy, shared, etcd_port) =
        (TcpListener::bind(loopback_address(0)).expect("a port"), losses.clone(), site.etcd_port());
    let proxy_port = proxy.local_addr().expect("bound").port();
    std::thread::spawn(move || {
        for (client, losses) in proxy.incoming().flatten().zip(std::iter::repeat(shared)) {
            std::thread::spawn(move || relay(&client, etcd_port, &losses));
        }
    });
    site.start("etcd");
    site.init_cluster(proxy_port);
    site.start(&format!("{NODE_NAMES} i1"));
    site.run_sql("SELECT 1");
    site.try_sql(1, &create_large_table_sql("a")).expect("the client notices nothing");
    create_key(&site, "i1");
    let lines = |words| site.run(words).expect(words).lines().count();
    assert_eq!(
        [lines("ctl access-key list -D i1"), lines("ctl node list -D i1")],
        [1, 7],
        "each was done once"
    );

    losses.lock().expect("no panic").drops_volume_updates = true;
    assert_fails_with(site.try_sql(1, &create_large_table_sql("b")), "etcdserver: leader changed");
    losses.lock().expect("no panic").drops_volume_updates = false;
    site.try_sql(1, &create_large_table_sql("b")).expect("the growth goes on");
    site.stop("i1");
    site.start("i1");
    assert_eq!(site.run_sql(&total_rows_query("a b")), "2200");
}
