//! A reference PostgreSQL server with PostGIS. Its timings show whether a slow call is slow only in Redoubt, or is
//! inherently expensive.

use super::test_server::{SweepServer, first_error, has_response, log_in, processor_time};
use super::{ARGUMENT_SIZES, CANCEL_DELAYS};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{TestServer, copy_with_postgis, project_path, scratch_dir, unused_port};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

pub struct ReferenceServer {
    server: TestServer,
    /// The numbers that identify the tables of test arguments that this server has already loaded.
    loaded_tables: BTreeSet<String>,
}

impl ReferenceServer {
    pub fn start() -> ReferenceServer {
        let home = scratch_dir("sweep-reference");
        let suite = copy_with_postgis(&home).expect("PostGIS is fetched");
        let mut server = TestServer::postgres(&suite, &[], home.join("server"), unused_port());
        server.settings = &["shared_preload_libraries=postgis-3", "client_min_messages=error"];
        server.start_fresh().expect("PostgreSQL starts");
        let objects =
            fs::read_to_string(project_path("conformance/sweep/objects.sql")).expect("the script is there");
        server.run_sql("postgres", &objects).expect("PostgreSQL makes the objects");
        ReferenceServer { server, loaded_tables: BTreeSet::new() }
    }

    /// Returns the CPU time that a statement takes in PostgreSQL, if it succeeds within the first of `CANCEL_DELAYS`.
    pub fn cpu_time(&mut self, statement: &str, subject: &SweepServer) -> Option<Duration> {
        for number in statement.split("FROM sweep.t").skip(1).filter_map(|rest| rest.split(' ').next()) {
            if self.loaded_tables.insert(number.into()) {
                let value = subject
                    .server
                    .psql(&format!("SELECT definition FROM sweep.stored WHERE place = {number}"));
                let table = format!(
                    "CREATE TABLE sweep.t{number} AS SELECT n, {value} AS v FROM abs({}) n",
                    ARGUMENT_SIZES[1]
                );
                // PostgreSQL lacks some of the types, and rejects some of the values.
                self.server.run_sql("postgres", &table).ok()?;
            }
        }
        let socket = TcpStream::connect(("127.0.0.1", self.server.port)).expect("PostgreSQL listens");
        let mut client = log_in(&socket);
        let pid = backend_pid(&mut client);
        client.send(b'Q', format!("BEGIN; {statement}\0").as_bytes());
        let signal =
            |name: &str| Command::new("kill").args([name, &pid.to_string()]).status().expect("kill runs");
        let mut is_cancelled = false;
        while !has_response(&socket) {
            let time = processor_time(pid);
            if time >= 2 * CANCEL_DELAYS[0] {
                // Many functions of the reference server ignore a cancel. This signal terminates the backend like a
                // crash.
                signal("-QUIT");
                client.read_until_closed();
                self.wait_for_recovery();
                return None;
            }
            if time >= CANCEL_DELAYS[0] && !std::mem::replace(&mut is_cancelled, true) {
                signal("-INT");
            }
        }
        let answer = client.read_until_ready();
        if answer.last().is_none_or(|last| last.kind != b'Z') {
            self.wait_for_recovery();
            return None;
        }
        (!is_cancelled && first_error(&answer).is_none()).then(|| processor_time(pid))
    }

    fn wait_for_recovery(&mut self) {
        while self.server.run_sql("postgres", "CHECKPOINT").is_err() {
            assert!(self.server.is_alive(), "{}", self.server.log_tail(20));
        }
    }
}

fn backend_pid(client: &mut RawClient) -> u32 {
    let answer = client.query("SELECT pg_backend_pid()");
    let row = answer.iter().find(|message| message.kind == b'D').expect("a row");
    String::from_utf8_lossy(row.row_values()[0].unwrap_or_default()).parse().expect("a number")
}
