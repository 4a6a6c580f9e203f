//! Tests encryption at rest: the operator's commands, and what someone with access to the disk can read.

use redoubt_conformance::{PsqlSession, Server, redoubt_binary, scratch_dir, unused_port};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SECRET: &str = "Qz7-not-for-the-disk";
const DIGEST_QUERY: &str = "SELECT count(*), sum(hashtext(t::text)) FROM t";

/// A data directory, and the encryption keys passed to commands that run on it.
struct DataDir {
    dir: PathBuf,
    key_file: Option<PathBuf>,
}

impl DataDir {
    fn new(keys: &[&str]) -> DataDir {
        DataDir { dir: scratch_dir("encryption").join("data"), key_file: None }.with_keys(keys)
    }

    fn with_keys(&self, keys: &[&str]) -> DataDir {
        let file = self.dir.with_extension("keys");
        fs::write(&file, keys.concat()).expect("written");
        DataDir { dir: self.dir.clone(), key_file: (!keys.is_empty()).then_some(file) }
    }

    fn start(&self, arguments: &str) -> Server {
        let port = unused_port();
        let mut command = Server::command(&self.dir, port, &arguments.split_whitespace().collect::<Vec<_>>());
        command.envs(self.key_file.iter().map(|file| ("REDOUBT_KEY_FILE", file)));
        Server::start_from_command(command, &self.dir, port)
    }

    /// Runs a command to completion and checks its result. The keys are supplied through `REDOUBT_KEY_COMMAND`.
    fn check_command(&self, words: &str, expect: Result<&str, &str>) {
        let mut command = Command::new(redoubt_binary());
        command.envs(
            self.key_file.iter().map(|file| ("REDOUBT_KEY_COMMAND", format!("cat '{}'", file.display()))),
        );
        let output =
            command.args(words.split(' ')).arg("-D").arg(&self.dir).output().expect("the binary starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let (Ok(part) | Err(part)) = expect;
        assert!(output.status.success() == expect.is_ok() && text.contains(part), "{words}: {text}");
    }
}

fn new_key() -> String {
    let output =
        Command::new(redoubt_binary()).args(["ctl", "key", "new"]).output().expect("the binary starts");
    String::from_utf8(output.stdout).expect("text")
}

fn has_secret(path: &Path) -> bool {
    Command::new("grep").args(["-rqaF", SECRET]).arg(path).status().expect("grep runs").success()
}

/// Writes the secret to every place where a server stores data, and returns the places where it is readable.
fn plaintext_locations(home: &DataDir) -> BTreeSet<&'static str> {
    let server = home.start("-c shared_buffers=2MB -c redoubt.log_lazy_size=16MB");
    server.psql(&format!(
        "CREATE TABLE t AS SELECT '{SECRET}' secret, string_agg(sha512(n::text::bytea), '') FROM generate_series(1, 160000) n GROUP BY n / 16"
    ));
    server.psql(&format!("INSERT INTO t VALUES ('{SECRET}')"));
    let mut session = PsqlSession::start(&server);
    assert_eq!(
        session.run("SET work_mem = 64; BEGIN; DECLARE c CURSOR FOR TABLE t ORDER BY 2; MOVE c;"),
        "00000"
    );
    assert_eq!(session.run("CREATE TEMP TABLE own AS TABLE t;"), "00000");
    let (digest, pages) = (server.psql(DIGEST_QUERY), home.dir.join("volume/pages"));
    let has_images = |file: fs::DirEntry| file.metadata().is_ok_and(|file| file.len() > 5 << 20);
    while !fs::read_dir(&pages).expect("a folder").flatten().all(has_images) {
        assert_eq!(server.psql(DIGEST_QUERY), digest);
    }
    let mut places =
        vec![("log", home.dir.join("volume/log")), ("pages", pages), ("anywhere", home.dir.clone())];
    for open in fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("it runs").flatten() {
        let name = fs::read_link(open.path()).unwrap_or_default().display().to_string();
        if name.ends_with("(deleted)") || name.contains("file_cache/pages") {
            let kinds = [("pgsql_tmp/tables", "temporary table"), ("pgsql_tmp", "temporary file")];
            let kind = kinds.into_iter().find(|(part, _)| name.contains(part));
            places.push((kind.map_or("file cache", |(_, kind)| kind), open.path()));
        }
    }
    let shown = places.into_iter().filter(|(_, path)| has_secret(path)).map(|(name, _)| name).collect();
    assert_eq!(session.run("MOVE ALL c;"), "00000");
    assert_eq!(session.run(&format!("{} t;", DIGEST_QUERY.replace("FROM t", "FROM own"))), "00000");
    assert_eq!(session.last_output, [digest.as_str()]);
    server.kill();
    assert_eq!(home.start("").psql(DIGEST_QUERY), digest);
    shown
}

#[test]
fn no_row_is_stored_on_disk_in_plaintext() {
    assert_eq!(
        plaintext_locations(&DataDir::new(&[])),
        ["anywhere", "file cache", "log", "pages", "temporary file", "temporary table"].into()
    );
    assert_eq!(plaintext_locations(&DataDir::new(&[&new_key()])), [].into());
}

#[test]
fn master_keys_can_be_rotated_and_wrong_keys_are_rejected() {
    for mode in ["", " --processes"] {
        let (old, new, start) = (new_key(), new_key(), format!("start -p {}{mode}", unused_port()));
        let home = DataDir::new(&[&old]);
        let server = home.start(mode);
        server.psql(&format!("CREATE TABLE t AS SELECT '{SECRET}'"));
        home.with_keys(&[&new]).check_command("ctl key rotate", Err("not among the given keys"));
        home.with_keys(&[&new, &old]).check_command("ctl key rotate", Ok("encrypted with master key"));
        server.psql("INSERT INTO t TABLE t");
        assert_eq!(server.stop(), Some(0));
        home.with_keys(&[]).check_command(&start, Err("it is encrypted; set REDOUBT_KEY_FILE"));
        home.with_keys(&[]).check_command("ctl key status", Ok("encrypted with master key"));
        home.with_keys(&[&old]).check_command(&start, Err("not among the given keys"));
        home.with_keys(&["password"]).check_command(&start, Err("line 1 is not 64 hexadecimal digits"));
        home.with_keys(&[&new]).check_command("ctl inspect --node 1 --page 0", Ok("images of the group"));
        let server = home.start(mode);
        assert_eq!(server.psql("TABLE t"), [SECRET; 2].join("\n"));
        assert_eq!(server.stop(), Some(0));
        assert!(!has_secret(&home.dir));
    }
}

#[test]
fn restore_can_encrypt_a_cluster_whose_archive_then_needs_every_key_used() {
    let (old, new, plain) = (new_key(), new_key(), DataDir::new(&[]));
    let restore = |from: &DataDir| format!("restore --from {}", from.dir.display());
    let server = plain.start("-c archive_mode=on");
    server.psql(&format!("CREATE TABLE t AS SELECT '{SECRET}'"));
    plain.check_command("ctl backup create", Ok(""));
    server.stop();
    plain.with_keys(&[&old]).check_command("start", Err("it is not encrypted"));

    let home = DataDir::new(&[&old]);
    home.check_command(&restore(&plain), Ok("restored"));
    let server = home.start("-c archive_mode=on");
    server.psql("SELECT pg_create_restore_point('old')");
    home.with_keys(&[&new, &old]).check_command("ctl key rotate", Ok("pg_reload_conf"));
    server.psql("SELECT pg_reload_conf()");
    server.psql("INSERT INTO t TABLE t");
    server.stop();
    assert!(!has_secret(&home.dir));
    DataDir::new(&[]).check_command(&restore(&home), Err("it is encrypted"));
    for (key, target) in [(&old, ""), (&new, " --name old")] {
        DataDir::new(&[key]).check_command(&(restore(&home) + target), Err("not among the given keys"));
    }
    let again = DataDir::new(&[&new, &old]);
    again.check_command(&restore(&home), Ok("restored"));
    assert_eq!(again.with_keys(&[&new]).start("").psql("SELECT count(*) FROM t"), "2");
}

#[test]
fn key_status_lists_the_keys_still_in_use_after_rotation() {
    let (old, new) = (new_key(), new_key());
    let (primary, standby) = (DataDir::new(&[&old]), DataDir::new(&[&old]));
    let server = primary.start("-c archive_mode=on");
    primary.check_command("ctl backup create", Ok(""));
    standby.check_command(&format!("restore --standby --from {}", primary.dir.display()), Ok(""));
    server.stop();
    for (home, says) in
        [(primary, "its archive also needs master key"), (standby, "it also needs master key")]
    {
        home.with_keys(&[&new, &old]).check_command("ctl key rotate", Ok(says));
        home.with_keys(&[]).check_command("ctl key status", Ok(says));
    }
}

#[test]
fn a_restore_test_uses_only_the_current_key_and_passes_soon_after_a_rotation() {
    let (old, new) = (new_key(), new_key());
    let home = DataDir::new(&[&old]);
    let server = home.start("--copies 1 -c archive_mode=on");
    server.psql("CREATE TABLE t AS SELECT 7");
    home.check_command("ctl backup drill", Ok("proven"));
    // The server still has the old key, which a new machine would lack.
    home.with_keys(&[&new]).check_command("ctl backup drill", Err("not among the given keys"));
    home.check_command("ctl backup verify", Err("could not verify"));
    home.with_keys(&[&new, &old]).check_command("ctl key rotate", Ok(""));
    home.check_command("ctl backup drill", Err("not among the given keys"));
    server.psql("SELECT pg_reload_conf()");
    let begun = std::time::Instant::now();
    while Server::read_log(&home.dir).matches("a base backup is done").count() < 2 {
        assert!(begun.elapsed().as_secs() < 120, "no base backup follows");
        server.psql("SELECT pg_switch_wal()");
    }
    home.check_command("ctl backup drill", Ok("proven"));
    server.psql("ALTER SYSTEM SET redoubt.archive_retention = '1s'");
    server.psql("SELECT pg_reload_conf()");
    let mut status = Command::new(redoubt_binary());
    status.args(["ctl", "key", "status", "-D"]).arg(&home.dir);
    while String::from_utf8_lossy(&status.output().expect("the binary starts").stdout).contains("also needs")
    {
        assert!(begun.elapsed().as_secs() < 240, "the old key stays in use");
    }
    server.stop();
    home.with_keys(&[&new]).check_command("ctl backup verify", Ok("valid"));
    let restored = DataDir::new(&[&new]);
    restored.check_command(&format!("restore --copies 1 --from {}", home.dir.display()), Ok("restored"));
    assert_eq!(restored.start("").psql("TABLE t"), "7");
}
