//! Tests PgBouncer in front of a cluster, configured as `docs/operations.md` describes.

use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, loopback_address, wait};
use redoubt_conformance::{Daemon, project_path, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::MetadataExt;

fn start(cluster: &Cluster, port: u16) -> Daemon {
    let page = fs::read_to_string(project_path("docs/operations.md")).expect("it is committed");
    let section = page.split_once("## PgBouncer").expect("a section").1;
    let settings = section.split("```").nth(1).expect("a block")["ini".len()..]
        .replace("db.example", "127.0.0.1")
        .replace("port=5433", &format!("port={}", cluster.server.port + 1))
        .replace("port=5432", &format!("port={}", cluster.server.port))
        .replace("dbname=shop", "dbname=postgres user=postgres password=sesame");
    cluster.connect_writer().run("ALTER ROLE postgres PASSWORD 'sesame'");
    let file = scratch_dir("pgbouncer").join("pgbouncer.ini");
    let access =
        format!("listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n");
    fs::write(&file, settings + &access).expect("written");
    // PgBouncer does not run as root.
    let user = (file.metadata().expect("it exists").uid() == 0).then_some("--user=nobody");
    Daemon::start(Daemon::command("pgbouncer").arg("--quiet").args(user).arg(file), port)
}

#[test]
fn pooled_clients_survive_a_switchover_and_a_failover() {
    let (cluster, port) = (Cluster::start(1, &["max_connections=50"]), unused_port());
    let _pgbouncer = start(&cluster, port);
    let connect = |database| Client::connect_at(loopback_address(port), database).expect("a session");
    let mut clients: Vec<_> = (0..60).map(|_| connect("shop")).collect();
    clients[0].run("CREATE TABLE t (n int); SET timezone = 'Asia/Tokyo'");
    connect("shop_read").assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|t");
    let mut all_write_at = |writer: &str| {
        clients.iter_mut().for_each(|client| {
            client.send_query(&format!("INSERT INTO t VALUES (1); {INSTANCE_AND_ROLE_QUERY}"))
        });
        clients.iter_mut().for_each(|client| assert_eq!(client.read_result().as_deref(), Ok(writer)));
        clients[0].assert_result("SHOW timezone", "Asia/Tokyo");
    };
    all_write_at("instance-1|f");
    cluster.run("ctl failover");
    all_write_at("instance-2|f");
    cluster.wait_for_readers();

    let mut open = connect("shop").with_setup_sql("BEGIN; INSERT INTO t VALUES (1000)");
    cluster.kill("writer");
    assert!(open.read_result().is_err(), "a client in a transaction is disconnected");
    cluster.connect_writer().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-1|f");
    all_write_at("instance-1|f");
    wait("readers see every commit", || connect("shop_read").run("SELECT sum(n) FROM t") == "180");
}
