//! Tests the limits on connections and on open files, and the sessions that are exempt from them.

use crate::network::command_output;
use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, loopback_address, wait};
use redoubt_conformance::raw_client::{RawClient, encode_startup};
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

fn log_in(port: u16, user: &str) -> Result<Client, String> {
    let mut raw = RawClient::connect(port);
    raw.send_bytes(&encode_startup(format!("user\0{user}\0database\0postgres\0\0").as_bytes()));
    crate::response_text(&raw.read_until_ready())?;
    Ok(Client { raw, cancel_key: Vec::new() })
}

#[test]
fn reserved_connections_and_the_console_remain_when_all_others_are_taken() {
    for (version, refusal) in
        [(15, "non-replication superuser connections"), (18, "roles with the SUPERUSER attribute")]
    {
        let console = loopback_address(unused_port());
        let arguments = [
            "--copies=1",
            "-cmax_connections=5",
            &format!("--postgres-version={version}"),
            &format!("-credoubt.console_address={console}"),
        ];
        let server = Server::start_with(&scratch_dir("limits").join("data"), unused_port(), &arguments);
        let mut sessions = vec![Client::connect(server.port).with_setup_sql("CREATE USER app")];
        wait("an ordinary role takes the last free connection", || {
            sessions.extend(log_in(server.port, "app"));
            sessions.len() == 2
        });
        assert_eq!(
            log_in(server.port, "app").err(),
            Some(format!("53300 remaining connection slots are reserved for {refusal}"))
        );
        wait("superusers take the rest", || {
            sessions.extend(log_in(server.port, "postgres"));
            sessions.len() == 5
        });
        assert_eq!(
            log_in(server.port, "postgres").err().as_deref(),
            Some("53300 sorry, too many clients already")
        );
        for user in ["postgres", "app"] {
            let request =
                serde_json::json!({ "ask": "log_in", "user": user, "password": "", "database": "postgres" });
            let mut curl = Command::new("curl");
            curl.args([
                "-sS",
                "--fail-with-body",
                "--noproxy",
                "*",
                "-H",
                &format!("Origin: http://{console}"),
            ]);
            curl.args(["-H", "Content-Type: application/json"]);
            command_output(curl.args(["-d", &request.to_string(), &format!("http://{console}/api")]))
                .expect(user);
        }
    }
}

#[test]
fn reserved_connections_leave_one_for_ordinary_roles() {
    for version in ["--postgres-version=15", "--postgres-version=18"] {
        let dir = scratch_dir("few-connections").join("data");
        let server = Server::start_with(&dir, unused_port(), &["--copies=1", "-cmax_connections=3", version]);
        server.psql("CREATE USER app");
        let mut sessions = Vec::new();
        wait("an ordinary role connects", || {
            sessions.extend(log_in(server.port, "app"));
            !sessions.is_empty()
        });
        assert!(log_in(server.port, "app").is_err_and(|error| error.starts_with("53300")));
        assert!(Server::read_log(&dir).contains("only 2 are reserved"));
    }
}

#[test]
fn a_switchover_ignores_the_limits_and_a_return_to_a_reader_respects_them() {
    let cluster = Cluster::start_with(1, |_| ["--copies=1", "-cmax_connections=8"].map(String::from).into());
    let port = cluster.server.port;
    cluster.connect_writer().run("SET synchronous_commit = remote_apply; CREATE USER app CONNECTION LIMIT 5");
    let fill = |port| {
        let mut sessions = Vec::new();
        wait("five sessions fit", || {
            sessions.extend(log_in(port, "app"));
            sessions.len() == 5
        });
        sessions
    };
    let mut readers = fill(port + 1);
    let mut writers = fill(port);
    // The lock keeps this session on the writer until another has taken its place on the reader.
    readers[0].run("SELECT pg_advisory_lock(1)");
    assert!(cluster.run_and_capture_output("ctl failover").contains("5 moved, 0 ended"));
    writers.iter_mut().for_each(|client| client.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f"));
    for client in &mut readers[1..] {
        wait("it returns", || client.run(INSTANCE_AND_ROLE_QUERY) == "instance-1|t");
    }
    let last = log_in(port + 1, "app").expect("the last connection");
    readers[0].run("SELECT pg_advisory_unlock(1)");
    wait("the reader refuses it", || {
        readers[0].assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
        Server::read_log(&cluster.server.dir).contains("a session stays on the writer")
    });
    drop(last);
    wait("it returns", || readers[0].run(INSTANCE_AND_ROLE_QUERY) == "instance-1|t");
}

#[test]
fn a_switchover_moves_as_many_sessions_as_the_open_files_allow() {
    let home = scratch_dir("files");
    let limited = home.join("limited");
    let script = format!("#!/bin/sh\nulimit -n 512\nexec {} \"$@\"\n", redoubt_binary().display());
    std::fs::write(home.join("script"), script).expect("written");
    std::fs::set_permissions(home.join("script"), PermissionsExt::from_mode(0o755)).expect("changed");
    crate::maintenance::install_binary(&home.join("script"), &limited);
    let cluster = Cluster::start_at(&limited, home.join("data"), 1, |_| {
        ["--copies=1", "-credoubt.shards=1", "-cmax_connections=500"].map(String::from).into()
    });
    let mut sessions = Vec::from_iter((0..300).map(|_| cluster.connect_writer()));
    let on_reader = Vec::from_iter((0..100).map(|_| cluster.connect_instance(2)));
    let has_sessions = |role, count| cluster.instances_with_role(role)[0]["connections"] == count;
    wait("they are counted", || has_sessions("writer", 300) && has_sessions("reader", 100));
    assert!(cluster.run("ctl failover").contains("too many for its limit of 512"));
    drop(on_reader);
    wait("they have gone", || has_sessions("reader", 0));
    assert!(cluster.run_and_capture_output("ctl failover").contains("300 moved, 0 ended"));
    sessions.iter_mut().for_each(|client| client.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f"));
}
