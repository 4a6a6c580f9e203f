//! Tests `pg_cron` jobs and login tokens when the wall clock jumps.

use redoubt_conformance::{Server, ShiftedClock, redoubt_binary, scratch_dir, unused_port};
use std::process::Command;
use std::time::{Duration, Instant};

fn start(arguments: &[&str]) -> (Server, ShiftedClock) {
    let (home, port) = (scratch_dir("clock"), unused_port());
    let (dir, clock) = (home.join("data"), ShiftedClock::unshifted());
    let mut command = Server::command(&dir, port, &["--copies=1", "-cshared_preload_libraries=pg_cron"]);
    clock.apply_to(&mut command).args(arguments);
    (Server::start_from_command(command, &dir, port), clock)
}

#[track_caller]
fn wait_for(server: &Server, condition: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while server.psql(&format!("SELECT {condition}")) != "t" {
        assert!(Instant::now() < deadline, "never: {condition}");
    }
}

#[test]
fn cron_jobs_continue_after_clock_jumps_and_a_daily_job_is_not_repeated() {
    let (server, clock) = start(&[]);
    let begun = server.psql("SELECT now()");
    server.psql(
        "CREATE EXTENSION pg_cron; CREATE TABLE often (at timestamptz); CREATE TABLE daily ();
         SELECT cron.schedule('1 second', 'INSERT INTO often VALUES (now())');
         SELECT cron.schedule(to_char(now() AT TIME ZONE 'UTC' + '30 min', 'MI HH24 * * *'), 'INSERT INTO daily DEFAULT VALUES')",
    );
    for (hours, daily_runs) in [(0, 0), (720, 0), (0, 0), (1, 1), (0, 1), (1, 1), (-720, 1)] {
        clock.shift(hours * 3600);
        server.psql("DELETE FROM often");
        wait_for(
            &server,
            &format!(
                "count(*) > 0 FROM often WHERE round(extract(epoch FROM at - '{begun}') / 3600) = {hours}"
            ),
        );
        wait_for(&server, &format!("count(*) = {daily_runs} FROM daily"));
    }
}

#[test]
fn cron_runs_queue_behind_a_slow_run_but_are_not_made_up_after_a_stop() {
    let (server, clock) = start(&[]);
    let runs = "FROM cron.job_run_details WHERE status = 'succeeded'";
    // Each run waits for the gate, so several minutes pass during the first.
    server.psql(
        "CREATE EXTENSION pg_cron; CREATE TABLE gate ();
         SELECT cron.schedule('* * * * *', 'DO $$ BEGIN WHILE NOT EXISTS (TABLE gate) LOOP PERFORM pg_sleep(0.05); END LOOP; END $$')",
    );
    wait_for(&server, "count(*) = 1 FROM cron.job_progress");
    clock.shift(240);
    wait_for(&server, "count(*) = 1 FROM cron.job_run_details");
    server.psql("INSERT INTO gate DEFAULT VALUES");
    wait_for(&server, &format!("count(*) >= 4 {runs}"));

    // The job becomes due half a minute before the next start.
    server.psql("SELECT cron.unschedule(1); SELECT cron.schedule('50 seconds', 'SELECT')");
    wait_for(&server, "count(*) = 1 FROM cron.job_progress WHERE jobid = 2");
    let (dir, port) = (server.kill(), unused_port());
    clock.shift(320);
    let mut command = Server::command(&dir, port, &["-cshared_preload_libraries=pg_cron"]);
    clock.apply_to(&mut command);
    let server = Server::start_from_command(command, &dir, port);
    wait_for(&server, "done_until >= pg_postmaster_start_time() FROM cron.job_progress WHERE jobid = 2");
    let early = "SELECT count(*) FROM cron.job_run_details WHERE jobid = 2 AND start_time < pg_postmaster_start_time() + '50 s'";
    assert_eq!(server.psql(early), "0");
}

#[test]
fn a_login_trigger_can_reject_a_cron_job() {
    let (server, _clock) = start(&["--postgres-version=18"]);
    server.psql(
        "CREATE EXTENSION pg_cron; CREATE USER app;
         CREATE FUNCTION gate() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN ASSERT session_user <> 'app', 'not you'; END$$;
         CREATE EVENT TRIGGER gate ON login EXECUTE FUNCTION gate();
         SELECT cron.schedule_in_database('j', '1 second', 'SELECT 1', 'postgres', role) FROM unnest('{app,postgres}'::text[]) role",
    );
    wait_for(&server, "count(DISTINCT username) = 2 FROM cron.job_run_details WHERE end_time IS NOT NULL");
    let outcomes = "SELECT DISTINCT username, return_message FROM cron.job_run_details WHERE end_time IS NOT NULL ORDER BY 1";
    assert_eq!(server.psql(outcomes), "app|ERROR:  not you\npostgres|1 row");
}

#[test]
fn an_auth_token_issued_with_a_large_clock_skew_is_rejected() {
    let home = scratch_dir("token");
    let (server, clock) = (Server::start(&home.join("data")), ShiftedClock::unshifted());
    std::fs::write(server.dir.join("pg_hba.conf"), "host all all all token\n").expect("written");
    server.psql("SELECT pg_reload_conf()");
    for (offset, is_valid) in [(0, true), (60, true), (7200, false), (-7200, false)] {
        clock.shift(offset);
        let mut issue = Command::new(redoubt_binary());
        clock.apply_to(&mut issue).args(["ctl", "token", "postgres", "-D"]).arg(&server.dir);
        let token = String::from_utf8(issue.output().expect("it runs").stdout).expect("text");
        let login = server.psql_command().env("PGPASSWORD", token.trim()).args(["-wc", "SELECT"]).output();
        assert_eq!(login.expect("psql runs").status.success(), is_valid, "{offset}");
    }
}
