//! Test cases for the ways in which a client can learn of a commit. In the SQL, `#` stands for the case number, and ` /
//! ` separates statements.

use crate::peer::Protocol::{self, *};
use redoubt_conformance::Dice;

pub const SCHEMA: &str = "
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
pub struct Part {
    pub protocol: Protocol,
    /// The statements to run before flushes are paused.
    pub setup: String,
    /// The statements to run while flushes are paused.
    pub request: String,
    /// The text in the response that reveals the commit to the client. `None` if the response implies nothing about
    /// durability.
    pub sign: Option<&'static str>,
}

#[derive(Debug)]
pub struct Case {
    /// The client that commits, and any clients that depend on the commit or observe it.
    pub parts: Vec<Part>,
    /// An SQL condition that must stay true, even after a crash, once any client has learned of the commit.
    pub promise: &'static str,
}

const ROW: &str = "EXISTS (SELECT FROM t WHERE id = #)";
const OPEN: &str = "BEGIN / INSERT INTO t VALUES (#)";
const OFF: &str = "SET synchronous_commit = off";
const ANY: &[Protocol] = &[Simple, Extended, Pipeline, Direct];
const SOCKETS: &[Protocol] = &[Simple, Extended, Pipeline];

/// A template for a `ClientScript`: the allowed protocols, the setup, the request and the commit marker.
type Way = (&'static [Protocol], &'static str, &'static str, &'static str);

const COMMITTERS: &[Way] = &[
    (ANY, "", "INSERT INTO t VALUES (#)", "INSERT 0 1"),
    (ANY, "", "INSERT INTO t VALUES (#) RETURNING 'told'", "told"),
    (ANY, "", "CALL put(#, 'told')", "told"),
    (ANY, OPEN, "COMMIT", "COMMIT"),
    (ANY, OPEN, "SAVEPOINT a / COMMIT AND CHAIN", "COMMIT"),
    (ANY, "", "BEGIN / INSERT INTO t VALUES (#) / COMMIT / nonsense", "COMMIT"),
    (&[Simple], OPEN, "COMMIT; COMMIT", "no transaction"),
    (&[Simple], OPEN, "COMMIT; SET nonsense = 1", "nonsense"),
    (&[Simple], OPEN, "COMMIT; SELECT repeat('told', 100000)", "told"),
    (SOCKETS, "", "COPY t FROM stdin\n#\n", "COPY 1"),
    (SOCKETS, "", "COPY (INSERT INTO t VALUES (#) RETURNING id) TO stdout", "COPY 1"),
    (SOCKETS, "LISTEN c#", "BEGIN / INSERT INTO t VALUES (#) / NOTIFY c#, 'told' / END", "told"),
    (ANY, OFF, "BEGIN / SET LOCAL synchronous_commit = on / INSERT INTO t VALUES (#) / COMMIT", "COMMIT"),
    (ANY, OFF, "INSERT INTO t SELECT # FROM set_config('synchronous_commit', 'local', true)", "INSERT"),
    (ANY, OFF, "INSERT INTO vital VALUES (#)", "INSERT"),
    (ANY, "BEGIN / INSERT INTO t VALUES (#) / PREPARE TRANSACTION '#'", "COMMIT PREPARED '#'", "COMMIT"),
];

/// The statements that a procedure runs after its COMMIT.
const AFTER_COMMIT: &[Way] = &[
    (ANY, "", "", "DO"),
    (ANY, "", "RAISE 'told';", "told"),
    (ANY, "SET exit_on_error = on", "RAISE 'told';", "told"),
    (SOCKETS, "", "RAISE NOTICE 'told';", "told"),
    (SOCKETS, "", "ROLLBACK; RAISE WARNING 'told';", "told"),
    (ANY, "", "SET synchronous_commit = off;", "DO"),
];

/// Scripts whose durable condition is something other than the existence of a row, each with its condition.
const OTHERS: &[(Way, &str)] = &[
    ((ANY, "", "SELECT setval('s', #)", "SELECT"), "(SELECT last_value >= # FROM s)"),
    ((ANY, "SELECT setval('s', # - 1)", "SELECT nextval('s')", "SELECT"), "(SELECT last_value >= # FROM s)"),
    ((ANY, "BEGIN", "SELECT setval('s', #) / ROLLBACK", "ROLLBACK"), "(SELECT last_value >= # FROM s)"),
    ((ANY, OFF, "CREATE ROLE r#", "CREATE"), "to_regrole('r#') IS NOT NULL"),
    ((ANY, OPEN, "PREPARE TRANSACTION '#'", "PREPARE"), "'#' IN (SELECT gid FROM pg_prepared_xacts)"),
    (
        (
            ANY,
            "BEGIN / INSERT INTO t VALUES (#) / PREPARE TRANSACTION '#'",
            "ROLLBACK PREPARED '#'",
            "ROLLBACK",
        ),
        "'#' NOT IN (SELECT gid FROM pg_prepared_xacts)",
    ),
];

/// The transaction whose commit the `OBSERVERS` see.
const OBSERVED: &str = "INSERT INTO marks VALUES (#, 'old') / BEGIN / INSERT INTO t VALUES (#) / \
    UPDATE marks SET mark = 'told' WHERE id = # / SELECT pg_advisory_xact_lock(#) / NOTIFY c#, 'told'";

const OBSERVERS: &[Way] = &[
    (SOCKETS, "", "SELECT mark FROM marks WHERE id = #", "told"),
    (SOCKETS, "LISTEN c#", "", "told"),
    (ANY, "", "LISTEN c#", "LISTEN"),
    (ANY, "", "INSERT INTO t VALUES (#)", "duplicate key"),
    (ANY, "BEGIN", "INSERT INTO t VALUES (#) ON CONFLICT DO NOTHING", "INSERT 0 0"),
    (ANY, OFF, "INSERT INTO t VALUES (#) ON CONFLICT DO NOTHING", "INSERT 0 0"),
    (ANY, "BEGIN", "DELETE FROM marks WHERE id = # AND mark = 'old'", "DELETE 0"),
    (ANY, "BEGIN", "SELECT mark FROM marks WHERE id = # FOR UPDATE", "told"),
    (ANY, "BEGIN / DECLARE c CURSOR FOR SELECT mark FROM marks WHERE id = # FOR SHARE", "FETCH c", "told"),
    (SOCKETS, "BEGIN", "COPY (SELECT mark FROM marks WHERE id = # FOR UPDATE) TO stdout", "told"),
    (ANY, "BEGIN ISOLATION LEVEL REPEATABLE READ / SELECT 1", "DELETE FROM marks WHERE id = #", "serialize"),
    (ANY, "BEGIN", "SELECT 'told', pg_advisory_xact_lock(#)", "told"),
    (
        ANY,
        "SELECT set_config('seen.xid', xmax::text, false) FROM marks WHERE id = #",
        "SELECT pg_xact_status(current_setting('seen.xid')::xid8)",
        "committed",
    ),
    (
        SOCKETS,
        "",
        "DO $$ BEGIN INSERT INTO t VALUES (#); EXCEPTION WHEN unique_violation THEN RAISE INFO 'told'; END $$",
        "told",
    ),
    (&[Replication], "", "START_REPLICATION SLOT stream LOGICAL 0/0", ":# mark[text]:'told'"),
];

/// A transaction that updates a contended row. Other transactions update that row afterwards, and so depend on its
/// commit.
const DEPENDED_ON: &str = "INSERT INTO hot VALUES (#, 0) / INSERT INTO marks VALUES (#, 'old'), (-#, 'old') / BEGIN / \
    INSERT INTO t VALUES (#) / DELETE FROM marks WHERE id = -# / UPDATE hot SET n = 1 WHERE id = #";
pub const DEPEND: &str = "UPDATE hot SET n = n + 1 WHERE id = #";

/// The statements that a dependent transaction continues with. Each response would be different without the commit that
/// the transaction depends on.
const DEPENDENTS: &[Way] = &[
    (ANY, "", "COMMIT", "COMMIT"),
    (ANY, "", "INSERT INTO history VALUES (#) / COMMIT", "COMMIT"),
    (ANY, "", "SELECT 'told' FROM t WHERE id = #", "told"),
    (ANY, "", "SELECT 'told' FROM hot WHERE id = # AND n > 1", "told"),
    (ANY, "", "ROLLBACK / SELECT 'told' FROM t WHERE id = #", "told"),
    (ANY, "", "DELETE FROM t WHERE id = #", "DELETE 1"),
    (ANY, "", "DELETE FROM marks WHERE id = -#", "DELETE 0"),
    (ANY, "", "DELETE FROM marks WHERE id IN (#, -#)", "DELETE 1"),
    (ANY, "", "INSERT INTO marks VALUES (-#)", "INSERT 0 1"),
    (ANY, "", "INSERT INTO children VALUES (#)", "INSERT 0 1"),
    (ANY, "", "INSERT INTO history SELECT id FROM t WHERE id = #", "INSERT 0 1"),
    (ANY, "", "INSERT INTO history SELECT id FROM hot WHERE id = # AND n > 1", "INSERT 0 1"),
    (
        ANY,
        "",
        "INSERT INTO hot VALUES (#) ON CONFLICT (id) DO UPDATE SET n = 0 WHERE hot.n > 1",
        "INSERT 0 1",
    ),
    (ANY, "", "SELECT 1/(id - #) FROM t WHERE id = #", "by zero"),
];

/// Like `DEPENDENTS`, but for the first statement of a transaction, whose snapshot contains only durable commits.
const FIRST_DEPENDENTS: &[Way] = &[
    (SOCKETS, "BEGIN", "DELETE FROM marks WHERE id IN (#, -#)", "DELETE 1"),
    (
        SOCKETS,
        "BEGIN",
        "WITH u AS (UPDATE hot SET n = n + 1 WHERE id = # RETURNING n) INSERT INTO history SELECT # FROM u WHERE n > 1",
        "INSERT 0 1",
    ),
];

/// Returns a case with one commit, up to two more that each depend on the previous one, and a transaction that depends
/// on the last.
fn dependent_case(dice: &mut Dice) -> Case {
    let mut parts = vec![pick(dice, &[(ANY, DEPENDED_ON, "COMMIT", "COMMIT")])];
    let dependent = |dice: &mut Dice, ways: &[Way]| {
        let part = pick(dice, ways);
        Part { setup: part.setup + " / BEGIN", request: format!("{DEPEND} / {}", part.request), ..part }
    };
    for _ in 0..dice.roll(3) {
        parts.push(dependent(dice, &[(&[Simple, Extended], "", "COMMIT", "COMMIT")]));
    }
    parts.push(if dice.in_hundred(15) { pick(dice, FIRST_DEPENDENTS) } else { dependent(dice, DEPENDENTS) });
    Case { parts, promise: ROW }
}

/// Returns a random case. Observing an asynchronous commit makes all commits synchronous for a while, which would hide
/// bugs, so only the late cases of a seed do that.
pub fn random_case(dice: &mut Dice, is_late: bool) -> Case {
    match dice.roll(14) {
        10.. => dependent_case(dice),
        0..3 => Case { parts: vec![pick(dice, COMMITTERS)], promise: ROW },
        3..5 => {
            let mut part = pick(dice, AFTER_COMMIT);
            let commit = dice.pick(&["COMMIT", "COMMIT AND CHAIN"]);
            let level = dice.pick(&["on", "local", "remote_write", "remote_apply"]);
            part.setup += *dice.pick(&["", " / SET synchronous_commit = off"]);
            part.request = format!(
                "DO $$ BEGIN SET LOCAL synchronous_commit = {level}; INSERT INTO t VALUES (#); {commit}; {} END $$",
                part.request
            );
            Case { parts: vec![part], promise: ROW }
        }
        5 => {
            let (way, promise) = *dice.pick(OTHERS);
            Case { parts: vec![pick(dice, &[way])], promise }
        }
        _ => {
            let mut committer = pick(dice, &[(ANY, OBSERVED, "COMMIT", "COMMIT")]);
            if is_late && dice.in_hundred(50) {
                committer.setup += " / SET LOCAL synchronous_commit = off";
                committer.sign = None;
            }
            Case { parts: vec![committer, pick(dice, OBSERVERS)], promise: ROW }
        }
    }
}

fn pick(dice: &mut Dice, ways: &[Way]) -> Part {
    let (protocols, setup, request, sign) = *dice.pick(ways);
    Part { protocol: *dice.pick(protocols), setup: setup.into(), request: request.into(), sign: Some(sign) }
}
