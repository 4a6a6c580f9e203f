//! Packages the binary under test as `make package` does, installs it, starts it outside the repository, and queries it
//! with psql.

use redoubt_conformance::{Server, redoubt_binary, report_skipped, scratch_dir, unused_port};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

static PACKAGE_DIR: LazyLock<PathBuf> = LazyLock::new(|| {
    let out = scratch_dir("packages");
    run(Command::new(repo_path("packaging/build")).arg(redoubt_binary()).arg(&out));
    out
});

/// The directory into which the tarball is unpacked.
static INSTALL_DIR: LazyLock<PathBuf> = LazyLock::new(|| {
    let prefix = scratch_dir("prefix");
    run(Command::new("tar")
        .current_dir(&prefix)
        .args(["--strip-components=1", "-xf"])
        .arg(package_path("gz")));
    prefix
});

/// Checks that the packages install and that the installed server works. This is a single test, because each test runs
/// in a separate process and would rebuild the packages.
#[test]
fn the_packages_install_a_working_server() {
    the_tarball_has_the_version_licences_man_pages_and_completions();
    the_debian_package_works_in_a_clean_root_and_preserves_its_data();
    the_container_script_sets_the_password_once_and_the_sample_settings_load();
    the_dockerfile_copies_only_files_from_its_own_directory();
}

fn the_tarball_has_the_version_licences_man_pages_and_completions() {
    let commit =
        run(Command::new("git").current_dir(repo_path("")).args(["rev-parse", "--short=12", "HEAD"]));
    let version = run(Command::new(INSTALL_DIR.join("bin/redoubt")).arg("--version"));
    assert_eq!(version, format!("redoubt {} ({commit})", env!("CARGO_PKG_VERSION")));

    let shell =
        |line: &str| run(Command::new("bash").current_dir(INSTALL_DIR.join("share")).args(["-ec", line]));
    assert!(shell("cat doc/redoubt/NOTICE").contains("PostgreSQL Global Development Group"));
    let licences = shell("cat doc/redoubt/THIRD-PARTY-LICENSES");
    let crates: Vec<&str> = licences.split("\n\n").nth(1).expect("a list of crates").lines().collect();
    assert!(crates.len() > 100, "{crates:?}");
    for line in crates {
        let folder = line.split(':').next().expect("a name and a version").replace(' ', "-");
        assert!(licences.contains(&format!("\n{folder}/")), "no text for {line}");
    }
    for part in ["jemalloc/COPYING", "uPlot/LICENSE", "Apache DataFusion"] {
        assert!(licences.contains(part), "{part}");
    }
    assert!(shell("zcat man/man1/redoubt.1.gz man/man1/redoubt-ctl-status.1.gz").contains("pgdata"));
    let complete = ". bash-completion/completions/redoubt; COMP_WORDS=(redoubt ctl failo) COMP_CWORD=2; \
        _redoubt redoubt failo ctl; echo $COMPREPLY";
    assert_eq!(shell(complete), "failover");
}

fn the_debian_package_works_in_a_clean_root_and_preserves_its_data() {
    if !Command::new("chroot").args(["/", "true"]).output().is_ok_and(|output| output.status.success()) {
        return report_skipped("the Debian package in a clean root", "chroot needs root");
    }
    let (root, port) = (scratch_dir("clean").join("root"), unused_port());
    run(Command::new(repo_path("packaging/clean-root")).arg(package_path("deb")).arg(&root));
    let unit = fs::read_to_string(root.join("usr/lib/systemd/system/redoubt.service")).expect("a unit");
    let value = |key| unit.lines().find_map(|line| line.strip_prefix(key)).expect("the unit has the key");
    let mut start = Command::new("chroot");
    start.arg(format!("--userspec={}", value("User="))).arg(&root);
    start.args(value("ExecStart=").replace("$REDOUBT_OPTIONS", &format!("-p {port}")).split(' '));
    // Without a password, only the socket admits the service's user and root.
    let socket_dir = root.join("tmp");
    let setter = std::thread::spawn(move || {
        let place = format!("host={} port={port} user=postgres", socket_dir.display());
        let psql = |sql: &str, place: &str| {
            Command::new("psql").args(["-Xw", "-c", sql, place]).output().expect("psql runs")
        };
        while !psql("ALTER ROLE postgres PASSWORD 'secret'", &place).status.success() {
            std::thread::park_timeout(std::time::Duration::from_millis(50));
        }
        psql("SELECT", &format!("{place} host=127.0.0.1"))
    });
    let server = Server::start_with_password(start, &root, port, Some("secret"));
    let refused = setter.join().expect("the password is set");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("no password supplied"), "{refused:?}");
    server.psql("CREATE TABLE t AS SELECT timestamptz '2020-06-01 12:00Z' AT TIME ZONE 'Asia/Tokyo'");
    assert_eq!(server.psql("TABLE t"), "2020-06-01 21:00:00");
    assert_eq!(server.stop(), Some(0));

    let place = format!("--root={}", root.display());
    run(Command::new("dpkg").args([&place, "--log=/dev/null", "--purge", "redoubt"]));
    assert!(!root.join("usr/bin/redoubt").exists());
    assert!(root.join("var/lib/redoubt/data/REDOUBT_VERSION").exists());
}

fn the_container_script_sets_the_password_once_and_the_sample_settings_load() {
    let (scratch, port) = (scratch_dir("container"), unused_port());
    let data = scratch.join("data");
    let start = |password: &str| {
        let mut command = Command::new(PACKAGE_DIR.join("container-start"));
        let path =
            format!("{}/bin:{}", INSTALL_DIR.display(), std::env::var("PATH").expect("there is a PATH"));
        command
            .current_dir(&scratch)
            .env("PATH", path)
            .env("PGDATA", &data)
            .env("POSTGRES_PASSWORD", password);
        command.args([
            "-p",
            &port.to_string(),
            "-c",
            "unix_socket_directories=",
            "-c",
            "redoubt.metrics_address=",
        ]);
        command
    };
    assert!(!start("").output().expect("bash runs").status.success() && !data.exists());
    assert_eq!(
        Server::start_with_password(start("it's $ecret"), &data, port, Some("it's $ecret")).stop(),
        Some(0)
    );

    let sample =
        fs::read_to_string(INSTALL_DIR.join("share/redoubt/postgresql.conf.sample")).expect("a sample");
    let settings = sample.replace("\n# ", "\n## ").replace("\n#", "\n");
    fs::write(data.join("postgresql.conf"), settings).expect("written");
    let rules = "host template1 all all scram-sha-256\nhost all all all trust\n";
    fs::write(data.join("pg_hba.conf"), rules).expect("written");
    let server = Server::start_from_command(start("another"), &data, port);
    assert_eq!(server.psql("SHOW work_mem"), "16MB");
    assert!(!Server::read_log(&data).contains("unrecognized"), "{}", server.log_tail());
    let enters = |password| {
        let mut psql = server.psql_command();
        psql.args(["-d", "template1", "-c", "SELECT"]).env("PGPASSWORD", password);
        psql.output().expect("psql runs").status.success()
    };
    assert!(enters("it's $ecret") && !enters("another"));
}

fn the_dockerfile_copies_only_files_from_its_own_directory() {
    let text = fs::read_to_string(PACKAGE_DIR.join("Dockerfile")).expect("a Dockerfile");
    let sources: Vec<_> =
        text.lines().filter_map(|line| line.strip_prefix("COPY ")?.split(' ').next()).collect();
    assert!(!sources.is_empty());
    run(Command::new("sh").current_dir(&*PACKAGE_DIR).args(["-c", &format!("ls {}", sources.join(" "))]));
}

fn repo_path(path: &str) -> PathBuf {
    redoubt_conformance::project_path(path)
}

fn package_path(extension: &str) -> PathBuf {
    let mut paths = fs::read_dir(&*PACKAGE_DIR).expect("listed").map(|entry| entry.expect("listed").path());
    paths.find(|path| path.extension().is_some_and(|found| found == extension)).expect("it was made")
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_string()
}
