//! Tests the container's start script: its arguments, environment variables and initialisation scripts.

use redoubt_conformance::{Server, project_path, redoubt_binary, scratch_dir, unused_port};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

struct Container {
    home: PathBuf,
    data_dir: PathBuf,
    port: u16,
}

impl Container {
    fn new() -> Self {
        let home = scratch_dir("container");
        std::os::unix::fs::symlink(redoubt_binary(), home.join("redoubt")).expect("linked");
        fs::create_dir(home.join("init")).expect("made");
        Self { data_dir: home.join("data"), home, port: unused_port() }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.join(name), text).expect("written");
    }

    fn command(&self, arguments: &str) -> Command {
        let path = format!("{}:{}", self.home.display(), std::env::var("PATH").expect("there is a PATH"));
        let mut command = Command::new(project_path("packaging/container-start"));
        command.current_dir(&self.home).env("PATH", path).env("PGDATA", &self.data_dir);
        command.env("REDOUBT_INITDB_DIR", "init").args(arguments.split(' '));
        command
    }

    fn server_command(&self, arguments: &str, variables: &[(&str, &str)]) -> Command {
        let mut command = self.command(&format!("{arguments} -p {} -cunix_socket_directories=", self.port));
        command.envs(variables.iter().copied());
        command
    }

    fn start(&self, arguments: &str, variables: &[(&str, &str)]) -> Server {
        Server::start_with_password(
            self.server_command(arguments, variables),
            &self.data_dir,
            self.port,
            Some("secret"),
        )
    }
}

#[test]
fn the_container_initializes_its_data_directory_with_the_given_arguments() {
    let container = Container::new();
    let arguments = "--processes --init-archive --segment-pages 4096 -c redoubt.tail_segments=off";
    let server = container.start(arguments, &[("POSTGRES_PASSWORD", "secret")]);
    assert_eq!(server.psql("SELECT rolname FROM pg_authid WHERE rolpassword IS NOT NULL"), "postgres");
    assert_eq!(server.psql("SHOW archive_mode"), "on");
    let refused =
        server.psql_command().args(["-w", "-cSELECT"]).env_remove("PGPASSWORD").output().expect("psql runs");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("no password supplied"), "{refused:?}");
    assert!(
        !redoubt_conformance::members::cluster_status(&container.data_dir)
            .to_string()
            .contains("\"full\":false")
    );
    let backup = container.command("ctl backup create -D data").output().expect("bash runs");
    assert!(backup.status.success(), "{backup:?}");
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn init_scripts_run_once_and_completely_as_the_given_role_in_its_database() {
    let (container, role, database) = (Container::new(), "O'Neil \"x\"", "a=b; c");
    let variables =
        [("POSTGRES_PASSWORD_FILE", "secret"), ("POSTGRES_USER", role), ("POSTGRES_DB", database)];
    container.write("secret", "it's $ecret\n");
    container.write("init/1.sql", "CREATE TABLE t AS SELECT current_user::text");
    container.write("init/2.sql", "INSERT INTO t VALUES ('compressed')");
    assert!(Command::new("gzip").arg(container.home.join("init/2.sql")).status().expect("it runs").success());
    container.write("init/3.sh", "psql -c 'SELECT 1 / 0' | cat\ntrue");
    let failed = container.server_command("start", &variables).output().expect("bash runs");
    assert!(String::from_utf8_lossy(&failed.stderr).contains("division by zero"), "{failed:?}");
    assert!(!failed.status.success() && !container.data_dir.exists());

    container.write("init/3.sh", "docker_process_sql -c \"INSERT INTO t VALUES ('shell')\"");
    container.write(
        "init/4.sh",
        "echo 'host all postgres all trust\nhost all all all scram-sha-256' >$PGDATA/pg_hba.conf",
    );
    container.write("init/5.sh", "echo \"my.path = '$PGDATA'\" >>$PGDATA/postgresql.conf");
    for _start in 0..2 {
        let server = container.start("postgres -clog_statement=all", &variables);
        let rows = |password: &str| {
            let mut psql = server.psql_command();
            psql.args(["-U", role, "-d", &format!("dbname='{database}'"), "-Atc", "TABLE t; SHOW my.path"]);
            String::from_utf8(psql.env("PGPASSWORD", password).output().expect("psql runs").stdout)
                .expect("text")
        };
        assert_eq!(
            rows("it's $ecret"),
            format!("{role}\ncompressed\nshell\n{}\n", container.data_dir.display())
        );
        assert_eq!(rows("another"), "");
        assert!(!Server::read_log(&container.data_dir).contains("$ecret"));
        assert_eq!(server.stop(), Some(0));
    }
}
