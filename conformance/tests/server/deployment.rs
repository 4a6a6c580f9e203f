//! Tests the systemd units, the alert rules, and the permissions of the files that a server creates.

use redoubt_conformance::{Server, redoubt_binary, report_skipped, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn repo_path(path: &str) -> PathBuf {
    redoubt_conformance::project_path(path)
}

/// Runs a command. Returns its stdout on success, and all of its output on failure.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stdout) + &text(&output.stderr))
    }
}

#[test]
fn the_alert_rules_pass_their_tests() {
    let root = match run(Command::new(repo_path("tools/fetch-postgresql")).arg("promtool")) {
        Ok(root) => root,
        Err(reason) => return report_skipped("the alert rules", &reason),
    };
    let mut promtool = Command::new(root + "/usr/bin/promtool");
    run(promtool.args(["test", "rules"]).arg(repo_path("packaging/prometheus/alerts.test.yml")))
        .expect("passed");
}

#[test]
fn systemd_accepts_the_units() {
    if let Err(reason) = run(Command::new("systemd-analyze").arg("--version")) {
        return report_skipped("the systemd units", &reason);
    }
    let scratch = scratch_dir("units");
    let units = ["redoubt.service", "redoubt-instance.service", "redoubt-node@.service"].map(|name| {
        let text = fs::read_to_string(repo_path("packaging").join(name)).expect("a unit");
        assert!(
            text.contains("\nStartLimitIntervalSec=0\n") && text.contains("\nAfter=network-online.target")
        );
        assert!(text.contains("\nRestartForceExitStatus=SIGHUP\n"));
        assert!(text.contains("\nTimeoutStopSec=1h\n") && text.contains(" --init-tcp-password "));
        let installed =
            text.replace("ExecStart=redoubt", &format!("ExecStart={}", redoubt_binary().display()));
        fs::write(scratch.join(name), installed).expect("written");
        scratch.join(name)
    });
    let output = Command::new("systemd-analyze").arg("verify").args(units).output().expect("it runs");
    // systemd only warns about an unknown key, so check stderr too.
    assert!(
        output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("redoubt"),
        "{output:?}"
    );
}

#[test]
fn other_os_users_can_read_only_exported_files() {
    let mode = |path: &Path| path.metadata().expect("it exists").permissions().mode() & 0o777;
    let set_mode =
        |path: &Path, mode| fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("set");
    let (scratch, port) = (scratch_dir("modes"), unused_port());
    let redoubt = || {
        let mut command = Command::new("sh");
        command.args(["-c", "umask 0; exec \"$@\"", "sh"]).arg(redoubt_binary()).current_dir(&scratch);
        command
    };
    let start = |name: &str, arguments: &[&str]| {
        let mut command = redoubt();
        command.args(Server::command(&scratch.join(name), port, arguments).get_args());
        Server::start_from_command(command, &scratch.join(name), port)
    };
    fs::create_dir(scratch.join("restored")).expect("made");
    set_mode(&scratch.join("restored"), 0o755);
    let server = start("data", &["--processes", "-carchive_mode=on"]);
    server.psql(&format!("COPY (SELECT 1) TO '{}/export'", scratch.display()));
    assert_eq!(mode(&scratch.join("export")), 0o644);
    for words in [
        "ctl backup create -D data",
        "restore --from data -D restored",
        "restore --standby --from data -D standby",
        "ctl clone clone -D data",
    ] {
        run(redoubt().args(words.split(' '))).expect(words);
    }
    assert_eq!(server.stop(), Some(0));
    for (before, after) in [(0o750, 0o750), (0o755, 0o700)] {
        set_mode(&scratch.join("clone"), before);
        start("clone", &[]).stop();
        assert_eq!(mode(&scratch.join("clone")), after);
    }
    let find = "data restored standby -perm /077".split(' ');
    assert_eq!(run(Command::new("find").args(find).current_dir(&scratch)).as_deref(), Ok(""));
}
