//! Tests the console and the metrics of a cluster on several machines.

use super::loopback::LoopbackCluster;
use crate::{Client, loopback_address, wait};
use redoubt_conformance::{read_metrics, redoubt_binary, unused_port, unused_port_range};
use serde_json::{Value, json};

/// Starts etcd, and initializes a cluster with one copy.
fn new_cluster() -> LoopbackCluster {
    let mut site = LoopbackCluster::new();
    site.zones = "a";
    site.start("etcd");
    let etcd = loopback_address(site.etcd_port());
    let token = site.run(&format!("cluster init --copies 1 --segment-pages 1024 --metadata etcd://{etcd}"));
    site.environment.insert("REDOUBT_JOIN", token.expect("a token"));
    site
}

/// Logs in to the console at a port and sends it a request. Returns null if either fails.
fn ask_console(site: &LoopbackCluster, port: u16, question: &Value) -> Value {
    let url = format!("http://{}", loopback_address(port));
    let post = |ticket: &str, body: &Value| {
        let headers = format!(
            "-H 'Content-Type: application/json' -H 'Origin: {url}' -H 'Authorization: Bearer {ticket}'"
        );
        let answer =
            site.run_shell(&format!("curl -qsSf -m 30 --noproxy '*' {headers} -d '{body}' {url}/api"));
        answer.map_or(Value::Null, |text| serde_json::from_str(&text).expect("JSON"))
    };
    let ticket =
        post("none", &json!({ "ask": "log_in", "user": "postgres", "password": "", "database": "postgres" }));
    ticket.as_str().map_or(Value::Null, |ticket| post(ticket, question))
}

#[test]
fn the_console_address_of_each_machine_follows_the_writer() {
    let mut site = new_cluster();
    site.start("n1");
    let writer_ports = [unused_port(), unused_port()];
    for (name, writer_port) in ["i1", "i2"].into_iter().zip(writer_ports) {
        let own = loopback_address(unused_port_range(2));
        site.extra_arguments = format!(
            "-credoubt.console_address={own} -credoubt.writer_console_port={writer_port} -credoubt.writer_lease_ms=5s"
        );
        site.start(name);
        site.run_sql("SELECT");
    }
    let wait_for_writer = |site: &LoopbackCluster, port: u16, name: &str| {
        wait(name, || {
            let about = ask_console(site, port, &json!({ "ask": "about" }));
            about["instance"] == name && about["is_reader"] == false
        });
    };
    let wait_for_reader = |site: &LoopbackCluster| {
        let streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        wait("a reader follows", || site.run_sql(streaming) == "1");
    };
    wait_for_reader(&site);
    for port in writer_ports {
        wait_for_writer(&site, port, "instance-1");
        let status = ask_console(&site, port, &json!({ "ask": "status" }));
        assert_eq!(status["instances"].as_array().map(Vec::len), Some(2), "{status}");
    }
    // The Data API of each machine has its own port too.
    let unsigned =
        format!("curl -qsS --noproxy '*' -d {{}} http://{}/Execute", loopback_address(site.port(2) + 5));
    assert!(site.run_shell(&unsigned).is_ok_and(|refusal| refusal.contains("message")));

    // The writer that steps down may not answer.
    ask_console(&site, writer_ports[1], &json!({ "ask": "failover", "to": 2 }));
    for port in writer_ports {
        wait_for_writer(&site, port, "instance-2");
    }
    wait("the promotion is listed", || {
        let answer = ask_console(&site, writer_ports[0], &json!({ "ask": "events" }));
        let mut events = answer["events"].as_array().into_iter().flatten();
        events.any(|event| event["message"] == "promoted" && event["instance"] == "instance-2")
    });
    wait_for_reader(&site);

    site.kill("i2");
    wait_for_writer(&site, writer_ports[0], "instance-1");
}

#[test]
fn a_node_with_its_own_directory_serves_metrics_at_the_given_port() {
    let mut site = new_cluster();
    let port = unused_port();
    site.extra_arguments = format!("-credoubt.metrics_address={}", loopback_address(port));
    site.start("n1");
    let [free, size] = read_metrics(port, ["redoubt_disk_free_bytes", "redoubt_disk_size_bytes"]).unwrap();
    assert!(0.0 < free && free <= size, "{free} of {size}");

    site.start("n2");
    assert!(site.read_log("n2").contains("this storage node serves no metrics"));
}

#[test]
fn a_malformed_metrics_address_does_not_stop_a_node() {
    let mut site = new_cluster();
    site.extra_arguments = "-credoubt.metrics_address=9187".into();
    site.start("n1");
    assert!(site.read_log("n1").contains("is not an address with a port"));
}

#[test]
fn an_instance_is_in_the_zone_of_the_nodes_with_its_machine_or_zone_name() {
    let mut site = new_cluster();
    site.start("n1");
    site.environment.insert("REDOUBT_MACHINE_NAME", "first".into());
    site.environment.insert("REDOUBT_ZONE_NAME", "north".into());
    site.kill("n1");
    site.start("n1");
    site.extra_arguments = "--advertise=127.0.0.2".into();
    for (machine, zone, shown) in
        [("first", "", json!("a")), ("other", "south", Value::Null), ("other", "north", json!("a"))]
    {
        site.environment.insert("REDOUBT_MACHINE_NAME", machine.into());
        site.environment.insert("REDOUBT_ZONE_NAME", zone.into());
        site.start("i1");
        wait(zone, || {
            let status = site.run("ctl status --json -D i1").ok().and_then(|text| text.parse::<Value>().ok());
            status.is_some_and(|status| {
                status["instances"][0]["id"] == 1 && status["instances"][0]["zone"] == shown
            })
        });
        site.kill("i1");
    }
}

#[test]
fn stop_warns_only_on_the_machine_whose_writer_has_no_successor() {
    let mut site = new_cluster();
    site.start("n1");
    site.extra_arguments = "-carchive_mode=on".into();
    let streaming =
        "SELECT aurora_db_instance_identifier() FROM pg_stat_replication WHERE state = 'streaming'";
    site.start("i1");
    site.run_sql("SELECT");
    site.start("i2");
    wait("instance 2 follows", || site.run_sql(streaming) == "instance-1");
    site.kill("i1");
    let writer = "SELECT aurora_db_instance_identifier(), pg_is_in_recovery()";
    wait("instance 2 takes over", || site.try_sql(2, writer).as_deref() == Ok("instance-2|f"));
    site.start("i1");
    wait("instance 1 follows", || {
        Client::connect_at(loopback_address(site.port(1) + 1), "postgres")
            .and_then(|mut client| client.try_run(writer))
            .is_ok_and(|row| row == "instance-1|t")
    });
    // Without etcd, instance 1 can neither take over nor find out who writes.
    site.kill("etcd");
    for (name, warns) in [("i2", true), ("i1", false)] {
        let said = site.command(redoubt_binary(), &format!("stop --mode immediate -D {name}")).output();
        let said = String::from_utf8(said.expect("it runs").stderr).expect("text");
        assert_eq!(said.contains("may lack its last commits"), warns, "{name}: {said}");
    }
}
