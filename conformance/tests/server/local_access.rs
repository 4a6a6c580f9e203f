//! Tests that a new directory admits only the server's operating system user and root without a password.

use redoubt_conformance::raw_client::{encode_message, encode_startup};
use redoubt_conformance::{Server, redoubt_binary, report_skipped, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::process::Command;

const ROOT_UID: u32 = 0;
const OWNER_UID: u32 = 65_534;
const OTHER_UID: u32 = 1;

/// A server that runs as [`OWNER_UID`].
struct OwnedServer {
    server: Server,
    socket_dir: String,
    console_url: String,
}

impl OwnedServer {
    fn start(arguments: &[&str]) -> Option<OwnedServer> {
        let scratch = scratch_dir("local-access");
        let binary = scratch.join("redoubt");
        fs::hard_link(redoubt_binary(), &binary)
            .or_else(|_| fs::copy(redoubt_binary(), &binary).map(drop))
            .ok()?;
        fs::set_permissions(&scratch, PermissionsExt::from_mode(0o755)).expect("set");
        let runs_as = |uid| Command::new(&binary).arg("--version").uid(uid).output().is_ok();
        if !runs_as(OWNER_UID) || !runs_as(OTHER_UID) {
            report_skipped("clients of other users", "changing the user needs root");
            return None;
        }
        chown(&scratch, Some(OWNER_UID), Some(OWNER_UID)).expect("given");
        let dir = scratch.join("data");
        let port = unused_port();
        let console = format!("127.0.0.1:{}", unused_port());
        let mut command = Command::new(&binary);
        command.args(Server::command(&dir, port, arguments).get_args()).current_dir(&scratch);
        command.args(["--copies=1", &format!("-credoubt.console_address={console}")]);
        command.uid(OWNER_UID).gid(OWNER_UID);
        Some(OwnedServer {
            server: Server::start_from_command(command, &dir, port),
            socket_dir: scratch.display().to_string(),
            console_url: format!("http://{console}"),
        })
    }

    /// Logs in through the Unix-domain socket, over TCP and to the console. Returns what each client printed.
    fn log_in(&self, uid: u32, role: &str, password: &str) -> [String; 3] {
        let psql = |host: &str| {
            let mut psql = self.server.psql_command();
            psql.args(["-wAt", "-h", host, "-U", role, "-c", "SELECT 'ticket'"]).env("PGPASSWORD", password);
            output_as(uid, &mut psql)
        };
        let body = serde_json::json!({ "ask": "log_in", "user": role, "password": password, "database": "postgres" });
        let mut curl = Command::new("curl");
        curl.args(["-H", "Content-Type: application/json"]);
        curl.args(["-s", "--noproxy", "*", "-w", " %{http_code}", "-d", &body.to_string()]);
        curl.args(["-H", &format!("Origin: {}", self.console_url), &format!("{}/api", self.console_url)]);
        [psql(&self.socket_dir), psql("127.0.0.1"), output_as(uid, &mut curl)]
    }

    fn admits(&self, uid: u32, role: &str, password: &str) -> [bool; 3] {
        self.log_in(uid, role, password).map(|printed| printed == "ticket" || printed.ends_with(" 200"))
    }
}

fn output_as(uid: u32, command: &mut Command) -> String {
    let output = command.uid(uid).gid(uid).current_dir("/").env("HOME", "/").output().expect("it runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
}

fn check_that_only_the_owner_needs_no_password(arguments: &[&str]) {
    let Some(owned) = OwnedServer::start(arguments) else { return };
    owned.server.psql("CREATE ROLE app LOGIN PASSWORD 'right'");
    for (uid, role, password, is_admitted) in [
        (ROOT_UID, "postgres", "", true),
        (OWNER_UID, "postgres", "", true),
        (OWNER_UID, "app", "wrong", true),
        (OTHER_UID, "postgres", "", false),
        (OTHER_UID, "app", "", false),
        (OTHER_UID, "app", "wrong", false),
        (OTHER_UID, "app", "right", true),
    ] {
        assert_eq!(owned.admits(uid, role, password), [is_admitted; 3], "{uid} as {role} with {password:?}");
    }
    for (role, password) in [("postgres", ""), ("app", "wrong")] {
        for printed in owned.log_in(OTHER_UID, role, password) {
            assert!(printed.contains("set a password with ALTER ROLE"), "{printed}");
        }
    }
    owned.server.psql("ALTER ROLE postgres PASSWORD 'right'");
    assert_eq!(owned.admits(OTHER_UID, "postgres", "right"), [true; 3]);
}

#[test]
fn other_users_need_a_password() {
    check_that_only_the_owner_needs_no_password(&[]);
}

#[test]
fn other_users_need_a_password_through_the_router() {
    check_that_only_the_owner_needs_no_password(&["--processes", "--readers=0"]);
}

/// The kernel reports a closed socket as root's.
#[test]
fn a_client_that_closes_at_once_is_not_taken_for_root() {
    let Some(OwnedServer { server, .. }) = OwnedServer::start(&[]) else { return };
    let startup = encode_startup(b"user\0postgres\0\0");
    let query = encode_message(b'Q', b"CREATE TABLE intruded ()\0");
    let escaped = String::from_iter([startup, query].concat().iter().map(|byte| format!("\\x{byte:02x}")));
    let signal = |name: &str| Command::new("kill").args([name, &server.pid().to_string()]).status();
    // The server accepts the connection only after the client has closed it.
    signal("-STOP").expect("kill runs");
    let script = format!("printf '{escaped}' >/dev/tcp/127.0.0.1/{}", server.port);
    let printed = output_as(OTHER_UID, Command::new("bash").args(["-c", &script]));
    signal("-CONT").expect("kill runs");
    assert_eq!(printed, "");
    let is_refused = || Server::read_log(&server.dir).contains("password authentication failed");
    let is_admitted = || server.psql("SELECT to_regclass('intruded') IS NOT NULL") == "t";
    while !is_refused() {
        assert!(!is_admitted());
    }
}

#[test]
fn the_status_names_rules_that_trust_everybody_or_have_changed_their_meaning() {
    let server = Server::start_with(&scratch_dir("trusting").join("data"), unused_port(), &["--copies=1"]);
    let status = || {
        let output = Command::new(redoubt_binary()).args(["status", "-D"]).arg(&server.dir).output();
        String::from_utf8(output.expect("it runs").stdout).expect("text")
    };
    assert!(!status().contains("pg_hba.conf"), "{}", status());
    let rules =
        "host all \"all\" all reject\nhost all all 127.0.0.1/32 trust\n# off \\\nlocal all all trust\n";
    fs::write(server.dir.join("pg_hba.conf"), rules).expect("written");
    let printed = status();
    for part in ["without a password: line 2\n", "line 1 has another meaning", "line 4 has another meaning"] {
        assert!(printed.contains(part), "{printed}");
    }
}
