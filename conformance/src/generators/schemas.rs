//! Generates random sequences of DDL. Objects are defined, and then the objects that they refer to are overloaded,
//! replaced, renamed and altered. All definitions are used after each change. At the end each server restores its own
//! dump, and the definitions are used once more.

use super::{Generator, PlannerSwitches, Servers, TableAger};
use crate::ComparisonTally;
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, SessionPair, compare_responses, sorted_rows};

pub const GENERATOR: Generator = Generator { name: "schemas", default_cases: 12, ages_tables: true, run };

const STEPS_PER_TABLE_ALTERATION: usize = 10;

const CLEAR_SCHEMAS_SQL: &str =
    "RESET ALL; SET client_min_messages = error; DISCARD TEMP; DROP SCHEMA IF EXISTS app, lib CASCADE";

/// The statements that begin each sequence of random DDL. In all templates, `<name>` is the current name of that
/// object, `#` is the step number, and `?` is an expression.
const SETUP_TEMPLATE: &str = "CREATE SCHEMA app; CREATE SCHEMA lib; SET search_path = app, lib, public;
    CREATE TYPE lib.<mood> AS ENUM ('<low>', 'high');
    CREATE TYPE lib.<pair> AS (spare int, <left> int);
    CREATE FUNCTION lib.<any>(anyelement) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 1';
    CREATE FUNCTION lib.<add>(n int8, m int DEFAULT 1) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT n + m';
    CREATE FUNCTION lib.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE OPERATOR lib.+~ (FUNCTION = int8pl, LEFTARG = int8, RIGHTARG = int8);
    CREATE TABLE <one> (spare int, <n> int, <word> citext, feels <mood>);
    CREATE TABLE two (<word> citext, other int);
    INSERT INTO <one> VALUES (0, 1, 'Ann', '<low>'), (0, 2, 'bob', 'high'), (0, NULL, NULL, NULL);
    INSERT INTO two VALUES ('ANN', 5), ('cy', 6)";

/// Templates of integer expressions, in which `?` is an inner integer expression.
const EXPRESSIONS: &[&str] = &[
    "<any>(?)",
    "<add>(?)",
    "<add>(m => 2, n => ?)",
    "(? +~ 2)::int",
    "(? + CASE 'Ann'::public.citext WHEN 'ANN' THEN 1 ELSE 2 END)",
    "(? + ('a'::public.citext IS DISTINCT FROM 'A')::int)",
    "(? + (NULLIF('a'::public.citext, 'A') IS NULL)::int)",
    "(? + (('a'::public.citext, 'c'::public.citext) < ('B', 'd'))::int)",
    "(? + ('<low>'::<mood> < 'high')::int)",
    "coalesce(('{1,NULL}'::int[])[2], ?)",
    "(? + (date '2020-03-02' - date '2020-02-03'))",
    "(? + length(E'a\\\\b'))",
    "coalesce((NULL::<pair>).<left>, ?)",
];

/// Templates of object definitions. Each entry has the integer operand to use inside its expressions, the definition,
/// and a statement that uses the defined object.
const DEFINITION_TEMPLATES: &[[&str; 3]] = &[
    ["<n>", "CREATE VIEW d# AS SELECT ? AS x, feels::text FROM <one> WHERE ? > 1", "TABLE d#"],
    ["<n>", "CREATE VIEW d# AS SELECT ? AS x, other FROM <one> FULL JOIN two USING (<word>)", "TABLE d#"],
    ["j.<n>", "CREATE VIEW d# AS SELECT ? AS x, j.other FROM (<one> CROSS JOIN two) j", "TABLE d#"],
    [
        "<n>",
        "CREATE VIEW d# AS SELECT to_jsonb(t) AS x, (SELECT max(other) + ? FROM two) AS y FROM <one> t",
        "TABLE d#",
    ],
    [
        "<n>",
        "CREATE VIEW e# AS SELECT ? AS x FROM <one>; CREATE VIEW d# AS WITH w AS (TABLE e#) SELECT sum(x) OVER (ORDER BY x) FROM w",
        "TABLE d#",
    ],
    [
        "<n>",
        "CREATE MATERIALIZED VIEW d# AS SELECT ? AS x FROM <one>",
        "REFRESH MATERIALIZED VIEW d#; TABLE d#",
    ],
    ["3", "CREATE TABLE d# (x int8 DEFAULT ?)", "INSERT INTO d# DEFAULT VALUES RETURNING *"],
    [
        "x",
        "CREATE TABLE d# (x int, y int GENERATED ALWAYS AS (?) STORED)",
        "CREATE TABLE c (z int, LIKE d# INCLUDING ALL); INSERT INTO c (x) VALUES (1) RETURNING *",
    ],
    [
        "x",
        "CREATE TABLE d# (x int CHECK (? % 4 > 0))",
        "CREATE TABLE c () INHERITS (two, d#); INSERT INTO c (x) VALUES (1)",
    ],
    ["VALUE", "CREATE DOMAIN d# AS int CHECK (? % 4 > 0)", "SELECT 2::d#"],
    [
        "4",
        "CREATE DOMAIN d# AS int DEFAULT ?",
        "CREATE TABLE c (x d#); INSERT INTO c DEFAULT VALUES RETURNING *",
    ],
    [
        "x",
        "CREATE TABLE d# (x int); CREATE UNIQUE INDEX ON d# ((?)) WHERE ? > 0",
        "INSERT INTO d# VALUES (1), (2) ON CONFLICT DO NOTHING RETURNING *",
    ],
    [
        "x",
        "CREATE TABLE d# (x int, m <mood>) PARTITION BY LIST (m);
        CREATE TABLE e# PARTITION OF d# FOR VALUES IN ('<low>') PARTITION BY LIST ((<any>(x) + x));
        CREATE TABLE f# PARTITION OF e# FOR VALUES IN (2); CREATE TABLE g# PARTITION OF e# DEFAULT",
        "INSERT INTO d# VALUES (1, '<low>'), (2, '<low>'); TABLE f#",
    ],
    [
        "new.x",
        "CREATE TABLE d# (x int); CREATE TRIGGER t BEFORE INSERT ON d# FOR EACH ROW WHEN (? % 2 = 0) EXECUTE FUNCTION refuse()",
        "INSERT INTO d# VALUES (1), (2) RETURNING *",
    ],
    [
        "new.x",
        "CREATE TABLE d# (x int); CREATE RULE r AS ON INSERT TO d# DO UPDATE <one> SET <n> = ? WHERE <word> = 'ann'",
        "INSERT INTO d# VALUES (1); TABLE <one>",
    ],
    [
        "x",
        "CREATE TABLE d# AS SELECT generate_series(1, 3) x; CREATE POLICY p ON d# USING (? % 2 = 0); ALTER TABLE d# ENABLE ROW LEVEL SECURITY",
        "SET ROLE pg_read_all_data; TABLE d#",
    ],
    [
        "5",
        "CREATE FUNCTION d#(x int DEFAULT ?) RETURNS int8 RETURN x + (SELECT sum(<n> * ?) FROM <one>)",
        "SELECT d#()",
    ],
];

const CHANGES: &[&str] = &[
    "CREATE OR REPLACE FUNCTION lib.<any>(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 + 1'",
    "CREATE OR REPLACE FUNCTION lib.<add>(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 7'",
    // A PostgreSQL session keeps the old default in domains' checks until any constraint changes.
    "CREATE OR REPLACE FUNCTION lib.<add>(n int8, m int DEFAULT #) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT n + m';
        CREATE DOMAIN passing AS int CHECK (true); DROP DOMAIN passing",
    "CREATE OPERATOR lib.+~ (FUNCTION = int4mul, LEFTARG = int, RIGHTARG = int)",
    "ALTER TABLE <one> ADD c# int DEFAULT #",
    "ALTER TABLE two ADD IF NOT EXISTS feels int",
    "ALTER TABLE <one> DROP IF EXISTS spare",
    "ALTER TYPE <pair> DROP ATTRIBUTE IF EXISTS spare, ADD ATTRIBUTE c# text",
    "ALTER TYPE <mood> ADD VALUE 'v#' BEFORE 'high'",
    "CREATE TEMP TABLE IF NOT EXISTS citext ()",
    "DISCARD TEMP",
];

const RENAME_SQL_BY_OBJECT: &[[&str; 2]] = &[
    ["one", "ALTER TABLE <one> RENAME TO one_#"],
    ["n", "ALTER TABLE <one> RENAME <n> TO n_#"],
    ["word", "ALTER TABLE <one> RENAME <word> TO word_#; ALTER TABLE two RENAME <word> TO word_#"],
    ["mood", "ALTER TYPE <mood> RENAME TO mood_#"],
    ["low", "ALTER TYPE <mood> RENAME VALUE '<low>' TO 'low_#'"],
    ["pair", "ALTER TYPE <pair> RENAME TO pair_#"],
    ["left", "ALTER TYPE <pair> RENAME ATTRIBUTE <left> TO left_#"],
    ["any", "ALTER FUNCTION <any>(anyelement) RENAME TO any_#"],
    ["add", "ALTER FUNCTION <add>(int8, int) RENAME TO add_#"],
];

/// The settings under which definitions are used.
const SETTINGS: &[&str] = &[
    "search_path = app",
    "array_nulls = off",
    "DateStyle = 'SQL, DMY'; SET TimeZone = 'UTC'",
    "standard_conforming_strings = off",
];

const DEPARSED_DEFINITIONS_SQL: &str = "SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
    UNION ALL SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 'app'::regnamespace
    UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'app'
    UNION ALL SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE relispartition";

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let mut history = DdlRunner {
        sessions: SessionPair::new(servers, "CREATE EXTENSION IF NOT EXISTS citext")?,
        switches: PlannerSwitches::new(servers, seed),
        table_ager: TableAger::new(servers, seed, &[])?,
        tally,
        script: String::new(),
    };
    let mut ddl = DdlGenerator::new(seed);
    for _ in 0..cases {
        history.run_case(servers, &mut ddl)?;
    }
    Ok(())
}

/// Generates sequences of random DDL statements, for a database that has `citext`.
pub struct DdlGenerator {
    rng: SeededRng,
    /// For each entry of [`RENAME_SQL_BY_OBJECT`], the step that gave the object its current name.
    last_rename_steps: Vec<usize>,
    /// For each defined object, a statement that uses it and the number of the step that created it.
    usage_statements: Vec<(&'static str, usize)>,
}

impl DdlGenerator {
    /// The number of steps in a sequence of random DDL. Early steps mostly define objects, and late ones change the
    /// objects that those refer to.
    pub const STEPS_PER_CASE: usize = 30;

    /// Creates the generator for a seed.
    pub fn new(seed: u64) -> Self {
        DdlGenerator {
            rng: SeededRng::new(seed),
            last_rename_steps: Vec::new(),
            usage_statements: Vec::new(),
        }
    }

    /// Starts a new sequence of random DDL, and returns its first statements.
    pub fn begin_case(&mut self) -> String {
        (self.last_rename_steps, self.usage_statements) = (vec![0; RENAME_SQL_BY_OBJECT.len()], Vec::new());
        self.fill_template(SETUP_TEMPLATE, 0)
    }

    /// Passes the next statements of a random DDL sequence to `run`, which returns whether they succeeded. Returns true
    /// if the step altered an existing object, and false if it defined a new one.
    pub fn run_step(
        &mut self,
        step: usize,
        run: impl FnOnce(&str) -> Result<bool, String>,
    ) -> Result<bool, String> {
        if self.rng.next_below(Self::STEPS_PER_CASE) >= step {
            let [innermost, definition, used] = *self.rng.pick(DEFINITION_TEMPLATES);
            let mut text = definition.to_owned();
            while text.contains('?') {
                let nested = (0..=self.rng.next_below(2))
                    .fold(innermost.to_owned(), |inner, _| self.rng.pick(EXPRESSIONS).replace('?', &inner));
                text = text.replacen('?', &nested, 1);
            }
            if run(&self.fill_template(&text, step))? {
                self.usage_statements.push((used, step));
            }
            return Ok(false);
        }
        let at = self.rng.next_below(RENAME_SQL_BY_OBJECT.len() + CHANGES.len());
        if let Some(change) = at.checked_sub(RENAME_SQL_BY_OBJECT.len()) {
            run(&self.fill_template(CHANGES[change], step))?;
        } else if run(&self.fill_template(RENAME_SQL_BY_OBJECT[at][1], step))? {
            self.last_rename_steps[at] = step;
        }
        Ok(true)
    }

    fn fill_template(&self, template: &str, step: usize) -> String {
        let names = RENAME_SQL_BY_OBJECT.iter().zip(&self.last_rename_steps);
        names.fold(template.replace('#', &step.to_string()), |text, ([name, _], at)| {
            text.replace(&format!("<{name}>"), &format!("{name}_{at}"))
        })
    }
}

struct DdlRunner<'a> {
    sessions: SessionPair,
    switches: PlannerSwitches,
    table_ager: TableAger,
    tally: &'a mut ComparisonTally,
    /// The DDL statements run so far.
    script: String,
}

impl DdlRunner<'_> {
    /// Runs one sequence of random DDL on both servers, up to the first step whose results differ.
    fn run_case(&mut self, servers: &Servers, ddl: &mut DdlGenerator) -> Result<(), String> {
        self.script = self.switches.random_settings() + &ddl.begin_case();
        self.sessions.execute(CLEAR_SCHEMAS_SQL)?;
        self.sessions.execute(&self.script)?;
        let differences = self.tally.differences.len();
        for step in 1..=DdlGenerator::STEPS_PER_CASE {
            if step % STEPS_PER_TABLE_ALTERATION == 1 {
                self.age_tables(ddl)?;
            }
            if ddl.run_step(step, |text| self.apply_ddl(text))? {
                self.run_usage_statements(ddl)?;
            }
            if self.tally.differences.len() > differences {
                return Ok(());
            }
        }
        self.run_and_compare(DEPARSED_DEFINITIONS_SQL)?;
        super::dumps::check_dump(servers, &self.script, self.tally)?;
        let (ours, theirs) = (
            dump_test_schemas(servers, servers.redoubt_port)?,
            dump_test_schemas(servers, servers.postgres_port)?,
        );
        self.sessions.execute(CLEAR_SCHEMAS_SQL)?;
        self.script += ";\n-- dumped and restored";
        let restored = compare_responses(
            &self.sessions.postgres.query(&theirs),
            &self.sessions.redoubt.query(&ours),
            sorted_rows,
        );
        let is_there = restored == Comparison::Same;
        self.tally.record(&self.script, restored);
        self.sessions.execute("RESET ALL; SET search_path = app, lib, public")?;
        if is_there { self.run_usage_statements(ddl) } else { Ok(()) }
    }

    fn age_tables(&mut self, ddl: &DdlGenerator) -> Result<(), String> {
        let tables = [&ddl.fill_template("app.<one>", 0), "app.two"];
        let aged = self
            .table_ager
            .age_each_table(&tables, self.tally)
            .and_then(|()| self.table_ager.unsubscribe(self.tally));
        self.script.extend(self.tally.schema_change_history.drain(..).map(|step| format!(";\n{step}")));
        aged.map_err(|error| format!("{error}\n{}", self.script))
    }

    fn apply_ddl(&mut self, text: &str) -> Result<bool, String> {
        let is_done = self.run_and_compare(text)?;
        self.script += &format!(";\n{text}");
        Ok(is_done)
    }

    fn run_usage_statements(&mut self, ddl: &mut DdlGenerator) -> Result<(), String> {
        for (template, step) in ddl.usage_statements.clone() {
            let (setting, role) = (*ddl.rng.pick(SETTINGS), self.table_ager.random_role());
            self.run_and_compare(&format!(
                "BEGIN; SET ROLE {role}; SET {setting}; {}",
                ddl.fill_template(template, step)
            ))?;
            self.sessions.execute("ROLLBACK")?;
        }
        Ok(())
    }

    /// Runs statements on both servers, and returns whether both succeeded with the same result.
    fn run_and_compare(&mut self, text: &str) -> Result<bool, String> {
        let answers = self.sessions.compare_query(text, sorted_rows)?;
        let is_same = answers == Comparison::Same;
        self.tally.record(&format!("{};\n{text}", self.script), answers);
        Ok(is_same)
    }
}

/// Dumps the two test schemas as SQL, without psql's commands. The dump does not empty the search path as pg_dump's
/// output does, because PostgreSQL cannot schema-qualify the operator of USING or NULLIF.
fn dump_test_schemas(servers: &Servers, port: u16) -> Result<String, String> {
    Ok(servers
        .dump(port, &["--inserts", "-n", "app|lib"])?
        .split_inclusive('\n')
        .filter(|line| !line.starts_with('\\') && !line.contains("set_config('search_path'"))
        .collect())
}
