//! Test cases for the ways in which a client can learn of a commit. In the SQL, `#` stands for the case number, and ` /
//! ` separates statements.

use crate::client::Protocol::{self, *};
use redoubt_conformance::SeededRng;

pub const SCHEMA_SQL: &str = "
    CREATE TABLE t (id int PRIMARY KEY);
    CREATE TABLE marks (id int PRIMARY KEY, mark text);
    CREATE TABLE hot (id int PRIMARY KEY, n int);
    CREATE TABLE history (id int);
    CREATE TABLE children (id int REFERENCES t);
    CREATE SEQUENCE s;
    CREATE PROCEDURE put(id int, INOUT said text) LANGUAGE plpgsql AS
        $$ BEGIN INSERT INTO t VALUES (id); COMMIT; END $$;
    CREATE TABLE vital (id int);
    CREATE FUNCTION insist() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN INSERT INTO t VALUES (NEW.id); SET LOCAL synchronous_commit = on; RETURN NULL; END $$;
    CREATE CONSTRAINT TRIGGER insist AFTER INSERT ON vital INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION insist();
    CREATE TABLE replicated (id int PRIMARY KEY)";

/// One client's part in a test case.
#[derive(Debug)]
pub struct ClientScript {
    pub protocol: Protocol,
    /// The statements to run before flushes are paused.
    pub setup: String,
    /// The statements to run while flushes are paused.
    pub request: String,
    /// The text in the response that reveals the commit to the client. `None` if the response implies nothing about
    /// durability.
    pub commit_marker: Option<&'static str>,
}

#[derive(Debug)]
pub struct Case {
    /// The client that commits, and any clients that depend on the commit or observe it.
    pub clients: Vec<ClientScript>,
    /// An SQL condition that must stay true, even after a crash, once any client has learned of the commit.
    pub durable_condition: &'static str,
}

const ROW_EXISTS_SQL: &str = "EXISTS (SELECT FROM t WHERE id = #)";
const BEGIN_AND_INSERT_SQL: &str = "BEGIN / INSERT INTO t VALUES (#)";
const ASYNC_COMMIT_SQL: &str = "SET synchronous_commit = off";
const ALL_PROTOCOLS: &[Protocol] = &[Simple, Extended, Pipeline, Socketless];
const SOCKET_PROTOCOLS: &[Protocol] = &[Simple, Extended, Pipeline];

/// A template for a `ClientScript`: the allowed protocols, the setup, the request and the commit marker.
type ScriptTemplate = (&'static [Protocol], &'static str, &'static str, &'static str);

const COMMIT_SCRIPTS: &[ScriptTemplate] = &[
    (ALL_PROTOCOLS, "", "INSERT INTO t VALUES (#)", "INSERT 0 1"),
    (ALL_PROTOCOLS, "", "INSERT INTO t VALUES (#) RETURNING 'told'", "told"),
    (ALL_PROTOCOLS, "", "CALL put(#, 'told')", "told"),
    (ALL_PROTOCOLS, BEGIN_AND_INSERT_SQL, "COMMIT", "COMMIT"),
    (ALL_PROTOCOLS, BEGIN_AND_INSERT_SQL, "SAVEPOINT a / COMMIT AND CHAIN", "COMMIT"),
    (ALL_PROTOCOLS, "", "BEGIN / INSERT INTO t VALUES (#) / COMMIT / nonsense", "COMMIT"),
    (&[Simple], BEGIN_AND_INSERT_SQL, "COMMIT; COMMIT", "no transaction"),
    (&[Simple], BEGIN_AND_INSERT_SQL, "COMMIT; SET nonsense = 1", "nonsense"),
    (&[Simple], BEGIN_AND_INSERT_SQL, "COMMIT; SELECT repeat('told', 100000)", "told"),
    (SOCKET_PROTOCOLS, "", "COPY t FROM stdin\n#\n", "COPY 1"),
    (SOCKET_PROTOCOLS, "", "COPY (INSERT INTO t VALUES (#) RETURNING id) TO stdout", "COPY 1"),
    (SOCKET_PROTOCOLS, "LISTEN c#", "BEGIN / INSERT INTO t VALUES (#) / NOTIFY c#, 'told' / END", "told"),
    (
        ALL_PROTOCOLS,
        ASYNC_COMMIT_SQL,
        "BEGIN / SET LOCAL synchronous_commit = on / INSERT INTO t VALUES (#) / COMMIT",
        "COMMIT",
    ),
    (
        ALL_PROTOCOLS,
        ASYNC_COMMIT_SQL,
        "INSERT INTO t SELECT # FROM set_config('synchronous_commit', 'local', true)",
        "INSERT",
    ),
    (ALL_PROTOCOLS, ASYNC_COMMIT_SQL, "INSERT INTO vital VALUES (#)", "INSERT"),
    (
        ALL_PROTOCOLS,
        "BEGIN / INSERT INTO t VALUES (#) / PREPARE TRANSACTION '#'",
        "COMMIT PREPARED '#'",
        "COMMIT",
    ),
];

/// Scripts with the statements that a procedure runs after its COMMIT.
const AFTER_COMMIT_SCRIPTS: &[ScriptTemplate] = &[
    (ALL_PROTOCOLS, "", "", "DO"),
    (ALL_PROTOCOLS, "", "RAISE 'told';", "told"),
    (ALL_PROTOCOLS, "SET exit_on_error = on", "RAISE 'told';", "told"),
    (SOCKET_PROTOCOLS, "", "RAISE NOTICE 'told';", "told"),
    (SOCKET_PROTOCOLS, "", "ROLLBACK; RAISE WARNING 'told';", "told"),
    (ALL_PROTOCOLS, "", "SET synchronous_commit = off;", "DO"),
];

/// Scripts whose commit is checked by a condition other than the existence of a row, each with its SQL condition.
const COMMIT_SCRIPTS_WITH_CONDITION: &[(ScriptTemplate, &str)] = &[
    ((ALL_PROTOCOLS, "", "SELECT setval('s', #)", "SELECT"), "(SELECT last_value >= # FROM s)"),
    (
        (ALL_PROTOCOLS, "SELECT setval('s', # - 1)", "SELECT nextval('s')", "SELECT"),
        "(SELECT last_value >= # FROM s)",
    ),
    (
        (ALL_PROTOCOLS, "BEGIN", "SELECT setval('s', #) / ROLLBACK", "ROLLBACK"),
        "(SELECT last_value >= # FROM s)",
    ),
    ((ALL_PROTOCOLS, ASYNC_COMMIT_SQL, "CREATE ROLE r#", "CREATE"), "to_regrole('r#') IS NOT NULL"),
    (
        (ALL_PROTOCOLS, BEGIN_AND_INSERT_SQL, "PREPARE TRANSACTION '#'", "PREPARE"),
        "'#' IN (SELECT gid FROM pg_prepared_xacts)",
    ),
    (
        (
            ALL_PROTOCOLS,
            "BEGIN / INSERT INTO t VALUES (#) / PREPARE TRANSACTION '#'",
            "ROLLBACK PREPARED '#'",
            "ROLLBACK",
        ),
        "'#' NOT IN (SELECT gid FROM pg_prepared_xacts)",
    ),
];

/// The transaction whose commit the `OBSERVER_SCRIPTS` see.
const OBSERVED_TRANSACTION: &str = "INSERT INTO marks VALUES (#, 'old') / BEGIN / INSERT INTO t VALUES (#) / \
    UPDATE marks SET mark = 'told' WHERE id = # / SELECT pg_advisory_xact_lock(#) / NOTIFY c#, 'told'";

const OBSERVER_SCRIPTS: &[ScriptTemplate] = &[
    (SOCKET_PROTOCOLS, "", "SELECT mark FROM marks WHERE id = #", "told"),
    (SOCKET_PROTOCOLS, "LISTEN c#", "", "told"),
    (ALL_PROTOCOLS, "", "LISTEN c#", "LISTEN"),
    (ALL_PROTOCOLS, "", "INSERT INTO t VALUES (#)", "duplicate key"),
    (ALL_PROTOCOLS, "BEGIN", "INSERT INTO t VALUES (#) ON CONFLICT DO NOTHING", "INSERT 0 0"),
    (ALL_PROTOCOLS, ASYNC_COMMIT_SQL, "INSERT INTO t VALUES (#) ON CONFLICT DO NOTHING", "INSERT 0 0"),
    (ALL_PROTOCOLS, "BEGIN", "DELETE FROM marks WHERE id = # AND mark = 'old'", "DELETE 0"),
    (ALL_PROTOCOLS, "BEGIN", "SELECT mark FROM marks WHERE id = # FOR UPDATE", "told"),
    (
        ALL_PROTOCOLS,
        "BEGIN / DECLARE c CURSOR FOR SELECT mark FROM marks WHERE id = # FOR SHARE",
        "FETCH c",
        "told",
    ),
    (SOCKET_PROTOCOLS, "BEGIN", "COPY (SELECT mark FROM marks WHERE id = # FOR UPDATE) TO stdout", "told"),
    (
        ALL_PROTOCOLS,
        "BEGIN ISOLATION LEVEL REPEATABLE READ / SELECT 1",
        "DELETE FROM marks WHERE id = #",
        "serialize",
    ),
    (ALL_PROTOCOLS, "BEGIN", "SELECT 'told', pg_advisory_xact_lock(#)", "told"),
    (
        ALL_PROTOCOLS,
        "SELECT set_config('seen.xid', xmax::text, false) FROM marks WHERE id = #",
        "SELECT pg_xact_status(current_setting('seen.xid')::xid8)",
        "committed",
    ),
    (
        SOCKET_PROTOCOLS,
        "",
        "DO $$ BEGIN INSERT INTO t VALUES (#); EXCEPTION WHEN unique_violation THEN RAISE INFO 'told'; END $$",
        "told",
    ),
    (&[Replication], "", "START_REPLICATION SLOT stream LOGICAL 0/0", ":# mark[text]:'told'"),
];

/// A transaction that updates a contended row. Other transactions update that row afterwards, and so depend on its
/// commit.
const PREDECESSOR_TRANSACTION: &str = "INSERT INTO hot VALUES (#, 0) / INSERT INTO marks VALUES (#, 'old'), (-#, 'old') / BEGIN / \
    INSERT INTO t VALUES (#) / DELETE FROM marks WHERE id = -# / UPDATE hot SET n = 1 WHERE id = #";
pub const DEPENDENT_UPDATE: &str = "UPDATE hot SET n = n + 1 WHERE id = #";

/// The statements that a transaction runs once it depends on another transaction's commit, while that commit is not
/// durable yet. Each statement's response would be different without that commit.
const COMMIT_DEPENDENT_SCRIPTS: &[ScriptTemplate] = &[
    (ALL_PROTOCOLS, "", "COMMIT", "COMMIT"),
    (ALL_PROTOCOLS, "", "INSERT INTO history VALUES (#) / COMMIT", "COMMIT"),
    (ALL_PROTOCOLS, "", "SELECT 'told' FROM t WHERE id = #", "told"),
    (ALL_PROTOCOLS, "", "SELECT 'told' FROM hot WHERE id = # AND n > 1", "told"),
    (ALL_PROTOCOLS, "", "ROLLBACK / SELECT 'told' FROM t WHERE id = #", "told"),
    (ALL_PROTOCOLS, "", "DELETE FROM t WHERE id = #", "DELETE 1"),
    (ALL_PROTOCOLS, "", "DELETE FROM marks WHERE id = -#", "DELETE 0"),
    (ALL_PROTOCOLS, "", "DELETE FROM marks WHERE id IN (#, -#)", "DELETE 1"),
    (ALL_PROTOCOLS, "", "INSERT INTO marks VALUES (-#)", "INSERT 0 1"),
    (ALL_PROTOCOLS, "", "INSERT INTO children VALUES (#)", "INSERT 0 1"),
    (ALL_PROTOCOLS, "", "INSERT INTO history SELECT id FROM t WHERE id = #", "INSERT 0 1"),
    (ALL_PROTOCOLS, "", "INSERT INTO history SELECT id FROM hot WHERE id = # AND n > 1", "INSERT 0 1"),
    (
        ALL_PROTOCOLS,
        "",
        "INSERT INTO hot VALUES (#) ON CONFLICT (id) DO UPDATE SET n = 0 WHERE hot.n > 1",
        "INSERT 0 1",
    ),
    (ALL_PROTOCOLS, "", "SELECT 1/(id - #) FROM t WHERE id = #", "by zero"),
];

/// Like `COMMIT_DEPENDENT_SCRIPTS`, but each script is the first statement of a transaction. That statement's snapshot
/// contains only durable commits.
const DEPENDENT_FIRST_STATEMENTS: &[ScriptTemplate] = &[
    (SOCKET_PROTOCOLS, "BEGIN", "DELETE FROM marks WHERE id IN (#, -#)", "DELETE 1"),
    (
        SOCKET_PROTOCOLS,
        "BEGIN",
        "WITH u AS (UPDATE hot SET n = n + 1 WHERE id = # RETURNING n) INSERT INTO history SELECT # FROM u WHERE n > 1",
        "INSERT 0 1",
    ),
];

/// Returns a case with one commit, up to two more that each depend on the previous one, and a transaction that depends
/// on the last.
fn dependent_commits_case(dice: &mut SeededRng) -> Case {
    let mut clients =
        vec![pick_script(dice, &[(ALL_PROTOCOLS, PREDECESSOR_TRANSACTION, "COMMIT", "COMMIT")])];
    let dependent = |dice: &mut SeededRng, ways: &[ScriptTemplate]| {
        let part = pick_script(dice, ways);
        ClientScript {
            setup: part.setup + " / BEGIN",
            request: format!("{DEPENDENT_UPDATE} / {}", part.request),
            ..part
        }
    };
    for _ in 0..dice.next_below(3) {
        clients.push(dependent(dice, &[(&[Simple, Extended], "", "COMMIT", "COMMIT")]));
    }
    clients.push(if dice.chance(15) {
        pick_script(dice, DEPENDENT_FIRST_STATEMENTS)
    } else {
        dependent(dice, COMMIT_DEPENDENT_SCRIPTS)
    });
    Case { clients, durable_condition: ROW_EXISTS_SQL }
}

/// Returns a random test case. Cases in which a client observes an asynchronous commit are chosen only if `is_late` is
/// set, which means that the seed's run is nearly over. Such an observation makes all commits synchronous for a while,
/// which would hide bugs in later cases.
pub fn random_case(dice: &mut SeededRng, is_late: bool) -> Case {
    match dice.next_below(14) {
        10.. => dependent_commits_case(dice),
        0..3 => Case { clients: vec![pick_script(dice, COMMIT_SCRIPTS)], durable_condition: ROW_EXISTS_SQL },
        3..5 => {
            let mut part = pick_script(dice, AFTER_COMMIT_SCRIPTS);
            let commit = dice.pick(&["COMMIT", "COMMIT AND CHAIN"]);
            let level = dice.pick(&["on", "local", "remote_write", "remote_apply"]);
            part.setup += *dice.pick(&["", " / SET synchronous_commit = off"]);
            part.request = format!(
                "DO $$ BEGIN SET LOCAL synchronous_commit = {level}; INSERT INTO t VALUES (#); {commit}; {} END $$",
                part.request
            );
            Case { clients: vec![part], durable_condition: ROW_EXISTS_SQL }
        }
        5 => {
            let (way, durable_condition) = *dice.pick(COMMIT_SCRIPTS_WITH_CONDITION);
            Case { clients: vec![pick_script(dice, &[way])], durable_condition }
        }
        _ => {
            let mut committer =
                pick_script(dice, &[(ALL_PROTOCOLS, OBSERVED_TRANSACTION, "COMMIT", "COMMIT")]);
            if is_late && dice.chance(50) {
                committer.setup += " / SET LOCAL synchronous_commit = off";
                committer.commit_marker = None;
            }
            Case {
                clients: vec![committer, pick_script(dice, OBSERVER_SCRIPTS)],
                durable_condition: ROW_EXISTS_SQL,
            }
        }
    }
}

fn pick_script(dice: &mut SeededRng, ways: &[ScriptTemplate]) -> ClientScript {
    let (protocols, setup, request, sign) = *dice.pick(ways);
    ClientScript {
        protocol: *dice.pick(protocols),
        setup: setup.into(),
        request: request.into(),
        commit_marker: Some(sign),
    }
}
