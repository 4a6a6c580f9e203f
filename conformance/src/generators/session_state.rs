//! Tests the state that sessions keep between transactions: settings and their sources, roles, prepared statements,
//! sequences, the seed of `random()`, advisory locks and notifications. It is meant to run with switchovers.

use super::{Generator, Servers, TableAger};
use crate::raw_client::{Message, RawClient, encode_startup};
use crate::rng::SeededRng;
use crate::side_by_side::{ComparisonTally, SessionPair, first_error, rows_as_text};

pub const GENERATOR: Generator = Generator { name: "sessions", default_cases: 400, ages_tables: true, run };

const SET_UP_SQL: &str = "
    CREATE ROLE mover LOGIN SUPERUSER; CREATE ROLE guest; CREATE ROLE visitor;
    CREATE TABLE visits (id int PRIMARY KEY, n int); INSERT INTO visits VALUES (1, 0), (2, 0);
    CREATE TABLE counted (n int); CREATE SEQUENCE single; CREATE SEQUENCE cached CACHE 5;
    GRANT ALL ON counted, single, cached TO PUBLIC;
    -- PostgreSQL also numbers the portals of EXECUTE, so the names themselves differ.
    CREATE FUNCTION has_new_cursor_name() RETURNS boolean LANGUAGE plpgsql AS $$
        DECLARE c refcursor; previous text := current_setting('my.cursor', true);
        BEGIN c := NULL; OPEN c FOR SELECT 1; RETURN set_config('my.cursor', c::text, false) IS DISTINCT FROM previous; END $$";

const AFTER_LOGIN_SQL: &str =
    "SELECT setseed(0.25), nextval('single'), nextval('cached'); SET TimeZone = 'UTC';
    PREPARE p AS SELECT 1";

/// ALTER ROLE statements that change the test role's default settings, which apply only to later logins. Their values
/// differ from all values that the test assigns with SET.
const ROLE_CHANGES: &[&str] = &[
    "ALTER ROLE mover {|IN DATABASE postgres} SET work_mem = '{1|2}MB'",
    "ALTER ROLE mover SET lock_timeout = '{71|72}s'",
    "ALTER ROLE mover SET my.a = '{stored|kept}'",
    "ALTER ROLE mover SET role = {guest|visitor}",
    "ALTER ROLE mover {|IN DATABASE postgres} RESET ALL",
];

const STEP_TEMPLATES: &[&str] = &[
    "SET work_mem = '{3|5}MB'",
    "SET lock_timeout = '73s'",
    "SET application_name = {one|two}",
    "SET my.{a|b} = '{x|y}'",
    "SET TimeZone = '{UTC|Asia/Tokyo|America/Lima}'",
    "SET synchronous_commit = {on|off}",
    "RESET {work_mem|lock_timeout|application_name|my.a|my.b|ROLE}",
    "RESET ALL; SET TimeZone = 'UTC'",
    "SET ROLE {guest|visitor|NONE}",
    "DEALLOCATE p; PREPARE p AS SELECT {2|'2020-01-01 00:00'::timestamptz}",
    "EXECUTE p",
    "SELECT nextval('{single|cached}')",
    "SELECT setseed(0.{1|5})",
    "SELECT random()",
    "SELECT has_new_cursor_name()",
    "INSERT INTO counted VALUES ({1|2|3})",
    "SELECT pg_try_advisory_lock{|_shared}({1|2})",
    "SELECT pg_advisory_unlock{|_shared}({1|2})",
    "{LISTEN|LISTEN|UNLISTEN} {news|alerts}",
    "NOTIFY {news|alerts}, '{a|b|c}'",
    "NOTIFY {news|alerts}, '{d|e}'",
];

/// Queries that show the session's state. They run before each step, which also ensures that no notification is pending
/// when the step begins.
const SESSION_STATE_SQL: &str = "
    SELECT name, setting, reset_val, source FROM pg_settings
        WHERE name IN ('work_mem', 'lock_timeout', 'application_name') ORDER BY 1;
    SELECT current_user, session_user, current_setting('my.a', true), current_setting('my.b', true),
        current_setting('TimeZone'), currval('single'), currval('cached'), lastval(), (SELECT sum(n) FROM counted);
    SELECT pg_listening_channels() ORDER BY 1;
    SELECT objid, mode FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid() ORDER BY 1, 2";

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let (mut owner, mut dice) = (SessionPair::new(servers, SET_UP_SQL)?, SeededRng::new(seed));
    TableAger::new(servers, seed, &[])?.age_each_table(&["visits"], tally)?;
    let mut sessions = [log_in(servers)?, log_in(servers)?, log_in(servers)?];
    for _ in 0..cases {
        let number = dice.next_below(sessions.len());
        if dice.chance(10) {
            let change = *dice.pick(ROLE_CHANGES);
            let change = dice.expand_alternatives(change);
            owner.execute(&change)?;
            tally.schema_change_history.push(change);
        }
        if dice.chance(5) {
            // Release the locks explicitly: the server would release them only some time after the connection has
            // closed.
            sessions[number].execute("SELECT pg_advisory_unlock_all()")?;
            sessions[number] = log_in(servers)?;
            tally.schema_change_history.push(format!("-- session {number} logs in again"));
        }
        let step = *dice.pick(STEP_TEMPLATES);
        let step = dice.expand_alternatives(step);
        for text in [SESSION_STATE_SQL, step.as_str()] {
            let answers = sessions[number].compare_query(text, rows_and_notifications)?;
            tally.record(&format!("session {number}: {text}"), answers);
        }
        tally.schema_change_history.push(format!("session {number}: {step}"));
    }
    Ok(())
}

fn log_in(servers: &Servers) -> Result<SessionPair, String> {
    let connect = |port| {
        let mut client = RawClient::connect(port);
        client.send_bytes(&encode_startup(b"user\0mover\0database\0postgres\0application_name\0client\0\0"));
        first_error(&client.read_until_ready()).map_or(Ok(client), Err)
    };
    let mut both =
        SessionPair { redoubt: connect(servers.redoubt_port)?, postgres: connect(servers.postgres_port)? };
    both.execute(AFTER_LOGIN_SQL)?;
    Ok(both)
}

/// Returns the rows and notifications of a response, without the sender's process ID.
fn rows_and_notifications(answer: &[Message]) -> Vec<String> {
    let notifications = answer.iter().filter(|message| message.kind == b'A');
    let notifications =
        notifications.map(|message| String::from_utf8_lossy(&message.body[4..]).replace('\0', " "));
    rows_as_text(answer).into_iter().chain(notifications).collect()
}
